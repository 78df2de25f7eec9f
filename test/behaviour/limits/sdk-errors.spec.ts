import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { defineJob, UnrecoverableError } from 'nestjs-ratchet';
import { StoreKit } from '../../support/store-kit.js';
import { ListKit } from '../../support/testing/app.js';
import { fail, Stage } from '../../support/testing/limited-jobs.js';
import { type Work } from './support.js';

const errorWith = (fields: object): Error => Object.assign(new Error('Too many'), fields);

/** The fields of what each SDK throws when a server answers 429 with `Retry-After: 30`. */
const SDK_ERRORS = {
  '@slack/web-api': errorWith({ code: 'slack_webapi_rate_limited_error', retryAfter: 30 }),
  '@workos-inc/node': errorWith({
    name: 'RateLimitExceededException',
    status: 429,
    requestID: '',
    retryAfter: 30,
  }),
  '@clerk/backend': errorWith({
    name: 'ClerkAPIResponseError',
    clerkError: true,
    status: 429,
    retryAfter: 30,
  }),
  '@vercel/blob': errorWith({ message: 'Vercel Blob: Too many requests', retryAfter: 30 }),
  '@vercel/queue': errorWith({
    name: 'TooManyRequestsError',
    stack: 'Too many\n    at throwCommonHttpError (/app/node_modules/@vercel/queue/dist/index.js:2044:11)',
    retryAfter: 30,
  }),
};
const slack = SDK_ERRORS['@slack/web-api'];

const Call = defineJob<Work>('call', { maxRetries: 0, backoff: { delay: '1m', jitter: 0 } });

describe.each([new ListKit(), new StoreKit()])('an error with retryAfter, with $name', (kit) => {
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  async function boot() {
    const stage = new Stage();
    const { tester, scheduler } = await kit.boot(stage.providers([Call]));
    /** How long a new job waits after each of so many errors in a row. Undefined: it has failed. */
    const waitsAfter = async (error: Error, times = 1): Promise<(number | undefined)[]> => {
      stage.act = fail(error);
      const { id } = await scheduler.enqueue(Call, { key: 'a', no: 0 });
      const waits = [];
      while (waits.length < times) {
        await tester.advance(waits.at(-1) ?? 0);
        const againInMs: number | undefined = (await tester.runNext()).againInMs;
        waits.push(againInMs);
      }
      if (waits.at(-1) !== undefined) await scheduler.cancel(id);
      return waits;
    };
    return { stage, tester, scheduler, waitsAfter };
  }

  it('is read as seconds when a known SDK throws it, also as a cause', async () => {
    const { waitsAfter } = await boot();
    for (const [sdk, error] of Object.entries(SDK_ERRORS)) {
      const wrapped = new Error('outer', { cause: new Error('inner', { cause: error }) });
      expect([sdk, await waitsAfter(error), await waitsAfter(wrapped)]).toEqual([sdk, [30_000], [30_000]]);
    }
    expect(await waitsAfter(errorWith({ retryAfter: 30, cause: slack }))).toEqual([30_000]);
  });

  it('is read as milliseconds when the app throws it, even with the name of an SDK error', async () => {
    const { waitsAfter } = await boot();
    for (const name of ['Error', 'RateLimitExceededException', 'TooManyRequestsError'])
      expect(await waitsAfter(errorWith({ name, status: 429, retryAfter: 30 }))).toEqual([30]);
    expect(await waitsAfter(errorWith({ retryAfter: 5_000, cause: slack }))).toEqual([5_000]);
  });

  it("fails the job when the app's own error is only a cause, or when an UnrecoverableError wraps an SDK error", async () => {
    const { waitsAfter } = await boot();
    expect(await waitsAfter(errorWith({ cause: errorWith({ retryAfter: 30 }) }))).toEqual([undefined]);
    expect(await waitsAfter(Object.assign(new UnrecoverableError('no'), { cause: slack }))).toEqual([
      undefined,
    ]);
  });

  it('waits at least the growing backoff when a numeric retryAfter repeats', async () => {
    const { waitsAfter } = await boot();
    expect(await waitsAfter(errorWith({ retryAfter: 30 }), 4)).toEqual([30, 120_000, 240_000, 480_000]);
    expect(await waitsAfter(slack, 3)).toEqual([30_000, 120_000, 240_000]);
    expect(await waitsAfter(errorWith({ retryAfter: 300_000 }), 4)).toEqual([
      300_000, 300_000, 300_000, 480_000,
    ]);
  });

  it('waits at least the growing backoff when a header value below one second repeats', async () => {
    const { waitsAfter } = await boot();
    expect(await waitsAfter(errorWith({ retryAfter: '0.001' }), 3)).toEqual([1, 120_000, 240_000]);
    expect(await waitsAfter(errorWith({ retryAfter: '1' }), 2)).toEqual([1_000, 1_000]);
    expect(await waitsAfter(errorWith({ retryAfter: '50ms' }), 2)).toEqual([50, 50]);
  });

  it('waits exactly as long as retryAfterMs or a header value says, however often the error repeats', async () => {
    const { waitsAfter } = await boot();
    expect(await waitsAfter(errorWith({ retryAfterMs: 30 }), 3)).toEqual([30, 30, 30]);
    expect(await waitsAfter(errorWith({ retryAfter: 2, retryAfterMs: 2_000 }), 2)).toEqual([2_000, 2_000]);
    expect(await waitsAfter(errorWith({ retryAfter: '3' }), 3)).toEqual([3_000, 3_000, 3_000]);
  });

  it('delays the retry of a step by the same rules as the retry of a job', async () => {
    const { stage, tester, scheduler } = await boot();
    let attempts = 0;
    stage.act = (ctx) =>
      ctx.step('post', () => {
        attempts += 1;
        throw slack;
      });
    await scheduler.enqueue(Call, { key: 'a', no: 0 });
    const seen = [];
    for (const ms of [0, 25_000, 5_000, 110_000, 10_000]) {
      await tester.advance(ms);
      await tester.drain();
      seen.push(attempts);
    }
    expect(seen).toEqual([1, 1, 2, 2, 3]);
  });
});

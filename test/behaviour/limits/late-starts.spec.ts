import { describe, expect, it, jest } from '@jest/globals';
import { defineJob, Job, type JobContext, JobScheduler, RatchetBuckets } from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { isVirtualTime, monotonicMs, sleep, tookMs } from '../../support/time.js';

const WINDOW_MS = 600;
const DELAY_MS = 300;
/** Stores keep their times in whole milliseconds. */
const ROUNDING_MS = 2;
const rateLimit = { max: 1, duration: WINDOW_MS };

const shortestGapMs = (startsMs: readonly number[]): number =>
  Math.min(...startsMs.slice(1).map((atMs, index) => atMs - startsMs[index]!));

describe('a rate limit counts a job from the call of its handler', () => {
  const apps = new HandlerApps();

  it('when a replay takes long to load its steps', async () => {
    const Flow = defineJob('flow', { rateLimit });
    const startsMs: number[] = [];
    const handler = async (_payload: never, ctx: JobContext): Promise<void> => {
      startsMs.push(monotonicMs());
      await ctx.sleep('nap', 200);
    };
    const { app, scheduler } = await apps.boot({ flow: [Flow, handler] });
    const steps = connectionOf(app).steps;
    const load = steps.load.bind(steps);
    jest.spyOn(steps, 'load').mockImplementationOnce((claims) => sleep(DELAY_MS).then(() => load(claims)));
    const jobs = await scheduler.enqueueMany(Flow, [{ payload: undefined }, { payload: undefined }]);
    await Promise.all(jobs.map((job) => job.result()));
    expect(startsMs.length).toBeGreaterThanOrEqual(3);
    expect(shortestGapMs(startsMs)).toBeGreaterThan(WINDOW_MS - ROUNDING_MS);
  });

  it('when the context takes long to restore, and starts other jobs with limits meanwhile', async () => {
    const Call = defineJob('call', { rateLimit });
    const Export = defineJob('export', { concurrency: 2 });
    const startsMs: number[] = [];
    const [isRestoring, hasExported] = [deferred(), deferred()];
    const run = async (_saved: unknown, { name }: JobContext, next: () => unknown): Promise<unknown> => {
      if (name === 'call' && startsMs.length === 0) {
        isRestoring.resolve();
        await Promise.all([hasExported.promise, sleep(DELAY_MS)]);
      }
      return next();
    };
    const { scheduler } = await apps.boot(
      { call: [Call, () => startsMs.push(monotonicMs())], export: [Export, hasExported.resolve] },
      { context: { capture: () => undefined, run } },
    );
    const jobs = await scheduler.enqueueMany(Call, [{ payload: undefined }, { payload: undefined }]);
    await isRestoring.promise;
    const exportMs = await tookMs((await scheduler.enqueue(Export)).result());
    await Promise.all(jobs.map((job) => job.result()));
    expect(shortestGapMs(startsMs)).toBeGreaterThan(WINDOW_MS - ROUNDING_MS);
    if (isVirtualTime()) expect(exportMs).toBeLessThan(DELAY_MS);
  });

  it.each([
    ['', false],
    [', and its job is canceled meanwhile', true],
  ])('when the context of a chunk takes long to restore%s', async (_, isCanceled) => {
    const Row = defineJob('row', { rateLimit });
    const startsMs: number[] = [];
    const isRestoring = deferred();
    const mayCall = deferred();
    class Rows {
      @Job(Row, { chunk: { size: 5 } })
      insert(): void {
        startsMs.push(monotonicMs());
      }
    }
    const run = async (_saved: unknown, _ctx: JobContext, next: () => unknown): Promise<unknown> => {
      isRestoring.resolve();
      await mayCall.promise;
      return next();
    };
    const options = { context: { capture: () => undefined, run } };
    const { scheduler } = await apps.boot({}, options, { providers: [Rows] });
    const first = await scheduler.enqueue(Row);
    await isRestoring.promise;
    if (isCanceled) await scheduler.cancel(first.id);
    // This job wakes the node, so an admission follows before the first call.
    const second = await scheduler.enqueue(Row);
    await sleep(DELAY_MS);
    mayCall.resolve();
    await second.result();
    expect(startsMs).toHaveLength(2);
    expect(shortestGapMs(startsMs)).toBeGreaterThan(WINDOW_MS - ROUNDING_MS);
  });

  it('when the claim that fills a chunk is answered late', async () => {
    const Row = defineJob('row', { rateLimit });
    const startsMs: number[] = [];
    class Rows {
      @Job(Row, { chunk: { size: 5 } })
      insert(): void {
        startsMs.push(monotonicMs());
      }
    }
    const { app } = await apps.boot({}, {}, { providers: [Rows] });
    const limits = connectionOf(app).limits;
    const admit = limits.admit.bind(limits);
    let claimed = 0;
    jest.spyOn(limits, 'admit').mockImplementation(async (request) => {
      const isFirstFill = claimed === 1 && startsMs.length === 0;
      const answer = await admit(request);
      claimed += answer.claimed.length;
      if (isFirstFill) await sleep(DELAY_MS);
      return answer;
    });
    const jobs = await app
      .get(JobScheduler)
      .enqueueMany(Row, [{ payload: undefined }, { payload: undefined }]);
    await Promise.all(jobs.map((job) => job.result()));
    expect(startsMs).toHaveLength(2);
    expect(shortestGapMs(startsMs)).toBeGreaterThan(WINDOW_MS - ROUNDING_MS);
  });
});

describe('a rate limit keeps its speed while the handler of another job waits for its call', () => {
  const apps = new HandlerApps();
  /** A start that is never confirmed counts for this much longer than the window. */
  const UNCONFIRMED_MS = 5_000;
  const keyedRate = { ...rateLimit, key: (key: string) => key };

  it.each([
    ['with only a concurrency', defineJob<string>('slow', { concurrency: 5 })],
    ['under another rate', defineJob<string>('slow', { rateLimit })],
    ['under another key of the same rate', undefined],
  ])('%s', async (_, Slow) => {
    const Mail = defineJob<string>('mail', { rateLimit: keyedRate });
    const startsMs: number[] = [];
    const mayCall = deferred();
    const run = async (_saved: unknown, { metadata }: JobContext, next: () => unknown): Promise<unknown> => {
      if (metadata) await mayCall.promise;
      return next();
    };
    const { app, scheduler } = await apps.boot(
      { mail: [Mail, () => startsMs.push(monotonicMs())], ...(Slow && { slow: [Slow, () => undefined] }) },
      { context: { capture: () => undefined, run } },
    );
    // The pause makes one admission claim both the slow job and the first mail.
    await app.get(RatchetBuckets).pauseLane('default');
    await scheduler.enqueue(Slow ?? Mail, 'slow', { metadata: { isSlow: true } });
    const mails = await scheduler.enqueueMany(Mail, [{ payload: 'a' }, { payload: 'a' }, { payload: 'a' }]);
    await app.get(RatchetBuckets).resumeLane('default');
    await Promise.all(mails.map((job) => job.result()));
    const spanMs = startsMs[2]! - startsMs[0]!;
    mayCall.resolve();

    expect(spanMs).toBeGreaterThan(2 * (WINDOW_MS - ROUNDING_MS));
    expect(spanMs).toBeLessThan(2 * WINDOW_MS + (isVirtualTime() ? 50 : UNCONFIRMED_MS - WINDOW_MS));
  });
});

/** Compares `ctx.isLastAttempt`, `ctx.maxRetries` and `ctx.createdAt` with what then happens to the job. */
import { afterAll, afterEach, beforeAll, describe, expect, it, jest } from '@jest/globals';
import {
  type ChunkItem,
  currentJob,
  defineJob,
  defineLimit,
  Job,
  type JobContext,
  type JobPolicy,
  OnJobFailure,
  Recurring,
  RecurringScheduler,
  RetryPolicy,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { createJobContext } from 'nestjs-ratchet/testing';
import { chance } from '../../../lib/support/randomness.js';
import { realTime } from '../../../lib/support/timing/clock.js';
import { MAX_READ_MS } from '../../../lib/worker/execution/retry-deadline.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { StoreKit } from '../../support/store-kit.js';
import { type Settings } from '../../support/testing/app.js';
import { until } from '../../support/until.js';

const apps = new HandlerApps();
let seen: unknown[] = [];
afterEach(() => {
  seen = [];
  jest.restoreAllMocks();
});

function fail(ctx: JobContext): never {
  seen.push(ctx.isLastAttempt);
  throw new Error('down');
}

describe('the attempts of a job in the test kit', () => {
  const kit = new StoreKit();
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  async function boot(policy: JobPolicy, handler: (ctx: JobContext) => unknown = fail, settings?: Settings) {
    const Work = defineJob<object>('work', { backoff: { type: 'fixed', delay: '1m' }, ...policy });
    class Jobs {
      @Job(Work)
      run(_: object, ctx: JobContext): unknown {
        return handler(ctx);
      }
    }
    const under = await kit.boot([Jobs], settings);
    const drain = async () => (await under.tester.drain({ within: '1h' })).map(({ outcome }) => outcome);
    const run = async (options = {}) => {
      await under.scheduler.enqueue(Work, {}, options);
      return drain();
    };
    return { ...under, Work, drain, run };
  }

  const overrides = { jobs: { work: { maxRetries: '4' } } };
  it.each([
    ['module', {}, {}, {}, 1],
    ['definition', { maxRetries: 2 }, {}, {}, 2],
    ['overrides', { maxRetries: 2 }, { overrides }, {}, 4],
    ['call', { maxRetries: 2 }, { overrides }, { maxRetries: 0 }, 0],
  ])('follow the maxRetries of the %s', async (_, policy, settings, call, expected) => {
    const numbers = new Set<unknown>();
    const { run } = await boot(policy, (ctx) => (numbers.add(ctx.maxRetries), fail(ctx)), {
      maxRetries: 1,
      ...settings,
    });
    const outcomes = await run(call);
    expect(seen).toEqual(outcomes.map((outcome) => outcome === 'failed'));
    expect([outcomes.length - 1, ...numbers]).toEqual([expected, expected]);
  });

  it('do not count a snooze, start again after a redrive, and keep createdAt', async () => {
    const times = new Set<unknown>();
    const { scheduler, Work, drain } = await boot({ maxRetries: 1 }, (ctx) => {
      ctx.createdAt.setTime(0);
      times.add(ctx.createdAt.getTime());
      return ctx.execution === 1 ? ctx.snooze('1m') : fail(ctx);
    });
    const { id } = await scheduler.enqueue(Work, {});
    const createdAt = (await scheduler.get(id))?.createdAt;
    await drain();
    await scheduler.redrive(id);
    await drain();
    expect(seen).toEqual([false, true, false, true]);
    expect([...times]).toEqual([createdAt?.getTime()]);
  });

  it('show the time of the first call for a debounced job', async () => {
    const { scheduler, tester, Work, run } = await boot(
      { debounce: { key: () => 'a', period: '5m' } },
      (ctx) => seen.push(ctx.createdAt),
    );
    const first = await scheduler.get((await scheduler.enqueue(Work, {})).id);
    await tester.advance('1m');
    await run();
    expect(seen).toEqual([first?.createdAt]);
  });

  it('end when the retry would come after expiresIn, whatever the jitter is', async () => {
    const byJob = new Map<string, unknown[]>();
    const backoff = { type: 'fixed', delay: '10m', maxDelay: '20m', jitter: 1 } as const;
    const { run } = await boot({ maxRetries: 1, expiresIn: '10m', backoff }, (ctx) => {
      byJob.set(ctx.jobId, [...(byJob.get(ctx.jobId) ?? []), ctx.isLastAttempt]);
      fail(ctx);
    });
    // Each pair of draws would fall on both sides of the expiry.
    let draws = 0;
    jest.spyOn(chance, 'random').mockImplementation(() => (draws++ % 2 === 0 ? 0.9 : 0.1));
    for (let count = 0; count < 3; count++) await run();
    for (const answers of byJob.values()) expect(answers.indexOf(true)).toBe(answers.length - 1);
    expect(byJob.size).toBe(3);
  });

  it('do not end with the failed trial of a breaker', async () => {
    const limits = [defineLimit('crm', { breaker: { failures: 1, window: '1m', hold: '30s' } })];
    const { run } = await boot({ maxRetries: 1, limits }, (ctx) => ctx.execution > 2 || fail(ctx));
    expect(await run()).toEqual(['retried', 'snoozed', 'succeeded']);
    expect(seen).toEqual([false, false]);
  });

  it('are those of the step inside a step', async () => {
    const { run } = await boot({ maxRetries: 0 }, (ctx) =>
      ctx.step('call', () => fail(ctx), { maxRetries: 2 }),
    );
    await run();
    expect(seen).toEqual([false, false, true]);
  });

  it('start again when a step is recorded', async () => {
    const { run } = await boot({ maxRetries: 1 }, async (ctx) => {
      if (ctx.execution === 2) seen.push(`before: ${ctx.isLastAttempt}`);
      if (ctx.execution > 1) await ctx.step('advance', () => 1);
      fail(ctx);
    });
    await run();
    expect(seen).toEqual([false, 'before: true', false, true]);
  });

  const down = () => Promise.reject(new Error('down'));

  it.each(['step', 'batch'])('are over when the handler gets the permanent failure of a %s', async (kind) => {
    const { run, Work } = await boot({ maxRetries: 1 }, async (ctx): Promise<void> => {
      if ('isChild' in (ctx.payload as object)) return down();
      try {
        await (kind === 'step' ? ctx.step('call', down) : ctx.all('call', Work, [{ isChild: true }]));
      } catch (error) {
        seen.push(ctx.isLastAttempt);
        throw error;
      }
    });
    expect((await run()).at(-1)).toBe('failed');
    expect(new Set(seen)).toEqual(new Set([true]));
  });

  it('continue when the handler starts another step after a failed one, also in a replay', async () => {
    const { run } = await boot({ maxRetries: 1 }, async (ctx) => {
      await ctx.step('call', down, { maxRetries: 0 }).catch(() => seen.push(`caught: ${ctx.isLastAttempt}`));
      await ctx.step('fallback', () => 1);
      fail(ctx);
    });
    await run({ maxRetries: 2 });
    expect(seen).toEqual(['caught: true', false, 'caught: true', false, 'caught: true', true]);
  });

  it('are over in the replay of an undo, but not inside a compensation', async () => {
    const { run } = await boot({ maxRetries: 1 }, async (ctx) => {
      seen.push(ctx.isLastAttempt);
      await ctx.step('book', () => 1, { compensate: () => void seen.push(`undo: ${ctx.isLastAttempt}`) });
      throw new UnrecoverableError('no');
    });
    await run({ maxRetries: 5 });
    expect(seen).toEqual([false, true, 'undo: false']);
  });

  it('agree with willRetry in onError', async () => {
    const { run } = await boot(
      {},
      (ctx) => Promise.reject(ctx.failures ? new UnrecoverableError('no') : new Error('down')),
      {
        onError: (_, ctx, { willRetry }) => void seen.push([ctx.isLastAttempt, willRetry]),
      },
    );
    await run();
    expect(seen).toEqual([
      [false, true],
      [true, false],
    ]);
  });

  it('are separate for each item of a chunk, and for a failure handler', async () => {
    const Index = defineJob<number>('index');
    const chunks: unknown[] = [];
    class Jobs {
      @Job(Index, { chunk: { size: 2 } })
      run(items: ChunkItem<number>[]): void {
        const last = items.filter(({ ctx }) => ctx.isLastAttempt);
        chunks.push([currentJob()?.isLastAttempt, last.map(({ payload }) => payload)]);
        for (const item of last) item.fail(new Error('down'));
      }

      @OnJobFailure(Index, { maxRetries: 1 })
      failed(): void {
        fail(currentJob()!);
      }
    }
    const { scheduler, tester } = await kit.boot([Jobs]);
    for (const maxRetries of [0, 1]) await scheduler.enqueue(Index, maxRetries, { maxRetries });
    await tester.drain({ within: '1h' });
    expect(chunks).toEqual([[false, [0]]]);
    expect(seen).toEqual([false, true]);
  });
});

describe('ctx.isLastAttempt on a node', () => {
  class Twice extends RetryPolicy {
    override nextDelayMs({ failures }: { failures: number }): number | undefined {
      // A policy that reads the value must not call itself for ever.
      Reflect.get(currentJob() ?? {}, 'isLastAttempt');
      return failures <= 2 ? 0 : undefined;
    }
  }
  const retryPolicy = { useClass: Twice };
  const Report = defineJob('report', { backoff: { delay: '1h' } });

  it('follows a custom RetryPolicy that ignores maxRetries', async () => {
    const { scheduler } = await apps.boot(
      { report: [Report, (_, ctx) => fail(ctx)] },
      { maxRetries: 0, retryPolicy },
    );
    await expect((await scheduler.enqueue(Report)).result()).rejects.toThrow('down');
    expect(seen).toEqual([false, false, true]);
  });

  it("is true with the scope 'node', whatever the RetryPolicy says", async () => {
    class Jobs {
      @Recurring({ every: '1s' }, { id: 'local', scope: 'node' })
      run(): void {
        seen.push([currentJob()?.isLastAttempt, currentJob()?.maxRetries]);
      }
    }
    await apps.boot({}, { retryPolicy }, { providers: [Jobs] });
    await until(async () => seen.length > 0);
    expect(seen[0]).toEqual([true, 0]);
  });

  it('is true if a retry would skip the next run, and keeps its promise before it knows the schedule', async () => {
    // A node that cannot read the schedule in time retries the job. A stalled machine must not cause that here.
    const timer = realTime.timer.bind(realTime);
    jest
      .spyOn(realTime, 'timer')
      .mockImplementation((ms, ...rest) => timer(ms === MAX_READ_MS ? 20_000 : ms, ...rest));
    const retried: boolean[] = [];
    const { app } = await apps.boot(
      { report: [Report, (_, ctx) => fail(ctx)] },
      {
        onError: (_, __, { willRetry }) => void retried.push(willRetry),
      },
    );
    for (const count of [1, 2]) {
      await app.get(RecurringScheduler).create({ id: `due-${count}`, every: '1s', job: Report });
      await until(async () => retried.length >= count);
    }
    expect([seen.slice(0, 2), retried.slice(0, 2)]).toEqual([
      [false, true],
      [true, false],
    ]);
  });

  it('reads no occurrence for a scheduled job that does not ask', async () => {
    const { app } = await apps.boot({ report: [Report, () => seen.push('ran')] });
    await app.get(RecurringScheduler).create({ id: 'due', every: '1s', job: Report });
    const read = jest.spyOn(connectionOf(app).schedules, 'occurrences');
    await until(async () => seen.length > 0);
    expect(read).not.toHaveBeenCalled();
  });
});

it('createJobContext derives isLastAttempt, unless the test sets it', () => {
  const Work = defineJob('work', { maxRetries: 1 });
  const given = { createdAt: new Date(5), maxRetries: 9, isLastAttempt: true };
  expect(createJobContext(Work)).toMatchObject({ maxRetries: 1, isLastAttempt: false });
  expect(createJobContext(Work, { failures: 1 }).isLastAttempt).toBe(true);
  expect(createJobContext(Work, given)).toMatchObject(given);
});

import { once } from 'node:events';
import { describe, expect, it, jest } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { Cron } from '@nestjs/schedule';
import { Test } from '@nestjs/testing';
import {
  defineJob,
  Job,
  type JobContext,
  JobScheduler,
  Recurring,
  type RecurringOptions,
  RecurringScheduler,
} from 'nestjs-ratchet';
import { RatchetTester, RatchetTestingModule } from 'nestjs-ratchet/testing';
import { deferred } from '../../support/engine-node.js';
import { connectionOf, HandlerApps, type Options } from '../../support/handler-app.js';
import { ListKit } from '../../support/testing/app.js';
import { sleep, useVirtualTime } from '../../support/time.js';

useVirtualTime();
jest.setTimeout(900_000);

const apps = new HandlerApps();
/** A run that always fails is attempted after 0, 25 and 50 seconds, before the next minute begins. */
const SETTINGS = { backoff: { type: 'fixed', delay: '25s', jitter: 0 } } as const;
const fail = (): never => {
  throw new Error('down');
};

type Schedule = Pick<RecurringOptions, 'overlap' | 'maxRetries' | 'timeout' | 'misfire'>;

/** Boots an app whose schedule is due every minute. `attempts` returns `willRetry` of each failure of the first run. */
async function boot(
  schedule: Schedule = {},
  options: Options = {},
  work: (ctx: JobContext) => unknown = fail,
) {
  @Injectable()
  class Jobs {
    @Recurring({ every: '1m' }, { id: 'report', ...schedule })
    run(ctx: JobContext): unknown {
      return work(ctx);
    }
  }
  const failures: { id: string; willRetry: boolean }[] = [];
  const { app } = await apps.boot(
    {},
    {
      ...SETTINGS,
      onError: (_, ctx, { willRetry }) => void failures.push({ id: ctx.jobId, willRetry }),
      ...options,
    },
    { providers: [Jobs] },
  );
  return {
    app,
    explained: async () => (await app.get(JobScheduler).explain(failures[0]!.id)).sentence,
    attempts: () => failures.filter(({ id }) => id === failures[0]!.id).map(({ willRetry }) => willRetry),
    runs: () => new Set(failures.map(({ id }) => id)).size,
  };
}

describe("the module's retries of scheduled jobs", () => {
  it.each<[string, Schedule, (ctx: JobContext) => unknown, number]>([
    ['throws', {}, fail, 2],
    ['times out', { timeout: '1s' }, () => sleep(2_000), 2],
    ['fails in a step', {}, (ctx) => ctx.step('send', fail), 2],
    ['is too slow to end before the next run', {}, () => sleep(4_000).then(fail), 1],
  ])('the retries of a job that %s make no run skip', async (_, schedule, work, retries) => {
    const { attempts, runs, explained } = await boot(schedule, {}, work);
    await sleep(190_000);
    expect(attempts().indexOf(false)).toBe(retries);
    expect(runs()).toBe(3);
    expect(await explained()).toContain('would have skipped the next run');
    expect(apps.lines(/not retried.*"report"/)).toHaveLength(2);
  });

  it.each<[Schedule, number]>([
    [{ overlap: 'allow' }, 13],
    [{ overlap: 'queue' }, 13],
    [{ maxRetries: 5 }, 6],
    [{ maxRetries: 0 }, 1],
  ])('a schedule with %j makes %i attempts', async (schedule, count) => {
    const { attempts, explained } = await boot(schedule);
    await sleep(400_000);
    expect(attempts()).toHaveLength(count);
    expect(await explained()).not.toContain('would have skipped');
  });

  it.each([
    [1, 1],
    [0, 0],
  ])('a slow run after %i failures causes %i warnings about the skip', async (failures, count) => {
    await boot({}, {}, (ctx) => (ctx.failures < failures ? fail() : sleep(70_000)));
    await sleep(330_000);
    expect(apps.lines(/skipped its run/)).toHaveLength(count);
  });

  it('a triggered run uses all retries', async () => {
    const { app, attempts } = await boot();
    await app.get(RecurringScheduler).trigger('report');
    await sleep(400_000);
    expect(attempts()).toHaveLength(13);
  });

  it('a catch-up run uses all retries', async () => {
    const schedule = { misfire: { catchUp: 2 } };
    await (await boot(schedule)).app.close();
    await sleep(150_000);
    const { attempts } = await boot(schedule);
    await sleep(400_000);
    expect(attempts()).toHaveLength(13);
  });

  it('a compensation is retried beyond the next run', async () => {
    let undos = 0;
    await boot({}, {}, async (ctx) => {
      await ctx.step('charge', () => 1, { compensate: () => ++undos < 6 && fail() });
      await ctx.step('ship', fail, { maxRetries: 0 });
    });
    await sleep(200_000);
    expect(undos).toBe(6);
    expect(apps.lines(/not retried/)).toEqual([]);
  });

  it.each([
    ['fails', fail],
    ['hangs', () => new Promise<never>(() => {})],
  ])('a job is retried if the read of its schedule %s', async (_, read) => {
    const { app, attempts } = await boot();
    await sleep(1_000);
    const spy = jest.spyOn(connectionOf(app).schedules, 'occurrences').mockImplementation(read);
    await sleep(125_000);
    spy.mockRestore();
    expect(attempts()).toEqual([true, true, true]);
  });

  it('the test kit retries a run-time schedule with a transactional handler, but no adopted @Cron', async () => {
    const Sync = defineJob('sync');
    const calls = { sync: [] as number[], cron: 0 };
    @Injectable()
    class Jobs {
      @Job(Sync, { transactional: true })
      sync(_: unknown, ctx: JobContext): void {
        calls.sync.push(ctx.execution);
        fail();
      }

      @Cron('* * * * *')
      cron(): void {
        calls.cron += 1;
        fail();
      }
    }
    const ratchet = RatchetTestingModule.forRoot({
      ...SETTINGS,
      adoptCron: true,
      startAt: new Date('2030-01-01T00:00:01Z'),
      mockTransaction: {},
    });
    const app = await Test.createTestingModule({ imports: [ratchet], providers: [Jobs] }).compile();
    await app.init();
    await app.get(RecurringScheduler).create({ id: 'sync', expression: '@every 1m', job: Sync });
    await RatchetTester.of(app).drain({ within: '130s' });
    await app.close();
    expect(calls).toEqual({ sync: [1, 2, 3, 1], cron: 2 });
  });

  it('the test kit ends the retries after a timeout too', async () => {
    const started = deferred();
    @Injectable()
    class Jobs {
      @Recurring({ every: '1m' }, { timeout: '30s' })
      run(ctx: JobContext): Promise<unknown> {
        started.resolve();
        return once(ctx.signal, 'abort');
      }
    }
    const kit = new ListKit();
    const { tester } = await kit.boot([Jobs], SETTINGS);
    await tester.advance('1m');
    const run = tester.runNext();
    await started.promise;
    await tester.advance('30s');
    const { outcome } = await run;
    await kit.close();
    expect(outcome).toBe('failed');
  });
});

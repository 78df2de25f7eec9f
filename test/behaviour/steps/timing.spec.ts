import { describe, expect, it } from '@jest/globals';
import { type JobContext, JobScheduler, RatchetRuntime, UnrecoverableError } from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps } from '../../support/handler-app.js';
import { StoreKit } from '../../support/store-kit.js';
import { itWithTransactions } from '../../support/test-store.js';
import { ListKit } from '../../support/testing/app.js';
import { isVirtualTime, monotonicMs, nowMs, sleep } from '../../support/time.js';
import { until } from '../../support/until.js';
import { Child, type FlowHandler, hasRecord, outcomesOf, startInKit, useKit } from './flows.js';
import { Answered, bootFlow, failureOf } from './support.js';

/** The slow step gives up after so long, so that a wait which does not end fails its test instead of hanging. */
const SLOW_STEP_MS = 20_000;

/** Runs `wait` and one more step beside a step that goes on until both have ended. */
function besideSlowStep(wait: (ctx: JobContext) => Promise<unknown>): FlowHandler {
  return async (ctx, did) => {
    const ended = deferred();
    const slow = () => Promise.race([ended.promise, sleep(SLOW_STEP_MS, { background: true })]);
    const [, answer] = await Promise.all([
      ctx.step('slow', () => slow().then(() => did('slow step ended'))),
      wait(ctx).then(async (value) => {
        await ctx.step('next', () => did('wait ended'));
        ended.resolve();
        return value;
      }),
    ]);
    return answer;
  };
}
const WAIT_FIRST = ['wait ended', 'slow step ended'];

describe('the timing of steps on a real node', () => {
  const apps = new HandlerApps();

  it('warns that an undo has timed out, and a redrive finishes that undo', async () => {
    const { start, scheduler, done } = await bootFlow(
      apps,
      async (ctx, did) => {
        if (ctx.execution === 2)
          await new Promise((_, reject) => ctx.signal.addEventListener('abort', reject));
        await ctx.step('charge', () => did('charge'), { compensate: () => did('refund') });
        throw new Error('out of stock');
      },
      { policy: { timeout: '3s', maxRetries: 0 } },
    );
    const job = await start();
    expect(await failureOf(scheduler, job)).toContain('JOB_TIMEOUT');
    expect(apps.lines(/timed out while its steps were being undone/)).toHaveLength(1);
    await scheduler.redrive(job.id);
    await until(() => done.includes('refund'));
    expect(done).toEqual(['charge', 'refund']);
  });

  it('the time for which a replay delays a step result does not count against the timeout of the job', async () => {
    const { start, scheduler } = await bootFlow(
      apps,
      async (ctx) => {
        for (const name of ctx.execution === 1 ? ['a', 'b'] : ['b', 'a']) await ctx.step(name, () => name);
        if (ctx.execution === 1) throw new Error('once');
      },
      { policy: { timeout: '2s', maxRetries: 1 } },
    );
    const job = await start();
    await job.result();
    expect(await outcomesOf(scheduler, job.id)).toEqual(['retried', 'succeeded']);
  });

  describe('while a parallel step is still running', () => {
    const failsOnce = ({ attempt }: { attempt: number }) =>
      attempt === 1 ? Promise.reject(new Error('once')) : 1;

    it.each<[string, number, (ctx: JobContext) => Promise<unknown>]>([
      ['a sleep', 200, (ctx) => ctx.sleep('pause', 200)],
      ['a sleep with a bare Date', 200, (ctx) => ctx.sleep('pause', new Date(nowMs() + 200))],
      ['a sleep until a date', 200, (ctx) => ctx.sleep('pause', { until: new Date(nowMs() + 200) })],
      ['the timeout of a signal', 200, (ctx) => ctx.waitForSignal('answer', Answered, { timeout: 200 })],
      ['a second sleep', 200, (ctx) => ctx.sleep('one', 100).then(() => ctx.sleep('two', 100))],
      [
        'a short sleep that began after a long one',
        200,
        (ctx) => Promise.race([ctx.sleep('long', '1h'), sleep(100).then(() => ctx.sleep('short', 100))]),
      ],
      [
        'a long retry',
        1_100,
        (ctx) => ctx.step('flaky', failsOnce, { backoff: { type: 'fixed', delay: 1_100, jitter: 0 } }),
      ],
      ['a batch', 0, (ctx) => ctx.all('children', Child, [1, 2]).then(() => undefined)],
    ])('%s ends without waiting for that step, and not too early', async (_, minMs, wait) => {
      const timed = async (ctx: JobContext): Promise<number> => {
        const began = nowMs();
        await wait(ctx);
        return nowMs() - began;
      };
      const { start, done } = await bootFlow(apps, besideSlowStep(timed), {
        more: { child: [Child, () => 1] },
      });
      const tookMs = await (await start()).result();
      expect(done).toEqual(WAIT_FIRST);
      expect(tookMs).toBeGreaterThanOrEqual(minMs - 5);
      // The job checks its open waits every 100 ms.
      if (isVirtualTime()) expect(tookMs).toBeLessThanOrEqual(minMs + 110);
    });

    async function expectArrival(send: (own: JobScheduler) => Promise<unknown>): Promise<void> {
      const { start, done, scheduler } = await bootFlow(
        apps,
        besideSlowStep((ctx) => ctx.waitForSignal('answer', Answered)),
      );
      const job = await start();
      await hasRecord(scheduler, job.id, 'answer');
      await send(scheduler);
      const sentMs = monotonicMs();
      expect(await job.result()).toEqual({ by: 'Ann' });
      if (isVirtualTime()) expect(monotonicMs() - sentMs).toBeLessThan(200);
      expect(done).toEqual(WAIT_FIRST);
    }
    const bootSender = async () => (await apps.boot({}, { worker: false })).scheduler;

    it('a signal from the same process arrives', () =>
      expectArrival((own) => own.signal(Answered, { by: 'Ann' })));

    it('a signal from another process arrives', async () => {
      const sender = await bootSender();
      await expectArrival(() => sender.signal(Answered, { by: 'Ann' }));
    });

    itWithTransactions('a signal from a transaction arrives', async () => {
      const [data, sender] = [await apps.testStore.appData(), await bootSender()];
      await expectArrival(async () => {
        const { handle: transaction, commit } = await data.begin();
        await sender.signal(Answered, { by: 'Ann' }, { transaction });
        await commit();
      });
    });
  });

  describe('a drain', () => {
    const DRAIN_MS = 6_000;
    const AFTER_HALF_MS = 3_100;

    /** Drains the node while the handler is at `hold()`, which ends `holdMs` into the drain. */
    async function drainedAt(holdMs: number, handlerOf: (hold: () => Promise<void>) => FlowHandler) {
      const [reached, goOn] = [deferred(), deferred()];
      const handler = handlerOf(() => (reached.resolve(), goOn.promise));
      const policy = { maxRetries: 0 };
      const { app, start, done } = await bootFlow(apps, handler, {
        policy,
        options: { drainTimeout: DRAIN_MS },
      });
      const { id } = await start();
      await reached.promise;
      await Promise.all([app.get(RatchetRuntime).drain(), sleep(holdMs).then(goOn.resolve)]);
      const outcomes = await outcomesOf(app.get(JobScheduler), id);
      return { id, done, outcomes, bootNext: () => bootFlow(apps, handler, { policy }) };
    }

    const twoSteps =
      (hold: () => Promise<void>): FlowHandler =>
      async (ctx, did) => {
        ctx.defer(() => did('deferred'));
        await ctx.step('first', () => hold().then(() => did('first')));
        await ctx.step('second', () => did('second'));
      };

    it('still starts steps in its first half', async () => {
      const { done, outcomes } = await drainedAt(0, twoSteps);
      expect(done).toEqual(['first', 'second', 'deferred']);
      expect(outcomes).toEqual(['succeeded']);
    });

    it('starts no step in its second half, and releases the job without using a retry', async () => {
      const { id, done, outcomes, bootNext } = await drainedAt(AFTER_HALF_MS, twoSteps);
      expect(done).toEqual(['first', 'deferred']);
      expect(outcomes).toEqual(['released']);
      const next = await bootNext();
      await next.scheduler.handle(id).result();
      expect(next.done).toEqual(['second', 'deferred']);
      expect(await next.scheduler.get(id)).toMatchObject({ failures: 0, crashes: 0 });
    });

    it('lets a job end in its second half when no step is left', async () => {
      const { outcomes } = await drainedAt(AFTER_HALF_MS, (hold) => (ctx) => ctx.step('only', hold));
      expect(outcomes).toEqual(['succeeded']);
    });

    it('starts no compensation in its second half, and the next node finishes the undo', async () => {
      const { id, done, bootNext } = await drainedAt(AFTER_HALF_MS, (hold) => async (ctx, did) => {
        await ctx.step('a', () => 1, { compensate: () => did('undo a') });
        await ctx.step('b', () => 1, { compensate: () => hold().then(() => did('undo b')) });
        throw new UnrecoverableError('out of stock');
      });
      expect(done).toEqual(['undo b']);
      const next = await bootNext();
      expect(await failureOf(next.scheduler, next.scheduler.handle(id))).toContain('out of stock');
      expect(next.done).toEqual(['undo a']);
    });
  });
});

describe.each([new ListKit(), new StoreKit()])('while a parallel step is still running in $name', (kit) => {
  useKit(kit);

  it('a signal arrives', async () => {
    const { tester, scheduler, id, done } = await startInKit(
      kit,
      besideSlowStep((ctx) => ctx.waitForSignal('answer', Answered)),
    );
    const execution = tester.runNext();
    await hasRecord(scheduler, id, 'answer');
    await scheduler.signal(Answered, { by: 'Ann' });
    expect(await execution).toMatchObject({ outcome: 'succeeded', result: { by: 'Ann' } });
    expect(done).toEqual(WAIT_FIRST);
  });
});

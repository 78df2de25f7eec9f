// @heartbeat-thread: Some of these tests keep the event loop busy.
import { AsyncLocalStorage } from 'node:async_hooks';
import { setImmediate } from 'node:timers/promises';
import { describe, expect, it } from '@jest/globals';
import { type JobContext, type JobPolicy, RatchetRuntime, UnrecoverableError } from 'nestjs-ratchet';
import type { BucketView } from '../../../lib/store/buckets/bucket-store.js';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps } from '../../support/handler-app.js';
import { StoreKit } from '../../support/store-kit.js';
import { until } from '../../support/until.js';
import { ListKit } from '../../support/testing/app.js';
import { monotonicMs } from '../../support/time.js';
import { aborted, Child, codeOf, type FlowHandler, outcomesOf, startInKit, useKit } from './flows.js';
import { Answered, hasLeft, bootFlow, failureOf } from './support.js';

const fail = () => Promise.reject(new UnrecoverableError('no'));

describe('handler cleanup on a real node', () => {
  const apps = new HandlerApps();
  type Flow = Awaited<ReturnType<typeof bootFlow>>;

  /** Only the first execution runs the handler, so that a later one adds nothing to what the test observes. */
  function bootOnce(handler: FlowHandler, policy: JobPolicy = {}): Promise<Flow> {
    let executions = 0;
    return bootFlow(apps, (ctx, did) => (++executions === 1 ? handler(ctx, did) : ctx.snooze('1h')), {
      policy,
      options: { concurrency: 1, drainTimeout: 500 },
      more: { plain: () => 'ran' },
    });
  }

  const ABORTS: [string, JobPolicy, (flow: Flow, id: string) => unknown][] = [
    ['a cancel', {}, ({ scheduler }, id) => scheduler.cancel(id)],
    ['a shutdown', {}, ({ app }) => app.get(RatchetRuntime).drain({ timeout: 50 })],
  ];

  describe.each(ABORTS)('after %s', (_, policy, abort) => {
    it.each([
      ['returns', () => 'late'],
      ['throws', fail],
    ])('the pending step rejects with the abort reason once its function %s', async (_, end) => {
      const [began, ended] = [deferred(), deferred()];
      const flow = await bootOnce(async (ctx, did) => {
        ctx.defer(() => did('deferred'));
        try {
          await ctx.step('call', async ({ signal }) => {
            began.resolve();
            await aborted(signal);
            await setImmediate();
            did('function ended');
            return end();
          });
        } catch (error) {
          did(error === ctx.signal.reason ? 'caught the reason' : `caught ${String(error)}`);
        } finally {
          did('finally');
          ended.resolve();
        }
      }, policy);
      const { id } = await flow.start();
      await began.promise;
      await abort(flow, id);
      await ended.promise;
      await until(() => flow.done.includes('deferred'));
      expect(flow.done.filter((what) => what !== 'deferred')).toEqual([
        'function ended',
        'caught the reason',
        'finally',
      ]);
      // The handler has swallowed the error and returned, which must not make the job succeed.
      await until(async () => (await outcomesOf(flow.scheduler, id)).length > 0);
      expect(await outcomesOf(flow.scheduler, id)).not.toContain('succeeded');
    });
  });

  it('a step that times out rejects with its failure once its function has ended', async () => {
    const flow = await bootOnce(
      async (ctx, did) => {
        try {
          await ctx.step('call', ({ signal }) =>
            aborted(signal)
              .then(() => setImmediate())
              .then(() => did('function ended')),
          );
        } catch (error) {
          did(`caught ${String(codeOf(error))}`);
        } finally {
          did('finally');
        }
      },
      { timeout: 400, maxRetries: 0 },
    );
    await (await flow.start()).result();
    expect(flow.done).toEqual(['function ended', 'caught STEP_FAILED', 'finally']);
  });

  it('the pending step rejects with the abort reason when the claim is lost before its result is recorded', async () => {
    const caught = deferred<{ error: unknown; signal: AbortSignal }>();
    // An outcome from elsewhere takes the claim away unannounced. A cancel would leave a notice for the next heartbeat.
    const other = await apps.testStore.open();
    const { start } = await bootOnce((ctx) =>
      ctx
        .step('call', async () => {
          const [{ id, lane, node }] = (await other.buckets.buckets()) as [BucketView];
          await other.queue.exchange({
            bucket: { id, lane, node, epoch: 1 },
            settle: [{ id: ctx.jobId, claimSeq: ctx.claimSeq, outcome: 'succeeded' }],
            ...{
              progress: [],
              want: 0,
              handlers: [],
              cursors: {},
              suspect: false,
              wait: true,
              priorityBoostMs: 1_000,
            },
          });
        })
        .catch((error: unknown) => caught.resolve({ error, signal: ctx.signal })),
    );
    await start();
    const { error, signal } = await caught.promise;
    expect(signal.aborted).toBe(true);
    expect(error).toBe(signal.reason);
    expect(error).toMatchObject({ reason: 'lost' });
  });

  /** Starts the job, and cancels it when its handler calls `untilCanceled`. */
  async function canceledIn(
    handler: (ctx: JobContext, did: (what: string) => string, untilCanceled: () => Promise<void>) => unknown,
  ) {
    const began = deferred();
    const flow = await bootOnce((ctx, did) =>
      handler(ctx, did, () => (began.resolve(), aborted(ctx.signal))),
    );
    const job = await flow.start();
    await began.promise;
    await flow.scheduler.cancel(job.id);
    return { ...flow, job };
  }

  it('ctx calls after a cancel reject with the abort reason, and run and record nothing', async () => {
    const ended = deferred<boolean[]>();
    const { done, scheduler, job } = await canceledIn(async (ctx, did, untilCanceled) => {
      await ctx.step('first', () => 1);
      await untilCanceled();
      const calls = [
        () => ctx.step('step', () => did('step')),
        () => ctx.sleep('sleep', 1),
        () => ctx.waitForSignal('signal', Answered),
        () => ctx.waitForAny('any', { late: ctx.timer(1) }),
        () => ctx.all('batch', Child, [1]),
        () => ctx.commit('commit'),
        () => ctx.changed('changed'),
      ];
      const gotReason: boolean[] = [];
      for (const call of calls)
        gotReason.push((await call().catch((error: unknown) => error)) === ctx.signal.reason);
      ended.resolve(gotReason);
    });
    expect(await ended.promise).toEqual(Array(7).fill(true));
    expect(done).toEqual([]);
    expect((await scheduler.steps(job.id)).map(({ name }) => name)).toEqual(['first']);
    expect(await scheduler.count({ name: 'child' })).toBe(0);
  });

  it('a loop that catches every error stops after a cancel, and its slot is freed', async () => {
    let rounds = 0;
    const { scheduler, done } = await canceledIn(async (ctx, did, untilCanceled) => {
      // The bound only keeps a broken engine from freezing the test.
      for (; rounds < 10_000; rounds++)
        await ctx.step(`try ${rounds}`, () => (did('ran'), untilCanceled())).catch(() => undefined);
    });
    expect(await (await scheduler.enqueueNamed('plain')).result()).toBe('ran');
    expect(done).toEqual(['ran']);
    expect(rounds).toBeGreaterThan(0);
    expect(rounds).toBeLessThanOrEqual(22);
  });

  it('a loop over 30 items that catches every error reaches its finally block after a cancel', async () => {
    const ended = deferred();
    const { done } = await canceledIn(async (ctx, did, untilCanceled) => {
      try {
        for (let item = 0; item < 30; item++)
          await ctx.step(`item ${item}`, () => (did('ran'), untilCanceled())).catch(() => undefined);
      } finally {
        ended.resolve();
      }
    });
    await ended.promise;
    expect(done).toEqual(['ran']);
  });

  it('a loop that repeats the name of a step and catches the error lets the event loop run', async () => {
    const { start } = await bootFlow(apps, async (ctx) => {
      const loop = { hasTurned: false, rounds: 0 };
      await ctx.step('same', () => 1);
      void setImmediate().then(() => (loop.hasTurned = true));
      for (; !loop.hasTurned && loop.rounds < 1_000; loop.rounds++)
        await ctx.step('same', () => 1).catch(() => 0);
      return loop.rounds;
    });
    expect(await (await start()).result()).toBeLessThan(5);
  });

  it('a catch block cannot enqueue a job after a drain has stopped the handler between two steps', async () => {
    const [began, halfOver, caught] = [deferred(), deferred(), deferred<unknown[]>()];
    const { start, app } = await bootOnce(async (ctx) => {
      try {
        await ctx.step('charge', () => (began.resolve(), halfOver.promise));
        await ctx.step('ship', () => 1);
      } catch {
        caught.resolve([ctx.signal.aborted, await ctx.enqueue(Child, 1).catch(codeOf)]);
      }
    });
    await start();
    await began.promise;
    const draining = app.get(RatchetRuntime).drain({ timeout: 4_000 });
    const secondHalfMs = monotonicMs() + 2_100;
    await until(() => monotonicMs() > secondHalfMs);
    halfOver.resolve();
    expect(await caught.promise).toEqual([true, 'JOB_ABORTED']);
    await draining;
  });

  it('a step that waits for a short retry rejects when the job is canceled, and is not retried', async () => {
    const ended = deferred<boolean>();
    const { done } = await canceledIn(async (ctx, did, untilCanceled) => {
      const flaky = (): never => {
        void untilCanceled();
        throw new Error(did('ran'));
      };
      await ctx
        .step('flaky', flaky, { backoff: { type: 'fixed', delay: 1_000, jitter: 0 } })
        .catch((error: unknown) => ended.resolve(error === ctx.signal.reason));
    });
    expect(await ended.promise).toBe(true);
    expect(done).toEqual(['ran']);
  });

  it('an error that the handler throws after a cancel does not change the outcome', async () => {
    const ended = deferred();
    const { scheduler, job } = await canceledIn((ctx, _, untilCanceled) =>
      ctx.step('call', untilCanceled).catch(fail).finally(ended.resolve),
    );
    await ended.promise;
    await (await scheduler.enqueueNamed('plain')).result();
    expect(await scheduler.get(job.id)).toMatchObject({ status: 'canceled', failures: 0 });
  });

  it('a mutex that is unlocked in a finally block is free for the retry after a timeout', async () => {
    let mutex = Promise.resolve();
    const { start } = await bootFlow(
      apps,
      async (ctx) => {
        const [before, unlocked] = [mutex, deferred()];
        mutex = unlocked.promise;
        await before;
        try {
          if (ctx.execution === 1) await aborted(ctx.signal);
          return await ctx.step('call', () => 'done');
        } finally {
          unlocked.resolve();
        }
      },
      { policy: { timeout: 700, maxRetries: 1 }, options: { drainTimeout: 500 } },
    );
    expect(await (await start()).result()).toBe('done');
  });

  it('a branch gets the result of its step after the handler has failed, and its next ctx call rejects', async () => {
    const [failed, ended] = [deferred(), deferred()];
    const { start, done, scheduler } = await bootOnce(async (ctx, did) => {
      const branch = async (): Promise<void> => {
        try {
          did(await ctx.step('slow', () => failed.promise.then(() => setImmediate('answer'))));
          await ctx.step('next', () => did('next'));
        } catch (error) {
          did(`caught ${String(codeOf(error))}`);
        } finally {
          ended.resolve();
        }
      };
      await Promise.all([branch(), ctx.step('bad', fail).finally(failed.resolve)]);
    });
    expect(await failureOf(scheduler, await start())).toContain('step "bad"');
    await ended.promise;
    expect(done).toEqual(['answer', 'caught EXECUTION_ENDED']);
  });

  it('the replay of an undo rejects a step without a result, so finally runs before the compensations', async () => {
    const began = deferred();
    const { start, done, scheduler } = await bootFlow(apps, async (ctx, did) => {
      await ctx.step('charge', () => 1, { compensate: () => did('refund') });
      if (ctx.execution === 1) return (began.resolve(), aborted(ctx.signal));
      try {
        await ctx.step('ship', () => did('ship'));
      } catch (error) {
        did(`caught ${String(codeOf(error))}`);
        throw error;
      } finally {
        did('finally');
      }
    });
    const job = await start();
    await began.promise;
    await scheduler.cancel(job.id);
    await expect(job.result()).rejects.toThrow('JOB_CANCELED');
    expect(done).toEqual(['caught EXECUTION_ENDED', 'finally', 'refund']);
  });

  it('deferred functions end before the outcome is recorded, and an error in one is only logged', async () => {
    const { start, done, scheduler } = await bootFlow(apps, (ctx, did) => {
      ctx.defer(async () => did(`job is ${(await scheduler.get(ctx.jobId))?.status}`));
      ctx.defer(() => Promise.reject(new Error('cannot unlock')));
      return 'fine';
    });
    expect(await (await start()).result()).toBe('fine');
    expect(done).toEqual(['job is running']);
    expect(apps.lines(/cannot unlock/)).toHaveLength(1);
  });

  it('a step that is called after the job was suspended at a wait logs a warning, and runs in the next execution', async () => {
    const [loaded, reached] = [deferred(), deferred()];
    const { start, scheduler, done } = await bootFlow(apps, (ctx, did) => {
      const mail = loaded.promise.then(() => (reached.resolve(), ctx.step('mail', () => did('mail'))));
      return Promise.all([ctx.waitForSignal('answer', Answered), mail]);
    });
    const job = await start();
    await hasLeft(scheduler, job);
    loaded.resolve();
    await reached.promise;
    expect(apps.lines(/called ctx\.step after the job had already stopped at a wait/)).toHaveLength(1);
    expect(done).toEqual([]);
    await scheduler.signal(Answered, { by: 'Ann' });
    expect(await job.result()).toEqual([{ by: 'Ann' }, 'mail']);
  });
});

describe.each([new ListKit(), new StoreKit()])('ctx.defer in $name', (kit) => {
  useKit(kit);

  const failsOnce = ({ attempt }: { attempt: number }) =>
    attempt === 1 ? Promise.reject(new Error('once')) : 1;

  it.each<[string, (ctx: JobContext) => Promise<unknown>]>([
    ['a wait', (ctx) => ctx.sleep('pause', '1m')],
    ['a long retry', (ctx) => ctx.step('flaky', failsOnce)],
  ])('runs at %s, where catch and finally do not run', async (_, leave) => {
    const { tester, finish, done } = await startInKit(kit, async (ctx, did) => {
      ctx.defer(() => did('deferred'));
      await leave(ctx)
        .catch(() => did('catch'))
        .finally(() => did('finally'));
    });
    await tester.runNext();
    expect(done).toEqual(['deferred']);
    expect(await finish()).toMatchObject({ status: 'succeeded' });
    expect(done).toEqual(['deferred', 'finally', 'deferred']);
  });

  it.each<[string, FlowHandler]>([
    ['returns', () => 1],
    ['throws', fail],
    ['snoozes', (ctx) => ctx.snooze('1h')],
    ['returns after a step', (ctx) => ctx.step('one', () => 1)],
    ['fails at a step', (ctx) => ctx.step('one', fail)],
  ])(
    'runs its functions in reverse, each in the context of its call, when the handler %s',
    async (_, end) => {
      const tenants = new AsyncLocalStorage<string>();
      const { tester, done } = await startInKit(kit, (ctx, did) => {
        ctx.defer(() => did(`first for ${tenants.getStore()}`));
        tenants.run('acme', () =>
          ctx.defer(() => setImmediate().then(() => did(`last for ${tenants.getStore()}`))),
        );
        return end(ctx, did);
      });
      await tester.runNext();
      expect(done).toEqual(['last for acme', 'first for undefined']);
    },
  );

  it('runs only after a step in parallel with a wait has ended', async () => {
    const { tester, done } = await startInKit(kit, async (ctx, did) => {
      ctx.defer(() => did('deferred'));
      const slow = async () => (await setImmediate(), did('step ended'));
      await Promise.all([ctx.sleep('pause', '1m'), ctx.step('slow', slow)]);
    });
    await tester.runNext();
    expect(done).toEqual(['step ended', 'deferred']);
  });

  it('runs after the compensations of an undo, whose replay does not reject at a wait', async () => {
    const { tester, finish, done, scheduler, id } = await startInKit(kit, async (ctx, did) => {
      ctx.defer(() => did('deferred'));
      await ctx.step('charge', () => 1, { compensate: () => did('refund') });
      await ctx.sleep('pause', '7d').finally(() => did('finally'));
    });
    await tester.runNext();
    await scheduler.cancel(id);
    expect(await finish()).toMatchObject({ status: 'canceled' });
    expect(done).toEqual(['deferred', 'refund', 'deferred']);
  });
});

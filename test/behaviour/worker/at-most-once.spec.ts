import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it, jest } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import {
  type ChunkContext,
  type ChunkItem,
  defineJob,
  Job,
  type JobContext,
  type JobPolicy,
  Recurring,
  RecurringScheduler,
  type StepFailedError,
  type StepOptions,
} from 'nestjs-ratchet';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { testKey } from '../../support/encryption-key.js';
import { deferred } from '../../support/engine-node.js';
import { connectionOf, HandlerApps, type Options } from '../../support/handler-app.js';
import { describeWithTransactions } from '../../support/test-store.js';
import { until } from '../../support/until.js';
import { aborted, type FlowHandler, hurry, outcomesOf } from '../steps/flows.js';
import { bootFlow, failureOf } from '../steps/support.js';
import { bootTenantApp, CLS } from '../steps/tenant-app.js';

const apps = new HandlerApps();
const ONCE = { atMostOnce: true } as const;
const failureCodeOf = (error: unknown): unknown => (error as StepFailedError).failure.code;

type Interruption = 'crash' | 'shutdown';
const INTERRUPTIONS: Interruption[] = ['crash', 'shutdown'];

/**
 * Runs the handler until it has done something, interrupts its node, and boots a second node. A node that starts with the
 * id of another takes that other node for crashed. `done` lists what both nodes did.
 */
async function interrupt(
  how: Interruption,
  handler: FlowHandler,
  policy: JobPolicy = {},
  nextPolicy = policy,
) {
  const done: string[] = [];
  const run: FlowHandler = (ctx) => handler(ctx, (what) => (done.push(what), what));
  const options: Options = { nodeId: 'one', drainTimeout: 50 };
  const first = await bootFlow(apps, run, { policy, options });
  const { id } = await first.start();
  await until(() => done.length > 0);
  if (how === 'shutdown') await first.app.close();
  // The first process is still alive after its "crash", and must not take the job again with the old definition.
  const isDeploy = how === 'crash' && nextPolicy !== policy;
  if (isDeploy) await first.scheduler.pause(id);
  const { scheduler } = await bootFlow(apps, run, { policy: nextPolicy, options });
  if (isDeploy) await first.app.close().then(() => scheduler.resume(id));
  return { scheduler, done, job: scheduler.handle(id) };
}

/** Lets the first write of steps reach the store, and loses its reply. */
function loseFirstReply(app: Parameters<typeof connectionOf>[0]): void {
  const { steps } = connectionOf(app);
  const write = steps.write.bind(steps);
  jest.spyOn(steps, 'write').mockImplementationOnce(async (writes) => {
    await write(writes);
    throw new StoreError('unknown', 'The reply was lost.', 'TEST1');
  });
}

describe('a job with atMostOnce', () => {
  const publish: FlowHandler = (ctx, did) => (
    did('publish'),
    ctx.execution > 2 ? 'again' : aborted(ctx.signal)
  );

  it('runs like any job if nothing interrupts it', async () => {
    const { start, scheduler } = await bootFlow(apps, (ctx) => [ctx.maxRetries, ctx.isLastAttempt], {
      policy: ONCE,
    });
    const job = await start();
    expect([await job.result(), await outcomesOf(scheduler, job.id)]).toEqual([[0, true], ['succeeded']]);
    expect(await scheduler.steps(job.id)).toEqual([]);
  });

  it.each(INTERRUPTIONS)('fails after a %s, and runs again only after a redrive', async (how) => {
    const { scheduler, job, done } = await interrupt(how, publish, ONCE);
    expect([await failureOf(scheduler, job), done]).toEqual([
      expect.stringContaining('OUTCOME_UNKNOWN'),
      ['publish'],
    ]);
    expect((await scheduler.explain(job.id)).fix).toContain('errors.md#outcome_unknown');
    await scheduler.redrive(job.id);
    expect([await job.result(), done]).toEqual(['again', ['publish', 'publish']]);
  });

  it('fails after a crash that follows its redrive', async () => {
    const handler: FlowHandler = (ctx, did) => (did('publish'), aborted(ctx.signal));
    const { scheduler, job, done } = await interrupt('shutdown', handler, ONCE);
    await failureOf(scheduler, job);
    await scheduler.redrive(job.id);
    await until(() => done.length === 2);
    const third = await bootFlow(apps, handler, { policy: ONCE, options: { nodeId: 'one' } });
    expect(await failureOf(third.scheduler, third.scheduler.handle(job.id))).toContain('OUTCOME_UNKNOWN');
    expect(third.done).toEqual([]);
  });

  it('is not run again by a node whose definition lacks the option', async () => {
    const { scheduler, job, done } = await interrupt('shutdown', publish, ONCE, {});
    expect([await failureOf(scheduler, job), done]).toEqual([
      expect.stringContaining('OUTCOME_UNKNOWN'),
      ['publish'],
    ]);
  });

  it('fails if it had crashed before a deploy added the option', async () => {
    const { scheduler, job, done } = await interrupt('crash', publish, {}, ONCE);
    expect([await failureOf(scheduler, job), done]).toEqual([
      expect.stringContaining('OUTCOME_UNKNOWN'),
      ['publish'],
    ]);
  });

  it('fails with an unknown outcome after a timeout', async () => {
    const { start, scheduler, done } = await bootFlow(apps, publish, { policy: { ...ONCE, timeout: 200 } });
    expect(await failureOf(scheduler, await start())).toMatch(
      /^OutcomeUnknownError: OUTCOME_UNKNOWN: Job "flow" timed out/,
    );
    expect(done).toEqual(['publish']);
  });

  it.each<[string, Error]>([
    ['a plain error', new Error('refused')],
    ['an error with retryAfter', Object.assign(new Error('refused'), { retryAfterMs: 10 })],
    ['a lost connection to the database', new StoreError('unknown', 'refused', 'TEST1')],
  ])('fails with %s, whatever retries the module and the job have', async (_, error) => {
    const { scheduler, done } = await bootFlow(apps, (_ctx, did) => (did('publish'), Promise.reject(error)), {
      policy: ONCE,
      options: { maxRetries: 5 },
    });
    // A producer with an older definition has neither reserved the job, nor refused its retries.
    const producer = await apps.boot({}, { worker: false });
    const { id } = await producer.scheduler.enqueue(defineJob('flow'), undefined, { maxRetries: 3 });
    expect([await failureOf(scheduler, scheduler.handle(id)), done]).toEqual([
      expect.stringContaining('refused'),
      ['publish'],
    ]);
  });

  it('runs once if the reply to its mark is lost', async () => {
    const { start, app, done } = await bootFlow(apps, (_, did) => did('publish'), { policy: ONCE });
    loseFirstReply(app);
    await (await start()).result();
    expect(done).toEqual(['publish']);
  });

  it('runs on the next node if it had not started at a shutdown', async () => {
    const held = deferred();
    const context = { capture: () => undefined, run: () => (held.resolve(), new Promise(() => undefined)) };
    const first = await bootFlow(apps, () => 'first', {
      policy: ONCE,
      options: { context, drainTimeout: 50 },
    });
    const { id } = await first.start();
    await held.promise;
    await first.app.close();
    const { scheduler } = await bootFlow(apps, () => 'second', { policy: ONCE });
    expect(await scheduler.handle(id).result()).toBe('second');
  });

  it('runs again if it snoozes', async () => {
    const { start } = await bootFlow(apps, (ctx) => (ctx.execution === 1 ? ctx.snooze(10) : 'later'), {
      policy: ONCE,
    });
    expect(await (await start()).result()).toBe('later');
  });

  it('shares the call of a chunk, and fails with the whole chunk after a shutdown', async () => {
    const Send = defineJob<number>('send', ONCE);
    const calls: number[][] = [];
    @Injectable()
    class Chunks {
      @Job(Send, { chunk: { size: 3, wait: '5s' } })
      async send(items: ChunkItem<number>[], ctx: ChunkContext): Promise<void> {
        calls.push(items.map(({ payload }) => payload).sort());
        await aborted(ctx.signal);
      }
    }
    const first = await apps.boot({}, { drainTimeout: 50 }, { providers: [Chunks] });
    const jobs = await Promise.all([1, 2, 3].map((number) => first.scheduler.enqueue(Send, number)));
    await until(() => calls.length > 0);
    await first.app.close();
    const { scheduler } = await apps.boot({}, {}, { providers: [Chunks] });
    for (const { id } of jobs)
      expect(await failureOf(scheduler, scheduler.handle(id))).toContain('OUTCOME_UNKNOWN');
    expect(calls).toEqual([[1, 2, 3]]);
  });

  it('can be the method of a schedule', async () => {
    const ids: string[] = [];
    @Injectable()
    class Digests {
      @Recurring({ every: '1s' }, { id: 'digest', atMostOnce: true })
      send(ctx: JobContext): Promise<void> {
        ids.push(ctx.jobId);
        return aborted(ctx.signal);
      }
    }
    const first = await apps.boot({}, { drainTimeout: 50 }, { providers: [Digests] });
    await until(() => ids.length > 0);
    await first.app.close();
    const { scheduler } = await apps.boot({}, { drainTimeout: 50 }, { providers: [Digests] });
    expect(await failureOf(scheduler, scheduler.handle(ids[0]!))).toContain('OUTCOME_UNKNOWN');
    expect(ids.filter((id) => id === ids[0])).toHaveLength(1);
  });

  it('cannot use steps', async () => {
    const { start, scheduler, done } = await bootFlow(apps, (ctx, did) => ctx.step('a', () => did('a')), {
      policy: ONCE,
    });
    expect([await failureOf(scheduler, await start()), done]).toEqual([
      expect.stringMatching(/STEPS_UNSUPPORTED.*set it on the steps/),
      [],
    ]);
  });

  it('refuses to drop its history', () => {
    expect(() => defineJob('publish', { ...ONCE, history: 'drop' })).toThrow(
      /cannot be combined with atMostOnce/,
    );
  });

  it('refuses retries in the definition, the call, a schedule and an override', async () => {
    const refusal = /maxRetries 1 cannot be combined with atMostOnce/;
    const Publish = defineJob('publish', ONCE);
    expect(() => defineJob('publish', { ...ONCE, maxRetries: 1 })).toThrow(refusal);
    const { scheduler, app } = await apps.boot({});
    await expect(scheduler.enqueue(Publish, undefined, { maxRetries: 1 })).rejects.toThrow(refusal);
    await expect(
      app.get(RecurringScheduler).create({ id: 'daily', expression: '@daily', job: Publish, maxRetries: 1 }),
    ).rejects.toThrow(refusal);
    const overrides = { jobs: { publish: { maxRetries: 1 } } };
    await expect(apps.boot({ publish: [Publish, () => 1] }, { overrides })).rejects.toThrow(
      /cannot be combined with atMostOnce/,
    );
  });
});

describe('atMostOnce with encryption and tenants', () => {
  it.each(['job', 'step'])('keeps the %s from starting again after a shutdown', async (where) => {
    const done: unknown[] = [];
    const post = (ctx: JobContext) => (done.push(ctx.tenant), aborted(ctx.signal));
    const tenants = new AsyncLocalStorage<{ id: string }>();
    const boot = () =>
      bootFlow(apps, (ctx) => (where === 'job' ? post(ctx) : ctx.step('post', () => post(ctx), ONCE)), {
        policy: where === 'job' ? ONCE : {},
        options: {
          drainTimeout: 50,
          encryption: { keys: { first: testKey() } },
          context: {
            capture: () => tenants.getStore(),
            run: (saved, _ctx, next) => tenants.run(saved as { id: string }, next),
            tenant: 'id',
          },
        },
      });
    const first = await boot();
    const { id } = await tenants.run({ id: 'acme' }, first.start);
    await until(() => done.length > 0);
    await first.app.close();
    const { scheduler } = await boot();
    expect([await failureOf(scheduler, scheduler.handle(id)), done]).toEqual([
      expect.stringContaining('OUTCOME_UNKNOWN'),
      ['acme'],
    ]);
  });
});

describe('a step with atMostOnce', () => {
  it('leaves only its own record if it succeeds', async () => {
    const options = { ...ONCE, compensateAlways: () => undefined };
    const { start, scheduler } = await bootFlow(apps, (ctx) => ctx.step('post', () => 1, options));
    const job = await start();
    await job.result();
    expect(await scheduler.steps(job.id)).toMatchObject([{ name: 'post', state: 'succeeded' }]);
  });

  const publish = (ctx: JobContext, did: (what: string) => string, options: StepOptions = {}) =>
    ctx.step('publish', ({ signal }) => (did('publish'), aborted(signal)), { ...ONCE, ...options });

  it.each(INTERRUPTIONS)('rejects after a %s with a failure that the workflow can catch', async (how) => {
    const { job, done, scheduler } = await interrupt(how, (ctx, did) =>
      publish(ctx, did).catch(failureCodeOf),
    );
    expect([await job.result(), done]).toEqual(['OUTCOME_UNKNOWN', ['publish']]);
    expect(await scheduler.steps(job.id)).toMatchObject([{ name: 'publish', state: 'failed', failures: 1 }]);
  });

  it('rejects after a timeout, although the job has retries', async () => {
    const { start, done } = await bootFlow(apps, (ctx, did) =>
      publish(ctx, did, { timeout: 100 }).catch(failureCodeOf),
    );
    expect([await (await start()).result(), done]).toEqual(['OUTCOME_UNKNOWN', ['publish']]);
  });

  it.each<[string, Error]>([
    ['a plain error', new Error('refused')],
    ['an error with retryAfter', Object.assign(new Error('refused'), { retryAfterMs: 10 })],
    ['a lost connection to the database', new StoreError('unknown', 'refused', 'TEST1')],
  ])('fails with %s', async (_, error) => {
    const { start, scheduler, done } = await bootFlow(apps, (ctx, did) =>
      ctx.step('publish', () => (did('publish'), Promise.reject(error)), ONCE),
    );
    expect([await failureOf(scheduler, await start()), done]).toEqual([
      expect.stringContaining('refused'),
      ['publish'],
    ]);
  });

  it('is listed as open while it runs, and keeps its result for replays', async () => {
    const ended = deferred();
    const { start, scheduler, done } = await bootFlow(apps, async (ctx, did) => {
      const result = await ctx.step('publish', () => (did('publish'), ended.promise.then(() => 'id')), ONCE);
      await ctx.sleep('pause', 10);
      return result;
    });
    const job = await start();
    await until(() => done.length > 0);
    const listed = await scheduler.steps(job.id);
    ended.resolve();
    expect(listed).toMatchObject([{ name: 'publish', state: 'open', error: undefined, endedAt: undefined }]);
    expect([await job.result(), done]).toEqual(['id', ['publish']]);
  });

  it('is compensated with retries after a crash, and runs again after a redrive', async () => {
    const { job, done, scheduler } = await interrupt('crash', (ctx, did) =>
      ctx.step<unknown>(
        'publish',
        ({ signal }) => (did('publish'), ctx.execution > 1 ? 'again' : aborted(signal)),
        {
          ...ONCE,
          compensateAlways: (result, { attempt }) => {
            if (attempt === 1) throw new Error('busy');
            did(`delete ${String(result)}`);
          },
        },
      ),
    );
    expect(await failureOf(scheduler, job)).toMatch(/^OutcomeUnknownError/);
    expect(done).toEqual(['publish', 'delete undefined']);
    await scheduler.redrive(job.id);
    expect(await job.result()).toBe('again');
  });

  it('does not run again for the undo of a canceled job', async () => {
    const { start, scheduler, done } = await bootFlow(apps, (ctx, did) =>
      publish(ctx, did, { compensateAlways: () => did('delete') }),
    );
    const job = await start();
    await until(() => done.length > 0);
    await scheduler.cancel(job.id);
    await job.result().catch(() => undefined);
    expect([(await scheduler.get(job.id))?.status, done]).toEqual(['canceled', ['publish', 'delete']]);
  });

  it('still loses a race in the replay that it had lost before the crash', async () => {
    const { job, done } = await interrupt('crash', async (ctx, did) => {
      const slow = ctx.step('publish', ({ signal }) => aborted(signal), ONCE).catch(failureCodeOf);
      const winner = await Promise.race([slow, ctx.step('quick', () => 'quick')]);
      await ctx.step(`after ${String(winner)}`, () => 1);
      did('raced');
      return [winner, await slow];
    });
    expect([await job.result(), done]).toEqual([
      ['quick', 'OUTCOME_UNKNOWN'],
      ['raced', 'raced'],
    ]);
  });

  it('runs once if the reply to its mark is lost', async () => {
    const { start, app, done } = await bootFlow(apps, (ctx, did) =>
      ctx.step('publish', () => did('publish'), ONCE),
    );
    loseFirstReply(app);
    await (await start()).result();
    expect(done).toEqual(['publish']);
  });

  it('runs in the next execution if the job has timed out while the mark was being written', async () => {
    let timedOut: Promise<void> | undefined;
    const { start, app, scheduler, done } = await bootFlow(
      apps,
      (ctx, did) => ((timedOut ??= aborted(ctx.signal)), ctx.step('publish', () => did('publish'), ONCE)),
      { policy: { timeout: '2s', maxRetries: 0 } },
    );
    const { steps } = connectionOf(app);
    const write = steps.write.bind(steps);
    jest.spyOn(steps, 'write').mockImplementationOnce(async (writes) => {
      await write(writes);
      await timedOut;
      throw new StoreError('unknown', 'The reply was lost.', 'TEST1');
    });
    const { id } = await start();
    expect([(await hurry(scheduler, id))?.status, done]).toEqual(['succeeded', ['publish']]);
  }, 15_000);

  it.each<[string, StepOptions]>([
    ['maxRetries', { maxRetries: 1 }],
    ['compensate', { compensate: () => undefined }],
  ])('refuses the option %s', async (name, options) => {
    const { start, scheduler, done } = await bootFlow(apps, (ctx, did) => publish(ctx, did, options));
    expect(await failureOf(scheduler, await start())).toMatch(
      new RegExp(`options.${name}.* cannot be combined with atMostOnce`),
    );
    expect(done).toEqual([]);
  });
});

describeWithTransactions('atMostOnce with a transaction', () => {
  const MODES = [true, { isolation: 'REPEATABLE READ' }] as const;

  it.each(MODES)(
    'commits a handler with %j, and keeps the mark when a shutdown rolls back another',
    async (mode) => {
      const data = await apps.testStore.appData();
      const Pay = defineJob<string>('pay', ONCE);
      const done: string[] = [];
      const pay = async (what: string, ctx: JobContext): Promise<void> => {
        await data.write(Reflect.get(ctx, 'transaction'), what);
        done.push(what);
        if (what === 'cut off') await aborted(ctx.signal);
      };
      const boot = () =>
        apps.boot(
          { pay: [Pay, pay, { transactional: mode as true }] },
          { handlerTransactions: data.handlerTransactions, drainTimeout: 50 },
        );
      const first = await boot();
      await (await first.scheduler.enqueue(Pay, 'whole')).result();
      const { id } = await first.scheduler.enqueue(Pay, 'cut off');
      await until(() => done.length === 2);
      await first.app.close();
      const { scheduler } = await boot();
      expect(await failureOf(scheduler, scheduler.handle(id))).toContain('OUTCOME_UNKNOWN');
      expect([done, await data.committed()]).toEqual([['whole', 'cut off'], ['whole']]);
    },
  );

  it.each(MODES)(
    'commits a step with %j, and keeps the mark when a shutdown rolls back another',
    async (transactional) => {
      const data = await apps.testStore.appData();
      const handler: FlowHandler = async (ctx, did) => {
        const options = { ...ONCE, transactional };
        await ctx.step('whole', ({ transaction }) => data.write(transaction, did('whole')), options);
        return ctx
          .step(
            'cut off',
            ({ transaction, signal }) =>
              data.write(transaction, 'cut off').then(() => (did('cut off'), aborted(signal))),
            options,
          )
          .catch(failureCodeOf);
      };
      const options = { handlerTransactions: data.handlerTransactions, drainTimeout: 50 };
      const first = await bootFlow(apps, handler, { options });
      const { id } = await first.start();
      await until(() => first.done.length === 2);
      await first.app.close();
      const { scheduler, done } = await bootFlow(apps, handler, { options });
      expect([await scheduler.handle(id).result(), done, await data.committed()]).toEqual([
        'OUTCOME_UNKNOWN',
        [],
        ['whole'],
      ]);
    },
  );

  it.each(['handler', 'step'])('runs a %s later whose transaction could not begin', async (kind) => {
    const data = await apps.testStore.appData({ canBeCutOff: true });
    const Pay = defineJob('pay', kind === 'handler' ? ONCE : {});
    const inStep = (_: unknown, ctx: JobContext) =>
      ctx.step('pay', () => 'paid', { ...ONCE, transactional: true });
    const { scheduler } = await apps.boot(
      { pay: kind === 'handler' ? [Pay, () => 'paid', { transactional: true }] : [Pay, inStep] },
      { handlerTransactions: data.handlerTransactions },
    );
    const endOutage = data.cutOff();
    const { id } = await scheduler.enqueue(Pay);
    await until(async () => (await outcomesOf(scheduler, id)).length > 0);
    endOutage();
    expect(await hurry(scheduler, id)).toMatchObject({ status: 'succeeded', result: 'paid' });
  });

  it("does not repeat a step whose rows the app's transaction has rolled back", async () => {
    const app = await bootTenantApp(apps, CLS, async (ctx, { insert, did }) => {
      const code = await ctx.step('publish', () => insert(did('publish')), ONCE).catch(failureCodeOf);
      if (ctx.execution === 1) throw new Error('roll back');
      return code;
    });
    expect([await (await app.startWrapped()).result(), app.done]).toEqual(['OUTCOME_UNKNOWN', ['publish']]);
  });

  it("keeps the result of a step without rows when the app's transaction rolls back", async () => {
    const app = await bootTenantApp(apps, CLS, async (ctx, { did }) => {
      const result = await ctx.step('publish', () => did('publish'), ONCE);
      if (ctx.execution === 1) throw new Error('roll back');
      return result;
    });
    expect([await (await app.startWrapped()).result(), app.done]).toEqual(['publish', ['publish']]);
  });
});

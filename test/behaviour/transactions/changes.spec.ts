/** `limits.set`, `limits.clear` and `cancel` as part of a transaction of the app. */
import { describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import {
  type AnyTransaction,
  defineJob,
  defineLimit,
  Job,
  type JobContext,
  JobScheduler,
  RatchetBuckets,
  RatchetEvents,
  LockStore,
  RatchetLimits,
  RatchetLocks,
  RecurringScheduler,
  type TransactionalJobContext,
} from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps, type Options } from '../../support/handler-app.js';
import { describeWithTransactions } from '../../support/test-store.js';
import { until } from '../../support/until.js';

const apps = new HandlerApps();
const Tenant = defineLimit<string>('tenant', {
  concurrency: { limit: 1, key: (tenant) => tenant },
  perTenant: false,
  rateLimit: { max: 1_000, duration: '1s', key: (tenant) => tenant },
});
const Api = defineLimit('api', { concurrency: 5 });
const Export = defineJob<string>('export', { limits: [Tenant] });
const Call = defineJob('call', { limits: [Api] });
const Mail = defineJob('mail');
const later = { delay: '1h' } as const;

let body: (ctx: JobContext) => unknown;
const run = (_: unknown, ctx: JobContext): unknown => body(ctx);
const handlers = { export: [Export, run], call: [Call, run], mail: [Mail, run] } as const;

async function boot(options: Options = {}) {
  body = () => undefined;
  const { app, scheduler } = await apps.boot(handlers, options);
  const events: string[] = [];
  for (const name of ['limit.changed', 'job.canceled'] as const)
    app.get(RatchetEvents).on(name, () => events.push(name));
  const limits = app.get(RatchetLimits);
  const concurrencyOf = async (key?: string) => (await limits.get(Tenant, { key })).concurrency;
  const statusOf = async ({ id }: { id: string }) => (await scheduler.get(id))?.status;
  return { app, scheduler, limits, events, concurrencyOf, statusOf };
}

/** Boots an app after the app's own client, which MongoDB's store must share. */
async function bootWithData(options?: Options) {
  const data = await apps.testStore.appData();
  return { ...(await boot(options)), begin: () => data.begin() };
}

describeWithTransactions('a change of a limit in a transaction', () => {
  it.each([
    ['a whole limit', {}],
    ['one key', { key: 'acme' }],
  ])('applies to %s only after the commit, and never after a rollback', async (_, which) => {
    const { limits, events, concurrencyOf, begin } = await bootWithData({ worker: false });
    for (const [change, before, after] of [
      [
        (transaction: AnyTransaction) => limits.set(Tenant, { concurrency: 9 }, { ...which, transaction }),
        1,
        9,
      ],
      [(transaction: AnyTransaction) => limits.clear(Tenant, { ...which, transaction }), 9, 1],
    ] as const) {
      for (const end of ['rollback', 'commit'] as const) {
        const open = await begin();
        expect([await change(open.handle), await change(open.handle)]).toEqual([true, false]);
        expect([await concurrencyOf('acme'), events]).toEqual([before, []]);
        await open[end]();
      }
      expect(await concurrencyOf('acme')).toBe(after);
      await until(() => events.length > 0);
      expect(events.splice(0)).toEqual(['limit.changed']);
    }
  });

  it("changes a perTenant limit only for the caller's tenant", async () => {
    const Plan = defineLimit('plan', { perTenant: true, concurrency: 1 });
    const data = await apps.testStore.appData();
    const context = { capture: () => ({ shop: 'north' }), run: () => undefined, tenant: 'shop' };
    const { app } = await apps.boot(
      { planned: [defineJob('planned', { limits: [Plan] }), run] },
      { context },
    );
    const limits = app.get(RatchetLimits);
    const { handle: transaction, commit } = await data.begin();
    await limits.set(Plan, { concurrency: 9 }, { transaction });
    await commit();
    expect([await limits.get(Plan), await limits.get(Plan, { tenant: 'south' })]).toMatchObject([
      { concurrency: 9 },
      { concurrency: 1 },
    ]);
  });

  it('applies several changes in their order, and before a later change without a transaction', async () => {
    const { limits, begin } = await bootWithData({ worker: false });
    const { handle: transaction, commit } = await begin();
    const options = { key: 'acme', transaction };
    await limits.set(Tenant, { concurrency: 2 }, options);
    await limits.clear(Tenant, options);
    await limits.set(Tenant, { rateLimit: { max: 7, duration: 10 } }, options);
    await limits.set(Tenant, { concurrency: 3 }, options);
    await commit();
    await limits.set(Tenant, { concurrency: 4 }, { key: 'acme' });
    expect((await limits.get(Tenant, { key: 'acme' })).changed).toEqual({
      concurrency: 4,
      rateLimit: { max: 7, durationMs: 10 },
    });
  });

  it('starts the waiting jobs of the key after the commit, without a poll', async () => {
    const { scheduler, limits, begin } = await bootWithData({ poll: { burst: '1m', min: '1m', max: '1m' } });
    const finish = deferred();
    let running = 0;
    body = () => ((running += 1), finish.promise);
    for (let n = 0; n < 3; n += 1) await scheduler.enqueue(Export, 'acme');
    await until(() => running === 1);
    const { handle: transaction, commit } = await begin();
    await limits.set(Tenant, { concurrency: 3 }, { key: 'acme', transaction });
    await commit();
    await until(() => running === 3);
    finish.resolve();
  });

  it("delays neither the key's jobs, nor a change of another key, nor the start of a node", async () => {
    const { scheduler, limits, concurrencyOf, begin } = await bootWithData();
    const [acme, globex, api] = [await begin(), await begin(), await begin()];
    await limits.set(Tenant, { concurrency: 2 }, { key: 'acme', transaction: acme.handle });
    await (await scheduler.enqueue(Export, 'acme')).result();
    await limits.set(Tenant, { concurrency: 3 }, { key: 'acme', transaction: acme.handle });
    await limits.set(Tenant, { concurrency: 4 }, { key: 'globex', transaction: globex.handle });
    await globex.commit();
    await limits.set(Api, { concurrency: 6 }, { transaction: api.handle });
    const Fresh = defineJob('fresh', { limits: [Api] });
    const second = await apps.boot({ fresh: [Fresh, run] });
    await (await second.scheduler.enqueue(Fresh)).result();
    await Promise.all([acme.commit(), api.commit()]);
    expect([await concurrencyOf('acme'), await concurrencyOf('globex')]).toEqual([3, 4]);
  });

  it('stays usable after a change is rejected', async () => {
    const { limits, concurrencyOf, begin } = await bootWithData({ worker: false });
    const { handle: transaction, commit } = await begin();
    await expect(limits.clear('tenannt', { transaction })).rejects.toThrow('LIMIT_NOT_FOUND');
    await expect(limits.set(Api, { concurrency: 2 }, { key: 'a', transaction })).rejects.toThrow(
      'all jobs share',
    );
    await limits.set(Tenant, { concurrency: 2 }, { transaction });
    await commit();
    expect(await concurrencyOf()).toBe(2);
  });
});

describeWithTransactions('a cancel in a transaction', () => {
  it.each([
    ['an id', (id: string) => id, true, false],
    ['a filter with an id', (id: string) => ({ id }), ...outcomes()],
    ['a business key', () => ({ businessKey: 'reminder', name: Mail }), ...outcomes()],
  ])(
    'ends the job with %s only after the commit, and never after a rollback',
    async (_, targetOf, first, second) => {
      const { scheduler, events, statusOf, begin } = await bootWithData();
      const job = await scheduler.enqueue(Mail, undefined, { ...later, businessKey: 'reminder' });
      for (const end of ['rollback', 'commit'] as const) {
        const open = await begin();
        const cancel = () => scheduler.cancel(targetOf(job.id), { transaction: open.handle });
        expect([await cancel(), await cancel()]).toEqual([first, second]);
        expect([await statusOf(job), events]).toEqual(['pending', []]);
        await open[end]();
      }
      await expect(job.result()).rejects.toThrow('JOB_CANCELED');
      await until(() => events.length > 0);
      expect(events).toEqual(['job.canceled']);
    },
  );

  it('sees the jobs of its own transaction, and frees their business keys', async () => {
    const { scheduler, statusOf, begin } = await bootWithData();
    const options = { ...later, businessKey: 'reminder' };
    const jobs = [await scheduler.enqueue(Mail, undefined, options)];
    const { handle: transaction, commit } = await begin();
    for (let n = 0; n < 2; n += 1) {
      await scheduler.cancel({ businessKey: 'reminder' }, { transaction });
      jobs.push(await scheduler.enqueue(Mail, undefined, { ...options, transaction }));
    }
    await commit();
    expect(await Promise.all(jobs.map(statusOf))).toEqual(['canceled', 'canceled', 'pending']);
  });

  it('aborts a running handler only after the commit', async () => {
    const { scheduler, begin } = await bootWithData();
    const started = deferred<AbortSignal>();
    body = ({ signal }) => (started.resolve(signal), until(() => signal.aborted));
    const { id } = await scheduler.enqueue(Mail);
    const signal = await started.promise;
    body = () => undefined;
    for (const end of ['rollback', 'commit'] as const) {
      const open = await begin();
      await scheduler.cancel(id, { transaction: open.handle });
      await (await scheduler.enqueue(Mail)).result();
      expect(signal.aborted).toBe(false);
      await open[end]();
    }
    await until(() => signal.aborted);
    expect(signal.reason).toMatchObject({ reason: 'canceled' });
  });

  it.each([
    ['rollback', 'succeeded'],
    ['commit', 'canceled'],
  ] as const)(
    'decides with its %s about a job that finishes meanwhile, and then frees its permit',
    async (end, status) => {
      const { scheduler, statusOf, begin } = await bootWithData();
      const [started, finish] = [deferred(), deferred()];
      body = () => (started.resolve(), finish.promise);
      const job = await scheduler.enqueue(Export, 'acme');
      await started.promise;
      const open = await begin();
      await scheduler.cancel(job.id, { transaction: open.handle });
      finish.resolve();
      for (let n = 0; n < 3; n += 1) await (await scheduler.enqueue(Export, 'globex')).result();
      await open[end]();
      await (await scheduler.enqueue(Export, 'acme')).result({ timeout: '10s' });
      expect(await statusOf(job)).toBe(status);
    },
  );

  it.each([
    ['without limits', Mail],
    ['with a limit', Call],
  ])('keeps due jobs %s from starting, but not the jobs behind them', async (_, definition) => {
    const { scheduler, statusOf, begin } = await bootWithData({ worker: false });
    const held = await scheduler.enqueueMany(
      definition,
      Array.from({ length: 20 }, () => ({ payload: undefined })),
    );
    const open = await begin();
    await scheduler.cancel({ id: held.map(({ id }) => id) }, { transaction: open.handle });
    const behind = await scheduler.enqueue(definition);
    await boot();
    await behind.result({ timeout: '10s' });
    expect(await Promise.all(held.map(statusOf))).not.toContain('succeeded');
    await open.rollback();
    await Promise.all(held.map((job) => job.result()));
  });

  it('runs the compensations of a waiting job after the commit', async () => {
    const { scheduler, statusOf, begin } = await bootWithData();
    let isUndone = false;
    body = async (ctx) => {
      await ctx.step('book', () => 1, { compensate: () => (isUndone = true) });
      await ctx.sleep('wait', '1h');
    };
    const options = { businessKey: 'trip' };
    const job = await scheduler.enqueue(Mail, undefined, options);
    await until(async () => (await statusOf(job)) === 'waiting');
    const { handle: transaction, commit } = await begin();
    await scheduler.cancel(job.id, { transaction });
    await expect(scheduler.enqueue(Mail, undefined, { ...options, transaction })).rejects.toThrow(
      /BUSINESS_KEY_HELD.*cannot be replaced/,
    );
    await commit();
    await expect(job.result()).rejects.toThrow('JOB_CANCELED');
    expect(isUndone).toBe(true);
  });

  it('deletes a schedule by its business key only if the transaction commits', async () => {
    const { app, begin } = await bootWithData({ worker: false });
    const recurring = app.get(RecurringScheduler);
    await recurring.create({ id: 'digest', every: '1h', job: Mail, businessKey: 'acme' });
    for (const end of ['rollback', 'commit'] as const) {
      const open = await begin();
      expect(await recurring.cancelRecurringJobByBusinessKey('acme', { transaction: open.handle })).toBe(
        true,
      );
      await open[end]();
    }
    expect(await recurring.get('digest')).toBeUndefined();
  });

  it("of a handler cancels another job, and refuses the handler's own job", async () => {
    @Injectable()
    class Orders {
      constructor(private readonly scheduler: JobScheduler) {}

      @Job('order', { transactional: true, maxRetries: 0 })
      cancel(businessKey: string, ctx: TransactionalJobContext): Promise<unknown> {
        return this.scheduler.cancel({ businessKey }, { transaction: ctx.transaction as AnyTransaction });
      }
    }
    const orm = await apps.testStore.appOrm();
    const { scheduler } = await apps.boot({}, { store: undefined, ...orm.options }, { providers: [Orders] });
    const other = await scheduler.enqueue(Mail, undefined, { ...later, businessKey: 'other' });
    await scheduler.enqueueNamed('order', 'other');
    await expect(other.result()).rejects.toThrow('JOB_CANCELED');
    const own = await scheduler.enqueueNamed('order', 'own', { businessKey: 'own' });
    await expect(own.result()).rejects.toThrow('ctx.cancel()');
  });
});

describeWithTransactions('the transaction of the module option', () => {
  it('is joined by a change of a limit or a cancel', async () => {
    let current: AnyTransaction | undefined = undefined;
    const { scheduler, limits, concurrencyOf, statusOf, begin } = await bootWithData({
      transaction: () => current as never,
    });
    const job = await scheduler.enqueue(Mail, undefined, later);
    const open = await begin();
    current = open.handle;
    await limits.set(Tenant, { concurrency: 2 });
    await scheduler.cancel(job.id, {});
    await open.rollback();
    expect([await concurrencyOf(), await statusOf(job)]).toEqual([1, 'pending']);
  });
});

describe('an action that cannot join a transaction', () => {
  it('is rejected, and changes nothing', async () => {
    const { scheduler, statusOf } = await boot({ worker: false });
    const job = await scheduler.enqueue(Mail);
    const options = { transaction: {} } as never;
    for (const call of [
      () => scheduler.cancel({ name: Mail }, options),
      () => scheduler.cancel({ id: job.id }, { transaction: {}, preview: true } as never),
      () => scheduler.pause({ id: job.id }, options),
    ])
      await expect(call()).rejects.toThrow(/INVALID_JOB_FILTER.*Only cancel can join a transaction/);
    expect(await statusOf(job)).toBe('pending');
  });

  it('is rejected by every other method that writes', async () => {
    const { app, scheduler, limits } = await boot({ worker: false });
    const [buckets, recurring] = [app.get(RatchetBuckets), app.get(RecurringScheduler)];
    const { id } = await scheduler.enqueue(Mail);
    const calls: [object, Record<string, unknown[]>][] = [
      [limits, { pause: [Api], resume: [Api], hold: [Api, '1s'], unblock: [Tenant, 'acme'] }],
      [buckets, { pauseLane: ['a'], resumeLane: ['a'], drainLane: ['a'], moveLane: ['a', 'b'] }],
      [buckets, { drainBucket: [id], drainNode: ['a'], undrainNode: ['a'] }],
      [scheduler, { abandon: [id], resume: [id], redrive: [id], discard: [id], reschedule: [id, later] }],
      [scheduler, { restore: ['entry'], move: [id, { lane: 'a' }] }],
      [await scheduler.enqueueBatch(Export, ['acme']), { cancel: [] }],
      [recurring, { cancelRecurringJobsByTag: ['a'] }],
      [
        new RatchetLocks(app.get(LockStore)),
        { acquire: ['a', 'b', 1], renew: ['a', 'b', 1], release: ['a', 'b'] },
      ],
    ];
    for (const [service, methods] of calls)
      for (const [name, args] of Object.entries(methods)) {
        const call = Reflect.get(service, name) as (...args: unknown[]) => Promise<unknown>;
        await expect(call.call(service, ...args, { transaction: {} })).rejects.toThrow(
          /^INVALID_.*transaction/,
        );
      }
    // Nothing is paused yet, and the index and the array that `map` passes are ignored.
    expect(await Promise.all([Api, Tenant].map(limits.pause.bind(limits)))).toEqual([true, true]);
  });
});

/** The results of a cancel by filter that finds one job, and of one that finds none. */
function outcomes(): [object, object] {
  return [1, 0].map((count) => ({ matched: count, changed: count, aborted: false })) as [object, object];
}

import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it, jest } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import {
  defineJob,
  defineLimit,
  defineSignal,
  type JobContext,
  type JobScheduler,
  OnJobFailure,
  RatchetEvents,
  RatchetLimits,
  RecurringScheduler,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { Operator } from '../../../lib/admin/operator/operator.js';
import { deferred } from '../../support/engine-node.js';
import { connectionOf, HandlerApps, type Options } from '../../support/handler-app.js';
import { pollOption } from '../../support/poll.js';
import { until } from '../../support/until.js';
import { testKey } from '../../support/encryption-key.js';

const apps = new HandlerApps();
const storage = new AsyncLocalStorage<unknown>();
const HOOKS: NonNullable<Options['context']> = {
  capture: () => storage.getStore(),
  run: (saved, _, next) => storage.run(saved, next),
};
const OPTIONS: Options = { poll: pollOption('100ms'), context: { ...HOOKS, tenant: 'tenantId' } };
const NOTHING = {
  schedules: 0,
  jobs: 0,
  records: 0,
  left: 0,
  leftIds: [],
  failedUndos: [],
  globalLimits: [],
};
const BY = { actor: 'ann', via: 'cli' } as const;
const LATER = { delay: '1h' } as const;

const key = (text: string) => text;
const Echo = defineJob<string>('echo', { keepLogs: true, perTenant: false });
const Flow = defineJob<string>('flow', { keepLogs: true });
const Dropped = defineJob<string>('dropped', {
  history: 'drop',
  keepLogs: true,
  backoff: { type: 'fixed', delay: 1 },
});
const Failing = defineJob<string>('failing', {
  perTenant: true,
  concurrency: { limit: 1, key, onFailure: 'hold' },
});
const Debounced = defineJob<string>('debounced', { perTenant: true, debounce: { key, period: 1 } });
const Rated = defineJob<string>('rated', { perTenant: true, rateLimit: { max: 5, duration: '1h' } });
const Scoped = defineSignal<string>('scoped', { perTenant: true });
const Global = defineSignal<string>('global', { perTenant: false });
const fail = (text: string) => Promise.reject(new UnrecoverableError(text));

@Injectable()
class Failures {
  @OnJobFailure(Failing)
  handle(): void {
    // The test only needs the job of this method.
  }
}

/** Every value of the tenant contains its id. The memory store has no dump. */
const tracesOfAcme = async () => (await apps.testStore.dump?.())?.match(/.{0,100}acme.{0,100}/g) ?? [];
const removeAcme = (scheduler: JobScheduler) =>
  until(async () => (await scheduler.removeTenant('acme')).left === 0);
const waiting = (scheduler: JobScheduler, id: string) =>
  until(async () => (await scheduler.explain(id)).reason === 'sleeping');

it("the events of a tenant's schedule name the tenant", async () => {
  const { app } = await apps.boot({ flow: [Flow, key] }, OPTIONS);
  const tenants: unknown[] = [];
  for (const name of ['schedule.fired', 'schedule.skipped'] as const)
    app.get(RatchetEvents).on(name, ({ tenant }) => void tenants.push(tenant));
  const recurring = app.get(RecurringScheduler);
  await recurring.create({
    id: 'tick',
    every: '1s',
    job: Echo,
    payload: '',
    tenant: 'acme',
    overlap: 'skip',
  });
  await recurring.trigger('tick');
  await until(() => tenants.length >= 2);
  expect(new Set(tenants)).toEqual(new Set(['acme']));
});

describe('removeTenant', () => {
  it('leaves no value of a tenant that has used every feature, and keeps all of another tenant', async () => {
    const dropped = async (text: string, ctx: JobContext) => {
      ctx.logger.log(await ctx.step('step', () => text));
      if (ctx.execution === 1) throw new Error(text);
    };
    const flow = async (text: string, ctx: JobContext) => {
      await ctx.all('all', Echo, [text]);
      await ctx.step(text, () => text, { compensate: () => void ctx.logger.log(text) });
      await ctx.waitForSignal('scoped', Scoped.for(text));
      await ctx.sleep('sleep', '1h');
    };
    const { app, scheduler } = await apps.boot(
      {
        echo: [Echo, key],
        flow: [Flow, flow],
        dropped: [Dropped, dropped],
        failing: [Failing, fail],
        debounced: [Debounced, fail],
        rated: [Rated, key],
      },
      OPTIONS,
      { providers: [Failures] },
    );
    const [recurring, limits, operator] = [
      app.get(RecurringScheduler),
      app.get(RatchetLimits),
      app.get(Operator),
    ];
    // A node that dies right after the success of a dropped job does not clean up.
    for (const method of ['deleteLogs', 'deleteSteps'] as const)
      jest.spyOn(connectionOf(app).jobs, method).mockResolvedValue();
    const useEverything = async (tenant: string) => {
      const text = `secret of ${tenant}`;
      const keys = { businessKey: text, idempotencyKey: text, tags: [text], metadata: { text } };
      const { id } = await scheduler.enqueue(Flow, text);
      for (const signal of [Scoped, Global]) await scheduler.signal(signal, text, { key: text, id: text });
      await scheduler.enqueue(Echo, text.padEnd(200_000), { ...keys, ...LATER });
      await scheduler.enqueue(Failing, text, keys);
      for (const job of [Failing, Debounced, Rated]) await scheduler.enqueue(job, text);
      await (await scheduler.enqueueBatch(Dropped, [text])).result();
      await scheduler.enqueueBatch(Echo, [text], { lane: 'unserved' });
      await limits.set(Rated, { rateLimit: { max: 9, duration: '1h' } }, { tenant });
      await recurring.create({ id: text, every: '30d', job: Echo, payload: text });
      await recurring.trigger(text);
      await operator.act({ kind: 'pause_schedule', id: text }, BY);
      await operator.act({ kind: 'pause', filter: { tenant, name: 'echo', tag: text } }, BY);
      await waiting(scheduler, id);
      await until(async () => (await scheduler.count({ tenant, status: ['succeeded', 'failed'] })) === 6);
    };
    await Promise.all(['acme', 'acm'].map((tenantId) => storage.run({ tenantId }, useEverything, tenantId)));
    const others = await scheduler.find({ tenant: 'acm' });
    expect((await tracesOfAcme()).length > 0).toBe(apps.testStore.dump !== undefined);

    expect(await operator.removeTenant('acme', BY)).toMatchObject({ schedules: 1 });
    await removeAcme(scheduler);
    expect(await tracesOfAcme()).toEqual([]);
    expect(await scheduler.removeTenant('acme')).toEqual(NOTHING);
    expect(await scheduler.find()).toEqual(others);
    expect((await recurring.list()).schedules).toHaveLength(1);
    expect(await operator.actions()).toHaveLength(3);
  });

  it('keeps a failed undo, and lets an undo and the job that it enqueues end', async () => {
    let isBroken = true;
    const refund = jest.fn();
    const flow = async (text: string, ctx: JobContext) => {
      const compensate = async () => {
        await (isBroken ? fail(text) : scheduler.enqueue(Echo, text, LATER));
      };
      await ctx.step('charge', () => text, { compensate });
      await ctx.sleep('sleep', '1h');
    };
    const encryption = { keys: { first: testKey() } };
    const scheduler: JobScheduler = (
      await apps.boot({ flow: [Flow, flow], echo: [Echo, () => refund()] }, { ...OPTIONS, encryption })
    ).scheduler;
    const job = await scheduler.forTenant('acme').enqueue(Flow, 'order', { idempotencyKey: 'once' });
    await waiting(scheduler, job.id);
    expect(await scheduler.removeTenant('acme')).toMatchObject({ left: 1, records: 0 });
    await expect(job.result()).rejects.toThrow('JOB_FAILED');
    expect(await scheduler.removeTenant('acme')).toEqual({
      ...NOTHING,
      left: 1,
      leftIds: [job.id],
      failedUndos: [job.id],
    });

    isBroken = false;
    await scheduler.redrive(job.id);
    await expect(job.result()).rejects.toThrow('JOB_CANCELED');
    expect(await scheduler.removeTenant('acme')).toEqual({
      ...NOTHING,
      jobs: 1,
      left: 1,
      leftIds: [expect.any(String)],
    });
    await scheduler.reschedule({ name: Echo }, { delay: 0 });
    await removeAcme(scheduler);
    expect(refund).toHaveBeenCalledTimes(1);
  });

  it('keeps no log line or error of a handler that ends after the removal', async () => {
    const [started, mayEnd] = [deferred(), deferred()];
    const stubborn = async (text: string, ctx: JobContext) => {
      started.resolve();
      await mayEnd.promise;
      ctx.logger.log(text);
      throw new Error(text);
    };
    const { app, scheduler } = await apps.boot({ echo: [Echo, stubborn] }, OPTIONS);
    const recordLate = jest.spyOn(connectionOf(app).queue, 'recordLate');
    const { id } = await scheduler.forTenant('acme').enqueue(Echo, 'secret of acme');
    await started.promise;
    await scheduler.cancel(id);
    await scheduler.discard(id);
    await removeAcme(scheduler);
    mayEnd.resolve();
    await (
      await until(() => recordLate.mock.results[0])
    ).value;
    await app.close();
    expect(await tracesOfAcme()).toEqual([]);
  });

  it.each(['handler', 'step'])(
    'waits for a canceled %s, and removes the job that it enqueues',
    async (kind) => {
      const [started, mayEnd] = [deferred<AbortSignal>(), deferred()];
      const work = async (ctx: JobContext) => {
        started.resolve(ctx.signal);
        await mayEnd.promise;
        await scheduler.enqueue(Echo, 'acme', LATER);
      };
      const flow = (_: string, ctx: JobContext) =>
        kind === 'step' ? ctx.step('work', () => work(ctx)) : work(ctx);
      const scheduler: JobScheduler = (await apps.boot({ flow: [Flow, flow] }, OPTIONS)).scheduler;
      const { id } = await scheduler.forTenant('acme').enqueue(Flow, '');
      const signal = await started.promise;
      expect(await scheduler.removeTenant('acme')).toMatchObject({ left: 1, leftIds: [id] });
      await until(() => signal.aborted);
      mayEnd.resolve();
      await until(async () => (await scheduler.executions(id))[0]?.lateOutcome);
      expect(await scheduler.removeTenant('acme')).toMatchObject({ jobs: 2, left: 0 });
    },
  );

  it('keeps a failed failure handler and the job that it has enqueued', async () => {
    @Injectable()
    class Refunds {
      @OnJobFailure(Flow)
      async handle(text: string, _: unknown, ctx: JobContext): Promise<void> {
        await ctx.enqueue(Echo, text, LATER);
        await fail(text);
      }
    }
    const { scheduler } = await apps.boot({ flow: [Flow, fail] }, OPTIONS, { providers: [Refunds] });
    await scheduler.forTenant('acme').enqueue(Flow, 'order');
    const { id } = await until(
      async () => (await scheduler.find({ name: 'flow#failed', status: 'failed' })).jobs[0],
    );
    expect(await scheduler.removeTenant('acme')).toMatchObject({ left: 3, failedUndos: [id] });
    await scheduler.discard(id);
    expect(await scheduler.removeTenant('acme')).toMatchObject({ left: 1, failedUndos: [] });
    expect((await scheduler.find()).jobs).toMatchObject([{ name: 'echo', status: 'pending' }]);
  });

  it('reports a global limit that has numbers for a key that equals the tenant', async () => {
    const Keyed = defineJob<string>('keyed', { limitPerTenant: false, concurrency: { limit: 1, key } });
    const { app, scheduler } = await apps.boot({ keyed: [Keyed, key] }, OPTIONS);
    await app.get(RatchetLimits).set(Keyed, { concurrency: 3 }, { key: '7' });
    const unchecked = { ...NOTHING, uncheckedLimits: ['keyed'] };
    expect(await scheduler.removeTenant(7)).toEqual({ ...unchecked, globalLimits: ['keyed'] });
    expect(await scheduler.removeTenant(77)).toEqual(unchecked);
  });

  it("names the global limits in which a tenant's keys can remain, although no job is left", async () => {
    const limits = [
      defineLimit<string>('address', { perTenant: false, rateLimit: { max: 5, duration: '1h', key } }),
      defineLimit('without keys', { concurrency: 5 }),
      defineLimit<string>('own', { perTenant: true, concurrency: { limit: 5, key } }),
    ];
    const Mail = defineJob<string>('mail', { limits });
    const { app, scheduler } = await apps.boot({ mail: [Mail, key] }, OPTIONS);
    const address = { key: 'ann@acme.example' };
    await (await scheduler.forTenant('acme').enqueue(Mail, address.key)).result();
    await app.get(RatchetLimits).set('address', { rateLimit: { max: 9, duration: '1h' } }, address);
    expect(await scheduler.removeTenant('acme')).toEqual({
      ...NOTHING,
      jobs: 1,
      uncheckedLimits: ['address'],
    });
    expect(await app.get(RatchetLimits).keys('address')).toMatchObject([address]);

    await app.get(Operator).removeTenant('acme', BY);
    expect(JSON.stringify(await app.get(Operator).actions())).toContain('can remain in 1 global limit.');
  });

  it('removes jobs from before the option only with scanContexts', async () => {
    const before = (await apps.boot({}, { worker: false, context: HOOKS })).scheduler;
    for (const tenantId of [7, 77, undefined])
      await storage.run({ tenantId }, () => before.enqueue(Echo, ''));
    await expect(before.removeTenant(7)).rejects.toThrow('context.tenant');
    const { scheduler } = await apps.boot({}, { ...OPTIONS, worker: false });
    await scheduler.forTenant(7).enqueueBatch(Echo, Array<string>(150).fill(''));
    expect(await scheduler.removeTenant(7)).toEqual({ ...NOTHING, jobs: 150, records: 1 });
    expect(await scheduler.removeTenant('7', { scanContexts: true })).toEqual({ ...NOTHING, jobs: 1 });
    expect(await scheduler.count({ status: 'pending' })).toBe(2);
  });
});

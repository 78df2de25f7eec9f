/** Tests that the injected services act as the tenant of the request or job that calls them. `scope.spec.ts` tries each method. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { randomBytes } from 'node:crypto';
import { describe, expect, it } from '@jest/globals';
import {
  defineJob,
  defineLimit,
  RatchetLimits,
  defineSignal,
  type JobContext,
  type JobFilter,
  type JobScheduler,
  OnJobFailure,
  RatchetStatistics,
  Recurring,
  RecurringScheduler,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { HandlerApps } from '../../support/handler-app.js';
import { itWithTransactions } from '../../support/test-store.js';
import { until } from '../../support/until.js';

const storage = new AsyncLocalStorage<unknown>();
const hooks = {
  capture: () => storage.getStore(),
  run: (saved: unknown, _job: unknown, work: () => Promise<unknown>) => storage.run(saved, work),
};
const context = { ...hooks, tenant: 'tenantId' };
const as = <T>(tenantId: string | undefined, work: () => T): T => storage.run({ tenantId }, work);
const north = <T>(work: () => T): T => as('north', work);

const Mail = defineJob<string>('mail');
const Work = defineJob<string>('work');
const LATER = { delay: '1h' } as const;
const OWNERS = ['north', 'south', undefined];
const WITHOUT_TENANT = { message: expect.stringMatching(/has no tenant.*forAllTenants/) };
const fail = (text: string) => Promise.reject(new UnrecoverableError(text));

const apps = new HandlerApps();

async function boot(...[handlers, options, more]: Partial<Parameters<HandlerApps['boot']>>) {
  const { app, scheduler } = await apps.boot(
    handlers ?? {},
    { context, worker: !!handlers, ...options },
    more,
  );
  return { scheduler, recurring: app.get(RecurringScheduler), statistics: app.get(RatchetStatistics) };
}

/** Enqueues one job with the tag `user:7` for each shop, and one without a tenant. */
async function enqueueMails(scheduler: JobScheduler): Promise<void> {
  for (const owner of OWNERS)
    await as(owner, () => scheduler.enqueue(Mail, owner ?? 'nobody', { ...LATER, tags: ['user:7'] }));
}

const mailsIn = async (scheduler: JobScheduler, filter?: JobFilter) =>
  (await scheduler.find({ name: Mail, ...filter })).jobs.map(({ payload }) => payload).reverse();

async function idsIn(items: AsyncIterable<{ id: string }>): Promise<string[]> {
  const ids: string[] = [];
  for await (const { id } of items) ids.push(id);
  return ids;
}

describe("the jobs in a tenant's context", () => {
  it("are only that tenant's, so erasing a user spares the same user of another shop", async () => {
    const { scheduler } = await boot();
    await enqueueMails(scheduler);
    await north(async () => {
      expect(await mailsIn(scheduler)).toEqual(['north']);
      expect(await scheduler.cancel({ tag: 'user:7' }, { preview: true })).toEqual({ matched: 1 });
      expect(await scheduler.cancel({ tag: 'user:7' })).toMatchObject({ matched: 1, changed: 1 });
      await as('south', () => scheduler.cancel({ tag: 'user:7' }));
      expect(await scheduler.discard({ tag: 'user:7' })).toMatchObject({ matched: 1, changed: 1 });
    });
    expect(await mailsIn(scheduler)).toEqual(['south', 'nobody']);
  });

  it("are only that tenant's in a handler, a step, a compensation and a failure handler", async () => {
    const seen: Record<string, unknown> = {};
    const note = async (place: string): Promise<void> => void (seen[place] = await mailsIn(scheduler));
    class Failures {
      @OnJobFailure(Work)
      failed() {
        return note('failure');
      }
    }
    const handler = async (_: string, ctx: JobContext) => {
      await note('handler');
      await ctx.step('first', () => note('step'), { compensate: () => note('undo') });
      await fail('declined');
    };
    const { scheduler } = await boot({ work: [Work, handler] }, {}, { providers: [Failures] });
    await enqueueMails(scheduler);
    await north(() => scheduler.enqueue(Work, ''));
    await until(() => seen['failure']);
    expect(seen).toEqual({ handler: ['north'], step: ['north'], undo: ['north'], failure: ['north'] });
  });

  it('give a replay the answer that the same tenant got for an equal action', async () => {
    const Go = defineSignal('go', { perTenant: false });
    let order = ['north', 'south'];
    const handler = async (_: string, ctx: JobContext) => {
      const changed: Record<string, number> = {};
      for (const tenant of order)
        changed[tenant] = (await as(tenant, () => scheduler.cancel({ tag: 'user:7' }))).changed;
      await ctx.waitForSignal('go', Go);
      return changed;
    };
    const first = await apps.boot({ work: [Work, handler] }, { context });
    let { scheduler } = first;
    await north(() => scheduler.enqueue(Mail, '', { ...LATER, tags: ['user:7'] }));
    const { id } = await scheduler.enqueue(Work, '');
    await until(async () => (await scheduler.get(id))?.status === 'waiting');
    await first.app.close();
    order = ['south', 'north'];
    ({ scheduler } = await apps.boot({ work: [Work, handler] }, { context }));
    await scheduler.signal(Go);
    expect(await scheduler.handle(id).result()).toEqual({ north: 1, south: 0 });
  });

  it('make a replay change the limit of a tenant that the first execution has not seen', async () => {
    const Go = defineSignal('go', { perTenant: false });
    const Plan = defineLimit('plan', { concurrency: 1, perTenant: true });
    const Planned = defineJob('planned', { limits: [Plan] });
    let tenants = ['north'];
    const handler = async (_: string, ctx: JobContext) => {
      for (const tenant of tenants) await as(tenant, () => limits.set(Plan, { concurrency: 5 }));
      await ctx.waitForSignal('go', Go);
    };
    const start = () =>
      apps.boot({ work: [Work, handler], planned: [Planned, () => undefined] }, { context });
    const first = await start();
    let limits = first.app.get(RatchetLimits);
    const { id } = await first.scheduler.enqueue(Work, '');
    await until(async () => (await first.scheduler.get(id))?.status === 'waiting');
    await first.app.close();
    tenants = ['south'];
    const { app, scheduler } = await start();
    limits = app.get(RatchetLimits);
    await scheduler.signal(Go);
    await scheduler.handle(id).result();
    expect((await limits.get(Plan, { tenant: 'south' })).concurrency).toBe(5);
  });

  it('are not listed if the tenant is invalid', async () => {
    const { scheduler, recurring, statistics } = await boot();
    for (const read of [() => scheduler.find(), () => recurring.list(), () => statistics.search()])
      await expect(as<Promise<unknown>>('', read)).rejects.toMatchObject({ code: 'INVALID_TENANT' });
  });

  it('are not listed if capture throws', async () => {
    const capture = () => (storage.getStore() as { user: object }).user;
    const { scheduler } = await boot(undefined, { context: { ...context, capture } });
    await expect(scheduler.find()).rejects.toThrow('the function must return undefined');
    expect(await scheduler.forAllTenants().count()).toBe(0);
  });

  it('are all jobs in an app without context.tenant', async () => {
    const { scheduler, recurring } = await boot(undefined, { context: hooks });
    await enqueueMails(scheduler);
    expect(await north(() => mailsIn(scheduler))).toEqual(['north', 'south', 'nobody']);
    expect(scheduler.forAllTenants()).toBe(scheduler);
    expect(recurring.forAllTenants()).toBe(recurring);
  });

  it('do not limit removeTenant', async () => {
    const { scheduler, recurring } = await boot();
    await enqueueMails(scheduler);
    await recurring.create({ id: 'digest', expression: '@yearly', job: Mail, payload: '', tenant: 'south' });
    expect(await north(() => scheduler.removeTenant('south'))).toMatchObject({
      jobs: 1,
      schedules: 1,
      left: 0,
    });
    expect(await mailsIn(scheduler)).toEqual(['north', 'nobody']);
  });
});

describe('forAllTenants', () => {
  it("reads and changes every job in a tenant's context, also by a key", async () => {
    const { scheduler } = await boot();
    const Keyed = defineJob('keyed', { perTenant: true });
    await enqueueMails(scheduler);
    for (const tenant of ['north', 'south'])
      await scheduler.forTenant(tenant).enqueue(Keyed, undefined, { businessKey: 'order:1' });
    await expect(scheduler.cancel({ businessKey: 'order:1' })).rejects.toThrow('forAllTenants');
    await north(async () => {
      const all = scheduler.forAllTenants();
      expect(await mailsIn(all)).toEqual(['north', 'south', 'nobody']);
      expect(await mailsIn(all, { tenant: 'south' })).toEqual(['south']);
      expect(await all.forTenant('south').count()).toBe(2);
      expect(await all.cancel({ businessKey: 'order:1' })).toMatchObject({ changed: 2 });
      for (const id of await idsIn(all.findAll({ name: Mail }))) expect(await all.cancel(id)).toBe(true);
    });
  });

  it("enqueues jobs that have neither the caller's tenant nor its context", async () => {
    const { scheduler } = await boot();
    const all = scheduler.forAllTenants();
    await north(() => Promise.all([all.enqueue(Mail, ''), all.enqueueBatch(Mail, [''])]));
    const { jobs } = await scheduler.find();
    expect(jobs.flatMap(({ tenant, context: saved }) => [tenant, saved])).toEqual(Array(4).fill(undefined));
  });
});

describe("a tenant's action that names a job without a tenant", () => {
  it('throws before it changes any job of a list of ids', async () => {
    const { scheduler } = await boot();
    await enqueueMails(scheduler);
    const id = await idsIn(scheduler.findAll());
    await expect(north(() => scheduler.cancel({ id }))).rejects.toMatchObject(WITHOUT_TENANT);
    expect(await north(() => scheduler.cancel({ id: id.slice(1) }))).toMatchObject({ changed: 1 });
    expect(await mailsIn(scheduler, { status: 'pending' })).toEqual(['south', 'nobody']);
  });

  it('throws for a business key, unless the tenant has a job with that key', async () => {
    const { scheduler } = await boot();
    const key = { businessKey: 'order:1' };
    await scheduler.enqueue(Mail, 'webhook', key);
    await expect(north(() => scheduler.cancel(key))).rejects.toMatchObject(WITHOUT_TENANT);
    await north(() => scheduler.enqueue(defineJob('own', { perTenant: true }), undefined, key));
    expect(await north(() => scheduler.cancel(key))).toMatchObject({ changed: 1 });
    expect(await mailsIn(scheduler, { status: 'pending' })).toEqual(['webhook']);
  });

  itWithTransactions('throws in a transaction, which stays usable', async () => {
    const data = await apps.testStore.appData();
    const { scheduler } = await boot();
    const { handle: transaction, commit } = await data.begin();
    const { id } = await scheduler.enqueue(Mail, 'webhook', { transaction, businessKey: 'k' });
    await north(async () => {
      for (const target of [id, { businessKey: 'k' }])
        await expect(scheduler.cancel(target, { transaction })).rejects.toMatchObject(WITHOUT_TENANT);
      expect(await scheduler.forAllTenants().cancel(id, { transaction })).toBe(true);
    });
    await commit();
    expect(await mailsIn(scheduler, { status: 'canceled' })).toEqual(['webhook']);
  });
});

describe.each([
  ['a plain', {}],
  ['an encrypted', { encryption: { keys: { first: randomBytes(32) } } }],
])('%s job from before context.tenant', (_, options) => {
  it('is found and changed by its id only in the context of the tenant that it has saved', async () => {
    const old = await boot(undefined, { ...options, context: hooks });
    const { id } = await north(() => old.scheduler.enqueue(Mail, 'north', LATER));
    const batch = await north(() => old.scheduler.enqueueBatch(Work, ['']));
    const { scheduler } = await boot({ mail: [Mail, () => 'sent'] }, options);
    await as('south', async () => {
      expect([await scheduler.get(id), await scheduler.cancel(id)]).toEqual([undefined, false]);
      expect(await scheduler.cancel({ id })).toMatchObject({ matched: 0 });
      await expect(scheduler.batch(batch.id).cancel()).rejects.toMatchObject({ code: 'BATCH_NOT_FOUND' });
    });
    await north(async () => {
      expect(await scheduler.get(id)).toMatchObject({ payload: 'north' });
      expect(await scheduler.explain(id)).toMatchObject({ status: 'pending' });
      expect(await scheduler.pause({ id })).toMatchObject({ changed: 1 });
      expect([await scheduler.resume(id), await scheduler.reschedule(id, { delay: 0 })]).toEqual([
        true,
        true,
      ]);
      expect(await scheduler.handle(id).result()).toBe('sent');
      expect(await scheduler.discard(id)).toBe(true);
      await scheduler.batch(batch.id).cancel();
    });
  });
});

describe("the statistics in a tenant's context", () => {
  it("show only that tenant's jobs and errors, unless they are asked for all tenants", async () => {
    const { scheduler, statistics } = await boot({ work: [Work, fail] });
    for (const owner of OWNERS) await as(owner, () => scheduler.enqueue(Work, `secret of ${owner}`));
    await until(async () => (await scheduler.count({ status: 'failed' })) === 3);
    const viewOf = async (source: RatchetStatistics) => ({
      found: (await source.search()).jobs.length,
      counted: (await source.count({ name: Work }, 'redrive')).count,
      groups: (await source.deadLetter()).groups,
    });
    expect(await north(() => viewOf(statistics.forAllTenants()))).toMatchObject({
      found: 3,
      counted: 3,
      groups: { length: 3 },
    });
    const own = await north(() => viewOf(statistics));
    expect(own).toMatchObject({
      found: 1,
      counted: 1,
      groups: [{ error: expect.stringContaining('north') }],
    });
    expect(await north(() => scheduler.count({ errorGroup: own.groups[0]!.errorGroup }))).toBe(1);
  });

  it("do not name another tenant's job that is ahead in a shared queue", async () => {
    const concurrency = { limit: 1, onFailure: 'hold' } as const;
    const Ordered = defineJob<string>('ordered', { concurrency });
    const { scheduler, statistics } = await boot({ ordered: [Ordered, fail] });
    const first = await as('south', () => scheduler.enqueue(Ordered, 'declined'));
    await expect(first.result()).rejects.toThrow('declined');
    const { id } = await north(() => scheduler.enqueue(Ordered, ''));
    expect(JSON.stringify(await statistics.search({ id }))).toContain(first.id);
    expect(JSON.stringify(await north(() => statistics.search({ id })))).not.toContain(first.id);
  });
});

describe("the schedules in a tenant's context", () => {
  class Reports {
    @Recurring('@yearly', { id: 'purge', tags: ['upkeep'] })
    purge(): void {}
  }

  async function bootWithSchedules() {
    const { recurring } = await boot({}, {}, { providers: [Reports] });
    await until(() => recurring.get('purge'));
    for (const owner of OWNERS) {
      const id = owner ?? 'nobody';
      const schedule = {
        id,
        expression: '@yearly',
        job: Mail,
        payload: id,
        tags: ['user:7'],
        businessKey: id,
      };
      await as(owner, () => recurring.create(schedule));
      await recurring.trigger(id);
    }
    return recurring;
  }

  it("are only that tenant's, also for an iterator that is read elsewhere", async () => {
    const recurring = await bootWithSchedules();
    expect(await idsIn(north(() => recurring.listAll()))).toEqual(['north']);
    expect(await north(() => idsIn(recurring.forTenant('south').listAll()))).toEqual(['south']);
    await north(async () => {
      expect((await recurring.list()).schedules).toMatchObject([{ id: 'north' }]);
      expect((await recurring.list({ tenant: 'south' })).schedules).toEqual([]);
      expect(await recurring.occurrences('north')).toHaveLength(1);
      for (const id of ['south', 'nobody']) {
        expect(await recurring.get(id)).toBeUndefined();
        await expect(recurring.occurrences(id)).rejects.toMatchObject({
          code: 'RECURRING_SCHEDULE_NOT_FOUND',
        });
      }
      expect(await recurring.cancelRecurringJobByBusinessKey('south')).toBe(false);
      expect(await recurring.cancelRecurringJobsByTag('user:7')).toBe(1);
    });
    expect(await idsIn(recurring.listAll())).toEqual(['nobody', 'purge', 'south']);
  });

  it('refuse a change of a run-time schedule without a tenant, until that schedule is given one', async () => {
    const recurring = await bootWithSchedules();
    const again = {
      id: 'nobody',
      expression: '@yearly',
      job: Mail,
      payload: '',
      ifExists: 'replace',
    } as const;
    await north(async () => {
      for (const method of ['update', 'trigger', 'pause', 'resume', 'delete'] as const)
        await expect(recurring[method]('nobody', {})).rejects.toMatchObject(WITHOUT_TENANT);
      await expect(recurring.cancelRecurringJobByBusinessKey('nobody')).rejects.toMatchObject(WITHOUT_TENANT);
      for (const ifExists of ['replace', 'keep'] as const)
        await expect(recurring.create({ ...again, ifExists })).rejects.toMatchObject(WITHOUT_TENANT);
      await recurring.create({ ...again, tenant: 'north' });
      expect(await recurring.pause('nobody')).toBe(true);
    });
  });

  it('include a @Recurring schedule that is asked for by its id or origin', async () => {
    const recurring = await bootWithSchedules();
    await north(async () => {
      expect(await idsIn(recurring.listAll({ origin: 'annotation' }))).toEqual(['purge']);
      expect(await recurring.get('purge')).toMatchObject({ paused: false });
    });
  });

  it('include no @Recurring schedule that the tenant could pause, resume or trigger for everyone', async () => {
    const recurring = await bootWithSchedules();
    await north(async () => {
      await recurring.update('north', { tags: ['upkeep'] });
      for (const call of ['pause', 'resume', 'trigger', 'delete'] as const)
        await expect(recurring[call]('purge')).rejects.toMatchObject(WITHOUT_TENANT);
      await expect(
        recurring.cancelRecurringJobsByTag('upkeep', { pauseAnnotated: true }),
      ).rejects.toMatchObject(WITHOUT_TENANT);
      expect(await idsIn(recurring.listAll())).toEqual(['north']);
      expect(await recurring.get('purge')).toMatchObject({ paused: false });
      expect(await recurring.occurrences('purge')).toEqual([]);
      expect(await recurring.cancelRecurringJobsByTag('upkeep')).toBe(1);
      expect(apps.lines(/SCHEDULES_NOT_DELETED/)).toEqual([]);

      await (await recurring.forAllTenants().trigger('purge')).job!.result();
      expect(await recurring.forAllTenants().pause('purge')).toBe(true);
    });
  });

  it('are all schedules with forAllTenants, and each keeps its tenant', async () => {
    const all = (await bootWithSchedules()).forAllTenants();
    await north(async () => {
      expect(await idsIn(all.listAll())).toEqual(['nobody', 'north', 'purge', 'south']);
      expect(await all.update('south', { payload: 'new' })).toMatchObject({ tenant: 'south' });
      expect(
        (await all.create({ id: 'new', expression: '@yearly', job: Mail, payload: '' })).tenant,
      ).toBeUndefined();
      expect(await all.cancelRecurringJobByBusinessKey('south')).toBe(true);
      expect(await all.cancelRecurringJobsByTag('user:7')).toBe(2);
    });
  });
});

describe('a search whose filter names an owner that is undefined', () => {
  it('is refused, also in an app without tenants', async () => {
    const { scheduler, statistics, recurring } = await boot(undefined, { context: undefined });
    for (const key of ['id', 'tenant', 'tag', 'businessKey', 'parentId', 'batchId', 'limitKey']) {
      const filter = { limit: 'api', [key]: undefined };
      const refusal = new RegExp(`${key} .*undefined`);
      await expect(scheduler.find(filter)).rejects.toThrow(refusal);
      await expect(scheduler.count(filter)).rejects.toThrow(refusal);
      expect(() => scheduler.findAll(filter)).toThrow(refusal);
      await expect(statistics.search(filter)).rejects.toThrow(refusal);
      await expect(statistics.count(filter)).rejects.toThrow(refusal);
    }
    for (const key of ['tag', 'tenant']) {
      await expect(recurring.list({ [key]: undefined })).rejects.toThrow(new RegExp(`${key} .*undefined`));
      expect(() => recurring.listAll({ [key]: undefined })).toThrow(new RegExp(`${key} .*undefined`));
    }
    expect(await scheduler.count({ status: undefined, name: undefined, lane: undefined })).toBe(0);
  });
});

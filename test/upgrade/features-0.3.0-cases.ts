/** The jobs that use what version 0.3.0 added (features-0.3.0.mjs) finish correctly after the upgrade, on any store. */
import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import * as ratchet from 'nestjs-ratchet';
import { Apps } from '../support/module/app.js';
import { until } from '../support/until.js';
import { type AppDatabase, type Call } from './app-database.mjs';
import { defineFeatures, describeJob, INSTANCE, LARGE } from './features-0.3.0.mjs';
import { SECRET } from './features.mjs';
import { type Fixture } from './fixtures.js';

type Tenant = string | number;

const QUICK = {
  heartbeat: { interval: '500ms', grace: '2s' },
  poll: { burst: '50ms', min: '50ms', max: '500ms' },
} as const;

const withGlobalKeys = <Job extends object>(job: Job): Job => ({ ...job, perTenant: false });

export function describeTenants(fixture: Fixture): void {
  const apps = new Apps();
  const errors: unknown[] = [];
  let hasWorker = false;
  let database: AppDatabase;
  let features: ReturnType<typeof defineFeatures>;
  let jobs: typeof features.jobs;
  let scheduler: ratchet.JobScheduler;
  let limits: ratchet.RatchetLimits;
  let recurring: ratchet.RecurringScheduler;

  async function boot(options: Pick<ratchet.RatchetSettings, 'worker' | 'retention'>): Promise<void> {
    await apps.closeAll();
    hasWorker = options.worker !== false;
    const imports = [
      ratchet.RatchetModule.forRoot({
        ...features.options,
        ...database.ownConnection(),
        ...QUICK,
        ...options,
      }),
    ];
    const providers = hasWorker ? [features.Handlers] : [];
    const logger = { log() {}, warn() {}, error: (message: unknown) => void errors.push(message) };
    const app = await apps.boot({ imports, providers }, (builder) => builder.setLogger(logger));
    const instance = app.get(ratchet.RatchetInstances).get(INSTANCE);
    scheduler = instance.scheduler;
    limits = instance.get(ratchet.RatchetLimits);
    recurring = instance.get(ratchet.RecurringScheduler);
  }

  beforeAll(async () => {
    database = await fixture.open([INSTANCE]);
    features = defineFeatures(ratchet, database, 'new');
    jobs = features.jobs;
  }, 60_000);
  afterAll(async () => {
    await apps.closeAll();
    await database.close();
    expect(errors).toEqual([]);
  }, 60_000);

  const as = (tenant: Tenant) => scheduler.forTenant(tenant);

  /** Returns the tenant's one job with this tag. The job of a failure handler has the tags of the failed job, and does not count. */
  async function the(tenant: Tenant, tag: string): Promise<ratchet.JobInfo> {
    const found = (await as(tenant).find({ tag })).jobs.filter(({ name }) => !name.endsWith('#failed'));
    expect(found).toHaveLength(1);
    return found[0]!;
  }

  const resultOf = async (tenant: Tenant, tag: string): Promise<unknown> =>
    scheduler.handle((await the(tenant, tag)).id).result();
  const originOf = (tenantId: Tenant) => ({
    release: 'new',
    tenant: String(tenantId),
    context: { tenantId, plan: 'gold', requestId: 'r1' },
  });
  const callsOf = async (name: string) => (await database.calls()).filter((call) => call.name === name);
  const callsBy = async (id: string) =>
    (await database.calls()).filter(({ job, name }) => job === id && name !== 'as stored');
  const expectToWait = async (tenant: Tenant, tag: string): Promise<void> =>
    expect(await the(tenant, tag)).toMatchObject({ status: 'waiting', executions: 0 });

  // A worker would change the jobs, and would declare its definitions again.
  describe('in a process without handlers,', () => {
    beforeAll(() => boot({ worker: false }), 60_000);

    it('every job reads as it did in the release', async () => {
      const stored = await callsOf('as stored');
      const found = (await scheduler.find({}, { limit: 500 })).jobs;
      expect(stored.length).toBeGreaterThan(50);
      expect(found.map(({ id }) => id).sort()).toEqual(stored.map(({ job }) => job).sort());
      for (const { job, key } of stored)
        expect(
          JSON.parse(
            await describeJob(
              scheduler,
              found.find(({ id }) => id === job)!,
            ),
          ),
        ).toEqual(JSON.parse(key));
    });

    it('a tenant finds all of its jobs, and no job or batch of another tenant', async () => {
      const stored = await callsOf('as stored');
      for (const tenant of ['acme', 'globex', '7']) {
        const own = stored.filter(({ key }) => (JSON.parse(key) as ratchet.JobInfo).tenant === tenant);
        const found = (await as(tenant).find({}, { limit: 500 })).jobs;
        expect(found.map(({ id }) => id).sort()).toEqual(own.map(({ job }) => job).sort());
        expect(found.length).toBeGreaterThan(1);
      }
      const { id, parentId } = await the('acme', 'own batch');
      expect(await as('globex').get(id)).toBeUndefined();
      expect(await as('acme').batch(parentId!).progress()).toMatchObject({ total: 1 });
      await expect(as('globex').batch(parentId!).progress()).rejects.toMatchObject({
        code: 'BATCH_NOT_FOUND',
      });
    });

    it("a perTenant idempotency key returns each tenant's own job with its status", async () => {
      const repeat = (tenant: Tenant) =>
        as(tenant).enqueue(jobs.Scoped, {}, { idempotencyKey: 'own key', delay: '1h' });
      for (const [tenant, status] of Object.entries({ acme: 'succeeded', globex: 'failed', 7: 'pending' })) {
        const { id } = await the(tenant, 'own key');
        expect(await repeat(tenant)).toMatchObject({ id, created: false, status });
      }
      expect(await repeat('newcomer')).toMatchObject({ created: true });
    });

    it('a perTenant business key is held only for the tenant with the live job, and finds the jobs of all tenants', async () => {
      const { jobs: holders } = await scheduler.find({ businessKey: 'own key' });
      expect(holders.map(({ tenant }) => tenant).sort()).toEqual(['7', 'acme', 'globex', 'initech']);
      const take = (tenant: Tenant) =>
        as(tenant).enqueue(jobs.Scoped, {}, { businessKey: 'own key', delay: '1h' });
      await expect(take(7)).rejects.toMatchObject({ code: 'BUSINESS_KEY_HELD' });
      expect(await take('acme')).toMatchObject({ created: true });
    });

    it.each([{ idempotencyKey: 'global key' }, { businessKey: 'global key', onConflict: 'return' } as const])(
      'a key that was stored as global returns its job to the same tenant, and is free for another tenant (%j)',
      async (key) => {
        const { id } = await the('acme', 'global key');
        expect(await as('acme').enqueue(jobs.Echo, {}, key)).toMatchObject({ id, created: false });
        await expect(as('globex').enqueue(withGlobalKeys(jobs.Echo), {}, key)).rejects.toMatchObject({
          code: 'TENANT_CONFLICT',
        });
        const own = await as('globex').enqueue(jobs.Echo, {}, { ...key, delay: '1h' });
        expect([own.created, await scheduler.cancel(own.id)]).toEqual([true, true]);
        await scheduler.discard(own.id);
      },
    );

    it('an idempotency key keeps its job name and its tenant although its job is gone', async () => {
      const key = { idempotencyKey: 'dropped' };
      expect(await as('acme').enqueue(jobs.Dropped, {}, key)).toMatchObject({ created: false });
      await expect(as('acme').enqueue(withGlobalKeys(jobs.Echo), {}, key)).rejects.toMatchObject({
        code: 'IDEMPOTENCY_KEY_HELD',
      });
      await expect(as('globex').enqueue(withGlobalKeys(jobs.Dropped), {}, key)).rejects.toMatchObject({
        code: 'TENANT_CONFLICT',
      });
    });

    it.each(['before tenants', 'before perTenant'])(
      'the keys that a tenant took %s stay taken',
      async (label) => {
        const [{ id }] = (await scheduler.find({ tag: label })).jobs as [ratchet.JobInfo];
        for (const key of [{ idempotencyKey: label }, { businessKey: label, onConflict: 'return' } as const])
          expect(await as('acme').enqueue(jobs.Scoped, {}, key)).toMatchObject({ id, created: false });
      },
    );

    // This case is last, because it starts the worker.
    it("a call by name follows the perTenant and the order that the release's worker has declared", async () => {
      const key = { idempotencyKey: 'own key' };
      const { id } = await the('globex', 'own key');
      expect(await as('globex').enqueueNamed(jobs.Scoped.name, {}, key)).toMatchObject({
        id,
        created: false,
      });
      await expect(
        scheduler.enqueueNamed(jobs.Scoped.name, {}, { idempotencyKey: 'unused' }),
      ).rejects.toMatchObject({
        code: 'TENANT_REQUIRED',
      });
      const label = 'ordered later';
      await as('acme').enqueueNamed(jobs.Ordered.name, { label, no: 2 }, { orderKey: label });
      const last = await as('acme').enqueue(jobs.Ordered, { label, no: 3 });
      await boot({});
      await scheduler.handle(last.id).result();
      expect((await callsOf(label)).map(({ key }) => key)).toEqual(['1', '1', 'woke', '2', '3']);
    }, 60_000);
  });

  describe('on a worker,', () => {
    beforeAll(async () => {
      if (!hasWorker) await boot({});
    }, 60_000);

    it('jobs run as their tenant and in their context, whether or not they are encrypted', async () => {
      expect(await resultOf('acme', 'pending')).toEqual({ ...originOf('acme'), label: 'pending' });
      expect(await resultOf(7, 'pending')).toEqual({ ...originOf(7), label: 'pending', secret: SECRET });
      expect(await resultOf('acme', 'running')).toMatchObject(originOf('acme'));
      expect(await the('acme', 'running')).toMatchObject({ crashes: 1, executions: 2 });
      const [{ id }] = (await scheduler.find({ tag: 'no tenant' })).jobs as [ratchet.JobInfo];
      expect(await scheduler.handle(id).result()).not.toHaveProperty('tenant');
    });

    it('a job from before the option context.tenant runs as the tenant of its context', async () => {
      const [{ id }] = (await scheduler.find({ tag: 'before tenants' })).jobs as [ratchet.JobInfo];
      await scheduler.reschedule(id, { delay: 0 });
      expect(await scheduler.handle(id).result()).toMatchObject(originOf('acme'));
    });

    if (fixture.file.endsWith('.sql'))
      it('a job from SQL gets a context with its numeric tenant, and keeps its perTenant key', async () => {
        expect(await resultOf(7, 'from SQL')).toEqual({
          release: 'new',
          tenant: '7',
          context: { tenantId: 7 },
          label: 'from SQL',
        });
        const sql = `select ${INSTANCE}.enqueue('saas.scoped', '{}', '{"tenant": 7, "idempotencyKey": "from SQL"}') as id`;
        expect(await database.query!(sql)).toEqual([{ id: (await the(7, 'from SQL')).id }]);
      });

    if (fixture.file.endsWith('.sql'))
      it('a job that was reserved for the feature tenant runs as its tenant', async () => {
        expect(await resultOf('acme', 'reserved')).toMatchObject({
          tenant: 'acme',
          context: { tenantId: 'acme' },
        });
      });

    it('a failed job and its failure handler keep their tenant', async () => {
      const { id } = await the('acme', 'failed');
      const [handler] = (await as('acme').find({ parentId: id })).jobs;
      expect(await scheduler.handle(handler!.id).result()).toEqual(originOf('acme'));
      await as('acme').redrive(id);
      expect(await resultOf('acme', 'failed')).toMatchObject({ ...originOf('acme'), secret: SECRET });
    });

    it.each([
      ['Debounced', 'debounced'],
      ['OwnDebounced', 'own debounced'],
    ] as const)("a call is merged only into its own tenant's job (%s)", async (name, label) => {
      const merged = await as('globex').enqueue(jobs[name], { label, no: 3 }, { tags: [label] });
      expect(merged).toMatchObject({ id: (await the('globex', label)).id, created: false });
      await scheduler.reschedule({ tag: label }, { delay: 0 });
      expect(await resultOf('acme', label)).toMatchObject({ tenant: 'acme', no: 2 });
      expect(await resultOf('globex', label)).toMatchObject({ tenant: 'globex', no: 3 });
    });

    it("a redrive leaves out a debounced job that its own tenant's success has superseded, before or after the upgrade", async () => {
      const label = 'superseded later';
      const { id } = await as('acme').enqueue(jobs.Indexed, { label, no: 2 });
      await until(async () => (await scheduler.get(id)) === undefined);
      expect(await scheduler.redrive({ tag: label })).toMatchObject({ changed: 0, superseded: 1 });
      expect(await as('acme').redrive({ tag: 'superseded' })).toMatchObject({ changed: 0, superseded: 1 });
      expect(await as('globex').redrive({ tag: 'superseded' })).toMatchObject({ changed: 1 });
    });

    it('the later call of a paused debounced job runs, at the latest when the paused job is canceled', async () => {
      const paused = await the('acme', 'paused');
      expect(paused).toMatchObject({ status: 'paused', payload: { no: 1 } });
      await scheduler.cancel(paused.id);
      await until(async () => (await callsOf('paused')).length > 1);
      expect(await callsOf('paused')).toMatchObject([
        { release: 'old', key: '1' },
        { release: 'new', key: '2' },
      ]);
    });

    it.each(['key at the claim', 'late orderKey'])(
      'a debounced job that was enqueued by name runs once (%s)',
      async (label) => {
        const { job } = (await callsOf('as stored')).find(({ key }) => key.includes(`"label":"${label}"`))!;
        await until(async () => (await scheduler.get(job)) === undefined);
        expect(await callsBy(job)).toMatchObject([{ name: label, release: 'new' }]);
      },
    );

    it('a job with an orderKey runs in its place among the jobs of its key', async () => {
      await until(async () => (await as('acme').count({ tag: 'ordered', status: 'succeeded' })) === 3);
      expect((await callsOf('ordered')).map(({ key }) => key)).toEqual(['1', '1', 'woke', '2', '3']);
    });

    it('each tenant keeps its own numbers, also those that were set in a transaction', async () => {
      for (const [tenant, concurrency] of Object.entries({ acme: 3, 7: 5, globex: 1 }))
        expect(await limits.get(features.Plan, { tenant })).toMatchObject({ concurrency });
    });

    it.each([
      ['hold', 'Planned', 'globex', 'held tenant', {}],
      ['held key', 'Ordered', 'globex', 'held key', { key: 'held key' }],
      ['open breaker', 'Fragile', 'acme', 'open breaker', {}],
    ] as const)(
      "a tenant's %s stops only that tenant, until it is resumed",
      async (_, name, tenant, label, key) => {
        await (await as('newcomer').enqueue(jobs[name], { label })).result();
        await expectToWait(tenant, label);
        await limits.resume(name === 'Planned' ? features.Plan : jobs[name].name, { tenant, ...key });
        expect(await resultOf(tenant, label)).toMatchObject(originOf(tenant));
      },
    );

    it("a start from before the upgrade counts only against its own tenant's rate", async () => {
      await (await as('globex').enqueue(jobs.Daily, { label: 'daily' })).result();
      await expectToWait('acme', 'over the rate');
    });

    it("a perTenant signal ends only the wait of the sender's tenant", async () => {
      for (const tenant of ['globex', 'acme']) {
        await as(tenant).signal(features.Approved, `for ${tenant}`, { key: 'waits' });
        expect(await resultOf(tenant, 'waits')).toBe(`for ${tenant}`);
      }
    });

    it('a signal that was committed while no node ran wakes its job', async () => {
      expect(await resultOf(7, 'waits')).toBe('in a transaction');
    });

    it('stored signals reach the tenants that they were meant for, and a repeated signal id is ignored', async () => {
      for (const tenant of ['acme', 'globex']) {
        for (const id of [1, 2])
          await as(tenant).signal(features.Approved, `new ${id}`, { key: 'early', id });
        expect(await resultOf(tenant, 'early signals')).toEqual([
          `old ${tenant}`,
          'new 2',
          'old 7',
          'old operator',
        ]);
      }
    });

    it('a replay gets the children that the release enqueued outside a step, and enqueues none again', async () => {
      const ids = (await resultOf('acme', 'enqueues children')) as string[];
      const { jobs: children } = await as('acme').find({
        parentId: (await the('acme', 'enqueues children')).id,
      });
      expect(children.map(({ id }) => id).sort()).toEqual([...ids].sort());
      // Another instance of the fixture uses the same label.
      const calls = (await callsOf('child')).filter(({ job }) => children.some(({ id }) => id === job));
      expect(calls.map(({ release }) => release)).toEqual(['old', 'old']);
    });

    it("the jobs of a batch finish as the batch's tenant", async () => {
      expect(await resultOf('acme', 'batch')).toMatchObject([originOf('acme')]);
      const { parentId } = await the('acme', 'own batch');
      expect(await as('acme').batch(parentId!).result()).toMatchObject({ total: 1, succeeded: 1 });
    });

    it("an undo compensates a step that failed before the upgrade, and gets that step's idempotency key", async () => {
      await expect(resultOf('acme', 'owes a refund')).rejects.toThrow('the service refuses');
      const { id } = await the('acme', 'owes a refund');
      expect(await callsBy(id)).toEqual([
        { job: id, release: 'old', name: 'charge', key: `${id}:charge` },
        { job: id, release: 'new', name: 'refund undefined', key: `${id}:charge` },
      ]);
    });

    /** Returns the planned time of the schedule's first run, which is the only run that the release has seen succeed. */
    async function firstRunOf(id: string): Promise<string> {
      return (await recurring.occurrences(id)).at(-1)!.scheduledFor.toISOString();
    }

    /** Returns what the handler has seen in the first run after the upgrade. The jobs of these schedules leave no history. */
    async function newRunOf(id: string): Promise<unknown> {
      const find = async () => (await callsOf(`run of ${id}`)).find(({ release }) => release === 'new');
      await until(find);
      return JSON.parse((await find())!.key);
    }

    it('a schedule keeps its tenant, the kept part of its context and its last success', async () => {
      const id = 'last run failed';
      expect((await recurring.list({ tenant: 'acme' })).schedules).toMatchObject([
        { id },
        { id: 'run is retried' },
      ]);
      const lastSucceeded = await firstRunOf(id);
      await recurring.trigger(id);
      expect(await newRunOf(id)).toEqual({
        release: 'new',
        tenant: 'acme',
        context: { tenantId: 'acme', plan: 'gold' },
        lastSucceeded,
      });
    });

    it("a schedule's job that waited for a retry keeps its last success", async () => {
      const id = 'run is retried';
      expect(await newRunOf(id)).toMatchObject({ tenant: 'acme', lastSucceeded: await firstRunOf(id) });
    });

    it('a decorated schedule keeps its override, and its job waits for its limit', async () => {
      expect(await recurring.get('nightly')).toMatchObject({
        origin: 'annotation',
        expression: expect.stringContaining('20h'),
      });
      const { jobs: runs } = await scheduler.find({ name: 'nightly#recurring' });
      await until(async () => (await scheduler.get(runs[0]!.id))?.status === 'waiting');
      await limits.resume(features.Reports);
      expect(await scheduler.handle(runs[0]!.id).result()).toMatchObject({ release: 'new' });
    });

    it('a spool entry that the release has compressed is restored with its tenant', async () => {
      const [{ key: entry }] = (await callsOf('entry: compressed')) as [Call];
      expect(JSON.parse(entry)).toMatchObject({ ratchetSpool: 1.1 });
      await scheduler.restore(entry);
      expect(await resultOf('acme', 'spooled')).toMatchObject({ ...originOf('acme'), length: LARGE.length });
    });

    it("removeTenant lets an undo's job run, and then leaves nothing of the tenant", async () => {
      expect(await database.tablesWith(INSTANCE, 'initech')).toEqual(
        expect.arrayContaining(['batch', 'job', 'limit_key', 'operator_action', 'schedule', 'signal']),
      );
      const cleanup = await the('initech', 'cleanup');
      expect(await scheduler.removeTenant('initech')).toMatchObject({
        schedules: 1,
        leftIds: expect.arrayContaining([cleanup.id]),
      });
      await scheduler.reschedule(cleanup.id, { delay: 0 });
      expect(await scheduler.handle(cleanup.id).result()).toMatchObject(originOf('initech'));
      await until(async () => (await scheduler.removeTenant('initech')).left === 0);
      expect(await database.tablesWith(INSTANCE, 'initech')).toEqual([]);
    });

    // This case is last, because it deletes the failed jobs.
    it('retention keeps a failed job that still owes a compensation, and a redrive runs that compensation', async () => {
      const [{ id }, other] = [await the('acme', 'refund failed'), await the('acme', 'not needed')];
      await boot({ retention: { deadLetter: '1h' } });
      await until(async () => (await scheduler.get(other.id)) === undefined);
      await scheduler.redrive(id);
      await expect(scheduler.handle(id).result()).rejects.toThrow('the service refuses');
      expect((await callsBy(id)).map(({ release, name, key }) => [release, name, key])).toEqual([
        ['old', 'charge', `${id}:charge`],
        ['old', 'refund undefined', `${id}:charge`],
        ['new', 'refund undefined', `${id}:charge`],
      ]);
    }, 60_000);
  });
}

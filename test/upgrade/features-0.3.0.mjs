/**
 * The jobs in the fixtures that use what version 0.3.0 added. fill.mjs starts them on the last release, and features-0.3.0-cases.ts
 * finishes them with the same handlers on today's code. The fixtures must still fit, so do not change the existing jobs.
 *
 * They belong to a named instance with a schema of its own, because tenants lock out the nodes of 0.2.0. Only the jobs whose payload
 * has `SECRET` are encrypted, so that a migration also meets readable contexts. `SOON` has passed when a fixture is loaded, and `LATE` has not.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { SECRET } from './features.mjs';
import { withPlainStack } from './workflows.mjs';
import { encryption } from './encryption.mjs';

export const INSTANCE = 'saas';
const SOON = '10m';
const LATE = '20h';
const RETRY_SOON = { type: 'fixed', delay: SOON, jitter: 0 };
/** A spool entry with this text exceeds 1 MB, so the entry is compressed. */
export const LARGE = '"'.repeat(250_000);

/**
 * @param ratchet - the library of either release.
 * @param database - see app-database.mjs.
 * @param release - `old` or `new`. Services are down, or hang, only for the old release.
 */
export function defineFeatures(ratchet, database, release) {
  const { defineLimit, Job, OnJobFailure, RatchetLimits, Recurring, RecurringScheduler } = ratchet;
  const isOld = release === 'old';
  const define = (name, options) =>
    ratchet.defineJob(`saas.${name}`, { instance: INSTANCE, encrypted: false, ...options });
  const key = ({ label }) => label;
  const perTenant = true;
  const Plan = defineLimit('plan', { perTenant, concurrency: 1 });
  const Reports = defineLimit('reports', { concurrency: 1 });
  const jobs = {
    Echo: define('echo'),
    Secret: define('secret', { perTenant, encrypted: true }),
    Scoped: define('scoped', { perTenant }),
    Dropped: define('dropped', { history: 'drop' }),
    Debounced: define('debounced', { debounce: { key, period: LATE } }),
    OwnDebounced: define('own-debounced', { perTenant, debounce: { key, period: LATE } }),
    Indexed: define('indexed', { debounce: { key, period: 1 }, history: 'drop', backoff: RETRY_SOON }),
    Ordered: define('ordered', { perTenant, concurrency: { limit: 1, key } }),
    Planned: define('planned', { limits: [Plan] }),
    Daily: define('daily', { perTenant, rateLimit: { max: 1, duration: LATE } }),
    Fragile: define('fragile', { perTenant, breaker: { failures: 2, window: LATE, hold: LATE } }),
    Workflow: define('workflow', { encrypted: true }),
  };
  const Approved = ratchet.defineSignal('saas.approved', { instance: INSTANCE, perTenant });
  const Opened = ratchet.defineSignal('saas.opened', { instance: INSTANCE, perTenant: false });

  const storage = new AsyncLocalStorage();
  const as = (tenantId, work) => storage.run({ tenantId, plan: 'gold', requestId: 'r1' }, work);
  const hooks = { capture: () => storage.getStore(), run: (saved, _ctx, next) => storage.run(saved, next) };
  const options = {
    name: INSTANCE,
    schema: INSTANCE,
    group: 'regions',
    ...(isOld && { defaults: '0.3' }),
    concurrency: 20,
    encryption,
    overrides: { schedules: { nightly: { expression: { every: LATE } } } },
    context: {
      ...hooks,
      tenant: 'tenantId',
      tags: ({ plan }) => (plan ? [`plan:${plan}`] : []),
      keepInSchedules: ['plan'],
    },
  };

  const note = (ctx, name, idempotencyKey = '') =>
    database.addCall({ job: ctx.jobId, name, key: idempotencyKey, release });
  const refusal = () => withPlainStack(new ratchet.UnrecoverableError('the service refuses'));
  const originOf = (ctx) => ({ release, tenant: ctx.tenant, context: storage.getStore() });

  async function echo({ trouble, text, ...payload }, ctx) {
    await note(ctx, payload.label, `${payload.no ?? ''}`);
    if (isOld && trouble === 'hangs') await new Promise(() => ctx.progress('hangs'));
    if (isOld && trouble === 'refuses') throw refusal();
    if (isOld && trouble === 'down') throw withPlainStack(new Error('the service is down'));
    if (trouble === 'sleeps') await ctx.sleep('nap', SOON).then(() => note(ctx, payload.label, 'woke'));
    const { scheduleId, lastSucceeded } = ctx.recurrence ?? {};
    if (scheduleId)
      await note(ctx, `run of ${scheduleId}`, JSON.stringify({ ...originOf(ctx), lastSucceeded }));
    return { ...originOf(ctx), ...payload, length: text?.length };
  }

  /** The step fails, so only `compensateAlways` undoes it. */
  const charge = (ctx, compensate) =>
    ctx.step(
      'charge',
      ({ idempotencyKey }) => note(ctx, 'charge', idempotencyKey).then(() => Promise.reject(refusal())),
      {
        compensateAlways: async (result, { stepIdempotencyKey }) => {
          await note(ctx, `refund ${result}`, stepIdempotencyKey);
          await compensate?.();
        },
      },
    );
  const workflows = {
    waits: (ctx) => ctx.waitForSignal('approved', Approved.for('waits')),
    async 'early signals'(ctx) {
      await ctx.sleep('nap', SOON);
      return [
        await ctx.waitForSignal('first', Approved.for('early')),
        await ctx.waitForSignal('second', Approved.for('early')),
        await ctx.waitForSignal('of any tenant', Opened.for('early')),
        await ctx.waitForSignal('of an operator', Opened.for('operator')),
      ];
    },
    async 'enqueues children'(ctx) {
      const plain = await ctx.enqueue(jobs.Echo, { label: 'child' });
      const encrypted = await ctx.enqueue(jobs.Secret, { label: 'child', secret: SECRET });
      await ctx.sleep('nap', SOON);
      return [plain.id, encrypted.id];
    },
    async 'owes a refund'(ctx) {
      await charge(ctx).catch(() => {});
      await ctx.sleep('nap', SOON);
      throw refusal();
    },
    'refund failed': (ctx) => charge(ctx, () => (isOld ? Promise.reject(refusal()) : undefined)),
    'enqueues a cleanup': (ctx) =>
      charge(ctx, () => ctx.enqueue(jobs.Echo, { label: 'cleanup' }, { delay: LATE, tags: ['cleanup'] })),
    async batch(ctx) {
      const results = [];
      const payloads = [{ label: 'in a batch', trouble: 'sleeps' }];
      for await (const { result } of await ctx.all('children', jobs.Echo, payloads)) results.push(result);
      return results;
    },
  };

  class Handlers {}
  const addHandler = (decorator, name, value) => {
    Object.defineProperty(Handlers.prototype, name, { value });
    decorator(Handlers.prototype, name, { value });
  };
  const { Workflow, ...echoing } = jobs;
  for (const [name, job] of Object.entries(echoing)) addHandler(Job(job), name, (...given) => echo(...given));
  addHandler(Job(Workflow), 'workflow', ({ label }, ctx) => workflows[label](ctx));
  addHandler(OnJobFailure(jobs.Secret, { backoff: RETRY_SOON }), 'failed', (_payload, _error, ctx) => {
    if (isOld) throw withPlainStack(new Error('the service is down'));
    return originOf(ctx);
  });
  const nightly = { id: 'nightly', instance: INSTANCE, limits: [Reports], encrypted: false };
  addHandler(Recurring({ every: '1h' }, nightly), 'nightly', (ctx) => originOf(ctx));

  /** Returns a function that enqueues as a tenant. The label is also a tag, by which the cases find the job. */
  const enqueuerOf = (scheduler) => (tenant, job, label, more, jobOptions) =>
    as(tenant, () => {
      const payload = { label, ...more, ...([jobs.Secret, Workflow].includes(job) && { secret: SECRET }) };
      return scheduler.enqueue(job, payload, { tags: [label], ...jobOptions });
    });

  /** Enqueues as two earlier builds of the app did: without `context.tenant`, and then without `perTenant`. */
  async function beforeTenants(boot) {
    const Scoped = define('scoped');
    for (const [label, context] of [
      ['before tenants', hooks],
      ['before perTenant', options.context],
    ]) {
      const { scheduler } = await boot({ ...options, context });
      const keys = { idempotencyKey: label, businessKey: label };
      await enqueuerOf(scheduler)('acme', Scoped, label, {}, { delay: LATE, ...keys });
      // The feature `tenant` is not active yet, so this job is reserved for nodes that have the feature.
      if (context === hooks)
        await database.query?.(`select ${INSTANCE}.enqueue('saas.echo', '{"label": "reserved"}', $1)`, [
          { delay: SOON, tenant: 'acme', tags: ['reserved'] },
        ]);
    }
  }

  /** Brings every job to the place where the fixture has it. `until` waits for a function to return a truthy value. */
  async function start(instance, until) {
    const { scheduler } = instance;
    const [limits, recurring] = [RatchetLimits, RecurringScheduler].map((token) => instance.get(token));
    const enqueue = enqueuerOf(scheduler);
    const reaches = async (enqueued, check) => {
      const { id } = await enqueued;
      await until(async () => check(await scheduler.get(id)));
      return id;
    };
    const ended = (enqueued) => reaches(enqueued, (job) => !job || job.endedAt);
    const waits = (enqueued) => reaches(enqueued, (job) => job.executions > 0 && job.status === 'waiting');
    const awaitsRetry = (enqueued) =>
      reaches(enqueued, (job) => job.failures > 0 && job.status !== 'running');
    await until(() => instance.get(ratchet.RatchetEncryption).status().writes === 'encrypted');
    await until(() => instance.get(ratchet.RatchetMonitor).snapshot().waitingFeatures === undefined);

    await enqueue('acme', jobs.Echo, 'pending', {}, { delay: SOON });
    await enqueue(7, jobs.Secret, 'pending', {}, { delay: SOON });
    await enqueue(undefined, jobs.Echo, 'no tenant', {}, { delay: SOON });
    await reaches(enqueue('acme', jobs.Secret, 'running', { trouble: 'hangs' }), (job) => job.progress);
    const failed = await ended(enqueue('acme', jobs.Secret, 'failed', { trouble: 'refuses' }));
    await until(async () => (await scheduler.count({ parentId: failed })) > 0);
    await awaitsRetry((await scheduler.find({ parentId: failed })).jobs[0]);
    await ended(enqueue('acme', jobs.Echo, 'not needed', { trouble: 'refuses' }));
    await database.query?.(`select ${INSTANCE}.enqueue('saas.scoped', '{"label": "from SQL"}', $1)`, [
      { delay: SOON, tenant: 7, idempotencyKey: 'from SQL', tags: ['from SQL'] },
    ]);

    // Three tenants have the same keys, with a job in the history, in the dead letter and in the queue.
    const ownKeys = { idempotencyKey: 'own key', businessKey: 'own key' };
    await ended(enqueue('acme', jobs.Scoped, 'own key', {}, ownKeys));
    await ended(enqueue('globex', jobs.Scoped, 'own key', { trouble: 'refuses' }, ownKeys));
    await enqueue(7, jobs.Scoped, 'own key', {}, { ...ownKeys, delay: LATE });
    const globalKeys = { idempotencyKey: 'global key', businessKey: 'global key' };
    await enqueue('acme', jobs.Echo, 'global key', {}, { ...globalKeys, delay: LATE });
    await ended(enqueue('acme', jobs.Dropped, 'dropped', {}, { idempotencyKey: 'dropped' }));

    for (const tenant of ['acme', 'globex'])
      for (const no of [1, 2]) {
        await enqueue(tenant, jobs.Debounced, 'debounced', { no });
        await enqueue(tenant, jobs.OwnDebounced, 'own debounced', { no });
      }
    for (const [tenant, label] of [
      ['acme', 'superseded'],
      ['globex', 'superseded'],
      ['acme', 'superseded later'],
    ])
      await ended(enqueue(tenant, jobs.Indexed, label, { no: 1, trouble: 'refuses' }));
    await ended(enqueue('acme', jobs.Indexed, 'superseded', { no: 2 }));
    await scheduler.pause(
      await awaitsRetry(enqueue('acme', jobs.Indexed, 'paused', { no: 1, trouble: 'down' })),
    );

    for (const label of ['ordered', 'ordered later'])
      await waits(enqueue('acme', jobs.Ordered, label, { no: 1, trouble: 'sleeps' }));

    await limits.set(Plan, { concurrency: 3 }, { tenant: 'acme' });
    await limits.hold(Plan, LATE, { tenant: 'globex' });
    await enqueue('globex', jobs.Planned, 'held tenant');
    await limits.hold(jobs.Ordered.name, LATE, { tenant: 'globex', key: 'held key' });
    await enqueue('globex', jobs.Ordered, 'held key');
    await ended(enqueue('acme', jobs.Daily, 'used the rate'));
    await enqueue('acme', jobs.Daily, 'over the rate');
    for (const no of [1, 2])
      await ended(enqueue('acme', jobs.Fragile, 'opens', { no, trouble: 'down' }, { maxRetries: 0 }));
    await until(
      async () => (await limits.get(jobs.Fragile.name, { tenant: 'acme' })).breaker.state === 'open',
    );
    await enqueue('acme', jobs.Fragile, 'open breaker');

    for (const tenant of ['acme', 'globex']) {
      for (const label of ['waits', 'early signals']) await waits(enqueue(tenant, Workflow, label));
      await as(tenant, () => scheduler.signal(Approved, `old ${tenant}`, { key: 'early', id: 1 }));
    }
    await waits(enqueue(7, Workflow, 'waits'));
    await as(7, () => scheduler.signal(Opened, 'old 7', { key: 'early' }));
    for (const label of ['enqueues children', 'owes a refund', 'batch'])
      await waits(enqueue('acme', Workflow, label));
    await ended(enqueue('acme', Workflow, 'refund failed'));
    await as('acme', () =>
      scheduler.enqueueBatch(jobs.Echo, [{ label: 'own batch', trouble: 'sleeps' }], { tags: ['own batch'] }),
    );

    // Each schedule has a success without a history, and then a run that has failed or waits for its retry.
    for (const [id, trouble] of Object.entries({ 'last run failed': 'refuses', 'run is retried': 'down' })) {
      const schedule = { id, job: jobs.Dropped, payload: { label: id }, every: '30d', backoff: RETRY_SOON };
      await as('acme', () => recurring.create({ ...schedule, tags: [id] }));
      const run = async (more) => (await recurring.trigger(id, { payload: { label: id, ...more } })).job;
      await ended(run());
      await ended(run({ trouble: 'refuses' }));
      if (trouble === 'down') await awaitsRetry(run({ trouble }));
    }
    await limits.hold(Reports, LATE);
    await recurring.trigger('nightly');

    // This tenant has one of everything, and is removed after the upgrade.
    await ended(enqueue('initech', jobs.Scoped, 'removed', {}, ownKeys));
    await ended(enqueue('initech', jobs.Dropped, 'removed', {}, { idempotencyKey: 'removed' }));
    await ended(enqueue('initech', jobs.Indexed, 'removed', { trouble: 'refuses' }));
    await ended(enqueue('initech', Workflow, 'enqueues a cleanup'));
    await waits(enqueue('initech', Workflow, 'waits'));
    await limits.set(Plan, { concurrency: 2 }, { tenant: 'initech' });
    await as('initech', async () => {
      await scheduler.signal(Approved, 'never received', { key: 'early' });
      await (await scheduler.enqueueBatch(jobs.Dropped, [{ label: 'removed' }])).result();
      await recurring.create({ id: 'removed', job: jobs.Echo, payload: { label: 'removed' }, every: '30d' });
    });

    const isLeft = async (status) =>
      (await scheduler.find({ status })).jobs.filter((job) => job.scheduledAt <= new Date());
    await until(async () => (await isLeft('pending')).length === 0 && (await isLeft('running')).length === 1);
  }

  /** Makes the calls of processes without handlers, after the worker has gone. `command` runs the command line. */
  async function withoutWorker(instance, command) {
    const { scheduler } = instance;
    for (const no of [2, 3]) {
      const payload = { label: 'ordered', no };
      // The call without the definition must keep its place between the calls before and after it.
      await as('acme', () =>
        no === 2
          ? scheduler.enqueueNamed(jobs.Ordered.name, payload, { orderKey: 'ordered', tags: ['ordered'] })
          : scheduler.enqueue(jobs.Ordered, payload, { tags: ['ordered'] }),
      );
    }
    await enqueuerOf(scheduler)('acme', jobs.Indexed, 'paused', { no: 2 }, { tags: ['after paused'] });
    for (const [label, order] of Object.entries({
      'key at the claim': {},
      'late orderKey': { orderKey: 'late orderKey', delay: SOON },
    }))
      await as('acme', () => scheduler.enqueueNamed(jobs.Indexed.name, { label }, order));
    await command('signal', Opened.name, '--key', 'operator', '--payload', '"old operator"');
    await command('hold-limit', Plan.name, LATE, '--tenant', 'initech');
    for (const job of (await scheduler.find({}, { limit: 500 })).jobs)
      await database.addCall({
        job: job.id,
        name: 'as stored',
        key: await describeJob(scheduler, job),
        release,
      });
    // A node has yet to wake the job that waits for this signal. On MongoDB, a node has yet to apply the numbers too.
    await database.transaction(async (transaction) => {
      await instance.get(RatchetLimits).set(Plan, { concurrency: 5 }, { tenant: 7, transaction });
      await as(7, () => scheduler.signal(Approved, 'in a transaction', { key: 'waits', transaction }));
    });
  }

  /** Enqueues a large job while the instance's database is away. */
  async function spool({ scheduler }) {
    const job = await enqueuerOf(scheduler)('acme', jobs.Secret, 'spooled', { text: LARGE });
    if (!job.spooled) throw new Error('The large job was not spooled.');
  }

  return { Handlers, jobs, Plan, Reports, Approved, options, beforeTenants, start, withoutWorker, spool };
}

/** Returns what an app can read of a job, as JSON. The times are left out, because the loading of a fixture moves them. */
export async function describeJob(scheduler, job) {
  const fields =
    `name version lane priority tenant context payload result error progress tags businessKey idempotencyKey
    parentId maxRetries backoff executions failures crashes unreadable`.split(/\s+/);
  const outcomes = (await scheduler.executions(job.id)).map(({ outcome }) => outcome);
  const steps = (await scheduler.steps(job.id)).map(({ name, kind, state, compensates }) => ({
    name,
    kind,
    state,
    compensates,
  }));
  const shown = Object.fromEntries(fields.map((field) => [field, job[field]]));
  // A job whose sleep has ended since the fill counts as pending.
  const status = job.status === 'waiting' ? 'pending' : job.status;
  return JSON.stringify({ ...shown, status, outcomes, steps }).replaceAll(SECRET, 'decrypted');
}

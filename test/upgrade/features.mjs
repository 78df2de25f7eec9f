/**
 * The jobs in the fixtures that use what version 0.2.0 added. fill.mjs starts them on the last release, and feature-cases.ts
 * finishes them with the same handlers on today's code. Add jobs, and do not change the existing ones.
 *
 * They belong to a named instance with a schema of its own, because encryption locks out every node without the key. The default
 * instance is its spare. A fixture is loaded as if it was made one to two hours ago, so `SOON` has passed by then and `LATE` has not.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { withPlainStack } from './workflows.mjs';
import { encryption } from './encryption.mjs';

export const INSTANCE = 'tenants';
/** Every encrypted payload contains this text, so no fixture may contain it. */
export const SECRET = 'a secret of the customer';
const SOON = '10m';
const LATE = '20h';

/**
 * @param ratchet - the library of either release.
 * @param database - see app-database.mjs.
 * @param release - `old` or `new`. Services are down, or hang, only for the old release.
 */
export function defineFeatures(ratchet, database, release) {
  const { defineSignal, Job, OnJobFailure, RatchetEncryption, RatchetLimits, RecurringScheduler } = ratchet;
  const isOld = release === 'old';
  const define = (name, options) => ratchet.defineJob(`features.${name}`, { instance: INSTANCE, ...options });
  const key = ({ label }) => label;
  const breaker = (hold) => ({ maxRetries: 0, breaker: { failures: 2, window: LATE, hold, key } });
  const jobs = {
    Echo: define('echo', { tags: ({ label }) => [label] }),
    Plain: define('plain', { encrypted: false }),
    Debounced: define('debounced', { debounce: { key, period: SOON } }),
    SlowlyDebounced: define('slowly-debounced', { debounce: { key, period: LATE } }),
    Chunked: define('chunked'),
    ShortBreak: define('short-break', breaker(SOON)),
    LongBreak: define('long-break', breaker(LATE)),
    Limited: define('limited', { concurrency: { limit: 1, key } }),
    Steps: define('steps', { backoff: { type: 'fixed', delay: SOON, jitter: 0 } }),
  };
  const Go = defineSignal('features.go', { instance: INSTANCE });

  const tenant = new AsyncLocalStorage();
  const options = {
    name: INSTANCE,
    schema: INSTANCE,
    concurrency: 20,
    keepLogs: true,
    encryption,
    context: { capture: () => tenant.getStore(), run: (saved, _ctx, next) => tenant.run(saved, next) },
  };

  const note = (ctx, name, idempotencyKey = '') =>
    database.addCall({ job: ctx.jobId, name, key: idempotencyKey, release });
  const hang = () => new Promise(() => {});

  async function echo({ trouble, ...payload }, ctx) {
    ctx.logger.log(`${release}: ${payload.secret}`);
    ctx.progress({ release, ...payload });
    await note(ctx, payload.label);
    if (isOld && trouble === 'hangs') await hang();
    if (isOld && trouble === 'cancels') ctx.cancel(`canceled for ${payload.secret}`);
    if (isOld && trouble === 'refuses')
      throw withPlainStack(new ratchet.UnrecoverableError(`refused ${payload.secret}`));
    if (trouble === 'down') throw withPlainStack(new Error('the service is down'));
    return { release, tenant: tenant.getStore(), ...payload };
  }

  async function chunk(items) {
    for (const { payload, ctx } of items) await note(ctx, payload.label);
    if (isOld) await hang();
  }

  /** The name of the second step is not safe in a header, so its idempotency key is a hash. */
  async function steps({ secret }, ctx) {
    const first = await ctx.step('first', () => note(ctx, 'first').then(() => `${release}: ${secret}`));
    const second = await ctx.step('second →', async ({ idempotencyKey }) => {
      await note(ctx, 'second', idempotencyKey);
      if (isOld) throw withPlainStack(new Error(`down for ${secret}`));
      return tenant.getStore();
    });
    return [first, second, await ctx.waitForSignal('go', Go.for('steps'))];
  }

  class Handlers {}
  const addHandler = (decorator, name, value) => {
    Object.defineProperty(Handlers.prototype, name, { value });
    decorator(Handlers.prototype, name, { value });
  };
  const { Chunked, Steps, ...echoing } = jobs;
  for (const [name, job] of Object.entries(echoing)) addHandler(Job(job), name, (...given) => echo(...given));
  addHandler(Job(Chunked, { chunk: { size: 3, wait: '200ms' } }), 'chunk', chunk);
  addHandler(Job(Steps), 'steps', steps);
  addHandler(OnJobFailure(jobs.Echo), 'failed', () => ({ release, tenant: tenant.getStore() }));

  const payloadOf = (label, more) => ({ label, secret: SECRET, ...more });

  /** Enqueues a job while the instance's database is away. */
  async function spool({ scheduler }, label) {
    const job = await tenant.run('acme', () => scheduler.enqueue(jobs.Echo, payloadOf(label)));
    if (!job.spooled) throw new Error(`The job "${label}" was not spooled.`);
  }

  /** Brings every job to the place where the fixture has it. `until` waits for a function to return a truthy value. */
  async function start(instance, until) {
    const { scheduler } = instance;
    const [encryption, limits, recurring] = [RatchetEncryption, RatchetLimits, RecurringScheduler].map(
      (token) => instance.get(token),
    );
    const enqueue = (job, label, more, jobOptions) =>
      scheduler.enqueue(job, payloadOf(label, more), { tags: [label], ...jobOptions });
    const ended = async (enqueued) => (await enqueued).result().catch(() => {});
    const hangs = async (job, label) => {
      const { id } = await enqueue(job, label, { trouble: 'hangs' });
      await until(async () => (await scheduler.get(id)).progress);
      return id;
    };
    await until(() => encryption.status().writes === 'encrypted');

    await ended(enqueue(jobs.Echo, 'failed', { trouble: 'refuses' }));
    await ended(enqueue(jobs.Echo, 'archived', { trouble: 'refuses' }));
    await until(
      async () => (await scheduler.count({ name: 'features.echo#failed', status: 'succeeded' })) === 2,
    );
    await ended(enqueue(jobs.Echo, 'ended', {}, { metadata: { secret: SECRET } }));
    await ended(enqueue(jobs.Echo, 'canceled', { trouble: 'cancels' }));
    await enqueue(jobs.Echo, 'first data key', {}, { delay: SOON });
    await encryption.rotateKey();
    await hangs(jobs.Echo, 'running');
    await scheduler.enqueue(jobs.Plain, { label: 'plain' }, { delay: SOON, tags: ['plain'] });

    await enqueue(jobs.Echo, 'expired', {}, { delay: SOON, expiresIn: SOON });
    await enqueue(jobs.Echo, 'not expired', {}, { delay: SOON, expiresIn: LATE });
    const sqlOptions = { delay: SOON, expiresIn: LATE, tags: ['from SQL'] };
    await database.query?.(`select ${INSTANCE}.enqueue('features.echo', '{"label": "from SQL"}', $1)`, [
      sqlOptions,
    ]);

    for (const revision of [1, 2]) {
      await enqueue(jobs.Debounced, 'debounced', { revision });
      await enqueue(jobs.SlowlyDebounced, 'still debounced', { revision });
    }

    const chunkItems = (label) => [1, 2, 3].map(() => ({ payload: payloadOf(label) }));
    await scheduler.enqueueMany(Chunked, chunkItems('running chunk'));
    await scheduler.enqueueMany(Chunked, chunkItems('later chunk'), { delay: SOON });
    await until(
      async () => (await database.calls()).filter(({ name }) => name === 'running chunk').length === 3,
    );

    for (const [job, label] of [
      [jobs.ShortBreak, 'due for a trial'],
      [jobs.LongBreak, 'open breaker'],
    ]) {
      await Promise.all([1, 2].map(() => ended(enqueue(job, label, { trouble: 'down' }, { tags: [] }))));
      await until(async () => (await limits.get(job.name, { key: label })).breaker.state === 'open');
      await enqueue(job, label);
    }
    await ended(enqueue(jobs.LongBreak, 'one failure', { trouble: 'down' }));

    await limits.set(jobs.Limited.name, { concurrency: 3 }, { key: 'own numbers' });
    await limits.hold(jobs.Limited.name, LATE, { key: 'held key' });
    await enqueue(jobs.Limited, 'held key');
    const canceled = await hangs(jobs.Limited, 'kept permit');
    await scheduler.cancel(canceled);
    const behind = await enqueue(jobs.Limited, 'kept permit', {}, { tags: ['behind a kept permit'] });
    await until(async () => (await scheduler.get(behind.id)).waitingFor?.keptBy?.includes(canceled));

    const stepped = await enqueue(Steps, 'steps');
    await scheduler.signal(Go, SECRET, { key: 'steps' });
    await until(async () => (await scheduler.steps(stepped.id)).some(({ failures }) => failures > 0));
    await until(async () => (await scheduler.get(stepped.id)).status !== 'running');

    const inMinutes = (minutes) => new Date(Date.now() + minutes * 60_000);
    for (const [id, dates] of Object.entries({
      'not begun': { from: inMinutes(1_200) },
      'has ended': { from: inMinutes(10), until: inMinutes(30) },
    }))
      await recurring.create({ id, job: jobs.Echo, payload: payloadOf(id), every: '5m', ...dates });

    // After the discard, only the receipt says that this entry has been moved.
    const entry = (await database.calls()).find(({ name }) => name === 'entry: moved').key;
    await scheduler.restore(entry);
    const [moved] = (await scheduler.find({ tag: 'moved' })).jobs;
    await scheduler.handle(moved.id).result();
    await scheduler.discard(moved.id);
  }

  return {
    Handlers,
    jobs,
    options,
    spool,
    start: (...given) => tenant.run('acme', () => start(...given)),
  };
}

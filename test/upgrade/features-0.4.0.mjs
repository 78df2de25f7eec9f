/**
 * The jobs in the fixtures that use what version 0.4.0 added. fill.mjs starts them on that release, and features-0.4.0-cases.ts
 * finishes them with the same handlers on today's code. The fixtures must still fit, so do not change the existing jobs.
 *
 * The instance `LEFT_BEHIND` holds an unfinished deploy: 0.4.0 has reserved jobs, because the oldest release of that database was
 * still running. That release has also fired the schedules last. `SOON` has passed when a fixture is loaded, and `LATE` has not.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { withPlainStack } from './workflows.mjs';

export const INSTANCE = 'repairs';
export const LEFT_BEHIND = 'behind';
const SOON = '10m';
const LATE = '20h';
const RETRY_SOON = { type: 'fixed', delay: SOON, jitter: 0 };

function addHandler(Handlers, decorator, name, value) {
  Object.defineProperty(Handlers.prototype, name, { value });
  decorator(Handlers.prototype, name, { value });
}

/**
 * @param ratchet - the library of either release.
 * @param database - see app-database.mjs.
 * @param release - `old` or `new`. Services are down only for the old release.
 */
export function defineFeatures(ratchet, database, release) {
  const isOld = release === 'old';
  const define = (name, options) => ratchet.defineJob(`repairs.${name}`, { instance: INSTANCE, ...options });
  const key = ({ label }) => label;
  const jobs = {
    Echo: define('echo'),
    Indexed: define('indexed', { debounce: { key, period: 1 }, backoff: RETRY_SOON }),
    Ordered: define('ordered', { concurrency: { limit: 1, key } }),
    Workflow: define('workflow'),
  };
  const options = { name: INSTANCE, schema: INSTANCE, ...(isOld && { defaults: '0.4' }) };
  const note = (ctx, name, no = '') => database.addCall({ job: ctx.jobId, name, key: `${no}`, release });
  const refusal = () => withPlainStack(new ratchet.UnrecoverableError('the service refuses'));

  async function echo({ label, no, trouble }, ctx) {
    await note(ctx, label, no);
    if (isOld && trouble === 'refuses') throw refusal();
    if (isOld && trouble === 'down') throw withPlainStack(new Error('the service is down'));
    return { release, no };
  }

  /** The labels of the workflows whose first step a deploy has renamed. The new release takes back all but one of those deploys. */
  const renamed = new Set(isOld ? [] : ['still held']);
  async function workflow({ label }, ctx) {
    if (label === 'parent') {
      const payloads = [{ no: 1 }, { no: 2, trouble: 'refuses' }].map((one) => ({ ...one, label: 'child' }));
      const results = [];
      for await (const { result } of await ctx.all('children', jobs.Echo, payloads)) results.push(result);
      return results;
    }
    await ctx.step(renamed.has(label) ? 'renamed' : 'charge', () => note(ctx, 'charge'));
    await ctx.sleep('nap', 500);
    await ctx.step('ship', () => note(ctx, 'ship'));
    return release;
  }

  class Handlers {}
  for (const [name, job] of Object.entries(jobs))
    addHandler(Handlers, ratchet.Job(job), name, (...given) =>
      (name === 'Workflow' ? workflow : echo)(...given),
    );

  /** Brings every job to the place where the fixture has it. `until` waits for a function to return a truthy value. */
  async function start(instance, until) {
    const { scheduler } = instance;
    const buckets = instance.get(ratchet.RatchetBuckets);
    const enqueue = (job, label, more, jobOptions) =>
      scheduler.enqueue(job, { label, ...more }, { tags: [label], ...jobOptions });
    const reaches = async (enqueued, check) => {
      const { id } = await enqueued;
      await until(async () => check(await scheduler.get(id)));
      return id;
    };
    const ended = (enqueued) => reaches(enqueued, (job) => job.endedAt);
    const awaitsRetry = (enqueued) =>
      reaches(enqueued, (job) => job.failures > 0 && job.status !== 'running');

    for (const label of ['held', 'still held']) {
      const job = await enqueue(jobs.Workflow, label);
      await until(async () => (await scheduler.steps(job.id)).length > 0);
      renamed.add(label);
      await until(async () => (await scheduler.explain(job.id)).reason === 'steps_changed');
    }
    await ended(enqueue(jobs.Workflow, 'parent'));

    const outdated = await awaitsRetry(enqueue(jobs.Indexed, 'gave way', { no: 1, trouble: 'down' }));
    const later = await enqueue(jobs.Indexed, 'gave way', { no: 2 });
    await scheduler.reschedule(outdated, { delay: 0 });
    await ended(later);
    await awaitsRetry(enqueue(jobs.Indexed, 'retried', { no: 1, trouble: 'down' }));
    await enqueue(jobs.Indexed, 'retried', { no: 2 });
    await scheduler.pause(await awaitsRetry(enqueue(jobs.Indexed, 'overtaken', { no: 1, trouble: 'down' })));
    await ended(enqueue(jobs.Indexed, 'overtaken', { no: 2 }));
    await buckets.pauseLane('default');
    await scheduler.pause((await enqueue(jobs.Indexed, 'merged', { no: 1 })).id);
    await buckets.resumeLane('default');
    await enqueue(jobs.Indexed, 'merged', { no: 2 });

    const parked = { lane: 'parked' };
    const ordered = [];
    for (const no of [1, 2, 3]) ordered.push(await enqueue(jobs.Ordered, 'moved', { no }, parked));
    await scheduler.move(ordered[2].id, { lane: 'moved', priority: 'critical' });
    await scheduler.move(parked, { lane: 'moved', priority: 'high' });
  }

  return { Handlers, jobs, options, start };
}

/** The app of the unfinished deploy. The node of the oldest release is old-node.mjs. */
export function defineLeftBehind(ratchet, release) {
  const Echo = ratchet.defineJob('deploy.work', { instance: LEFT_BEHIND });
  const storage = new AsyncLocalStorage();
  const context = {
    capture: () => storage.getStore(),
    run: (saved, _ctx, next) => storage.run(saved, next),
    tenant: 'tenantId',
  };
  const options = { name: LEFT_BEHIND, schema: LEFT_BEHIND, context };

  class Handlers {}
  addHandler(Handlers, ratchet.Job(Echo), 'echo', (_payload, ctx) => ({
    release,
    tenant: ctx.tenant,
    context: storage.getStore(),
  }));

  /** Runs in a process of 0.4.0 without a worker, while a node of the oldest release is running. */
  async function start(instance, database, until) {
    const { scheduler } = instance;
    const recurring = instance.get(ratchet.RecurringScheduler);
    await scheduler.enqueue(Echo, { hangs: true }, { tags: ['running'] });
    await until(() => scheduler.count({ tag: 'running', status: 'running' }));
    await storage.run({ tenantId: 'acme' }, async () => {
      await scheduler.enqueue(Echo, {}, { tags: ['reserved'], expiresIn: LATE });
      // The oldest node serves no such lane, so the job stays as that node has written it.
      const schedule = { job: Echo, payload: {}, lane: 'later' };
      await recurring.create({ ...schedule, id: 'fired', every: '1s', overlap: 'queue', tags: ['fired'] });
      await recurring.create({
        ...schedule,
        id: 'not begun',
        every: '1h',
        from: new Date(Date.now() + 20 * 3_600_000),
      });
    });
    await database.query?.(`select ${LEFT_BEHIND}.enqueue('deploy.work', '{}', $1)`, [
      { tenant: 'acme', expiresIn: LATE, tags: ['reserved'] },
    ]);
    await until(async () => (await recurring.get('fired')).waiting > 0);
  }

  return { Handlers, options, start };
}

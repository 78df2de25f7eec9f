/**
 * Contract cases for finding jobs and for bulk actions on all jobs that match a query.
 */
import { uuidv7 } from 'uuidv7';
import type {
  ControlAction,
  ControlledJob,
  ControlCursor,
  JobQuery,
} from '../../../../store/jobs/job-control.js';
import type { NewJob } from '../../../../store/jobs/new-job.js';
import type { JobParts } from './bench.js';
import { type JobBench, type ContractNode, noticesOf } from './bench.js';

const HOUR_MS = 3_600_000;

export function describeControl(bench: JobBench): void {
  const { it } = bench.runner;

  it('find pages through jobs of every status, newest first', async () => {
    const node = await bench.node();
    const jobs = await createJobInEveryStatus(node);
    const newestFirst = Object.values(jobs).sort().reverse();
    const query = { lanes: [node.bucket.lane] };
    const seen: string[] = [];
    for (;;) {
      const before = seen.at(-1);
      const page = await bench.jobs.find(query, { limit: 2, ...(before === undefined ? {} : { before }) });
      bench.expect(page.jobs.length <= 2).toBe(true);
      seen.push(...page.jobs.map(({ id }) => id));
      if (!page.more) break;
    }
    bench.expect(seen).toEqual(newestFirst);
    bench.expect(await bench.jobs.count(query)).toBe(6);
  });

  it('find returns the same view of a job as get, even for an id in upper case', async () => {
    const node = await bench.node();
    for (const id of Object.values(await createJobInEveryStatus(node))) {
      const { jobs, more } = await bench.jobs.find({ ids: [id.toUpperCase()] }, { limit: 1 });
      bench.expect(more).toBe(false);
      bench.expect(jobs).toEqual([await bench.jobs.get(id)]);
    }
  });

  it('find and count filter by each condition alone, and by all conditions together', async () => {
    const node = await bench.node();
    const lane = node.bucket.lane;
    const parent = await node.claimOne();
    const jobs = await createJobInEveryStatus(node);
    const businessKey = uuidv7();
    const special = await node.inserted({
      name: 'contract.special',
      priority: 4,
      tags: ['a', 'b'],
      businessKey,
      delayMs: HOUR_MS,
      parent: { id: parent.id, claimSeq: parent.claimSeq },
    });
    const [made] = (await bench.jobs.find({ ids: [special.id] }, { limit: 1 })).jobs;
    if (!made) throw new Error('The job that was just inserted could not be found.');
    const conditions: JobQuery = {
      ids: [special.id, parent.id, 'no id at all'],
      statuses: ['pending', 'failed'],
      names: ['contract.special'],
      priorities: [4, 3],
      tags: ['b', 'a'],
      businessKeys: [businessKey, 'another'],
      parentId: parent.id,
      created: { from: made.createdAt, until: new Date(made.createdAt.getTime() + 1) },
      scheduled: { from: made.scheduledAt, until: new Date(made.scheduledAt.getTime() + 1) },
    };
    const found = async (query: JobQuery): Promise<readonly string[]> =>
      (await bench.jobs.find({ lanes: [lane], ...query }, { limit: 100 })).jobs.map(({ id }) => id);
    for (const [name, value] of Object.entries(conditions)) {
      bench.expect((await found({ [name]: value as unknown })).includes(special.id)).toBe(true);
    }
    bench.expect(await found(conditions)).toEqual([special.id]);
    bench.expect(await bench.jobs.count({ lanes: [lane], ...conditions })).toBe(1);
    bench.expect(await found({ ...conditions, tags: ['a', 'c'] })).toEqual([]);
    bench.expect(await found({ ...conditions, parentId: special.id })).toEqual([]);
    bench.expect(await found({ ...conditions, parentId: 'no id at all' })).toEqual([]);
    bench.expect(await found({ ...conditions, created: { until: made.createdAt } })).toEqual([]);
    bench.expect(await found({ ...conditions, names: [] })).toEqual([]);
    bench.expect(await found({ statuses: [] })).toEqual([]);
    for (const [status, id] of Object.entries(jobs)) {
      const query = { statuses: [status] } as JobQuery;
      bench.expect((await found(query)).includes(id)).toBe(true);
      bench.expect((await bench.jobs.count({ lanes: [lane], ...query })) > 0).toBe(true);
    }
  });

  it('a query by end time matches the jobs that ended in that range, and no live jobs', async () => {
    const node = await bench.node();
    const query = { lanes: [node.bucket.lane] };
    const jobs = await createJobInEveryStatus(node);
    const now = (await bench.jobs.now()).getTime();
    const ended = [jobs.succeeded, jobs.failed, jobs.canceled].sort().reverse();
    const around = { from: new Date(now - HOUR_MS), until: new Date(now + HOUR_MS) };
    bench
      .expect((await bench.jobs.find({ ...query, ended: around }, { limit: 10 })).jobs.map(({ id }) => id))
      .toEqual(ended);
    bench.expect(await bench.jobs.count({ ...query, ended: around })).toBe(3);
    bench.expect(await bench.jobs.count({ ...query, ended: { until: around.from } })).toBe(0);
    bench.expect(await bench.jobs.count({ ...query, created: around })).toBe(6);
  });

  it('control changes only jobs whose status allows the action, and countControllable predicts their number', async () => {
    const kinds = {
      cancel: ['pending', 'running', 'paused'],
      pause: ['pending', 'running'],
      resume: ['paused'],
      redrive: ['failed'],
      reschedule: ['paused', 'pending'],
    } as const;
    for (const kind of ['cancel', 'pause', 'resume', 'redrive', 'reschedule'] as const) {
      const node = await bench.node();
      const jobs = await createJobInEveryStatus(node);
      const query = { lanes: [node.bucket.lane] };
      const expected = kinds[kind].map((status) => jobs[status]);
      bench.expect(await bench.jobs.countControllable(kind, query)).toBe(expected.length);
      const { matched, changed } = await controlAll(bench.jobs, actionOf(kind), query);
      bench.expect(matched).toBe(expected.length);
      bench.expect(changed.map(({ id }) => id).sort()).toEqual([...expected].sort());
      for (const job of changed) {
        bench.expect(job).toMatchObject({ name: 'contract.job', lane: node.bucket.lane, priority: 2 });
        bench.expect(job.claimSeq !== undefined).toBe(job.id === jobs.running);
      }
    }
  });

  it('a bulk cancel ends the claim of a running job, and leaves a notice for its node', async () => {
    const node = await bench.node();
    const { id, claimSeq } = await node.claimOne({ tags: ['stop'] });
    const { changed } = await controlAll(bench.jobs, { kind: 'cancel' }, { tags: ['stop'] });
    bench.expect(changed).toMatchObject([{ id, claimSeq }]);
    bench
      .expect(await noticesOf(bench.nodes, node.ref))
      .toEqual([{ jobId: id, claimSeq, reason: 'canceled' }]);
    bench.expect((await node.settle({ id, claimSeq }, { outcome: 'succeeded' })).lost).toEqual([id]);
    bench.expect(await bench.jobs.executions(id)).toMatchObject([{ outcome: 'canceled', claimSeq }]);
    bench.expect(await bench.jobs.get(id)).toMatchObject({ status: 'canceled' });
  });

  it('a paused job is not claimed until it is resumed', async () => {
    const node = await bench.node();
    const { id } = await node.inserted();
    await controlAll(bench.jobs, { kind: 'pause' }, { ids: [id] });
    bench.expect(await bench.jobs.get(id)).toMatchObject({ status: 'paused', pauseRequested: false });
    bench.expect(await node.exchange({ want: 10 })).toMatchObject({ claimed: [], nextDueInMs: undefined });
    const again = await controlAll(bench.jobs, { kind: 'pause' }, { ids: [id] });
    bench.expect(again).toEqual({ matched: 0, changed: [] });
    await controlAll(bench.jobs, { kind: 'resume' }, { ids: [id] });
    bench.expect((await node.claim()).map((job) => job.id)).toEqual([id]);
  });

  it('a running job that was asked to pause becomes paused when it is retried, snoozed or released', async () => {
    const node = await bench.node();
    for (const outcome of ['retried', 'snoozed', 'released'] as const) {
      const job = await node.claimOne();
      await controlAll(bench.jobs, { kind: 'pause' }, { ids: [job.id] });
      bench.expect(await bench.jobs.get(job.id)).toMatchObject({ status: 'running', pauseRequested: true });
      await node.settle(job, { outcome, ...(outcome === 'released' ? {} : { delayMs: 0 }) });
      bench.expect(await bench.jobs.get(job.id)).toMatchObject({ status: 'paused', pauseRequested: false });
    }
    const taken = await node.claimOne();
    await controlAll(bench.jobs, { kind: 'pause' }, { ids: [taken.id] });
    await controlAll(bench.jobs, { kind: 'resume' }, { ids: [taken.id] });
    await node.settle(taken, { outcome: 'snoozed', delayMs: 0 });
    bench.expect(await bench.jobs.get(taken.id)).toMatchObject({ status: 'pending' });
  });

  it('a bulk reschedule changes the due time of pending and paused jobs', async () => {
    const node = await bench.node();
    const query = { lanes: [node.bucket.lane] };
    const { id } = await node.inserted({ delayMs: HOUR_MS });
    await controlAll(bench.jobs, { kind: 'reschedule', delayMs: 0 }, query);
    const [claimed] = await node.claim();
    bench.expect(claimed?.id).toBe(id);
    const paused = await node.inserted();
    await controlAll(bench.jobs, { kind: 'pause' }, { ids: [paused.id] });
    const runAt = new Date('2040-01-01T00:00:00.000Z');
    const { changed } = await controlAll(bench.jobs, { kind: 'reschedule', delayMs: 0, runAt }, query);
    bench.expect(changed.map((job) => job.id)).toEqual([paused.id]);
    bench.expect(await bench.jobs.get(paused.id)).toMatchObject({ status: 'paused', scheduledAt: runAt });
  });

  it('a bulk redrive redrives one job for each business key, and skips a key that a live job holds', async () => {
    const node = await bench.node();
    const query = { lanes: [node.bucket.lane] };
    const [held, twice] = [uuidv7(), uuidv7()];
    const failed: string[] = [];
    for (const businessKey of [held, twice, twice, undefined]) {
      const job = await node.claimOne(businessKey === undefined ? {} : { businessKey });
      await node.settle(job, { outcome: 'failed', error: 'e' });
      failed.push(job.id);
    }
    await node.inserted({ businessKey: held });
    const { matched, changed } = await controlAll(bench.jobs, { kind: 'redrive' }, query);
    bench.expect(matched).toBe(4);
    bench.expect(changed.map(({ id }) => id).sort()).toEqual([failed[1], failed[3]]);
    bench.expect(await bench.jobs.countControllable('redrive', query)).toBe(2);
    bench.expect(await bench.jobs.get(failed[3] ?? '')).toMatchObject({ status: 'pending', failures: 0 });
  });

  it('control handles 1,200 jobs in several calls, and skips a job inserted after the first call', async () => {
    const node = await bench.node();
    const query = { lanes: [node.bucket.lane] };
    await bench.jobs.insert(Array.from({ length: 1_200 }, () => node.job()));
    const action: ControlAction = { kind: 'cancel' };
    const first = await bench.jobs.control(action, query);
    bench.expect(first.changed.length > 0 && first.changed.length < 1_200).toBe(true);
    const late = await node.inserted();
    const rest = await controlAll(bench.jobs, action, query, first.next);
    bench.expect(first.changed.length + rest.changed.length).toBe(1_200);
    bench.expect(await bench.jobs.get(late.id)).toMatchObject({ status: 'pending' });
  });
}

const actionOf = (kind: ControlAction['kind']): ControlAction =>
  kind === 'reschedule' ? { kind, delayMs: HOUR_MS } : { kind };

/** Repeats `control` until the action has covered every matching job, and adds up the results. */
async function controlAll(
  store: JobParts['jobs'],
  action: ControlAction,
  query: JobQuery,
  from?: ControlCursor,
): Promise<{ matched: number; changed: ControlledJob[] }> {
  let matched = 0;
  const changed: ControlledJob[] = [];
  let cursor = from;
  do {
    const step = await store.control(action, query, cursor);
    matched += step.matched;
    changed.push(...step.changed);
    cursor = step.next;
  } while (cursor);
  return { matched, changed };
}

/** Creates one job in each of six statuses, and returns the job ids by status. */
async function createJobInEveryStatus(
  node: ContractNode,
): Promise<Record<'pending' | 'running' | 'paused' | 'succeeded' | 'failed' | 'canceled', string>> {
  const large: Partial<NewJob> = { payload: JSON.stringify({ text: 'x'.repeat(5_000) }), tags: ['t'] };
  const succeeded = await node.claimOne(large);
  await node.settle(succeeded, { outcome: 'succeeded', result: '{"ok":true}', progress: '1' });
  const failed = await node.claimOne({ maxRetries: 0 });
  await node.settle(failed, { outcome: 'failed', error: 'broken' });
  const canceled = await node.inserted();
  await node.store.jobs.cancel(canceled.id);
  const running = await node.claimOne({ metadata: '{"m":1}' });
  const paused = await node.inserted({ businessKey: uuidv7() });
  await controlAll(node.store.jobs, { kind: 'pause' }, { ids: [paused.id] });
  const pending = await node.inserted(large);
  return {
    pending: pending.id,
    running: running.id,
    paused: paused.id,
    succeeded: succeeded.id,
    failed: failed.id,
    canceled: canceled.id,
  };
}

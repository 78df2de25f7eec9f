/**
 * Implements `WaitGraph` for MongoDB. The graph shows which jobs wait for which other jobs, through batches and ordered
 * queues. `ctx.all` reads the graph to prevent deadlocks, and `explain` and `diagnose` report deadlocks.
 */
import type { Filter } from 'mongodb';
import { openBatchesOf } from '../../../store/rules/workflows.js';
import { BATCH_END } from '../../../store/steps/step-store.js';
import {
  type HeldQueue,
  linkToHead,
  type WaitGraph,
  type WaitLink,
} from '../../../store/steps/wait-graph.js';
import type { Database } from '../database.js';
import type { JobDocument } from '../documents.js';
import { QUEUED_PROJECTION, type QueuedJob, readFirstJobs } from '../limits/key-queues.js';
import { LimitStates } from '../limits/limit-states.js';
import { LIVE } from './batches.js';
import { batchesOf } from './step-documents.js';
import { recordsOf } from './step-log.js';

/** The number of children of one batch that a search follows. */
const MAX_CHILDREN = 2_000;
const IS_QUEUED = { status: 'pending', 'limits.order': { $exists: true, $ne: 'none' } } as const;

export class MongoWaitGraph implements WaitGraph {
  constructor(private readonly database: Database) {}

  queuesOfAncestors(jobId: string): Promise<HeldQueue[]> {
    return this.database.request('app', async () => {
      const queues: HeldQueue[] = [];
      let job = await this.#read(jobId.toLowerCase());
      while (job && (job = await this.#waitingParent(job))) {
        const { turns: [first] = [], order } = job.limits ?? {};
        if (first && order !== 'none') queues.push({ jobId: job._id, limit: first.limit, key: first.key });
      }
      return queues;
    });
  }

  linksFrom(jobIds: readonly string[]): Promise<WaitLink[]> {
    return this.database.request('app', async () => {
      const filter = { _id: { $in: jobIds }, ...awaitsOnlyChildren(this.database.now) };
      const parents = await this.database.jobs.find(filter, { projection: { branches: 1 } }).toArray();
      const links = await this.#linksToHeads(jobIds);
      for (const parent of parents) links.push(...(await this.#linksToChildren(parent)));
      return links;
    });
  }

  #read(_id: string): Promise<JobDocument | null> {
    return this.database.jobs.findOne({ _id, status: LIVE }, { projection: { batch: 1, limits: 1 } });
  }

  async #waitingParent({ batch }: JobDocument): Promise<JobDocument | null> {
    const open = batch && (await batchesOf(this.database).findOne({ _id: batch.id, isOpen: true }));
    if (open?.parentId === undefined) return null;
    const records = await recordsOf(this.database, open.parentId);
    return openBatchesOf(records).includes(open._id) ? await this.#read(open.parentId) : null;
  }

  /**
   * Returns the links from jobs to the first jobs of their ordered queues. Only a first job that waits for nothing but its
   * children gets links. Any other first job will eventually end, and cannot cause a deadlock.
   */
  async #linksToHeads(jobIds: readonly string[]): Promise<WaitLink[]> {
    const { database } = this;
    const filter = { _id: { $in: jobIds }, ...IS_QUEUED };
    const jobs = await database.jobs.find<QueuedJob>(filter, { projection: QUEUED_PROJECTION }).toArray();
    if (jobs.length === 0) return [];
    const { heads } = await readFirstJobs(database, [...new Set(jobs.map(({ keyQueue }) => keyQueue))]);
    const headIds = [...heads.values()].map(({ _id }) => _id);
    const parentIds = new Set(
      await database.jobs.distinct('_id', { _id: { $in: headIds }, ...awaitsOnlyChildren(database.now) }),
    );
    const states = await LimitStates.read(
      database,
      jobs.flatMap(({ limits }) => limits?.turns ?? []),
    );
    return jobs.flatMap(({ _id: jobId, keyQueue, limits }) => {
      const head = heads.get(keyQueue);
      const permit = limits?.turns[0];
      if (!head || !permit || head._id === jobId || !parentIds.has(head._id) || !states.isStrict(permit))
        return [];
      return linkToHead(jobId, permit, head._id, head.limits?.order === 'held');
    });
  }

  /**
   * Returns the links from a parent job to those children that could be part of a deadlock. The children of a stopped
   * batch are being canceled. Such a child counts only if it must wait before it can run its compensations.
   */
  async #linksToChildren({ _id: jobId, branches = [] }: JobDocument): Promise<WaitLink[]> {
    const { database } = this;
    const ids = branches.map(({ key = '' }) => key);
    const stopped = await batchesOf(database).distinct('_id', { _id: { $in: ids }, isStopped: true });
    const filter: Filter<JobDocument> = {
      'batch.id': { $in: ids },
      status: LIVE,
      $and: [
        { $or: [{ 'batch.id': { $nin: stopped } }, { undo: 'begun' }] },
        { $or: [awaitsOnlyChildren(database.now), IS_QUEUED] },
      ],
    };
    const children = await database.jobs
      .find(filter, { projection: { _id: 1 }, limit: MAX_CHILDREN })
      .toArray();
    return children.map(({ _id }) => ({ jobId, waitsFor: _id }));
  }
}

/** Matches the jobs that are suspended, and that only the end of their batches can wake. */
function awaitsOnlyChildren(now: Date): Filter<JobDocument> {
  return {
    waits: true,
    status: { $in: ['pending', 'paused'] },
    scheduledAt: { $gt: now },
    branches: { $exists: true, $not: { $elemMatch: { signal: { $ne: BATCH_END } } } },
  };
}

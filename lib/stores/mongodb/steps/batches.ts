/**
 * Opens, closes, checks and counts batches, for `mongoSteps` and for inserts. No counter changes when a job ends, because
 * that would need a transaction. Instead, a batch ends once it is closed and the index `batch.id` has no live job of it.
 * A batch and its jobs are read from one snapshot, because a job that changes its status moves within that index.
 */
import type { ClientSession, Document, Filter, UpdateFilter } from 'mongodb';
import type { BatchProgress } from '../../../jobs/definition/batches.js';
import type { NewJob } from '../../../store/jobs/new-job.js';
import {
  batchAfterCheck,
  type BatchJobs,
  batchProgressOf,
  batchStateOf,
  type StoredBatch,
} from '../../../store/rules/waits.js';
import { hasOnceWork } from '../../../store/rules/once-work.js';
import { openBatchesOf } from '../../../store/rules/workflows.js';
import {
  BATCH_END,
  type BatchState,
  type CheckedBatches,
  type NewBatch,
  ONCE,
  STARTED,
  type StepStore,
} from '../../../store/steps/step-store.js';
import { newId } from '../../../support/randomness.js';
import { tolerate } from '../commands.js';
import type { Database } from '../database.js';
import { CODE } from '../faults.js';
import { LOCK_WAIT_MS } from '../jobs/change-jobs.js';
import { newRevision } from '../jobs/job-document.js';
import { idPrefixAt } from '../jobs/job-filter.js';
import { type BatchDocument, batchesOf, stepId, stepRange, stepsOf, topicOf } from './step-documents.js';
import { recordsOf } from './step-log.js';

/** The number of open batches that one call of the periodic sweep checks. */
const SWEEP_PAGE = 500;
export const LIVE = { $in: ['pending', 'running', 'paused'] } as const;

export async function openBatch(
  database: Database,
  batch: NewBatch,
  session?: ClientSession,
): Promise<BatchState> {
  const { id, name, parentId, maxFailures, failsFast, tenant } = batch;
  const update = {
    $set: { sentAt: database.now, revision: newRevision() },
    $setOnInsert: { id, name, parentId, maxFailures, failsFast, tenant, sent: 0, isOpen: true as const },
  };
  const stored = await batchesOf(database).findOneAndUpdate({ _id: id }, update, {
    upsert: true,
    returnDocument: 'after',
    session,
  });
  return batchStateOf(stored as BatchDocument);
}

/**
 * Reserves the positions of these jobs in their batch, if they have one. Call this in the transaction that inserts the
 * jobs. Returns false if another execution has already enqueued jobs at these positions, or if the batch is closed.
 */
export async function reserveBatchPositions(
  database: Database,
  jobs: readonly NewJob[],
  session: ClientSession,
): Promise<boolean> {
  const batch = jobs[0]?.batch;
  if (!batch) return true;
  const filter = { _id: batch.id, sent: batch.index, isClosed: { $ne: true } };
  const update = { $inc: { sent: jobs.length }, $set: { sentAt: database.now, revision: newRevision() } };
  return (await batchesOf(database).updateOne(filter, update, { session })).matchedCount > 0;
}

export async function closeBatch(
  database: Database,
  id: string,
  how: 'sent' | 'stopped',
  session?: ClientSession,
): Promise<void> {
  const fields = {
    isClosed: true,
    [how === 'sent' ? 'isWhole' : 'isStopped']: true,
    revision: newRevision(),
  };
  await batchesOf(database).updateOne({ _id: id.toLowerCase(), isOpen: true }, { $set: fields }, { session });
}

export async function checkBatches(
  database: Database,
  which: Parameters<StepStore['checkBatches']>[0],
): Promise<CheckedBatches> {
  const chosen =
    'ids' in which
      ? [{ $match: { _id: { $in: which.ids }, isOpen: true } }]
      : [
          { $match: { isOpen: true, _id: { $gt: which.after ?? '' } } },
          { $sort: { _id: 1 } },
          { $limit: SWEEP_PAGE },
        ];
  // Only one live job is looked for. Failures are only counted if they can end or stop the batch now.
  const mayStop = { $and: ['$failsFast', { $not: '$isStopped' }] };
  const batches = await readBatches(database, [
    ...chosen,
    lookUpJobs(database, '_id', 'live', [{ $match: { status: LIVE } }, { $limit: 1 }, { $count: 'count' }]),
    { $set: { countedId: { $cond: [{ $or: [{ $eq: ['$live', []] }, mayStop] }, '$_id', ''] } } },
    lookUpJobs(database, 'countedId', 'counts', countByStatus({ $in: ['failed', 'canceled'] })),
  ]);
  const parentIds = batches.flatMap((batch) =>
    batch.isStopped || (batch.isClosed && jobsOf(batch).live === 0) ? [] : (batch.parentId ?? []),
  );
  const parents = await readParents(database, parentIds);
  const checked = await Promise.all(
    batches.map(async (batch) => {
      const openIds = parents.get(batch.parentId);
      const parent = openIds && (openIds.includes(batch.id) ? 'undoing' : 'live');
      const next = batchAfterCheck(batch, jobsOf(batch), parent, database.now);
      const isChanged = next.end !== undefined || next.isStopped !== batch.isStopped;
      return isChanged && (await writeChecked(database, batch, next)) ? next : batch;
    }),
  );
  return {
    ended: checked.filter(({ end }) => end).map(({ id }) => id),
    stopping: checked.filter(({ end, isStopped }) => isStopped && !end).map(({ id }) => id),
    next: 'after' in which ? batches[SWEEP_PAGE - 1]?._id : undefined,
  };
}

/** Returns an entry for each of these jobs that is live. It lists the job's open batches if the job's undo has begun. */
async function readParents(database: Database, ids: string[]): Promise<Map<string | undefined, string[]>> {
  const filter = { _id: { $in: ids }, status: LIVE };
  const jobs = ids.length > 0 ? await database.jobs.find(filter, { projection: { undo: 1 } }).toArray() : [];
  const parents = new Map<string | undefined, string[]>();
  for (const { _id, undo } of jobs)
    parents.set(_id, undo === 'begun' ? openBatchesOf(await recordsOf(database, _id)) : []);
  return parents;
}

/** Returns false if the batch has changed since it was read, or if a transaction holds it. The sweep then checks it again. */
async function writeChecked(
  database: Database,
  { _id, revision, parentId }: BatchDocument,
  { isStopped, end }: StoredBatch,
): Promise<boolean> {
  const wake = end && parentId !== undefined ? { id: newId(), topic: topicOf(BATCH_END, _id) } : undefined;
  const update: UpdateFilter<BatchDocument> = {
    $set: { isClosed: true, isStopped: isStopped ?? false, end, wake, revision: newRevision() },
    ...(end && { $unset: { isOpen: true } }),
  };
  const writing = batchesOf(database).updateOne({ _id, revision }, update, { maxTimeMS: LOCK_WAIT_MS });
  return (await tolerate(CODE.timeLimit, writing))?.matchedCount === 1;
}

export async function batchState(database: Database, id: string): Promise<BatchState | undefined> {
  const batch = await batchesOf(database).findOne({ _id: id.toLowerCase() });
  return batch ? batchStateOf(batch) : undefined;
}

export async function progressOfBatches(
  database: Database,
  ids: readonly string[],
): Promise<BatchProgress[]> {
  const batches = await readBatches(database, [
    { $match: { _id: { $in: ids.map((id) => id.toLowerCase()) } } },
    { $set: { countedId: { $cond: ['$isOpen', '$_id', ''] } } },
    lookUpJobs(database, 'countedId', 'counts', countByStatus({ $in: [...LIVE.$in, 'failed', 'canceled'] })),
  ]);
  return batches.map((batch) => batchProgressOf(batch, jobsOf(batch)));
}

/** The pattern for the names of the notes that work with `atMostOnce` leaves. */
const ONCE_NAME = `(${STARTED}$|${ONCE})`;

/** The jobs are read before the collection `step`, so that a note is also found while it moves there from a log. */
export async function hasOnceWorkIn(database: Database, firstId: string, lastId: string): Promise<boolean> {
  const onlyIds = { projection: { _id: 1 } };
  const inLogs = { _id: { $gte: firstId, $lte: lastId }, 'stepLog.name': new RegExp(`^${ONCE_NAME}`) };
  const range = { $gte: stepRange(firstId).$gte, $lt: stepRange(lastId).$lt };
  const moved = { _id: { ...range, $regex: stepId('^\\S+', 'record', ONCE_NAME) } };
  const found = [
    ...(await database.jobs.find(inLogs, onlyIds).toArray()),
    ...(await stepsOf(database).find(moved, onlyIds).toArray()),
  ];
  // A later entry may have deleted the note.
  for (const jobId of new Set(found.map(({ _id }) => _id.slice(0, firstId.length))))
    if (hasOnceWork(await recordsOf(database, jobId))) return true;
  return false;
}

/** Returns the ids of the batches that have not ended, oldest first, by the id of their parent job. */
export async function openBatchIdsOf(
  database: Database,
  parentIds: readonly string[],
): Promise<Map<string, string[]>> {
  const filter: Filter<BatchDocument> = { parentId: { $in: parentIds }, isOpen: true };
  const options = { projection: { parentId: 1 }, hint: 'parentId' };
  const batches = parentIds.length === 0 ? [] : await batchesOf(database).find(filter, options).toArray();
  const ids = new Map<string, string[]>();
  for (const { _id, parentId = '' } of batches) ids.set(parentId, [...(ids.get(parentId) ?? []), _id].sort());
  return ids;
}

/**
 * Deletes the batches of one page that ended before the given time, and returns the cursor for the next page. A batch is
 * kept while one of its jobs exists, and while its parent can still run, because the parent then reads the batch again.
 */
export async function deleteUnusedBatches(
  database: Database,
  endedBefore: Date,
  after = '',
): Promise<string | undefined> {
  const parentCanRun = { $match: { status: { $in: [...LIVE.$in, 'failed'] } } };
  const batches = await readBatches<BatchDocument & { users: unknown[]; parents: unknown[] }>(database, [
    // The id of a batch begins with the time of its creation, so the young batches are not read.
    {
      $match: { _id: { $gt: after, $lt: idPrefixAt(endedBefore.getTime()) }, 'end.at': { $lt: endedBefore } },
    },
    { $sort: { _id: 1 } },
    { $limit: SWEEP_PAGE },
    lookUpJobs(database, '_id', 'users', [{ $limit: 1 }, { $count: 'count' }]),
    lookUpJobs(database, 'parentId', 'parents', [parentCanRun, { $count: 'count' }], '_id'),
  ]);
  const unused = batches.filter(({ users, parents }) => users.length + parents.length === 0);
  if (unused.length > 0)
    await batchesOf(database).deleteMany(
      { $or: unused.map(({ _id, revision }) => ({ _id, revision })) },
      { maxTimeMS: 10 * LOCK_WAIT_MS },
    );
  return batches[SWEEP_PAGE - 1]?._id;
}

interface CountedBatch extends BatchDocument {
  readonly live?: readonly unknown[];
  readonly counts: readonly { readonly _id: string; readonly count: number }[];
}

function readBatches<Row extends Document = CountedBatch>(
  database: Database,
  pipeline: Document[],
): Promise<Row[]> {
  const options = { readConcern: database.snapshot, batchSize: SWEEP_PAGE + 1 };
  return batchesOf(database).aggregate<Row>(pipeline, options).toArray();
}

function lookUpJobs(
  database: Database,
  localField: string,
  as: string,
  pipeline: Document[],
  foreignField = 'batch.id',
): Document {
  return { $lookup: { from: database.nameOf('job'), localField, foreignField, as, pipeline } };
}

function countByStatus(status: Document): Document[] {
  return [{ $match: { status } }, { $group: { _id: '$status', count: { $sum: 1 } } }];
}

function jobsOf({ live = [], counts, deletedJobs = 0 }: CountedBatch): BatchJobs {
  const countOf = (...statuses: readonly string[]): number =>
    counts.reduce((sum, { _id, count }) => sum + (statuses.includes(_id) ? count : 0), 0);
  return {
    live: live.length + countOf(...LIVE.$in),
    failed: countOf('failed'),
    canceled: countOf('canceled') + deletedJobs,
  };
}

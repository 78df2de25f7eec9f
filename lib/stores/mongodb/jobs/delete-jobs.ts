/**
 * Deletes jobs with the documents that they have in other collections, for discards and retention. The jobs go first, so
 * that a redrive gets either a whole job or none. A note in the collection `deletion` lists the jobs meanwhile, so that
 * retention can delete the other documents if this process dies.
 */
import { randomUUID } from 'node:crypto';
import type { ClientSession, Collection } from 'mongodb';
import { throwIfAborted } from '../../../support/input/values.js';
import type { Database } from '../database.js';
import { noteSuccesses } from '../schedules/last-success.js';
import { deleteCounting, readBatchUses } from '../steps/deleted-jobs.js';
import { stepRange, stepsOf } from '../steps/step-documents.js';
import { deleteStreams } from '../steps/stream-documents.js';
import { LOCK_WAIT_MS } from './change-jobs.js';
import { HEAD } from './job-document.js';
import { allOf, type JobFilter } from './job-filter.js';
import { markSuperseded } from './superseded-jobs.js';

/** After this long, the process that has begun a deletion has finished it or has died. */
const ABANDONED_MS = 600_000;
const PAGE_SIZE = 10_000;
const TENANT_CHUNK = 1_000;
const ID_LENGTH = 36;
/** A batch or a key queue must learn that such a job is deleted. */
const NEEDS_TRANSACTION: JobFilter = {
  $or: [
    { batch: { $exists: true }, status: { $ne: 'succeeded' } },
    { keyQueue: { $exists: true } },
    { changedQueue: { $exists: true } },
  ],
};

interface DeletionDocument {
  readonly _id: string;
  readonly jobIds: readonly string[];
  readonly at: Date;
}

/**
 * Deletes those of the jobs that match `filter`, and returns their number. Give it at most a few thousand ids. A failed job
 * of an open batch is kept, because the batch has yet to count that job. So is a job whose handler still holds a permit.
 */
export function deleteJobs(database: Database, ids: readonly string[], filter?: JobFilter): Promise<number> {
  return deletingDetails(database, ids, async () => {
    const options = { hint: '_id_', maxTimeMS: 10 * LOCK_WAIT_MS + ids.length };
    const keepsNoSeat = { $nor: [{ 'seats.keptUntil': { $gt: database.now } }] };
    const given = allOf({ _id: { $in: ids } }, keepsNoSeat, filter);
    const { deletedCount } = await database.jobs.deleteMany(
      allOf(given, { $nor: [NEEDS_TRANSACTION] }),
      options,
    );
    if (deletedCount === ids.length) return deletedCount;
    return database.transaction(async (session) => {
      // All remaining jobs are read, because an admission may have cleared `changedQueue` since the first deletion.
      const jobs = await database.jobs.find(given, { projection: HEAD, hint: '_id_', session }).toArray();
      const usesOf = await readBatchUses(database, session, jobs);
      const unneeded = jobs.filter((job) => job.status !== 'failed' || !usesOf(job).isInOpenBatch);
      await deleteCounting(database, session, unneeded);
      return deletedCount + unneeded.length;
    });
  });
}

/**
 * Calls `remove`, which deletes some of the jobs, and then deletes all that belonged to those jobs. A transaction that
 * deletes further jobs names them with `addIds`.
 */
export async function deletingDetails<T>(
  database: Database,
  ids: readonly string[],
  remove: (addIds: (more: readonly string[], session: ClientSession) => Promise<unknown>) => Promise<T>,
): Promise<T> {
  await markSuperseded(database, ids);
  await noteSuccesses(database, ids, 10 * LOCK_WAIT_MS + ids.length);
  const deletion = { _id: randomUUID(), jobIds: [...ids], at: database.now };
  await deletionsOf(database).insertOne(deletion);
  const result = await remove((more, session) => {
    const { _id, jobIds } = deletion;
    jobIds.push(...more);
    return deletionsOf(database).updateOne({ _id }, { $set: { jobIds } }, { session });
  });
  await finish(database, deletion);
  return result;
}

/** Finishes one deletion that was interrupted. Returns false if there is none. */
export async function finishAbandonedDeletion(database: Database): Promise<boolean> {
  const before = new Date(database.now.getTime() - ABANDONED_MS);
  const deletion = await deletionsOf(database).findOne({ at: { $lt: before } });
  if (deletion) await finish(database, deletion);
  return deletion !== null;
}

/** Returns those of the ids that no job has. */
export async function missingAmong(database: Database, ids: readonly string[]): Promise<string[]> {
  const stored = new Set(await database.jobs.distinct('_id', { _id: { $in: ids } }));
  return ids.filter((id) => !stored.has(id));
}

async function finish(database: Database, { _id, jobIds }: DeletionDocument): Promise<void> {
  const gone = await missingAmong(database, jobIds);
  await deleteDetails(database, gone);
  await deletionsOf(database).deleteOne({ _id });
}

/** Deletes the documents that belong to jobs which no longer exist. */
export async function deleteDetails(database: Database, jobIds: readonly string[]): Promise<void> {
  await Promise.all([deleteRecords(database, jobIds), deleteStreams(database, jobIds)]);
}

/** Works like `deleteDetails`, but leaves the streams, which the readers of a job with `history: 'drop'` still need. */
export async function deleteRecords(database: Database, jobIds: readonly string[]): Promise<void> {
  if (jobIds.length === 0) return;
  const ofJobs = { jobId: { $in: jobIds } };
  await Promise.all([
    database.collection('execution').deleteMany(ofJobs),
    database.collection('log').deleteMany(ofJobs),
    stepsOf(database).deleteMany({ $or: jobIds.map((id) => ({ _id: stepRange(id) })) }),
  ]);
}

/**
 * Deletes the documents of all jobs that no longer exist. A job with `history: 'drop'` leaves some if its node dies right
 * after the success. No tag leads to those documents, so a discard by tag calls this function.
 */
export async function deleteLeftovers(database: Database, signal?: AbortSignal): Promise<void> {
  const jobIdsIn = async (
    name: 'job' | 'execution' | 'log' | 'step' | 'stream',
    range: object,
    limit: number,
  ) => {
    // In these collections, each id starts with the id of the job.
    const owners = { $group: { _id: null, ids: { $addToSet: { $substrBytes: ['$_id', 0, ID_LENGTH] } } } };
    const pipeline = [{ $match: { _id: range } }, { $sort: { _id: 1 } }, { $limit: limit }, owners];
    return (await database.collection(name).aggregate<{ ids: string[] }>(pipeline).next())?.ids ?? [];
  };
  for (const name of ['execution', 'log', 'step', 'stream'] as const) {
    const deletePage = async (from: string): Promise<string | undefined> => {
      const ids = (await jobIdsIn(name, { $gte: from }, PAGE_SIZE)).sort();
      const last = ids.at(-1);
      if (!last) return undefined;
      // One range of the jobs' index rules out most ids, which is cheaper than a lookup for each.
      const stored = new Set(await jobIdsIn('job', { $gte: ids[0], $lte: last }, 2 * PAGE_SIZE));
      const doubtful = ids.filter((id) => !stored.has(id));
      await deleteDetails(database, await missingAmong(database, doubtful));
      return stepRange(last).$lt;
    };
    for (let from: string | undefined = ''; from !== undefined;) {
      throwIfAborted(signal);
      from = await database.request('app', deletePage.bind(undefined, from));
    }
  }
}

/**
 * Deletes the keys or the signals of a tenant, and returns their number. Each chunk is a request of its own, so that many
 * documents do not run into the time limit of a request.
 */
export async function deleteOfTenant(
  database: Database,
  name: 'key' | 'signal' | 'inbox',
  tenant: string,
): Promise<number> {
  const collection = database.collection<{ _id: string; tenant?: string }>(name);
  const count = await database.request('app', async () => {
    const options = { projection: { _id: 1 }, limit: TENANT_CHUNK };
    const ids = (await collection.find({ tenant }, options).toArray()).map(({ _id }) => _id);
    // Only an empty read ends the deletion, because retention may delete a whole chunk first.
    if (ids.length === 0) return undefined;
    return (await collection.deleteMany({ _id: { $in: ids }, tenant })).deletedCount;
  });
  return count === undefined ? 0 : count + (await deleteOfTenant(database, name, tenant));
}

function deletionsOf(database: Database): Collection<DeletionDocument> {
  return database.collection<DeletionDocument>('deletion');
}

/**
 * Keeps batches correct while their jobs are deleted, for discards and retention. A batch counts its failed and canceled
 * jobs in the collection `job`, so such a job must be added to `deletedJobs` by the transaction that deletes it.
 */
import type { ClientSession } from 'mongodb';
import type { JobUses } from '../../../store/rules/discard.js';
import { isLive } from '../../../store/rules/job-state.js';
import { findByIds } from '../commands.js';
import type { Database } from '../database.js';
import type { JobHead } from '../documents.js';
import { HEAD, newRevision } from '../jobs/job-document.js';
import { noteDeletedJobs } from '../limits/key-queues.js';
import { batchesOf } from './step-documents.js';

/** Returns a function that says how a job's batch, and the parent of that batch, still use the job. */
export async function readBatchUses(
  database: Database,
  session: ClientSession | undefined,
  jobs: readonly JobHead[],
): Promise<(job: JobHead) => Omit<JobUses, 'hasLiveFailureJob'>> {
  const ids = [...new Set(jobs.flatMap(({ batch }) => batch?.id ?? []))];
  const batches = await findByIds(batchesOf(database), ids, { session });
  const parentIds = batches.flatMap(({ parentId }) => parentId ?? []);
  const parents = await findByIds(database.jobs, parentIds, { projection: HEAD, session });
  return (job) => {
    const batch = batches.find(({ _id }) => _id === job.batch?.id);
    const parent = parents.find(({ _id }) => _id === batch?.parentId);
    const batchParent =
      parent && isLive(parent) ? 'live' : parent?.status === 'failed' ? 'failed' : undefined;
    return { isInOpenBatch: batch?.isOpen === true, batchParent };
  };
}

/** Deletes ended jobs that the transaction has read, and counts those that did not succeed in their batches. */
export async function deleteCounting(
  database: Database,
  session: ClientSession,
  jobs: readonly JobHead[],
): Promise<void> {
  await database.jobs.deleteMany({ _id: { $in: jobs.map(({ _id }) => _id) } }, { session });
  await noteDeletedJobs(database, session, jobs);
  const counts = new Map<string, number>();
  for (const { batch, status } of jobs)
    if (batch && status !== 'succeeded') counts.set(batch.id, (counts.get(batch.id) ?? 0) + 1);
  const operations = [...counts].map(([_id, deletedJobs]) => ({
    updateOne: { filter: { _id }, update: { $inc: { deletedJobs }, $set: { revision: newRevision() } } },
  }));
  if (operations.length > 0) await batchesOf(database).bulkWrite(operations, { session });
}

/**
 * Finds the failed debounced jobs that a later job of their key has superseded, for a bulk redrive and its preview.
 * The later job itself is the evidence. So whoever deletes a succeeded job must first call `markSuperseded`.
 */
import type { Database } from '../database.js';
import type { JobHead } from '../documents.js';
import { CODE, codeOf } from '../faults.js';
import { LOCK_WAIT_MS } from './change-jobs.js';
import { SCHEDULED_KEY_PREFIX } from './job-document.js';
import { allOf, type JobFilter } from './job-filter.js';
import { SCAN_TIMEOUT } from './scan-jobs.js';

const DEBOUNCED: JobFilter = { debounceKey: { $exists: true } };
const projection = { debounceKey: 1, createdAt: 1, endedAt: 1, supersedableFrom: 1, isSuperseded: 1 };

/** Returns the ids of the superseded jobs among the failed jobs that match the filter. */
export async function supersededIds(database: Database, filter: JobFilter): Promise<Set<string>> {
  const ids = new Set<string>();
  for await (const job of database.jobs.find(allOf(filter, DEBOUNCED), { projection, ...SCAN_TIMEOUT })) {
    // A job that succeeded before this one first ran was committed earlier, even if its call came later.
    const hasSucceeded = {
      status: 'succeeded',
      endedAt: { $gte: job.supersedableFrom ?? job.endedAt },
    } as const;
    const later = allOf(
      othersOfKey(job, '$gt'),
      { debounceNo: { $gte: job.createdAt.getTime() } },
      { $or: [{ status: { $in: ['pending', 'running', 'paused'] } }, hasSucceeded] },
    );
    const options = { projection: { _id: 1 }, hint: 'debounceKey' };
    if (job.isSuperseded ?? (await database.jobs.findOne(later, options))) ids.add(job._id);
  }
  return ids;
}

/**
 * Deletes succeeded jobs that keep no history. Two kinds are left to retention: a job that stores the permits of an earlier
 * handler which still hangs, and the debounced jobs if an open transaction holds a job that they supersede.
 */
export async function dropSucceeded(database: Database, jobs: readonly JobHead[]): Promise<void> {
  const ids = jobs.map(({ _id }) => _id);
  let filter: JobFilter = { _id: { $in: ids }, seats: { $exists: false } };
  if (jobs.some(({ debounceKey }) => debounceKey))
    await markSuperseded(database, ids, { maxTimeMS: LOCK_WAIT_MS + ids.length }).catch((error: unknown) => {
      if (codeOf(error) !== CODE.timeLimit) throw error;
      filter = { ...filter, debounceKey: { $exists: false } };
    });
  if (ids.length > 0) await database.jobs.deleteMany(filter);
}

/** Marks the jobs that the succeeded ones among these jobs have superseded. The mark outlasts a redrive. */
export async function markSuperseded(
  database: Database,
  ids: readonly string[],
  options: { readonly maxTimeMS?: number } = {},
): Promise<void> {
  const succeeded = await database.jobs
    .find({ _id: { $in: ids }, status: 'succeeded', ...DEBOUNCED }, { projection, hint: '_id_' })
    .sort({ _id: 1 })
    .toArray();
  const lastOfEachKey = new Map(succeeded.map((job) => [job.debounceKey, job]));
  const operations = [...lastOfEachKey.values()].map((job) => {
    const filter = allOf(
      othersOfKey(job, '$lt'),
      { status: { $nin: ['succeeded', 'canceled'] }, isSuperseded: { $exists: false } },
      { $or: [{ supersedableFrom: { $lte: job.endedAt } }, { endedAt: { $lte: job.endedAt } }] },
    );
    return { updateMany: { filter, update: { $set: { isSuperseded: true as const } }, hint: 'debounceKey' } };
  });
  if (operations.length > 0) await database.jobs.bulkWrite(operations, options);
}

/** Matches the jobs with the same `debounce` key that were created after (`$gt`) or before (`$lt`) this job. */
function othersOfKey({ _id, createdAt, debounceKey = '' }: JobHead, comparison: '$gt' | '$lt'): JobFilter {
  const key = debounceKey.startsWith(SCHEDULED_KEY_PREFIX) ? debounceKey.slice(1) : debounceKey;
  return {
    debounceKey: { $in: [key, SCHEDULED_KEY_PREFIX + key] },
    $or: [{ createdAt: { [comparison]: createdAt } }, { createdAt, _id: { [comparison]: _id } }],
  };
}

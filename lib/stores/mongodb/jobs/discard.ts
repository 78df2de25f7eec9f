/**
 * Deletes ended jobs one page at a time, for `mongoJobRecords.discard`. A job is deleted in one transaction with its
 * failure jobs, after that transaction has found that nobody needs the job.
 */
import type { ClientSession } from 'mongodb';
import { FAILURE_SUFFIX } from '../../../jobs/definition/define-job.js';
import { TERMINAL_STATUSES, type TerminalJobStatus } from '../../../jobs/job-status.js';
import {
  narrowedTo,
  type ControlCursor,
  type DiscardStep,
  type JobQuery,
} from '../../../store/jobs/job-control.js';
import { isStillNeeded, keptAmong, type UsedJob } from '../../../store/rules/discard.js';
import { isLive } from '../../../store/rules/job-state.js';
import { isLockTimeout } from '../../../store/faults/store-fault.js';
import { DISCARD_NOTE_MS } from '../../../store/jobs/watched-jobs.js';
import type { Database } from '../database.js';
import type { JobHead } from '../documents.js';
import { toStoreError } from '../faults.js';
import { DISCARDED_PREFIX } from '../insert/restore-jobs.js';
import { keysOf } from '../insert/stored-keys.js';
import { writeKeyRows } from '../insert/write-jobs.js';
import { deleteCounting, readBatchUses } from '../steps/deleted-jobs.js';
import { deletingDetails } from './delete-jobs.js';
import { CHUNK_JOBS, MAX_LOCK_WAIT_MS, startOf } from './job-actions.js';
import { HEAD } from './job-document.js';
import { allOf, filterOf, type JobFilter, lowerCase } from './job-filter.js';
import { scanJobs } from './scan-jobs.js';

/** The result of one transaction. */
interface Round {
  /** The deleted jobs that match the query. This can include failure jobs from a later page. */
  readonly deleted: readonly string[];
  /** All deleted jobs, including the failure jobs that do not match the query. */
  readonly gone: readonly JobHead[];
  readonly needed: readonly string[];
}

/** Runs one step of a discard. A job that stays locked counts as matched, but not as deleted. */
export async function discardStep(
  database: Database,
  given: JobQuery,
  cursor: ControlCursor | undefined,
): Promise<DiscardStep> {
  const query = narrowedTo(TERMINAL_STATUSES, given);
  const asOf = await startOf(database, cursor);
  const filter = allOf(filterOf(query, database.now), !query.ids && { endedAt: { $lte: new Date(asOf) } });
  const scan = { query, filter, order: 1, cursor: cursor?.after, limit: CHUNK_JOBS } as const;
  const { ids, next: after } = await scanJobs(database, scan);
  const rounds: Round[] = [];
  let needed: readonly string[] = ids;
  let failure: DiscardStep['failure'];
  try {
    // The jobs of a batch are no longer needed once their failed parent is deleted, so they are tried again.
    for (let hasDeleted = true; hasDeleted && needed.length > 0;) {
      const results = await deleteUnlocked(database, needed, filter);
      rounds.push(...results);
      needed = results.flatMap((round) => round.needed);
      hasDeleted = results.some(({ gone }) => gone.length > 0);
    }
  } catch (cause) {
    if (rounds.length === 0) throw cause;
    failure = { cause: toStoreError(cause) };
  }
  const deleted = new Set(rounds.flatMap((round) => round.deleted));
  return {
    matched: new Set([...ids, ...deleted]).size,
    deleted: deleted.size,
    leftOut: needed.length,
    next: after === undefined ? undefined : { after, asOf },
    ...(rounds.some(({ gone }) => gone.some(({ limits }) => limits)) && { limited: true }),
    ...(failure && { failure }),
  };
}

/** Returns those of the jobs that a discard of all of them would keep. */
export async function keptByDiscard(database: Database, ids: readonly string[]): Promise<string[]> {
  const jobs = (await readHeads(database, { _id: { $in: ids } }, '_id_')).filter((job) => !isLive(job));
  return keptAmong(jobs.map((await readUses(database, jobs)).usesOf));
}

/** Returns those of the missing jobs that were discarded recently. */
export async function discardedAmong(database: Database, ids: readonly string[]): Promise<string[]> {
  if (ids.length === 0) return [];
  const noteIds = lowerCase(ids).map((id) => DISCARDED_PREFIX + id);
  const noted = new Set(await keysOf(database).distinct('jobId', { _id: { $in: noteIds } }));
  return ids.filter((id) => noted.has(id.toLowerCase()));
}

/** Tries all jobs together. If another transaction holds one of them, each half is tried without waiting again. */
async function deleteUnlocked(
  database: Database,
  ids: readonly string[],
  filter: JobFilter,
  waitMs = MAX_LOCK_WAIT_MS,
): Promise<Round[]> {
  try {
    return [await deleteUnneeded(database, ids, filter, waitMs)];
  } catch (error) {
    if (!isLockTimeout(error)) throw error;
  }
  if (ids.length === 1) return [];
  const half = Math.ceil(ids.length / 2);
  const first = await deleteUnlocked(database, ids.slice(0, half), filter, 0);
  return [...first, ...(await deleteUnlocked(database, ids.slice(half), filter, 0))];
}

function deleteUnneeded(
  database: Database,
  ids: readonly string[],
  filter: JobFilter,
  waitMs: number,
): Promise<Round> {
  return deletingDetails(database, ids, (addIds) =>
    database.transaction(async (session) => {
      const matching = async (some: readonly string[]): Promise<JobHead[]> =>
        some.length > 0
          ? await readHeads(database, allOf({ _id: { $in: some } }, filter), '_id_', session)
          : [];
      const jobs = await matching(ids);
      const { failureJobsOf, usesOf } = await readUses(database, jobs, session);
      const isNeeded = (job: JobHead): boolean =>
        job.seats?.some(({ keptUntil }) => Number(keptUntil) > database.now.getTime()) === true ||
        isStillNeeded(job.status as TerminalJobStatus, usesOf(job));
      const unneeded = jobs.filter((job) => !isNeeded(job));
      const companions = unneeded.flatMap(failureJobsOf);
      const deleted = idsOf([...unneeded, ...(await matching(idsOf(companions)))]);
      const gone = [...new Map([...unneeded, ...companions].map((job) => [job._id, job])).values()];
      if (companions.length > 0) await addIds(idsOf(companions), session);
      if (gone.length > 0) await deleteWithin(database, session, gone);
      return { deleted, gone, needed: idsOf(jobs.filter(isNeeded)) };
    }, waitMs),
  );
}

function readHeads(
  database: Database,
  filter: JobFilter,
  hint: string,
  session?: ClientSession,
): Promise<JobHead[]> {
  return database.jobs.find(filter, { projection: HEAD, session, hint, batchSize: 2 * CHUNK_JOBS }).toArray();
}

/** Reads who still uses these ended jobs. */
async function readUses(
  database: Database,
  jobs: readonly JobHead[],
  session?: ClientSession,
): Promise<{ failureJobsOf: (job: JobHead) => JobHead[]; usesOf: (job: JobHead) => UsedJob }> {
  const names = [...new Set(jobs.map(({ name }) => name + FAILURE_SUFFIX))];
  const ofJobs = { parentId: { $in: idsOf(jobs) }, name: { $in: names } };
  const byParent = Map.groupBy(
    await readHeads(database, ofJobs, 'parentId', session),
    ({ parentId }) => parentId,
  );
  const failureJobsOf = ({ _id }: JobHead): JobHead[] => byParent.get(_id) ?? [];
  const batchUsesOf = await readBatchUses(database, session, jobs);
  const usesOf = (job: JobHead): UsedJob => ({
    ...batchUsesOf(job),
    id: job._id,
    status: job.status as TerminalJobStatus,
    parentId: job.parentId,
    hasLiveFailureJob: failureJobsOf(job).some(isLive),
  });
  return { failureJobsOf, usesOf };
}

async function deleteWithin(
  database: Database,
  session: ClientSession,
  jobs: readonly JobHead[],
): Promise<void> {
  await deleteCounting(database, session, jobs);

  // Watchers and the spool learn from a note that a job was discarded. Neither asks about a job that ended long ago.
  // The note also takes over the job's notice, so that a canceled handler that is still running gets aborted.
  const nowMs = database.now.getTime();
  const expiresAt = new Date(nowMs + DISCARD_NOTE_MS);
  const notes = jobs
    .filter(({ endedAt }) => Number(endedAt) > nowMs - DISCARD_NOTE_MS)
    .map(({ _id, notice }) => ({ _id: DISCARDED_PREFIX + _id, jobId: _id, expiresAt, notice }));
  await writeKeyRows(database, session, notes);
}

function idsOf(jobs: readonly JobHead[]): string[] {
  return jobs.map(({ _id }) => _id);
}

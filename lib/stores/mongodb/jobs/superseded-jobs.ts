/**
 * Finds the debounced jobs that a later job of their key has superseded, for a bulk redrive, its preview and `successorsOf`.
 * A job is later if its call came later, or if it was committed only after the other job had run.
 * The later job itself is the evidence. So whoever deletes a succeeded job must first call `markSuperseded`.
 */
import { withTwinGroups } from '../../../store/rules/keys.js';
import type { Database } from '../database.js';
import type { JobHead } from '../documents.js';
import { CODE, codeOf } from '../faults.js';
import { noteSuccesses } from '../schedules/last-success.js';
import { LOCK_WAIT_MS } from './change-jobs.js';
import { HEAD, SCHEDULED_KEY_PREFIX } from './job-document.js';
import { allOf, type JobFilter } from './job-filter.js';

const DEBOUNCED: JobFilter = { debounceKey: { $exists: true } };
/** A job's call and its commit are assumed to be at most this far apart. By default, MongoDB ends a transaction after a minute. */
const MAX_TRANSACTION_MS = 600_000;
/** A key's waiting jobs are looked for among this many of its latest jobs, because the index also has the key's history. */
const MAX_CHECKED_JOBS = 100;
const projection = {
  debounceKey: 1,
  executions: 1,
  createdAt: 1,
  endedAt: 1,
  supersedableFrom: 1,
  mayRunLate: 1,
  isSuperseded: 1,
  mergedAt: 1,
};

/** Returns the ids of the superseded jobs among the failed jobs that match the filter. */
export async function supersededIds(database: Database, filter: JobFilter): Promise<Set<string>> {
  const ids = new Set<string>();
  let mayMissMarks = false;
  for await (const job of database.jobs.find(allOf(filter, DEBOUNCED), { projection })) {
    if (job.isSuperseded ?? (await laterJobOf(database, job, job.supersedableFrom ?? job.endedAt)))
      ids.add(job._id);
    else mayMissMarks = true;
  }
  if (!mayMissMarks) return ids;
  // The marks are read again, because a later job that was deleted before its search has left only a mark.
  const marked = allOf(filter, DEBOUNCED, { isSuperseded: true });
  for await (const { _id } of database.jobs.find(marked, { projection })) ids.add(_id);
  return ids;
}

/** Implements `LimitStore.successorsOf`. */
export async function successorsOf(database: Database, ids: readonly string[]): Promise<Map<string, string>> {
  const successors = new Map<string, string>();
  const read = () =>
    database.jobs.find({ _id: { $in: ids }, ...DEBOUNCED }, { projection: HEAD, hint: '_id_' }).toArray();
  // A merge that was stored before 0.4.0 has no `mergedAt`, so that job may have the newest payload.
  const pauseOf = (job: JobHead) =>
    job.checkedNo === job.debounceNo ? (job.pausedAt ?? job.supersedableFrom) : undefined;
  const search = async (job: JobHead): Promise<void> => {
    const later = await laterJobOf(database, job, firstRunOf(job) ?? pauseOf(job));
    if (later) successors.set(job._id, later._id);
  };
  await Promise.all((await read()).map(search));
  // The marks are read last, because a later job that was deleted before its search has left only a mark.
  for (const job of successors.size < ids.length ? await read() : [])
    if (job.supersededBy && (firstRunOf(job) ?? pauseOf(job))) successors.set(job._id, job.supersededBy);
  return successors;
}

/** Finds a later job that is live, or has succeeded since `from`. An earlier success was committed first, even if its call came later. */
function laterJobOf(
  database: Database,
  job: JobHead,
  from: Date | undefined,
): Promise<{ _id: string } | null> {
  const isNewer = job.mergedAt && { createdAt: { $gte: job.mergedAt } };
  const successes = from ? [{ status: 'succeeded', endedAt: { $gte: from }, ...isNewer } as const] : [];
  const later = allOf(
    ofKey(job),
    { $or: [created('$gt', job), ...committedAfter(job)] },
    { debounceNo: { $gte: job.createdAt.getTime() - MAX_TRANSACTION_MS } },
    { $or: [{ status: { $in: ['pending', 'running', 'paused'] } }, ...successes] },
  );
  return database.jobs.findOne(later, { projection: { _id: 1 }, hint: 'debounceKey' });
}

/**
 * Deletes succeeded jobs that keep no history. Three kinds are left to retention: a job that stores the permits of an earlier
 * handler which still hangs, the debounced jobs if an open transaction holds a job that they supersede, and the scheduled jobs
 * if such a transaction holds a schedule.
 */
export async function dropSucceeded(database: Database, jobs: readonly JobHead[]): Promise<void> {
  const ids = jobs.map(({ _id }) => _id);
  let filter: JobFilter = { _id: { $in: ids }, seats: { $exists: false } };
  if (jobs.some(({ debounceKey }) => debounceKey))
    await markSuperseded(database, ids, { maxTimeMS: LOCK_WAIT_MS + ids.length }).catch((error: unknown) => {
      if (codeOf(error) !== CODE.timeLimit) throw error;
      filter = { ...filter, debounceKey: { $exists: false } };
    });
  if (jobs.some(({ scheduleId }) => scheduleId))
    await noteSuccesses(database, ids, LOCK_WAIT_MS + ids.length).catch((error: unknown) => {
      if (codeOf(error) !== CODE.timeLimit) throw error;
      filter = { ...filter, scheduleId: { $exists: false } };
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
  const lastOfEachKey = (jobs: JobHead[]) => new Map(jobs.map((job) => [job.debounceKey, job])).values();
  const inRunOrder = succeeded.toSorted((a, b) => Number(firstRunOf(a) ?? 0) - Number(firstRunOf(b) ?? 0));
  const operations = [...new Set([...lastOfEachKey(succeeded), ...lastOfEachKey(inRunOrder)])].map((job) => {
    const filter = allOf(
      ofKey(job),
      { $or: [created('$lt', job), ...ranBeforeCommitOf(job)] },
      { status: { $nin: ['succeeded', 'canceled'] }, supersededBy: { $exists: false } },
      { mergedAt: { $not: { $gt: job.createdAt } } },
      { $or: [{ supersedableFrom: { $lte: job.endedAt } }, { endedAt: { $lte: job.endedAt } }] },
    );
    const update = { $set: { isSuperseded: true as const, supersededBy: job._id } };
    return { updateMany: { filter, update, hint: 'debounceKey' } };
  });
  if (operations.length > 0) await database.jobs.bulkWrite(operations, options);
}

/** True if another job with the same `debounce` key is pending or paused. */
export async function sharesDebounceKey(database: Database, job: JobHead): Promise<boolean> {
  if (job.debounceKey === undefined) return false;
  const options = { projection: { status: 1 }, hint: 'debounceKey', limit: MAX_CHECKED_JOBS };
  const latest = await database.jobs.find(ofKey(job), options).sort({ debounceNo: -1 }).toArray();
  return latest.some(({ _id, status }) => _id !== job._id && (status === 'pending' || status === 'paused'));
}

function ofKey({ debounceKey = '' }: JobHead): JobFilter {
  const key = debounceKey.startsWith(SCHEDULED_KEY_PREFIX) ? debounceKey.slice(1) : debounceKey;
  return { debounceKey: { $in: withTwinGroups(key).flatMap((one) => [one, SCHEDULED_KEY_PREFIX + one]) } };
}

/** Matches the jobs that were created after (`$gt`) or before (`$lt`) this job. */
function created(comparison: '$gt' | '$lt', { _id, createdAt }: JobHead): JobFilter {
  return { $or: [{ createdAt: { [comparison]: createdAt } }, { createdAt, _id: { [comparison]: _id } }] };
}

/**
 * Returns when the job's first execution ended, or undefined if an action had moved the job before. MongoDB does not show when a
 * job was committed. But an unmoved job can only run after a later call's job if it was not committed in time.
 */
function firstRunOf({ createdAt, supersedableFrom, endedAt, executions }: JobHead): Date | undefined {
  const firstRunAt = supersedableFrom ?? (executions <= 1 ? endedAt : undefined);
  return firstRunAt && firstRunAt > createdAt ? firstRunAt : undefined;
}

function committedAfter(job: JobHead): JobFilter[] {
  const firstRunAt = job.supersedableFrom && firstRunOf(job);
  const hasNotRun = { supersedableFrom: { $exists: false }, executions: { $lte: 1 } };
  if (!firstRunAt) return [];
  return [{ mayRunLate: { $exists: false }, $or: [{ supersedableFrom: { $gt: firstRunAt } }, hasNotRun] }];
}

function ranBeforeCommitOf(job: JobHead): JobFilter[] {
  const firstRunAt = !job.mayRunLate && firstRunOf(job);
  const isUnmoved = { $gt: ['$supersedableFrom', '$createdAt'] };
  return firstRunAt ? [{ supersedableFrom: { $lt: firstRunAt }, $expr: isUnmoved }] : [];
}

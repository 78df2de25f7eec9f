/**
 * Finds the jobs that an action on a filter would change. The preview describes these jobs, and an action that does not
 * know their ids looks for them again, so that the two count in the same way. The file only reads.
 */
import { ratchetError } from '../../errors/catalogue.js';
import type { JobFilter } from '../../jobs/job-filter.js';
import type { JobInfo } from '../../client/job-info.js';
import type { JobCount } from '../../store/operations/statistics-store.js';
import { type BulkAction, MAX_SEEN_JOBS } from './action.js';
import { jobActionOf, obstacleOf } from './obstacles.js';
import { searchAll, seenAmong, selectJobs, withActedStatuses } from './seen-jobs.js';
import type { Services } from './services.js';

/**
 * If an action is estimated to affect fewer jobs than this, its preview counts them exactly. An estimate is based on a
 * sample and can miss this many jobs, and "about 0 jobs" would be misleading.
 */
const MIN_ESTIMATED_JOBS = 10_000;
/** Two estimates of the same jobs may differ by this factor. */
const ESTIMATE_SPREAD = 1.25;

export interface BulkTargets extends JobCount {
  /** Undefined if no job can match. */
  readonly filter: JobFilter | undefined;
  /** Undefined if the jobs are too many to list. `count` then includes the jobs that the action would leave out. */
  readonly lists?: {
    /** The jobs that match the filter, and have a status that the action applies to. */
    readonly matching: readonly JobInfo[];
    /** The matching jobs for which `obstacleOf` finds nothing. For example, "run now" skips a job that is already due. */
    readonly offered: readonly JobInfo[];
    /** The offered jobs that would really change. For example, a discard keeps a child that its parent still needs. */
    readonly changing: readonly JobInfo[];
  };
}

/** @param exact - Counts the jobs exactly, however many there are. */
export async function findTargets(
  services: Services,
  action: BulkAction,
  now: Date,
  exact: boolean,
): Promise<BulkTargets> {
  const filter = await selectJobs(services, action);
  const total = filter
    ? await countJobs(services, { ...action, filter }, exact)
    : { count: 0, estimated: false };
  if (total.count > MAX_SEEN_JOBS) return { filter, ...total };
  const matching =
    filter && total.count > 0
      ? await searchAll(services, withActedStatuses({ ...action, filter }), total.count)
      : [];
  if (!matching) return { filter, ...total };
  const offered = matching.filter((job) => !obstacleOf(action, job, now.getTime()));
  const leftOut = await leftOutAmong(services, action, offered);
  const changing = offered.filter(({ id }) => !leftOut.has(id));
  return { filter, count: changing.length, estimated: false, lists: { matching, offered, changing } };
}

/** Returns the ids of those jobs that a redrive or a discard by filter would leave out. */
export async function leftOutAmong(
  { store }: Services,
  { kind }: Pick<BulkAction, 'kind'>,
  jobs: readonly Pick<JobInfo, 'id'>[],
): Promise<Set<string>> {
  const mayLeaveOut = jobs.length > 0 && (kind === 'redrive' || kind === 'discard');
  return new Set(
    mayLeaveOut
      ? await store.leftOutAmong(
          kind,
          jobs.map(({ id }) => id),
        )
      : [],
  );
}

/**
 * Checks an action whose preview has only counted its jobs. Without the ids, a job that has begun to match shows only
 * in the count. Returns the action for the jobs that match now, and the number of jobs that no longer match.
 *
 * @throws `PREVIEW_OUTDATED`
 */
export async function checkCount(
  services: Services,
  action: BulkAction,
  previewed: number,
  now: Date,
): Promise<{ readonly action: BulkAction; readonly outdated: number }> {
  const { count, estimated, lists } = await findTargets(services, action, now, false);
  if (count > previewed * (estimated ? ESTIMATE_SPREAD : 1))
    throw ratchetError('PREVIEW_OUTDATED', previewed, count);
  return {
    action: { ...action, seen: lists && seenAmong(lists.changing, undefined, []) },
    outdated: estimated ? 0 : previewed - count,
  };
}

async function countJobs(services: Services, action: BulkAction, exact: boolean): Promise<JobCount> {
  const kind = jobActionOf(action.kind);
  const filter = withActedStatuses(action);
  // Only the exact preview of a move checks for a disabled priority.
  const estimate =
    exact || kind === 'move'
      ? undefined
      : await services.statistics.count(filter, kind === 'discard' ? undefined : kind);
  if (estimate && (!estimate.estimated || estimate.count >= MIN_ESTIMATED_JOBS)) return estimate;
  return { count: await services.scheduler.count(filter), estimated: false };
}

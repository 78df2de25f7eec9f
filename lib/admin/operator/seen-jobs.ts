/**
 * Keeps an action to the jobs that the operator has seen. The preview and the action both select their jobs here. The
 * server remembers nothing between the two, because another node may get the second request.
 */
import { ratchetError } from '../../errors/catalogue.js';
import type { JobInfo } from '../../client/job-info.js';
import type { JobFilter } from '../../jobs/job-filter.js';
import { statusesFor } from '../../jobs/job-status.js';
import { realTime } from '../../support/timing/clock.js';
import {
  type BulkAction,
  MAX_SEEN_JOBS,
  type SeenJobs,
  type Sighting,
  type SingleJobAction,
} from './action.js';
import { jobActionOf, obstacleOf } from './obstacles.js';
import type { Services } from './services.js';

/** A preview searches this long for the ids of its jobs. After that, the preview only counts them. */
const MAX_LISTING_MS = 5_000;

export const idsIn = (seen: SeenJobs): string[] => [...new Set(Object.values(seen).flat())];

/** Returns the first time at which the store cannot have changed a job yet. The end of a time range is exclusive. */
export async function nextMoment({ store }: Services): Promise<Date> {
  return new Date((await store.now()).getTime() + 1);
}

/** Loads the job of an action, and says why the action would not change that job. @throws `JOB_NOT_FOUND` */
export async function examineJob(
  services: Services,
  action: SingleJobAction,
): Promise<{ job: JobInfo; obstacle: string | undefined; isOutdated: boolean }> {
  const { kind, id } = action;
  const job = await services.scheduler.get(id);
  if (!job) throw ratchetError('JOB_NOT_FOUND', id);
  const change = changeSinceShown(action, job);
  if (change) return { job, obstacle: change, isOutdated: true };
  // A cancel reaches the job that this job has continued as.
  if (job.continuedAs && jobActionOf(kind) === 'cancel')
    return { job, obstacle: undefined, isOutdated: false };
  const nowMs = kind === 'run_now' ? (await services.store.now()).getTime() : 0;
  // A paused job does not show its waits.
  const sleeps =
    kind === 'run_now' &&
    job.status === 'paused' &&
    (await services.store.countWorkflows('reschedule', { ids: [job.id] })).leftOut;
  const obstacle = sleeps
    ? 'is at a sleep or a wait, which a new due time does not end'
    : obstacleOf(action, job, nowMs);
  return { job, obstacle, isOutdated: false };
}

/** Returns a phrase that follows the job's name, if the job is no longer as the operator has seen it. */
export function changeSinceShown({ seen, asOf }: Sighting, job: JobInfo): string | undefined {
  if (seen && !seen[job.status]?.includes(job.id) && !seen.any?.includes(job.id))
    return `has changed since it was shown, and now has the status ${job.status}`;
  const hasEndedAgain = asOf !== undefined && job.endedAt !== undefined && job.endedAt >= asOf;
  return hasEndedAgain
    ? `has changed since it was shown, because it was redriven and has ${job.status === 'canceled' ? 'been canceled' : job.status}`
    : undefined;
}

/** Narrows the action's filter to the jobs that are still as they were seen. Returns undefined if no job can match. */
export async function selectJobs(services: Services, action: BulkAction): Promise<JobFilter | undefined> {
  const filter =
    action.kind === 'run_now' ? notDue(action.filter, await nextMoment(services)) : action.filter;
  if (!filter || !action.seen) return filter;
  const { any = [], outdated: _, ...byStatus } = action.seen;
  const found = await findAmong(services, {}, idsIn(byStatus));
  const unchanged = found.filter((job) => byStatus[job.status]?.includes(job.id));
  const id = namedIn(filter, [...any, ...unchanged.map((job) => job.id)]);
  return id.length > 0 ? { ...filter, id } : undefined;
}

/** Returns those of the ids that the filter's own condition `id` allows. */
function namedIn({ id }: JobFilter, ids: readonly string[]): readonly string[] {
  if (id === undefined) return ids;
  const named = new Set([id].flat().map((one) => one.toLowerCase()));
  return ids.filter((one) => named.has(one));
}

/** Returns those of the jobs with these ids that match the filter, without their payloads. */
export async function findAmong(
  services: Services,
  filter: JobFilter,
  given: readonly string[],
): Promise<JobInfo[]> {
  const ids = namedIn(filter, given);
  const jobs: JobInfo[] = [];
  for (let start = 0; start < ids.length; start += MAX_SEEN_JOBS)
    jobs.push(
      ...((await searchAll(services, { ...filter, id: ids.slice(start, start + MAX_SEEN_JOBS) })) ?? []),
    );
  return jobs;
}

function notDue(filter: JobFilter, now: Date): JobFilter | undefined {
  const { from = now, until } = filter.scheduled ?? {};
  if (until && until <= now) return undefined;
  return { ...filter, scheduled: { ...filter.scheduled, from: from > now ? from : now } };
}

/** Narrows a filter to the statuses that the action applies to. */
export function withActedStatuses({ kind, filter }: BulkAction): JobFilter {
  // A filter by limit cannot be combined with the statuses of the history.
  const acted =
    kind === 'discard' && filter.limit !== undefined ? ['failed' as const] : statusesFor(jobActionOf(kind));
  const given = filter.status && [filter.status].flat();
  return { ...filter, status: acted.filter((status) => given?.includes(status) ?? true) };
}

/**
 * Lists the matching jobs without their payloads, or returns undefined if there are too many or the search takes too long.
 *
 * @param count - The search ends when it has found this many jobs, instead of reading all older jobs too.
 */
export async function searchAll(
  { statistics }: Services,
  filter: JobFilter,
  count = Infinity,
): Promise<JobInfo[] | undefined> {
  const endMs = realTime.monotonicMs() + MAX_LISTING_MS;
  const jobs: JobInfo[] = [];
  for (let cursor: string | undefined; jobs.length < count;) {
    const page = await statistics.search(filter, { limit: MAX_SEEN_JOBS, cursor });
    if (jobs.push(...page.jobs) > MAX_SEEN_JOBS) return undefined;
    cursor = page.cursor;
    if (cursor === undefined) break;
    if (!filter.id && realTime.monotonicMs() > endMs) return undefined;
  }
  return jobs;
}

/** Returns the `seen` of a preview that describes these jobs. A live job may start or wait meanwhile, unless the operator has seen its status. */
export function seenAmong(
  jobs: readonly JobInfo[],
  before: SeenJobs | undefined,
  outdated: readonly string[],
): SeenJobs {
  const byKey = Map.groupBy(jobs, ({ id, status, endedAt }) =>
    endedAt || before?.[status]?.includes(id) ? status : 'any',
  );
  return {
    ...Object.fromEntries([...byKey].map(([key, some]) => [key, some.map(({ id }) => id)])),
    ...(outdated.length > 0 && { outdated }),
  };
}

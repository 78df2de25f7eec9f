/**
 * Finds the jobs in the memory store that match a `JobQuery`, for job searches, bulk actions, statistics and
 * `diagnose`. A query by ids, by batch or for live statuses uses an index instead of scanning all jobs.
 */
import { batchIdOf, childId, MAX_BATCH_JOBS } from '../../jobs/definition/batches.js';
import { extrasOf, tenantInText } from '../../jobs/values/job-extras.js';
import { type JobStatus, LIVE_STATUSES } from '../../jobs/job-status.js';
import type { JobQuery, TimeRange } from '../../store/jobs/job-control.js';
import { compareIds, parentIdOf, parsed } from '../../store/rules/claims.js';
import { errorGroupOf } from '../../store/rules/error-groups.js';
import { isHeldWorkflow } from '../../store/rules/job-state.js';
import type { JobTable } from './job-table.js';
import type { MemoryJob } from './memory-job.js';
import { bareKey } from '../../jobs/rules/job-rules.js';
import { withoutSupersededMark } from '../../jobs/rules/superseded-keys.js';
import { shownKey } from '../../jobs/rules/permits.js';

/**
 * Yields the matching jobs whose ids are lower than `before`, newest first. The caller must not change any job until
 * the iteration has finished.
 */
export function* matchingJobs(
  jobs: JobTable,
  query: JobQuery,
  now: Date,
  before?: string,
): Generator<MemoryJob> {
  const { ids, batchId, statuses } = query;
  const lastId = batchId && childId(batchId, MAX_BATCH_JOBS - 1);
  const isTooNew = ({ id }: MemoryJob): boolean =>
    (before !== undefined && id >= before) || (lastId !== undefined && id > lastId);
  const isLiveOnly = statuses?.every((status) => isOneOf<JobStatus>(status, LIVE_STATUSES));
  const candidates = ids
    ? [...new Set(ids.flatMap((id) => jobs.get(id) ?? []))]
        .filter((job) => !isTooNew(job))
        .sort((one, other) => compareIds(other, one))
    : (isLiveOnly ? jobs.live : jobs.all).before(isTooNew);
  for (const job of candidates) {
    if (batchId !== undefined && job.id <= batchId) return;
    if (matches(job, query, now)) yield job;
  }
}

/** True if the job meets every condition of the query. `query.ids` is not checked here. */
export function matches(stored: MemoryJob, query: JobQuery, now: Date): boolean {
  const { job, state } = stored;
  const { tags = [], parentId, batchId, errorGroups, limit, limitKey } = query;
  const permit = state.limits?.turns.find((candidate) => candidate.limit === limit);
  const hasTags = tags.every((tag) => job.tags.includes(tag));
  return (
    isOneOf(stored.statusAt(now), query.statuses) &&
    (query.started === undefined || state.executions === 0) &&
    (query.tenant === undefined || tenantInText(job.metadata) === query.tenant) &&
    (!query.held || (isHeldWorkflow(state) && !!state.error?.includes(query.heldText ?? ''))) &&
    isOneOf(job.name, query.names) &&
    (query.version ?? job.version) === job.version &&
    isOneOf(state.node, query.nodes) &&
    isOneOf(state.lane, query.lanes) &&
    isOneOf(state.priority, query.priorities) &&
    (isOneOf(withoutSupersededMark(job.businessKey), query.businessKeys) ||
      (!!(query.hasScopedKeys ?? query.tenant) && isOneOf(bareKey(job.businessKey), query.businessKeys))) &&
    (query.untagged
      ? (tags.length > 0 && hasTags) ||
        (isOneOf(job.name, query.untagged.names) && !extrasOf(parsed(job.metadata))?.inheritedTags)
      : hasTags) &&
    (parentId === undefined || parentIdOf(job) === parentId.toLowerCase()) &&
    (batchId === undefined || batchIdOf(job.id) === batchId) &&
    (!errorGroups ||
      (state.status === 'failed' && errorGroups.includes(errorGroupOf(job.name, state.error)))) &&
    (limit === undefined ||
      (permit !== undefined &&
        [undefined, shownKey(permit.key).key, shownKey(permit.rateKey).key].includes(limitKey))) &&
    isWithin(job.createdAt, query.created) &&
    isWithin(state.scheduledAt, query.scheduled) &&
    isWithin(state.endedAt, query.ended)
  );
}

function isOneOf<T>(value: T | undefined, allowed: readonly T[] | undefined): boolean {
  return allowed === undefined || (value !== undefined && allowed.includes(value));
}

function isWithin(time: Date | undefined, { from, until }: TimeRange = {}): boolean {
  if (!time) return !from && !until;
  return (!from || time >= from) && (!until || time < until);
}

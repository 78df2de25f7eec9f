/** Builds the facts about one job for `explain` and `diagnose`. The memory store and the MongoDB store call these functions. */
import { reservedFor } from '../../jobs/rules/features.js';
import { extrasOf, forkedFromOf, tenantOf } from '../../jobs/values/job-extras.js';
import { DEBOUNCE_SUFFIX } from '../../jobs/rules/job-rules.js';
import { statedKeyOf } from '../../jobs/rules/permits.js';
import { claimOrder, MAX_BOOSTS } from '../../jobs/definition/priority.js';
import { recurrenceOf } from '../../jobs/definition/recurrence.js';
import { HASHED_KEYS_MARK } from '../../jobs/definition/steps.js';
import { defined } from '../../support/collections/defined.js';
import type { JobView } from '../jobs/job-control.js';
import { debounceKeyIn } from '../jobs/new-job.js';
import type { ClusterFacts, JobFacts, JobsFacts, Work } from '../operations/reason-store.js';
import type { ScheduleHold } from './dormancy.js';
import { isHeldWorkflow, isLive, type JobState } from './job-state.js';

/** Crashes and failures are reported for this long. */
export const RECENTLY_MS = 3_600_000;
/** A lost bucket is reported as a problem if it has still not been rescued after this long. */
export const LOST_FOR_MS = 60_000;

export function workOf(
  { name, version }: Pick<Work, 'name' | 'version'>,
  { lane, priority, versionMark, limits }: Pick<JobState, 'lane' | 'priority' | 'versionMark' | 'limits'>,
): Work {
  const hashedVersion = versionMark === HASHED_KEYS_MARK ? version + versionMark : undefined;
  const reserved = reservedFor(limits?.turns);
  const features = reserved.length > 0 ? reserved : undefined;
  return defined({ name, version, lane, priority, hasSteps: versionMark > 0, hashedVersion, features });
}

/**
 * The due jobs of `priority` are claimed before `job` if they were due before the returned time, or at that time with a lower id.
 * `selectJobFacts` of PostgreSQL has the same rule.
 */
export function aheadUntil(
  priority: number,
  job: Pick<JobState, 'lane' | 'priority' | 'scheduledAt'>,
  { nodes }: ClusterFacts,
  now: Date,
): Date {
  const ofLane = nodes.filter(({ lanes }) => lanes.includes(job.lane));
  const boostMs = Math.max(0, ...ofLane.map(({ profile }) => profile?.priorityBoostMs ?? 0));
  const level = claimOrder(job.priority, now.getTime() - job.scheduledAt.getTime(), boostMs);
  const reachedUntil = (boosts: number): number =>
    boosts > (boostMs > 0 ? MAX_BOOSTS : 0) ? 0 : now.getTime() - Math.max(0, boosts) * boostMs + 1;
  const levelUntil = Math.min(reachedUntil(level - priority), job.scheduledAt.getTime());
  return new Date(Math.max(reachedUntil(level - priority + 1), levelUntil));
}

/** Returns the job's entry for `JobsFacts.heldJobs`, or no entry if the job is not held. */
export function asHeld(
  job: { readonly id: string; readonly name: string },
  state: Pick<JobState, 'status' | 'outageSince' | 'error' | 'undo'>,
): NonNullable<JobsFacts['heldJobs']> {
  const { error, undo } = state;
  return isHeldWorkflow(state) && error
    ? [{ id: job.id, name: job.name, error, ...(undo === 'begun' && { undoing: true }) }]
    : [];
}

/**
 * Returns the facts that follow from the job alone.
 *
 * @param sharesDebounceKey - True if another job with the same `debounce` key is pending or paused.
 */
export function ownFactsOf(
  view: JobView,
  state: JobState,
  now: Date,
  sharesDebounceKey: boolean,
  hold: ScheduleHold | undefined,
): Omit<JobFacts, 'cluster'> {
  const isDebounced = isLive(state) && debounceKeyIn(state.limits) !== undefined;
  const permits = statedKeyOf(view.id, state.limits?.turns) === undefined ? state.limits?.turns : undefined;
  return defined({
    now,
    job: { ...view, ...workOf(view, state) },
    debounceKey: permits?.find(({ limit }) => limit.endsWith(DEBOUNCE_SUFFIX))?.key,
    sharesDebounceKey: isDebounced ? sharesDebounceKey : undefined,
    dormantSchedule: hold === 'dormant' ? recurrenceOf(view.metadata)?.scheduleId : undefined,
    outageAt: state.outageSince,
    firstDueAt: isLive(state) ? state.firstDueAt : undefined,
    tenant: tenantOf(view.metadata),
    forkedFrom: forkedFromOf(view),
    expiresInMs: extrasOf(view.metadata)?.expiresInMs,
  });
}

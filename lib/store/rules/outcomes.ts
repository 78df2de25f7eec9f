/**
 * Decides how the outcome of an execution changes a job. The memory store and MongoDB call these rules. PostgreSQL
 * has the same rules as SQL in `exchange/settle.ts` and `exchange/settle-within.ts`, so change both together.
 */
import type { Settlement } from '../queue/exchange.js';
import { isRetriedWithCost } from './budgets.js';
import {
  dueAt,
  ended,
  type Execution,
  executionOf,
  type JobChange,
  type JobState,
  released,
  started,
  undoing,
} from './job-state.js';

/** The due time of a job that waits without a timer. */
export const NEVER_DUE = new Date('9999-01-01T00:00:00Z');

/**
 * Returns how an outcome changes a running job. The job's claim must still be held. Two tasks are left to the store:
 * deleting a job that succeeded with `drop`, and enqueuing the failure handler for a job that failed.
 *
 * @param firstTimer - The earliest time at which one of the job's sleeps or wait timeouts ends.
 */
export function afterOutcome(
  before: JobState,
  settlement: Settlement,
  now: Date,
  firstTimer?: Date,
): JobChange {
  const { outcome, steps, limits, ranMs, result, progress = before.progress } = settlement;
  if (limits) {
    // The handler was never called, so subtract the execution that the claim had counted.
    const executions = before.executions - (before.begunAt ? 1 : 0);
    const delayMs = executions === 0 ? (limits.delayMs ?? 0) : 0;
    const scheduledAt = new Date(before.scheduledAt.getTime() + delayMs);
    const state = { ...released(before), claimSeq: before.claimSeq + 1, executions, scheduledAt };
    return { state: { ...state, limits: limits.turns.length > 0 ? limits : undefined } };
  }
  const begunAt = ranMs === undefined ? undefined : new Date(now.getTime() - ranMs);
  const job = started({ ...before, progress }, begunAt);
  if (steps === 'waits') {
    const scheduledAt = job.woken ? now : (firstTimer ?? NEVER_DUE);
    const state = { ...released(job), scheduledAt, waits: true, woken: false, outageSince: undefined };
    const { carried } = settlement;
    const marks = {
      ...(isRetriedWithCost(job) && { waitedIn: job.executions }),
      ...(carried && { carried }),
    };
    const marked = job.limits && { limits: { ...job.limits, ...marks } };
    return { state: { ...state, ...marked }, execution: executionOf(job, 'waited', now) };
  }
  if (steps === 'canceled') return afterCancel(job, settlement, now);
  if (outcome === 'succeeded') {
    const state = { ...ended(job, outcome, now), result, error: undefined };
    return { state, execution: executionOf(job, outcome, now) };
  }
  return outcome === 'failed' ? afterFailure(job, settlement, now) : afterRequeue(job, settlement, now);
}

/** Handles `ctx.cancel`, and the end of the compensations of a canceled job. */
function afterCancel(job: JobState, { byHandler, error }: Settlement, now: Date): JobChange {
  const execution = byHandler ? executionOf(job, 'canceled', now, error) : executionOf(job, 'undone', now);
  if (byHandler && job.undo === 'owed')
    return { state: { ...undoing(job), error, waits: false }, execution, undoCause: '{"canceled":true}' };
  return { state: { ...ended(job, 'canceled', now), error }, execution };
}

function afterFailure(job: JobState, { steps, error: given = '' }: Settlement, now: Date): JobChange {
  const undo = steps === 'final' ? undefined : job.undo;
  const error = undo === 'begun' ? `undo failed: ${given}` : given;
  const execution = executionOf(job, 'failed', now, error);
  if (undo === 'owed')
    return {
      state: { ...undoing(job), error, waits: false },
      execution,
      undoCause: JSON.stringify({ error }),
    };
  return { state: { ...ended(job, 'failed', now), error, failures: job.failures + 1 }, execution };
}

/** Handles a retry, a snooze and a release, after which the job runs again. */
function afterRequeue(job: JobState, { outcome, error, delayMs, outage }: Settlement, now: Date): JobChange {
  // `outageSince` is when the job first found that a service is down. Releasing the job does not show that the service
  // is back, so keep that time.
  const outageSoFar = outage || outcome === 'released' ? job.outageSince : undefined;
  const state = {
    ...released(job),
    ...postponed(job, delayMs, now),
    failures: job.failures + (outcome === 'retried' ? 1 : 0),
    // The handler of a released job may still be running, so raise `claimSeq` to reject its later writes.
    claimSeq: job.claimSeq + (outcome === 'released' ? 1 : 0),
    error: outcome === 'retried' || outage ? error : job.error,
    outageSince: outageSoFar ?? (outage ? now : undefined),
    waits: false,
  };
  return { state, execution: job.begunAt && executionOf(job, outcome, now, error) };
}

/** Returns the due times of a job that runs again after `delayMs`. Without a delay, the job keeps its due time. */
export function postponed(
  job: JobState,
  delayMs: number | undefined,
  now: Date,
): Pick<JobState, 'scheduledAt' | 'firstDueAt'> {
  if (delayMs === undefined) return { scheduledAt: job.scheduledAt };
  return { scheduledAt: dueAt({ delayMs }, now), firstDueAt: job.firstDueAt ?? job.scheduledAt };
}

/**
 * True if the handler may have kept running after this execution was closed, so that a late outcome can be added to the
 * execution.
 */
export function acceptsLateOutcome({ outcome }: Execution): boolean {
  return ['crashed', 'released', 'canceled', 'retried', 'snoozed', 'failed', 'waited'].includes(outcome);
}

/** True if the execution was closed by its own worker's outcome, and not by a rescue or a cancel from outside. */
export function wasSettled({ outcome, error, beganAt }: Execution): boolean {
  return outcome !== 'crashed' && (outcome !== 'canceled' || error !== undefined) && beganAt !== undefined;
}

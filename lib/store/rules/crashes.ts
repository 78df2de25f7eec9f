/**
 * Decides what happens to a running job whose node has stopped. The memory and MongoDB stores call this rule during a rescue.
 * PostgreSQL has the same rule as SQL in `cluster/rescue.ts`, and the error texts here must match that SQL exactly.
 */
import type { DeadLetteredJob, RescueReport } from '../nodes/membership.js';
import { withTenant } from '../../jobs/values/job-extras.js';
import { ended, executionOf, type JobChange, type JobState, released, undoing } from './job-state.js';
import { postponed } from './outcomes.js';

const MAX_REDELIVERY_DELAY_MS = 60_000;

/**
 * Returns the change to a job after its node crashed. If the job has failed permanently, the store must also insert the
 * job for its failure handler.
 */
export function afterCrash(job: JobState, maxCrashRedeliveries: number, now: Date): JobChange {
  const stopped = `${job.node === undefined ? 'its bucket was deleted' : `node ${job.node} stopped`}; outcome unknown`;
  const fenced = { ...job, claimSeq: job.claimSeq + 1 };
  if (!job.begunAt) {
    // The node had claimed the job in advance and may not have started it, so no crash is counted. `executions` is
    // still increased, because a job that has run before is never claimed in advance again.
    const executions = job.executions + 1;
    const error = `${stopped}; it was claimed ahead and may have begun`;
    const execution = executionOf({ ...job, executions }, 'released', now, error);
    return { state: { ...released(fenced), executions }, execution };
  }
  const execution = executionOf(job, 'crashed', now, stopped);
  const crashes = job.crashes + 1;
  if (crashes <= maxCrashRedeliveries) {
    // After the first crash, the job keeps its due time. After the second it waits 1 s, and each further crash doubles
    // the delay.
    const delayMs = Math.min(MAX_REDELIVERY_DELAY_MS, 1_000 * 2 ** (crashes - 2));
    const due = postponed(job, crashes === 1 ? undefined : delayMs, now);
    return { state: { ...released(fenced), crashes, ...due, error: stopped, waits: false }, execution };
  }
  const overBudget = `${stopped}; crash ${crashes}, the budget is ${maxCrashRedeliveries} redeliveries`;
  const error = job.undo === 'begun' ? `undo failed: ${overBudget}` : overBudget;
  if (job.undo !== 'owed') return { state: { ...ended(fenced, 'failed', now), crashes, error }, execution };
  const undoCause = JSON.stringify({ error, crashed: true });
  return { state: { ...undoing(fenced), error }, execution, undoCause };
}

/** A job that a rescue has changed. */
export interface RescuedJob {
  readonly id: string;
  readonly name: string;
  readonly tenant?: string | undefined;
  readonly before: JobState;
  readonly change: JobChange;
}

/** Counts the rescued jobs for the report of a rescue. */
export function summarizeRescue(jobs: readonly RescuedJob[]): Omit<RescueReport, 'buckets'> {
  const counts = { recovered: 0, failed: 0, unstarted: 0 };
  const deadLettered: DeadLetteredJob[] = [];
  for (const { id, name, tenant, before, change } of jobs) {
    const { status, lane, error = '', executions, failures, crashes } = change.state;
    if (status === 'failed') counts.failed += 1;
    else if (before.begunAt) counts.recovered += 1;
    else counts.unstarted += 1;
    if (status !== 'failed' && !change.undoCause) continue;
    const claim = { id, name, lane, claimSeq: String(before.claimSeq), node: before.node ?? null };
    deadLettered.push({
      ...withTenant(claim, tenant),
      error,
      executions,
      failures,
      crashes,
      ...(change.undoCause && { undoing: true }),
    });
  }
  return withoutEmpty({ ...counts, deadLettered });
}

/** A report has the fields `unstarted` and `deadLettered` only if they are not empty. */
export function withoutEmpty<Report extends { unstarted: number; deadLettered: readonly DeadLetteredJob[] }>(
  report: Report,
) {
  const { unstarted, deadLettered, ...others } = report;
  return { ...others, ...(unstarted > 0 && { unstarted }), ...(deadLettered.length > 0 && { deadLettered }) };
}

/**
 * Decides which ended jobs a discard must keep. Both stores collect the facts and call this rule.
 */
import type { TerminalJobStatus } from '../../jobs/job-status.js';

/** Says who may still use a job that has ended. */
export interface JobUses {
  /** True if a job of this job's failure handler has not ended. */
  readonly hasLiveFailureJob: boolean;
  /** True if the job belongs to a batch that has not ended. */
  readonly isInOpenBatch: boolean;
  /** The state of the job that created this job's batch with `ctx.all`, if that parent can still run. */
  readonly batchParent: 'live' | 'failed' | undefined;
}

/**
 * True if the job must not be deleted yet.
 *
 * - A failure job has a copy of the payload, and may only be findable through the failed job.
 * - Whoever waits for a batch reads the results of its jobs afterwards.
 * - A failed parent reads those results again when it is redriven. Only a job that succeeded has a result.
 *
 * A store that deletes a failed job of a batch must count that job as canceled from then on. Otherwise the job would
 * count as succeeded when a redrive of another job reopens the batch.
 */
export function isStillNeeded(status: TerminalJobStatus, uses: JobUses): boolean {
  const { hasLiveFailureJob, isInOpenBatch, batchParent } = uses;
  if (hasLiveFailureJob || isInOpenBatch) return true;
  return batchParent === 'live' || (batchParent === 'failed' && status === 'succeeded');
}

/** An ended job, with the facts that decide whether a discard keeps it. */
export interface UsedJob extends JobUses {
  readonly id: string;
  readonly status: TerminalJobStatus;
  readonly parentId: string | undefined;
}

/**
 * Predicts which jobs stay if all of these are discarded together. A parent has a lower id than its children, and a
 * deleted parent no longer needs them.
 */
export function keptAmong(jobs: readonly UsedJob[]): string[] {
  const deleted = new Set<string | undefined>();
  const kept: string[] = [];
  for (const job of jobs.toSorted((one, other) => (one.id < other.id ? -1 : 1))) {
    const uses = deleted.has(job.parentId) ? { ...job, batchParent: undefined } : job;
    if (isStillNeeded(job.status, uses)) kept.push(job.id);
    else deleted.add(job.id);
  }
  return kept;
}

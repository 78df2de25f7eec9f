/** Turns an action such as cancel into a change of a job's document. Actions, schedules and inserts call this file. */
import type { ControlAction } from '../../../store/jobs/job-control.js';
import { afterAction, withRetriesAt } from '../../../store/rules/actions.js';
import { isFirstChild } from '../../../store/rules/interrupts.js';
import { dueAt } from '../../../store/rules/job-state.js';
import type { JobDocument, JobHead } from '../documents.js';
import { firstTimerOf } from '../steps/job-changes.js';
import { keptSeats } from '../limits/job-fields.js';
import type { JobRule } from './change-jobs.js';

/**
 * Returns the rule of an action. The cancel of a running job leaves a notice for the job's node in the same write.
 * For a reschedule, the job must have been read with its `branches`.
 */
export function ruleOf(action: ControlAction): JobRule {
  return (job: JobHead & Pick<JobDocument, 'branches'>, now) => {
    const startedAt = job.firstStepAt ?? (isFirstChild(job._id, job.parentId) ? now : undefined);
    const change = afterAction(job, action, now, startedAt, job.branches);
    const { node: nodeId, bucketId, claimSeq } = job;
    if (change && action.kind === 'reschedule') {
      const branches = job.firstTimer && job.branches && withRetriesAt(job.branches, dueAt(action, now));
      const fields = {
        ...(job.debounceKey !== undefined && { supersedableFrom: job.supersedableFrom ?? job.createdAt }),
        ...(branches && { branches, firstTimer: firstTimerOf(branches) }),
      };
      return { ...change, fields };
    }
    if (!change || nodeId === undefined || bucketId === undefined) return change;
    // A busy handler writes its job faster than another process can read and write it.
    const overtaking = { ...change, overtakesHandler: true };
    if (action.kind !== 'cancel') return overtaking;
    const notice = { nodeId, bucketId, claimSeq: String(claimSeq) };
    return { ...overtaking, fields: { notice, ...keptSeats(job, job.seats?.at(-1)?.graceMs, now) } };
  };
}

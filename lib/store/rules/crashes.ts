/** The rule for a running job whose node has stopped. PostgreSQL has it in `cluster/rescue.ts`. */
import { dueAt, ended, executionOf, type JobChange, type JobState, released, undoing } from './job-state.js';

const MAX_REDELIVERY_DELAY_MS = 60_000;

/** Decides what becomes of the job. The store then inserts the failure handler's job for one that has failed. */
export function afterCrash(job: JobState, maxCrashRedeliveries: number, now: Date): JobChange {
  const stopped = `${job.node === undefined ? 'its bucket was deleted' : `node ${job.node} stopped`}; outcome unknown`;
  const fenced = { ...job, claimSeq: job.claimSeq + 1 };
  if (!job.begunAt) {
    // A job that was claimed ahead counts no crash. It counts an execution, so that it is never claimed ahead again.
    const executions = job.executions + 1;
    const error = `${stopped}; it was claimed ahead and may have begun`;
    const execution = executionOf({ ...job, executions }, 'released', now, error);
    return { state: { ...released(fenced), executions }, execution };
  }
  const execution = executionOf(job, 'crashed', now, stopped);
  const crashes = job.crashes + 1;
  if (crashes <= maxCrashRedeliveries) {
    // The first redelivery keeps its place. Later ones wait for 1 s, doubling each time.
    const delayMs = Math.min(MAX_REDELIVERY_DELAY_MS, 1_000 * 2 ** (crashes - 2));
    const scheduledAt = crashes === 1 ? job.scheduledAt : dueAt({ delayMs }, now);
    return { state: { ...released(fenced), crashes, scheduledAt, error: stopped, waits: false }, execution };
  }
  const overBudget = `${stopped}; crash ${crashes}, the budget is ${maxCrashRedeliveries} redeliveries`;
  const error = job.undo === 'begun' ? `undo failed: ${overBudget}` : overBudget;
  if (job.undo !== 'owed') return { state: { ...ended(fenced, 'failed', now), crashes, error }, execution };
  const undoCause = JSON.stringify({ error, crashed: true });
  return { state: { ...undoing(fenced), error }, execution, undoCause };
}

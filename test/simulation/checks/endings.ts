/** Tells why a job has ended. The API shows the cause only in the job's error. */
import { type Ending, type JobHistory, type RecordedExecution } from '../history.js';

/** The error of a call quotes that of its child, which is not the cause of the parent's end. */
const failedWith = (cause: RegExp) => (ending: Ending) =>
  ending.status === 'failed' && cause.test((ending.error ?? '').replace(/JOB_FAILED[^]*/, ''));

export const isCrashEnding = failedWith(/crash \d+, the budget/);
export const isCutOff = failedWith(/TRANSACTION_CUT_OFF/);
export const isStoreFault = failedWith(/STORE_FAULT/);
export const isExpiry = failedWith(/JOB_EXPIRED/);
export const isTimeout = failedWith(/JOB_TIMEOUT/);
export const isUnknownOutcome = failedWith(/OUTCOME_UNKNOWN/);
export const isUndoFailure = failedWith(/undo failed|UNDO_FAILED/);

/** Returns each ending with the executions since the previous ending. A redrive begins a new life. */
export function livesOf({ endings }: JobHistory): [Ending, RecordedExecution[]][] {
  return endings.map((ending, index) => [
    ending,
    ending.executions.filter(({ claimSeq }) => claimSeq > (endings[index - 1]?.claimSeq ?? 0)),
  ]);
}

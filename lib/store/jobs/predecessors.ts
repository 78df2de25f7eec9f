/**
 * Finds out whether a job that `onConflict: 'interrupt'` has canceled still keeps its successor from starting. `ClaimGate` asks
 * for each claim of a successor, and `explain` asks too. The answer follows from the old job's status and executions, so
 * nothing has to notify the successor.
 */
import { isFailedUndo } from '../../errors/step-errors.js';
import type { ExecutionView } from './job-control.js';
import type { JobRecords } from './job-records.js';

/** A successor fails if the undo of its predecessor takes longer than this. */
export const MAX_UNDO_WAIT_MS = 3_600_000;

/** The canceled execution comes before those of the undo, and only matters until `permitGrace` has passed. */
const LAST_EXECUTIONS = 50;

export type PredecessorStore = Pick<JobRecords, 'get' | 'executions'>;

export interface PredecessorState {
  readonly stage: 'handler' | 'undo' | 'undo_failed';
  /** When the successor stops waiting for the handler. */
  readonly until?: Date;
}

/**
 * Returns undefined if the successor of the job `id` may start.
 *
 * @param nowMs - The time of the store's clock.
 */
export async function stateOfPredecessor(
  store: PredecessorStore,
  id: string,
  nowMs: number,
  permitGraceMs: number,
): Promise<PredecessorState | undefined> {
  const job = await store.get(id);
  if (!job) return undefined;
  if (job.undoing) return { stage: 'undo' };
  if (job.status === 'failed' && isFailedUndo(job.error ?? '')) return { stage: 'undo_failed' };
  const canceledAt = (await store.executions(id, LAST_EXECUTIONS)).findLast(mayStillRun)?.endedAt;
  const until = canceledAt && new Date(canceledAt.getTime() + permitGraceMs);
  return until && until.getTime() > nowMs ? { stage: 'handler', until } : undefined;
}

/** An execution that `ctx.cancel` has ended has an error. The late outcome of any other shows that its handler has ended. */
function mayStillRun({ outcome, error, lateOutcome }: ExecutionView): boolean {
  return outcome === 'canceled' && error === undefined && lateOutcome === undefined;
}

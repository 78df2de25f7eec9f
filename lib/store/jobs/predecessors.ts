/**
 * Finds out whether a job that `onConflict: 'interrupt'` has canceled still keeps its successor from starting. `ClaimGate` asks
 * for each claim of a successor, and `explain` asks too. The answer follows from the statuses, executions and steps of the old
 * job and of its children, so nothing has to notify the successor.
 */
import { isFailedUndo } from '../../errors/step-errors.js';
import { type BatchCounts, childId, MAX_BATCH_JOBS } from '../../jobs/definition/batches.js';
import type { StepInfo } from '../../jobs/definition/steps.js';
import { ABANDONED, type StepStore } from '../steps/step-store.js';
import type { ExecutionView, JobQuery, JobView } from './job-control.js';
import type { JobRecords } from './job-records.js';

/** A successor fails if the undo of its predecessor takes longer than this. */
export const MAX_UNDO_WAIT_MS = 3_600_000;

/** An execution only matters until `permitGrace` has passed since its end. */
const LAST_EXECUTIONS = 50;

/** One check reads the executions and steps of at most this many children, at all depths together. */
const MAX_CHILDREN = 100;

export interface PredecessorStore {
  readonly jobs: Pick<JobRecords, 'get' | 'executions' | 'find'>;
  readonly steps: Pick<StepStore, 'steps' | 'batch'>;
}

export interface PredecessorState {
  /** The interrupted job, or the child of that job which the successor waits for. */
  readonly jobId: string;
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
  const job = await store.jobs.get(id);
  return job && (await new WorkCheck(store, nowMs, permitGraceMs).stateOf(job, true));
}

/** One check of a job and its descendants. */
class WorkCheck {
  #childrenLeft = MAX_CHILDREN;

  constructor(
    private readonly store: PredecessorStore,
    private readonly nowMs: number,
    private readonly permitGraceMs: number,
  ) {}

  /** @param countsUndo - False for a child whose end its parent has received. The parent has then dealt with a failed undo. */
  async stateOf(job: JobView, countsUndo: boolean): Promise<PredecessorState | undefined> {
    const undo = countsUndo ? undoOf(job) : undefined;
    if (undo) return undo;
    const [executions, steps] = await Promise.all([
      this.store.jobs.executions(job.id, LAST_EXECUTIONS),
      this.store.steps.steps(job.id, 0),
    ]);
    const endedAt = executions.findLast((execution) => mayStillRun(execution, steps))?.endedAt;
    const until = this.#graceEndOf(endedAt);
    const batches = steps.filter((step) => this.#mayHaveWork(step));
    const states = await Promise.all(batches.map((batch) => this.#stateOfBatch(batch, countsUndo)));
    return mostSerious([until && { jobId: job.id, stage: 'handler', until }, ...states]);
  }

  /** An undo leaves the records of the batches open that it has stopped. */
  #mayHaveWork({ kind, state, value, copied, endedAt }: StepInfo): boolean {
    if (kind !== 'batch' || copied) return false;
    const { failed = 0, canceled = 0 } = value as Partial<BatchCounts>;
    return state === 'open' || (failed + canceled > 0 && this.#graceEndOf(endedAt) !== undefined);
  }

  async #stateOfBatch(batch: StepInfo, countsUndo: boolean): Promise<PredecessorState | undefined> {
    const countsOwnUndo = countsUndo && batch.state === 'open';
    const children = await this.#childrenOf((batch.value as { batchId: string }).batchId);
    const undo = countsOwnUndo ? mostSerious(children.map(undoOf)) : undefined;
    if (undo) return undo;
    const started = children.filter(({ executions }) => executions > 0).slice(0, this.#childrenLeft);
    this.#childrenLeft -= started.length;
    return mostSerious(await Promise.all(started.map((child) => this.stateOf(child, countsOwnUndo))));
  }

  /** Lists a bounded number of the children that have not succeeded. The canceled ones come first, and the earliest of those. */
  async #childrenOf(batchId: string): Promise<JobView[]> {
    const { jobs, steps } = this.store;
    const find = async (statuses: JobQuery['statuses'], limit: number, before?: string) =>
      (await jobs.find({ batchId, statuses }, { limit, ...(before && { before }) })).jobs.toReversed();
    // A batch has no counts while one of its children is redriven.
    const { succeeded = 0, failed = 1, canceled = 1 } = (await steps.batch(batchId))?.counts ?? {};
    // Children start in the order of their ids, so those that were running directly follow those that had ended.
    const lastIndex = succeeded + failed + MAX_CHILDREN;
    const before = lastIndex < MAX_BATCH_JOBS ? childId(batchId, lastIndex) : undefined;
    const [stopped, others] = await Promise.all([
      canceled > 0 ? find(['canceled'], 2 * MAX_CHILDREN, before) : [],
      failed > 0 ? find(['failed', 'pending', 'running', 'waiting', 'paused'], MAX_CHILDREN) : [],
    ]);
    return [...stopped, ...others];
  }

  /** Returns undefined if `permitGrace` has already passed since this time. */
  #graceEndOf(time: Date | undefined): Date | undefined {
    const untilMs = (time?.getTime() ?? -Infinity) + this.permitGraceMs;
    return untilMs > this.nowMs ? new Date(untilMs) : undefined;
  }
}

function undoOf({ id: jobId, undoing, status, error = '' }: JobView): PredecessorState | undefined {
  if (undoing) return { jobId, stage: 'undo' };
  return status === 'failed' && isFailedUndo(error) ? { jobId, stage: 'undo_failed' } : undefined;
}

function mostSerious(states: readonly (PredecessorState | undefined)[]): PredecessorState | undefined {
  const at = (stage: PredecessorState['stage']) => states.find((state) => state?.stage === stage);
  return at('undo_failed') ?? at('undo') ?? at('handler');
}

/**
 * True if the execution was closed by a cancel or a timeout, or has left a step behind. A late outcome shows that this code has
 * ended. An execution that `ctx.cancel` has ended has an error.
 */
function mayStillRun(
  { claimSeq, outcome, error, lateOutcome }: ExecutionView,
  steps: readonly StepInfo[],
): boolean {
  if (lateOutcome !== undefined || outcome === 'undone') return false;
  const isCut = error === undefined ? outcome === 'canceled' : /^(?:\S+ )?JOB_TIMEOUT: /.test(error);
  return isCut || steps.some(({ name }) => name === ABANDONED + claimSeq);
}

/**
 * Declares how an `Execution` and its runner work together. A runner surrounds the handler with what a feature needs:
 * `TransactionalRunner` with a transaction, and `OrdinaryRunner` with the job's steps, if it has any. A runner only says
 * how the run has ended. It leaves the recording to the execution, unless its own transaction has committed the outcome.
 */
import type { Settlement } from '../../store/queue/exchange.js';
import type { JobSteps } from '../steps/job-steps.js';
import type { HandlerEnd } from '../steps/replay.js';
import type { AbandonedSteps } from './abandoned-steps.js';

/** The stages of an execution that its runner starts, in this order. A runner that cannot call the handler skips to `finish`. */
export interface Stages {
  startTimeout(): void;
  callHandler(): Promise<unknown>;
  /** A runner calls this only if the timeout must stop before the run ends, such as during a commit. */
  stopTimeout(): void;
  finish(end: RunEnd): void;
}

/** How a run has ended. An end with neither `handler` nor `settlement` records nothing. */
export interface RunEnd {
  /** The handler's result or error. It becomes the settlement, or a late outcome if the execution is no longer open. */
  readonly handler?: HandlerEnd | undefined;
  /** Makes the settlement, if something other than the handler decides it. This is called only while the execution is open. */
  readonly settlement?: (() => Settlement) | undefined;
  /** The late outcome of an aborted execution whose handler has no end of its own. */
  readonly lateIfCut?: HandlerEnd | undefined;
  /** True if the settlement may use a retry. */
  readonly isFailure?: boolean;
}

/**
 * Says whether the handler's own transaction has recorded the job's outcome.
 *
 * - `none`: the transaction has not recorded an outcome.
 * - `pending`: the commit may be in flight. Only the database knows the result, so no other code may settle or
 *   release the claim.
 * - `done`: the outcome is committed.
 */
export type CommitState = 'none' | 'pending' | 'done';

export interface Runner {
  /** Undefined until the handler calls its first step. For a job that has step records, this is set from the start. */
  readonly steps?: JobSteps | undefined;
  /** Undefined until a step has timed out. */
  readonly abandoned?: AbandonedSteps | undefined;
  /** Undefined if the handler has no transaction. */
  readonly commit?: CommitState;
  /** Takes the execution through its stages. Calls `finish` exactly once. */
  run(): void;
  /** Says that the job's pins were stored after the run has started. Throws if the handler must then not be called. */
  jobWasChanged?(): void;
  /** Calls the handler's method through `invoke`. */
  enclose(invoke: () => unknown): Promise<unknown>;
  /**
   * Returns the job's steps, for a call such as `ctx.step`.
   * @throws with the code `STEPS_UNSUPPORTED` if this job cannot have steps.
   */
  stepsFor(method: string): JobSteps;
  /** Implements `ctx.continue`. The promise never settles. */
  continueAs(payload: unknown): Promise<never>;
  /** Returns the settlement for a timeout, or a promise if the database must answer first. The promise never rejects. */
  settlementOfTimeout(timeout: Error): Settlement | Promise<Settlement | undefined>;
  /** Stops the work that surrounds the handler, although the handler may still run. */
  abort(reason: Error): void;
}

export function endOfHandler(handler: HandlerEnd): RunEnd {
  return { handler, isFailure: 'error' in handler };
}

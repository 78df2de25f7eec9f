/** Declares the error that a handler throws to fail at once, and the reason with which its signal is aborted. */
import { RatchetError } from './ratchet-error.js';
import { showValue } from './wording.js';

/**
 * The reason why `ctx.signal` was aborted.
 * - `timeout`: the execution, or the attempt of a step, ran longer than its timeout.
 * - `canceled`: the job was canceled.
 * - `shutdown`: the node is shutting down, and has released the job.
 * - `lost`: the execution no longer owns the job, and another node may be running it.
 */
export type AbortKind = 'timeout' | 'canceled' | 'shutdown' | 'lost';

/**
 * A handler throws `UnrecoverableError` when a retry cannot help. The job goes to the dead letter at once.
 *
 * A subclass, or any error with `code: 'UNRECOVERABLE'`, has the same effect.
 *
 * @example
 * throw new UnrecoverableError('the account is closed', { cause: error });
 */
export class UnrecoverableError extends RatchetError {
  override readonly code = 'UNRECOVERABLE';
}

const ABORT_EXPLANATIONS: Record<AbortKind, string> = {
  timeout: 'it ran longer than its timeout',
  canceled: 'the job was canceled',
  shutdown: 'the node is shutting down and has released the job',
  lost: 'this execution no longer owns the job, and another node may be running it',
};

/**
 * `ctx.signal` was aborted. Let the error end the handler.
 *
 * This error is the `reason` of the signal. Calls that were given the signal, such as `fetch`, reject with this error.
 * Its `name` is `AbortError`.
 */
export class RatchetAbort extends RatchetError {
  override readonly code = 'JOB_ABORTED';

  constructor(
    readonly reason: AbortKind,
    readonly jobName: string,
    readonly jobId: string,
    /** Names the step if only one attempt of that step was aborted. */
    step?: string,
  ) {
    super(
      `JOB_ABORTED: ${step === undefined ? 'Job' : `Step ${showValue(step)} of job`} ${showValue(jobName)} (${jobId}) was aborted, ` +
        `because ${ABORT_EXPLANATIONS[reason]}. The outcome of this ${step === undefined ? 'execution' : 'attempt'} will be ignored.`,
    );
    // Libraries recognize an abort by the name `AbortError`, which Node.js uses for its own abort errors.
    this.name = 'AbortError';
  }
}

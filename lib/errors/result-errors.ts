/**
 * Declares the errors with which `result()` rejects if the job has failed or was canceled.
 *
 * The messages of `JobFailedError` and `JobCanceledError` must keep starting with `CODE: name: job id `. The code that
 * hides sensitive data in errors relies on that form to find the job's name (see secret-text.ts and
 * admin/operator/redaction.ts).
 */
import { RatchetError } from './ratchet-error.js';
import { failedStepPrefix } from './step-errors.js';
import { failureIn } from './stored-error.js';
import { counted, showValue } from './wording.js';

/** The details of a job that failed permanently, as stored in the dead letter. */
export interface JobFailureFacts {
  readonly jobId: string;
  readonly jobName: string;
  /** The last error of the job as a string, including the stack. */
  readonly error: string;
  /** The number of executions that were started, including those that failed or crashed. */
  readonly executions: number;
  /** The number of executions in which the handler threw or timed out. */
  readonly failures: number;
  /** The number of executions during which the process died. */
  readonly crashes: number;
}

/**
 * The job failed permanently, and is in the dead letter. The properties `failure` and `error` describe the failure.
 *
 * `handle.result()` and `ctx.call` reject with this error, and an `@OnJobFailure` method receives it.
 */
export class JobFailedError extends RatchetError {
  override readonly code = 'JOB_FAILED';
  readonly jobId: string;
  readonly jobName: string;
  /** The last error of the job as a string, including the stack. */
  readonly error: string;
  /**
   * The parts of `error` that you can compare. If a step has failed the job, they describe that step's own error.
   *
   * - If the job has failed in a `ctx.call` of its own, the code is `JOB_FAILED`. After a failed undo, it is `UNDO_FAILED`.
   * - A code is always a string. An error without a code, whose message starts like `CARD_DECLINED: `, gets that word as its
   *   code.
   */
  readonly failure: { readonly name: string; readonly message: string; readonly code?: string };
  /** The number of executions that were started, including those that failed or crashed. */
  readonly executions: number;
  /** The number of executions in which the handler threw or timed out. */
  readonly failures: number;
  /** The number of executions during which the process died. */
  readonly crashes: number;
  /** The name that was passed to `ctx.call`, if the job is the child of such a call. */
  declare readonly step?: string;

  constructor(facts: JobFailureFacts, step?: string) {
    const { jobId, jobName, error, executions, failures, crashes } = facts;
    const [line = ''] = error.split('\n', 1);
    super(
      `JOB_FAILED: ${jobName}: job ${jobId} failed permanently after ${counted(executions, 'execution')} ` +
        `(${counted(failures, 'failure')}, ${counted(crashes, 'crash', 'crashes')}): ` +
        `${failedStepPrefix(error)}${showValue(line, 500)}. ` +
        'The job is in the dead letter. ' +
        (step === undefined
          ? 'Call redrive(id) to run it again.'
          : `To run it again, redrive the job that has made ctx.call(${showValue(step)}).`),
      { cause: error },
    );
    this.jobId = jobId;
    this.jobName = jobName;
    this.error = error;
    this.failure = failureIn(error);
    this.executions = executions;
    this.failures = failures;
    this.crashes = crashes;
    if (step !== undefined) this.step = step;
  }
}

/** The awaited job was canceled. */
export class JobCanceledError extends RatchetError {
  override readonly code = 'JOB_CANCELED';
  /** The name that was passed to `ctx.call`, if the job is the child of such a call. */
  declare readonly step?: string;

  constructor(
    readonly jobId: string,
    readonly jobName: string,
    /** The reason that the handler passed to `ctx.cancel`, or `superseded by <id>` if a later job has replaced this job. `undefined` if the job was canceled from outside. */
    readonly reason?: string | undefined,
    step?: string,
  ) {
    super(
      `JOB_CANCELED: ${jobName}: job ${jobId} was canceled, so it has no result.` +
        (reason === undefined ? '' : ` The reason: ${showValue(reason, 500)}`),
    );
    if (step !== undefined) this.step = step;
  }
}

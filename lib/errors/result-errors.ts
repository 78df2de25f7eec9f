/**
 * The errors that can occur while waiting for the result of a job. Most are thrown by lib/client/results.
 *
 * The messages of `JobFailedError` and `JobCanceledError` must keep starting with `CODE: name: job id `. The code that
 * hides sensitive data in errors relies on that form to find the job's name (see support/logging/redact-error.ts and
 * admin/operator/redaction.ts).
 */
import { RatchetError } from './ratchet-error.js';
import { failedStepPrefix } from './step-errors.js';
import { counted, showValue, wrongValue } from './wording.js';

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
 * The job failed permanently, and is in the dead letter. The property `error` describes the failure.
 *
 * `handle.result()` rejects with this error, and an `@OnJobFailure` method receives it.
 */
export class JobFailedError extends RatchetError {
  override readonly code = 'JOB_FAILED';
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

  constructor(facts: JobFailureFacts) {
    const { jobId, jobName, error, executions, failures, crashes } = facts;
    const [line = ''] = error.split('\n', 1);
    super(
      `JOB_FAILED: ${jobName}: job ${jobId} failed permanently after ${counted(executions, 'execution')} ` +
        `(${counted(failures, 'failure')}, ${counted(crashes, 'crash', 'crashes')}): ` +
        `${failedStepPrefix(error)}${showValue(line, 500)}. ` +
        'The job is in the dead letter. Call redrive(id) to run it again.',
      { cause: error },
    );
    this.jobId = jobId;
    this.jobName = jobName;
    this.error = error;
    this.executions = executions;
    this.failures = failures;
    this.crashes = crashes;
  }
}

/**
 * The job succeeded, but its result was too large or unreadable. `get()` shows `{ ratchet, reason }` in place of the
 * result.
 *
 * The job will not run again.
 */
export class ResultNotKeptError extends RatchetError {
  override readonly code = 'RESULT_NOT_KEPT';

  constructor(
    readonly jobId: string,
    readonly jobName: string,
    /** The reason why the result was not stored, such as `larger than 256000 bytes`. */
    readonly reason: string,
  ) {
    super(
      `RESULT_NOT_KEPT: Job ${showValue(jobName, 200)} (${jobId}) succeeded, but its result was not kept: ` +
        `${showValue(reason)}. The job will not run again. For future jobs, raise limits.resultBytes, ` +
        'or store the result elsewhere and return a reference to it.',
    );
  }
}

/** The awaited job was canceled. */
export class JobCanceledError extends RatchetError {
  override readonly code = 'JOB_CANCELED';

  constructor(
    readonly jobId: string,
    readonly jobName: string,
    /** The reason that the handler passed to `ctx.cancel`, or `superseded by <id>` for a debounced job. `undefined` if the job was canceled from outside. */
    readonly reason?: string | undefined,
  ) {
    super(
      `JOB_CANCELED: ${jobName}: job ${jobId} was canceled, so it has no result.` +
        (reason === undefined ? '' : ` The reason: ${showValue(reason, 500)}`),
    );
  }
}

/**
 * The job did not end within the `timeout` of `result()`, and continues. With encryption, the job may also have ended
 * while its key is missing.
 */
export class ResultTimeoutError extends RatchetError {
  override readonly code = 'RESULT_TIMEOUT';

  constructor(
    readonly jobId: string,
    readonly timeoutMs: number,
    /** Set if the job has ended, but the key that decrypts its outcome is unavailable. Becomes the `cause`. */
    keyError?: Error,
  ) {
    super(
      keyError
        ? `RESULT_TIMEOUT: Job ${jobId} has ended, but its outcome could not be decrypted within ${timeoutMs} ms. ` +
            `Await result() again when the key is back. The error was: ${keyError.message}`
        : `RESULT_TIMEOUT: Job ${jobId} did not end within ${timeoutMs} ms. The job itself is not affected. ` +
            'Await result() again, or call get(id) to see its status.',
      keyError && { cause: keyError },
    );
  }
}

/** An option of `result()` or `watch()` is invalid. */
export class InvalidResultOptionError extends RatchetError {
  override readonly code = 'INVALID_RESULT_OPTION';

  constructor(
    readonly option: string,
    readonly value: unknown,
    /**
     * The part of the message that says which values are valid (such as "a string") or which rule was broken (such as
     * "cannot be combined with …").
     */
    readonly allowed: string,
    options?: { cause?: unknown; call?: 'result' | 'watch' },
  ) {
    super(
      `INVALID_RESULT_OPTION: ${options?.call ?? 'result'}: ${option} ${wrongValue(value, allowed)}`,
      options,
    );
  }
}

/**
 * The job id is not a UUID. Pass an id such as `handle.id`.
 *
 * No job was read or changed.
 */
export class InvalidJobIdError extends RatchetError {
  override readonly code = 'INVALID_JOB_ID';

  constructor(
    /** The method that was called, such as `handle` or `cancel`. */
    readonly call: string,
    readonly value: unknown,
  ) {
    super(
      `INVALID_JOB_ID: ${call}: The job id ` +
        wrongValue(value, 'a UUID. Pass handle.id, or the id of a job that find() returned.'),
    );
  }
}

/**
 * `result()` found that the job has a different definition than the one passed to `enqueue` or `handle`. Check whether
 * two definitions use the same idempotency key or business key.
 */
export class ResultOfOtherJobError extends RatchetError {
  override readonly code = 'RESULT_OF_OTHER_JOB';

  constructor(
    readonly jobId: string,
    /** The actual name of the job. */
    readonly jobName: string,
    /** The name of the definition that the handle was created with. */
    readonly expectedName: string,
  ) {
    super(
      `RESULT_OF_OTHER_JOB: Job ${jobId} is a ${showValue(jobName, 200)} job, but the handle was created for ` +
        `${showValue(expectedName, 200)}. Call handle(definition, id) with the job's own definition, ` +
        'or call handle(id) without a definition.',
    );
  }
}

/** A handler awaited the result of its own job, and would have waited forever. */
export class ResultOfItselfError extends RatchetError {
  override readonly code = 'RESULT_OF_ITSELF';

  constructor(
    readonly jobId: string,
    readonly jobName: string,
  ) {
    super(
      `RESULT_OF_ITSELF: Job ${showValue(jobName, 200)} (${jobId}) awaits its own result. It would wait forever, ` +
        'because the result only exists after the handler returns. Await another job, or return the value.',
    );
  }
}

/**
 * A transactional handler awaited a job that it had enqueued or canceled in its own transaction. That job can only end
 * after the commit.
 */
export class ResultOfUncommittedError extends RatchetError {
  override readonly code = 'RESULT_OF_UNCOMMITTED';

  constructor(
    /** The id of the awaited job. */
    readonly jobId: string,
    /** The name of the job whose handler is waiting. */
    readonly jobName: string,
  ) {
    super(
      `RESULT_OF_UNCOMMITTED: Job ${showValue(jobName, 200)} awaits job ${jobId}, which it enqueued in its own ` +
        'transaction. That job can only run after the commit. Return from the handler and await the result ' +
        'elsewhere, or enqueue the job outside the transaction with transaction: false. The same applies to a cancel.',
    );
  }
}

/** The application closed, or its `drainTimeout` passed, while `result()` was waiting. The job or batch itself is not affected. */
export class ResultAbandonedError extends RatchetError {
  override readonly code = 'RESULT_ABANDONED';

  /** @param jobId - The id of the job, or of the batch. */
  constructor(
    readonly jobId: string,
    kind: 'job' | 'batch' = 'job',
  ) {
    super(
      `RESULT_ABANDONED: The application closed before the result of ${kind} ${jobId} was known. ` +
        `The ${kind} itself is not affected. To get the result, await ` +
        `${kind === 'job' ? 'handle' : 'batch'}(id).result() in another process.`,
    );
  }
}

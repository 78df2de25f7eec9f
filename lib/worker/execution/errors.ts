/** The errors that fail an attempt before its handler is called. Apps recognize these errors by their codes. */
import { RatchetError } from '../../errors/ratchet-error.js';
import { showValue } from '../../errors/wording.js';

/** The job did not start within its `expiresIn`. The job is not retried. See docs/enqueueing.md#expiry. */
export class JobExpiredError extends RatchetError {
  override readonly code = 'JOB_EXPIRED';

  /** @param lastError - The first line of the error of the job's last attempt, if there was one. */
  constructor(jobName: string, expiresIn: string, lastError: string | undefined) {
    super(
      `JOB_EXPIRED: Job ${showValue(jobName)} has expired, because it was first due more than ${expiresIn} ago. ` +
        'To run the job anyway, redrive it. To give such jobs more time, raise expiresIn.',
      lastError === undefined ? undefined : { cause: lastError },
    );
  }
}

/** The module option `context.run` ended without calling `next`. Make it return `next()`. */
export class ContextRunError extends RatchetError {
  override readonly code = 'CONTEXT_RUN_FAILED';

  constructor(jobName: string) {
    super(
      `CONTEXT_RUN_FAILED: Job ${showValue(jobName)} did not run, because the option context.run ended without ` +
        'calling next. Call next and return its promise, as in (saved, ctx, next) => storage.run(saved, next).',
    );
  }
}

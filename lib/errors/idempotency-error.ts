/** The error for an idempotency key of another job name. The class is not exported, so users compare the code. */
import { RatchetError } from './ratchet-error.js';
import { showValue } from './wording.js';

/**
 * The idempotency key was used for another job name (`error.holderName`). Start each key with a prefix for its job. See
 * docs/enqueueing.md#keys.
 */
export class IdempotencyKeyHeldError extends RatchetError {
  readonly code = 'IDEMPOTENCY_KEY_HELD';

  constructor(
    readonly jobName: string,
    readonly idempotencyKey: string,
    /** The id of the job that the key refers to. */
    readonly holder: string,
    readonly holderName: string,
  ) {
    super(
      `IDEMPOTENCY_KEY_HELD: Job ${showValue(jobName, 200)} does not run, because its idempotencyKey ` +
        `${showValue(idempotencyKey, 200)} was already used for ${showValue(holderName, 200)} (job ${holder}). All job names ` +
        `share one set of keys, so start the key with a prefix, as in ${showValue(`${jobName}:${idempotencyKey}`, 200)}.`,
    );
  }
}

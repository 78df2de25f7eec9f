/**
 * The errors of encryption, thrown by lib/encryption. The package does not export the classes, so users recognize the
 * errors by their codes. No message may contain a key.
 */
import { describeError } from './describe-error.js';
import { RatchetError } from './ratchet-error.js';

/**
 * The process lacks your key, or cannot use the KMS. An enqueue is rejected, and a job is delayed without using a
 * retry. See docs/operations.md#key_unavailable.
 */
export class KeyUnavailableError extends RatchetError {
  readonly code = 'ENCRYPTION_KEY_UNAVAILABLE';
  override readonly retryable = true;
}

/**
 * An encrypted value was changed in the database, or copied from another place. The job goes to the dead letter.
 * Restore the value from a backup and redrive the job, or discard the job.
 */
export class DecryptionFailedError extends RatchetError {
  readonly code = 'DECRYPTION_FAILED';

  /** @param what - The kind of value, such as `payload`. */
  constructor(what: string) {
    super(
      `The stored ${what} cannot be decrypted, because it was changed in the database or copied from another place. ` +
        'Restore the value from a backup and redrive the job, or discard the job.',
    );
  }
}

/**
 * Encryption has not started, or a data key could not be wrapped or unwrapped. Keep the old key, fix the cause that the
 * message names, and rotate again. See docs/command-line.md#encryption.
 */
export class KeyRotationError extends RatchetError {
  readonly code = 'KEY_ROTATION_FAILED';
}

export function isKeyUnavailable(error: unknown): boolean {
  return describeError(error).code === 'ENCRYPTION_KEY_UNAVAILABLE';
}

export function isDecryptionFailure(error: unknown): boolean {
  return describeError(error).code === 'DECRYPTION_FAILED';
}

/**
 * The errors of encryption, thrown by lib/encryption. The package does not export the classes, so users recognize the
 * errors by their codes. No message may contain a key.
 */
import { describeError } from './describe-error.js';
import { RatchetError } from './ratchet-error.js';

/** A data key cannot be used right now, because the app's key is missing or the KMS does not answer. */
export class KeyUnavailableError extends RatchetError {
  readonly code = 'ENCRYPTION_KEY_UNAVAILABLE';
  override readonly retryable = true;
}

/** An encrypted value is not the one that Ratchet stored. */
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

export class KeyRotationError extends RatchetError {
  readonly code = 'KEY_ROTATION_FAILED';
}

export function isKeyUnavailable(error: unknown): boolean {
  return codeOf(error) === 'ENCRYPTION_KEY_UNAVAILABLE';
}

export function isDecryptionFailure(error: unknown): boolean {
  return codeOf(error) === 'DECRYPTION_FAILED';
}

function codeOf(error: unknown): string | undefined {
  return describeError(error).code;
}

/** Recognizes the two errors of encryption that decide what happens to a job. */
import { describeError } from './describe-error.js';

export function isKeyUnavailable(error: unknown): boolean {
  return describeError(error).code === 'ENCRYPTION_KEY_UNAVAILABLE';
}

export function isDecryptionFailure(error: unknown): boolean {
  return describeError(error).code === 'DECRYPTION_FAILED';
}

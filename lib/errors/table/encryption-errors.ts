/** The errors of encryption. No message may contain a key. row.ts explains the format. */
import type { ErrorTable, WithCause } from './row.js';

export const ENCRYPTION_ERRORS = {
  /**
   * The process lacks your key, or cannot use the KMS. An enqueue is rejected, and a job is delayed without using a
   * retry. See docs/operations.md#key_unavailable.
   */
  ENCRYPTION_KEY_UNAVAILABLE: {
    name: 'KeyUnavailableError',
    retryable: true,
    isVerbatim: true,
    describe: (text: string, options?: WithCause) => ({ text, options }),
  },
  /**
   * An encrypted value was changed in the database, or copied from another place. The job goes to the dead letter.
   * Restore the value from a backup and redrive the job, or discard the job.
   */
  DECRYPTION_FAILED: {
    name: 'DecryptionFailedError',
    isVerbatim: true,
    describe: (
      /** The kind of value, such as `payload`. */
      what: string,
    ) =>
      `The stored ${what} cannot be decrypted, because it was changed in the database or copied from another place. ` +
      'Restore the value from a backup and redrive the job, or discard the job.',
  },
  /**
   * Encryption has not started, or a data key could not be wrapped or unwrapped. Keep the old key, fix the cause that
   * the message names, and rotate again. See docs/security.md#rotating-a-key.
   */
  KEY_ROTATION_FAILED: {
    name: 'KeyRotationError',
    isVerbatim: true,
    describe: (text: string, options?: WithCause) => ({ text, options }),
  },
} satisfies ErrorTable;

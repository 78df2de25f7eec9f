/** The errors of the spool, thrown by lib/client/spool. The classes are not exported, so users compare the codes. */
import { RatchetError } from './ratchet-error.js';

/**
 * The database is unavailable, and this kind of job cannot go to the spool. Enqueue it again later. See docs/spool.md.
 */
export class NotSpooledError extends RatchetError {
  readonly code = 'ENQUEUE_NOT_SPOOLED';
  override readonly retryable = true;
}

/**
 * Neither the database nor the spool has confirmed the enqueue. With an `idempotencyKey`, you can safely repeat the
 * call.
 */
export class SpoolUnavailableError extends RatchetError {
  readonly code = 'SPOOL_UNAVAILABLE';
  override readonly retryable = true;
}

/**
 * `restore` got something other than an entry of the spool, or the entry was changed. Pass exactly what `put` received.
 */
export class InvalidEntryError extends RatchetError {
  readonly code = 'SPOOL_ENTRY_INVALID';
}

/**
 * The database rejects a job of the entry, or the entry belongs to another instance. Fix the cause in the message, and
 * restore the entry again.
 */
export class EntryRefusedError extends RatchetError {
  readonly code = 'SPOOL_ENTRY_REFUSED';
}

/** A newer release wrote the entry. Keep the entry, and upgrade the process that restores it. */
export class EntryTooNewError extends RatchetError {
  readonly code = 'SPOOL_ENTRY_TOO_NEW';
  override readonly retryable = true;
}

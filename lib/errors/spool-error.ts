/** The errors of the spool, thrown by lib/client/spool. The classes are not exported, so users compare the codes. */
import { RatchetError } from './ratchet-error.js';

export class NotSpooledError extends RatchetError {
  readonly code = 'ENQUEUE_NOT_SPOOLED';
  override readonly retryable = true;
}

export class SpoolUnavailableError extends RatchetError {
  readonly code = 'SPOOL_UNAVAILABLE';
  override readonly retryable = true;
}

export class InvalidEntryError extends RatchetError {
  readonly code = 'SPOOL_ENTRY_INVALID';
}

export class EntryRefusedError extends RatchetError {
  readonly code = 'SPOOL_ENTRY_REFUSED';
}

export class EntryTooNewError extends RatchetError {
  readonly code = 'SPOOL_ENTRY_TOO_NEW';
  override readonly retryable = true;
}

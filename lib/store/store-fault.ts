/** The error of every store, and the questions that callers ask of it. */
import { RatchetError } from '../errors/ratchet-error.js';
import { meaningOfSqlState } from './sql-states.js';

/**
 * What a failed statement means for the caller. Each store classifies the errors of its own driver.
 */
export type StoreFaultKind =
  /** Rolled back for certain and worth trying at once: deadlock, serialization failure. */
  | 'rolled_back'
  /** The reply was lost: the statement may or may not have committed. Reconcile before going on. */
  | 'unknown'
  /** Nothing was sent, or nothing done, and it may go later: no connection, starting up, read-only, too many connections, lock timeout. */
  | 'unavailable'
  /** The day's partition does not exist: make it, send again. */
  | 'missing_partition'
  /** A row of the statement is bad: split. */
  | 'bad_row'
  /** Anything else: a bug, a missing grant, a dropped table. */
  | 'fatal';

/** What a store may know beyond the kind of a fault. */
export type StoreFaultReason =
  /** Another session has held a lock for longer than the request was to wait. */
  | 'locked'
  /** Something that the request needs is in use, or is not ready. */
  | 'in_use'
  | 'timed_out'
  | 'read_only'
  /** The server lacks disk, memory or connections. */
  | 'out_of_resources'
  /** The server has crashed, or its storage has failed. */
  | 'server_failure'
  /** An earlier error has ended the app's transaction. */
  | 'aborted';

/** Rejected by every method of a store whose statement failed. The engine decides by {@link StoreError.kind}. */
export class StoreError extends RatchetError {
  readonly code = 'STORE_FAULT';
  override readonly retryable: boolean;
  /**
   * The server itself said no and the session went on: nothing was changed, whatever the code suggests. `set_up`: for want of a
   * grant, a table or a schema; `row`: for what may be one of its rows.
   */
  declare readonly refused?: 'row' | 'set_up';
  declare readonly reason?: StoreFaultReason;

  constructor(
    readonly kind: StoreFaultKind,
    message: string,
    /** The code of the database or the socket. A SQLSTATE can take the place of `reason`. */
    readonly sourceCode: string | undefined,
    options?: {
      cause?: unknown;
      refused?: 'row' | 'set_up' | undefined;
      reason?: StoreFaultReason | undefined;
    },
  ) {
    super(message, options);
    if (options?.refused) this.refused = options.refused;
    if (options?.reason) this.reason = options.reason;
    this.retryable = kind === 'rolled_back' || kind === 'unavailable' || kind === 'missing_partition';
  }
}

/** Reads the kind of an error by its shape, not by its class (a second copy of the package, another realm). Others are `fatal`. */
export function faultKindOf(error: unknown): StoreFaultKind {
  if (typeof error !== 'object' || error === null) return 'fatal';
  const { code, kind } = error as { code?: unknown; kind?: unknown };
  return code === 'STORE_FAULT' ? (kind as StoreFaultKind) : 'fatal';
}

export function faultReasonOf(error: unknown): StoreFaultReason | undefined {
  const { code, reason } = (error ?? {}) as Partial<StoreError>;
  return (code === 'STORE_FAULT' ? reason : undefined) ?? meaningOfSqlState(error)?.reason;
}

/** Somebody held a lock for longer than the statement was to wait: nothing was changed. */
export function isLockTimeout(error: unknown): boolean {
  return faultKindOf(error) === 'unavailable' && faultReasonOf(error) === 'locked';
}

/** The connection leads to a standby, or to a server that is set to read-only, or the transaction is READ ONLY. */
export function isReadOnlyFault(error: unknown): boolean {
  return faultKindOf(error) === 'unavailable' && faultReasonOf(error) === 'read_only';
}

/**
 * The server is in no state to do the work: it lacks disk, memory or connections, is read-only, or is away. No row is to blame for
 * that, even when other rows pass in the meantime. A lock or a timeout is different, because one row can cause it.
 */
export function isServerFault(error: unknown): boolean {
  const kind = faultKindOf(error);
  const reason = faultReasonOf(error);
  if (kind === 'unavailable') return reason !== 'locked' && reason !== 'in_use' && reason !== 'timed_out';
  return kind === 'unknown' && (reason === 'out_of_resources' || reason === 'server_failure');
}

/** Whether one row may be why a statement of many was refused: a trigger raises whatever code its author likes. */
export function mayBeOneRow(error: unknown): boolean {
  const kind = faultKindOf(error);
  if (kind !== 'fatal') return kind === 'bad_row';
  return (error as Partial<StoreError> | undefined)?.refused === 'row';
}

/** The database did not take the statement, or its reply was lost. */
export function isUnanswered(error: unknown): boolean {
  return ['unavailable', 'unknown'].includes(faultKindOf(error));
}

/** Nothing is wrong with what was sent: the database was out of reach, or busy. */
export function isOutage(error: unknown): boolean {
  return isUnanswered(error) || faultKindOf(error) === 'rolled_back';
}

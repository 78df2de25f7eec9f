/**
 * Declares `StoreError`, which every store rejects with, and the functions that classify such an error. The engine uses
 * these functions to decide whether to retry. They check an error's shape and never its class, because the error may
 * come from another realm or another copy of the package.
 */
import { RatchetError } from '../../errors/ratchet-error.js';
import { meaningOfSqlState } from './sql-states.js';

/** Says what a failed request means for the caller. Each store assigns a kind to the errors of its own driver. */
export type StoreFaultKind =
  /**
   * The request was certainly rolled back, and can be retried immediately. Examples are a deadlock and a serialization
   * failure.
   */
  | 'rolled_back'
  /**
   * The reply was lost, so the request may or may not have been committed. Before it continues, the worker calls
   * `reconcile` to find out which jobs it has claimed.
   */
  | 'unknown'
  /**
   * The request had no effect, and may succeed later. For example, the server is unreachable, starting, read-only or
   * out of connections, or a lock timed out.
   */
  | 'unavailable'
  /**
   * A table that is partitioned by day has no partition for the required day. Ratchet creates the partition and sends
   * the request again.
   */
  | 'missing_partition'
  /** One row of the request is invalid. Ratchet splits the request to find that row. */
  | 'bad_row'
  /** Any other failure, such as a bug, a missing grant or a dropped table. */
  | 'fatal';

/**
 * A more specific cause of a failed request, which a store can give in addition to the kind.
 *
 * @inline
 */
export type StoreFaultReason =
  /** Another session held a lock for longer than the request was allowed to wait. */
  | 'locked'
  /** A database object that the request needs is in use, or is not ready. */
  | 'in_use'
  | 'timed_out'
  | 'read_only'
  /** The server lacks disk, memory or connections. */
  | 'out_of_resources'
  /** The server has crashed, or its storage has failed. */
  | 'server_failure'
  /** An earlier error has aborted the app's transaction. */
  | 'aborted';

/**
 * A database request failed. See the error's `kind`, `cause` and `retryable`.
 *
 * {@link StoreError.kind} tells Ratchet whether to retry.
 */
export class StoreError extends RatchetError {
  readonly code = 'STORE_FAULT';
  override readonly retryable: boolean;
  /**
   * Set if the server rejected the statement and kept the session open, so nothing was changed, whatever the error code
   * suggests. `set_up` means that a grant, a table or a schema is missing. `row` means that one of the statement's rows
   * may be the cause.
   */
  declare readonly refused?: 'row' | 'set_up';
  /** A more specific cause than `kind`, if the store knows one. */
  declare readonly reason?: StoreFaultReason;

  constructor(
    readonly kind: StoreFaultKind,
    message: string,
    /**
     * The error code of the database or the socket. If it is a SQLSTATE, Ratchet can derive a missing `reason` from it.
     */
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

/** An open transaction holds a key of an insert that has `keyWaitedMs`. Nothing was changed. */
export class KeyLockedError extends StoreError {
  /** @param maxKeyWaitMs - How long the caller should keep repeating the insert. */
  constructor(
    readonly maxKeyWaitMs: number,
    cause?: unknown,
  ) {
    const message = 'STORE_FAULT: An open transaction holds a key of the job.';
    super('unavailable', message, (cause as Partial<StoreError> | undefined)?.sourceCode, {
      cause,
      reason: 'locked',
    });
  }
}

export function isKeyLocked(error: unknown): error is KeyLockedError {
  return isLockTimeout(error) && 'maxKeyWaitMs' in (error as StoreError);
}

/**
 * Returns the kind of a `StoreError`, or `fatal` for any other value. The check uses the error's shape, because
 * `instanceof` fails for another realm or a second copy of the package.
 */
export function faultKindOf(error: unknown): StoreFaultKind {
  if (typeof error !== 'object' || error === null) return 'fatal';
  const { code, kind } = error as { code?: unknown; kind?: unknown };
  return code === 'STORE_FAULT' ? (kind as StoreFaultKind) : 'fatal';
}

export function faultReasonOf(error: unknown): StoreFaultReason | undefined {
  const { code, reason } = (error ?? {}) as Partial<StoreError>;
  return (code === 'STORE_FAULT' ? reason : undefined) ?? meaningOfSqlState(error)?.reason;
}

/** True if the request timed out while it waited for another session's lock. Nothing was changed. */
export function isLockTimeout(error: unknown): boolean {
  return faultKindOf(error) === 'unavailable' && faultReasonOf(error) === 'locked';
}

/** True if the server has lost a prepared statement. The request can be retried, but it had no conflict. */
export function isStatementMissing(error: unknown): boolean {
  return faultKindOf(error) === 'rolled_back' && (error as StoreError).sourceCode === '26000';
}

/**
 * True if a write failed because the server is a standby, the server is set to read-only, or the transaction is READ
 * ONLY.
 */
export function isReadOnlyFault(error: unknown): boolean {
  return faultKindOf(error) === 'unavailable' && faultReasonOf(error) === 'read_only';
}

/**
 * True if the request failed because the server is unreachable or read-only, or lacks disk, memory or connections. Such
 * a failure is never caused by the data in one row. Lock waits and timeouts do not count, because a single row can
 * cause them.
 */
export function isServerFault(error: unknown): boolean {
  const kind = faultKindOf(error);
  const reason = faultReasonOf(error);
  if (kind === 'unavailable') return reason !== 'locked' && reason !== 'in_use' && reason !== 'timed_out';
  return (
    kind === 'unknown' &&
    (reason === 'out_of_resources' || reason === 'read_only' || reason === 'server_failure')
  );
}

/**
 * True if a single row may have caused a multi-row statement to fail. Some fatal errors qualify too, because a trigger
 * can raise any error code.
 */
export function mayBeOneRow(error: unknown): boolean {
  const kind = faultKindOf(error);
  if (kind !== 'fatal') return kind === 'bad_row';
  return (error as Partial<StoreError> | undefined)?.refused === 'row';
}

/**
 * Runs `work` for all items together. If one item may have made it fail, the list is halved until that item is alone, so
 * that it does not hold up the others. `onAlone` gets that item. Any other error is thrown.
 */
export async function inHalves<Item>(
  items: readonly Item[],
  work: (part: readonly Item[]) => Promise<void>,
  onAlone: (item: Item, error: unknown) => void | Promise<void>,
  isOfOne = mayBeOneRow,
): Promise<void> {
  if (items.length === 0) return;
  try {
    return await work(items);
  } catch (error) {
    if (!isOfOne(error)) throw error;
    if (items.length === 1) return await onAlone(items[0] as Item, error);
  }
  const half = Math.ceil(items.length / 2);
  await inHalves(items.slice(0, half), work, onAlone, isOfOne);
  await inHalves(items.slice(half), work, onAlone, isOfOne);
}

/** True if the database was unavailable for the request, or if the reply was lost. */
export function isUnanswered(error: unknown): boolean {
  return ['unavailable', 'unknown'].includes(faultKindOf(error));
}

/** True if the request itself was valid, and failed only because the database was unreachable or busy. */
export function isOutage(error: unknown): boolean {
  return isUnanswered(error) || faultKindOf(error) === 'rolled_back';
}

/**
 * Classifies a `StoreError`, which every store rejects with. The engine uses these functions to decide whether to retry.
 * They check an error's shape and never its class, because the error may come from another realm or another copy of the
 * package.
 */
import { StoreError, type StoreFaultKind, type StoreFaultReason } from '../../errors/store-error.js';
import { meaningOfSqlState } from './sql-states.js';

export { StoreError, type StoreFaultKind, type StoreFaultReason };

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

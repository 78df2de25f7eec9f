/** Declares `StoreError`, which every store rejects with. store/faults/store-fault.ts classifies such an error. */
import { withoutValues } from './driver-error.js';
import { RatchetError } from './ratchet-error.js';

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
 * {@link StoreError.kind} tells Ratchet whether to retry. The `cause` is a copy of the driver's error with its code, but
 * without the parameters of the statement and the refused row, because those contain payloads.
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
    super(message, options?.cause === undefined ? undefined : { cause: withoutValues(options.cause) });
    if (options?.refused) this.refused = options.refused;
    if (options?.reason) this.reason = options.reason;
    this.retryable = kind === 'rolled_back' || kind === 'unavailable' || kind === 'missing_partition';
  }
}

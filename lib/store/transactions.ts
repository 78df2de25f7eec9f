/**
 * The part of a store that writes inside the app's own transactions. A *handle* is what the app has, such as an ORM's manager or a
 * driver's session. `Tx` is what the store makes of it. The engine looks into neither, and only passes a `Tx` back to the store's other parts.
 */
import { type AppTransactions } from './app-transactions.js';
import { type JoinedCall } from './joined-call.js';

export interface Transactions<Tx = unknown> {
  /** Whether a value is a handle inside an open transaction. The module option `transaction` may also return a root handle. */
  isOpen(handle: unknown): boolean;
  /**
   * Finds the transaction that a handle is in at the moment of the call. It awaits nothing.
   *
   * @throws TransactionNotActiveError, TransactionReleasedError, ForeignTransactionError
   */
  join(handle: unknown): JoinedCall<Tx>;
  /**
   * Returns a handle for `join` that stands only for the transaction that `handle` is in now. A batch joins many times. Where a driver
   * retries a transaction with the same handle, the rest of the batch would otherwise be written into the retry.
   */
  pin?(handle: unknown): unknown;
  /** Begins the transactions of transactional handlers and steps. */
  readonly forHandlers?: AppTransactions<Tx> | undefined;
  /** Makes the error for these handlers when `forHandlers` is missing only because the app has left an option out. */
  setUpError?(owners: readonly string[]): Error;
  /** Recognises a fault of the database in whatever the app's code or a commit has thrown, also inside a client's wrappers. Never throws. */
  faultIn?(thrown: unknown): TransactionFault | undefined;
  /** Removes its listeners from the app's clients. */
  close(): Promise<void>;
}

/** `conflict`: another transaction has changed the same data. `aborted`: an earlier error has ended this transaction. */
export type TransactionFault = 'out_of_resources' | 'read_only' | 'conflict' | 'aborted';

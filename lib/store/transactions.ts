/** The part of a store that writes inside the app's own transactions. */
import { type AppTransactions } from './app-transactions.js';
import { type JoinedCall } from './joined-call.js';

export interface Transactions {
  /** Whether a value is a handle inside an open transaction. The module option `transaction` may also return a root handle. */
  isOpen(handle: unknown): boolean;
  /**
   * Finds the transaction that a handle is in at the moment of the call. It awaits nothing.
   *
   * @throws TransactionNotActiveError, TransactionReleasedError, ForeignTransactionError
   */
  join(handle: unknown): JoinedCall;
  /** Begins the transactions of transactional handlers and steps. */
  readonly forHandlers?: AppTransactions | undefined;
  /** Removes its listeners from the app's clients. */
  close(): Promise<void>;
}

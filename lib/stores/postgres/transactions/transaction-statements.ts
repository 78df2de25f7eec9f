/**
 * Declares the statements that the code in this folder sends to join a transaction of the app, and to record a job's
 * outcome in it. They exist only for SQL, so they are no part of the `Store` interface. postgres-job-store.ts
 * implements them.
 */
import type { ClaimRef, Settlement } from '../../../store/queue/exchange.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import type { EndedTransaction, Enlisted } from '../callers-transaction.js';
import type { InsertFirst } from '../insert/insert-one.js';

export interface TransactionStatements {
  /** True if the store connects through a pooler. */
  isPooled(): boolean;

  /**
   * Joins a transaction or savepoint of the app, before anything else is sent to it. The statement is sent
   * synchronously, before the method returns its promise.
   *
   * `transaction.mark` is a unique string that identifies the transaction. A later insert with the same `mark` writes
   * inside that transaction or not at all. If the transaction has ended, the insert rejects with
   * `TRANSACTION_NOT_ACTIVE`. That rejection does not abort a newer transaction on the same connection.
   */
  enlist(transaction: StoreTransaction): Promise<Enlisted>;
  /** Works like `enlist`, and inserts a job with the same statement. */
  readonly insertFirst: InsertFirst;
  /** Returns which of the given transactions and savepoints have ended. */
  transactionEnds(ids: readonly string[]): Promise<readonly EndedTransaction[]>;
  /** Returns the id of the savepoint, or else of the transaction, in which the job has just been inserted. */
  writerOf(transaction: StoreTransaction, jobId: string): Promise<string | undefined>;
  /** Checks whether statements in the app's transaction reach this store's own tables. The transaction stays usable. */
  reachedBy(transaction: StoreTransaction): Promise<boolean>;

  /** Checks whether a claim is still held. The check runs on the given connection, and takes no locks. */
  isClaimHeld(claim: ClaimRef, connection: StoreTransaction): Promise<boolean>;
  /**
   * Records the outcome of a claim inside a transaction of the app, so that the outcome commits together with the
   * handler's writes. Returns `false` if the claim is no longer held, and the caller must then roll back.
   *
   * This method locks the job's row. The server ends the transaction if it then stays idle, so that a frozen process
   * cannot keep the lock. If the job had waited in the node's buffer and `settlement` has no `ranMs`, the statement
   * looks up when the job started.
   *
   * @throws `TRANSACTION_NOT_ACTIVE` if the transaction that `transaction.mark` identifies has ended.
   * @throws StoreError if an earlier error has aborted the transaction (SQLSTATE 25P02).
   */
  settleWithin(
    transaction: StoreTransaction,
    settlement: Settlement & { readonly outcome: 'succeeded' | 'snoozed' },
  ): Promise<boolean>;
  /**
   * Called after the transaction of a `settleWithin` has committed, so that the store can check after a failover that
   * the outcome still exists.
   */
  noteCommitted(settlement: Settlement): void;
  /**
   * Finds out whether the outcome from `settleWithin` was committed, for example after the reply to the COMMIT was
   * lost. Waits until that transaction has ended on the server. The result `held` means that the transaction was
   * rolled back and the claim is still held.
   */
  fateOf(claim: ClaimRef & { readonly drop?: boolean }): Promise<'held' | 'recorded' | 'lost'>;
  /**
   * Checks whether the server is currently unreachable, read-only or replaced. If so, a transaction that has just
   * failed does not count as an attempt. Never rejects.
   */
  hasLostServer(): Promise<boolean>;
}

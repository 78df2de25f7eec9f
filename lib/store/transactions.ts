/**
 * The part of a store that writes inside the app's own transactions. A *handle* is what the app has, such as an ORM's manager or a
 * driver's session. `Tx` is what the store makes of it. The engine looks into neither, and only passes a `Tx` back to the store's other parts.
 */
import type { TransactionIsolation } from '../jobs/transactional.js';
import type { EntityManager } from '../jobs/transaction-types.js';
import type { ClaimRef, Settlement } from './exchange.js';
import type { TransactionEnd } from './transaction-end.js';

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

/** One call's place in the caller's transaction. */
export interface JoinedCall<Tx = unknown> {
  readonly transaction: Tx;
  readonly end: TransactionEnd;
  /**
   * Runs `work` when the earlier calls of that transaction are done. To be called once, and at once; the rest is for `work`.
   * The store must keep the writes of `work` inside this transaction: it delays the commit and the rollback, or rejects a late write.
   */
  inTurn<T>(work: () => Promise<T>): Promise<T>;
  /** Before the first write. @throws TransactionNotActiveError, ForeignTransactionError */
  requireOpen(): Promise<void>;
  /** Never called after a rollback of the whole transaction, and not for certain after a commit. `listener` must not throw. */
  afterCommit(listener: () => void): void;
  /** Where savepoints are not heard of: no listener is called if this new job is rolled back with one. Costs a request. */
  follow?(jobId: string): Promise<void>;
  /** A write has failed, so later calls must not rely on what the store remembers of this transaction. */
  doubt?(): void;
}

/** What a transaction of the application is begun with. */
export interface AppTransactionRequest {
  readonly claim: ClaimRef;
  /** Who runs in it: `InvoiceJobs.send`, for errors. */
  readonly owner: string;
  /** The option of the handler or step. A store may give more isolation. Undefined: as the application's connections have it. */
  readonly isolation: TransactionIsolation | undefined;
}

export type SettlementWithin = Settlement & { readonly outcome: 'succeeded' | 'snoozed' };

/** Transactions that the engine begins and ends on the application's own connections, and in which a handler works. */
export interface AppTransactions<Tx = unknown> {
  readonly pool: TransactionPool;
  /** False only when such a transaction is known not to be {@link AppTransaction.isStrict}. */
  mayBeStrict(isolation: TransactionIsolation | undefined): boolean;
  /**
   * Returns `undefined` when the claim is no longer held. The transaction must not lock the job. It rejects with a `StoreError`, whose
   * reason is `read_only` when the store has discarded a connection that cannot write.
   */
  begin(request: AppTransactionRequest): Promise<(Tx & AppTransaction) | undefined>;
  /**
   * Records the outcome as the last write of the transaction, and holds the job until the commit. Returns false when the claim is no
   * longer held. It rejects with a `StoreError`, or with `TransactionNotActiveError` when the handler has ended the transaction.
   */
  settle(transaction: Tx, settlement: SettlementWithin): Promise<boolean>;
  /** The transaction of this outcome has committed. A store can look for the outcome after a failover. */
  noteCommitted?(settlement: Settlement): void;
  /** Waits for a transaction whose commit is in doubt, and says what became of its outcome. `standing`: it was rolled back. */
  fateOf(claim: ClaimRef & { readonly drop?: boolean }): Promise<'standing' | 'recorded' | 'lost'>;
  /** Whether the server is away, read-only or replaced at this moment. A transaction that failed just now is then not charged. Never rejects. */
  hasLostServer?(): Promise<boolean>;
}

export interface TransactionPool {
  /** The option that gives the pool, for messages. */
  readonly option: string;
  /** Connections of the application's pool. */
  readonly poolSize: number;
  /** How many wait for a connection of a pool that the store does not use, and so cannot see. */
  readonly waiting?: number | undefined;
}

export interface AppTransaction {
  /** What the handler gets as `ctx.transaction`, called its manager here. */
  readonly handle: unknown;
  /** What the handler gets as `ctx.manager`, if the handle is TypeORM's. */
  readonly manager?: EntityManager;
  /** It works on a snapshot, so any other write to the job makes its end fail. The engine then holds progress reports back. */
  readonly isStrict: boolean;
  /**
   * From now on the manager sends nothing more for the handler; resolves when what it has sent is answered. Subscribers of the
   * application that hear of the end may still send, within its call.
   *
   * @throws TransactionEndedByHandlerError, NestedTransactionOpenError, TransactionCutOffError when it cannot be committed, and what
   * it was ended with meanwhile.
   */
  close(): Promise<void>;
  /**
   * Commits. `last` is called right before, when nobody else sends anything any more. Rejects when it is rolled back for certain,
   * with what `last` rejected with, too.
   *
   * @param isThere - asked afterwards, of clients that call a rollback a success. The default: the claim has ended.
   */
  commit(last: () => Promise<boolean>, isThere?: () => Promise<boolean>): Promise<CommitEnd>;
  /**
   * Rolls back what is not committed, and gives the connection back, or up. A statement that does not end soon is canceled. What the
   * manager sends from now on is refused with `reason`. Never rejects; bounded in time; idempotent.
   */
  end(reason?: Error): Promise<void>;
  /** The same, also in the middle of a commit, which stays in doubt: nobody waits for its answer any more. */
  abandon(reason: Error): Promise<void>;
}

/** `refused`: `last` said no, and nothing is committed. `inDoubt`: committed or not, only the database knows. */
export type CommitEnd = 'committed' | 'refused' | { readonly inDoubt: unknown };

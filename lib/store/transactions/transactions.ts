/**
 * Declares the optional part of a store that writes inside the app's own transactions. `client/` uses it to enqueue in
 * a transaction, and `worker/` to run transactional handlers and steps. The engine never inspects a transaction, and
 * only passes it back to the store's other parts.
 */
import type { OwnTransaction } from '../../jobs/own-transaction.js';
import type { TransactionCallback } from '../../jobs/transaction-callback.js';
import type { TransactionIsolation } from '../../jobs/definition/transactional.js';
import type { EntityManager } from '../../jobs/definition/transaction-types.js';
import type { ClaimRef, Settlement } from '../queue/exchange.js';
import type { Inserted, NewJob } from '../jobs/new-job.js';
import type { TransactionEnd } from './transaction-end.js';

/**
 * Lets Ratchet write inside the app's own transactions. A *handle* is the object that the app has, such as an ORM's
 * manager or a driver's session. `Tx` is the store's own representation of that transaction, which the engine passes to
 * the store's other parts.
 *
 * A write must happen inside the transaction that the app has passed, or not at all. Either make the commit and the rollback
 * wait for the write, or reject a write that arrives after the transaction has ended.
 */
export interface Transactions<Tx = unknown> {
  /**
   * True if the value is a handle inside an open transaction. The check is needed because the module option
   * `transaction` may also return a handle that is outside any transaction.
   */
  isOpen(handle: unknown): boolean;
  /**
   * Joins the transaction that the handle is in at the moment of the call. This method is synchronous.
   *
   * @param job - The only job that the call will insert, if it is already known. A store may ignore it. A store that
   * needs a request to join a transaction may insert the job with that request: see {@link JoinedCall.inserted}.
   * @throws `TRANSACTION_NOT_ACTIVE`, `TRANSACTION_RELEASED`, `FOREIGN_TRANSACTION`
   */
  join(handle: unknown, job?: NewJob): JoinedCall<Tx>;
  /**
   * Returns a handle that always refers to the transaction that `handle` is in right now. Implement this method if the
   * driver reuses the same handle when it retries a transaction. Enqueueing a batch of jobs takes several writes.
   * Without this method, the later writes could end up in the retry instead of the original transaction.
   */
  pin?(handle: unknown): unknown;
  /**
   * @internal Returns the handle with which the calling code goes on, if the module option `transaction` has found `handle`.
   * That is the outer handle after a released savepoint, undefined after a commit, and otherwise `handle` itself.
   */
  continuationOf?(handle: unknown): unknown;
  /** Set if the app's database client passes transactions on in an async context of its own. */
  readonly context?: TransactionContext | undefined;
  /**
   * @internal Returns the callback of the app's database client that surrounds the calling code, if its transaction is
   * open. Calls join that transaction, and steps count as done only if it commits.
   */
  surroundingCallback?(): TransactionCallback | undefined;
  /**
   * Returns the handle of a transaction that the calling handler has opened, if the store can find that without the
   * module option `transaction`. Steps then count as done only if that transaction commits. Enqueues do not join it.
   */
  openedByHandler?(): unknown;
  /**
   * Returns a function that tells whether the transaction that `handle` is in right now was certainly rolled back.
   * Implement this method if the driver repeats the callback of a transaction, so that the steps in the callback can
   * run again. Must not throw.
   */
  watchRollback?(handle: unknown): () => boolean;
  /** Begins the transactions of transactional handlers and steps. */
  readonly forHandlers?: AppTransactions<Tx> | undefined;
  /**
   * Creates the error that tells the user which option to set. It is thrown if the store could begin transactions for
   * handlers (`forHandlers`), but the app has left out an option that this needs. `owners` names the transactional
   * handlers.
   */
  setUpError?(owners: readonly string[]): Error;
  /**
   * Recognizes a database error in anything that the app's code or a commit has thrown, even if a client has wrapped
   * the error. Must not throw.
   */
  faultIn?(thrown: unknown): TransactionFault | undefined;
  /** Removes the listeners that the store has added to the app's database clients. */
  close(): Promise<void>;
}

/** The async context in which the app's database client looks for the current transaction. */
export interface TransactionContext {
  /** Returns the handle of the calling code, if any. This is the default of the module option `transaction`. */
  current(): unknown;
  /** Calls `work` so that its queries use the transaction of `handle`, or no transaction if `handle` is undefined. */
  run<T>(handle: unknown, work: () => T): T;
}

/**
 * The reason why a transaction failed. `conflict` means that another transaction changed the same data, and `aborted`
 * means that an earlier error has aborted this transaction. `locked` is a conflict in a database that does not let a
 * transaction wait for a lock. The engine then waits instead, and repeats the handler or step without using a retry.
 */
export type TransactionFault = 'out_of_resources' | 'read_only' | 'conflict' | 'locked' | 'aborted';

/** One Ratchet call, such as an enqueue, that has joined a transaction of the app. */
export interface JoinedCall<Tx = unknown> {
  readonly transaction: Tx;
  readonly end: TransactionEnd;
  /**
   * Runs `work` after the earlier calls in the same transaction have finished. The engine calls this method exactly
   * once, directly after `join`, and uses the other methods only inside `work`. The store must keep the writes of
   * `work` inside this transaction, either by delaying the commit and the rollback, or by rejecting a late write.
   */
  serially<T>(work: () => Promise<T>): Promise<T>;
  /**
   * Checks that the transaction is still open. The engine calls this method before the first write.
   *
   * @throws `TRANSACTION_NOT_ACTIVE`, `FOREIGN_TRANSACTION`
   */
  requireOpen(): Promise<void>;
  /**
   * Returns the result for the job that was passed to `join`, if the store has already inserted or rejected that job.
   * The engine calls this method after `requireOpen`, and inserts the job itself if there is no result.
   */
  inserted?(): Inserted | undefined;
  /**
   * Registers a listener for the commit. The listener is never called after a rollback of the whole transaction, and is
   * not guaranteed to be called after a commit. It must not throw.
   */
  afterCommit(listener: () => void): void;
  /**
   * Tracks a job that was just inserted. If a rollback to a savepoint removes the job, the `afterCommit` listeners must
   * not be called. This method costs one database request, and is only needed for database clients that do not report
   * savepoints.
   */
  follow?(jobId: string): Promise<void>;
  /** Works like `follow` for any other write that the call has just made. */
  followWrite?(): Promise<void>;
  /** Called after a write has failed. Later calls must not rely on what the store has cached about this transaction. */
  doubt?(): void;
}

/** A request to begin a transaction for a transactional handler or step. */
export interface AppTransactionRequest {
  readonly claim: ClaimRef;
  /** The handler that runs in the transaction, such as `InvoiceJobs.send`. It is used in error messages. */
  readonly owner: string;
  /**
   * The isolation level that the handler or step asks for. A store may use a stricter level. If `undefined`, the
   * default of the app's connections applies.
   */
  readonly isolation: TransactionIsolation | undefined;
}

export type SettlementWithin = Settlement & { readonly outcome: 'succeeded' | 'snoozed' };

/**
 * Begins and ends the transactions in which transactional handlers and steps run. These transactions use the app's own
 * connections.
 */
export interface AppTransactions<Tx = unknown> {
  readonly pool: TransactionPool;
  /** True if the database has no serializable transactions. Ratchet then refuses a handler or step that asks for them. */
  readonly lacksSerializable?: boolean;
  /**
   * Returns `true` if a transaction with this isolation level might keep one snapshot throughout, as REPEATABLE READ
   * does. Returns `false` only if it certainly does not. See {@link AppTransaction.isStrict}.
   */
  mayBeStrict(isolation: TransactionIsolation | undefined): boolean;
  /**
   * Begins a transaction, or returns `undefined` if the claim is no longer held. The transaction must not lock the job.
   * On failure, the method rejects with a `StoreError`. The error's reason is `read_only` if the store has discarded a
   * connection that cannot write.
   */
  begin(request: AppTransactionRequest): Promise<(Tx & AppTransaction) | undefined>;
  /**
   * Records the outcome as the last write of the transaction, and locks the job until the commit. Returns `false` if
   * the claim is no longer held. On failure, the method rejects with a `StoreError`, or with
   * `TRANSACTION_NOT_ACTIVE` if the handler has ended the transaction.
   */
  settle(transaction: Tx, settlement: SettlementWithin): Promise<boolean>;
  /**
   * Called after a handler's transaction has committed the job's outcome. The store can remember the outcome, and check
   * after a failover that it was not lost.
   */
  noteCommitted?(settlement: Settlement): void;
  /**
   * Finds out whether a job's outcome was recorded, when it is unknown whether the handler's transaction committed.
   * Waits for that transaction to end first. `held` means that the transaction was rolled back and the claim is
   * still held.
   */
  fateOf(claim: ClaimRef & { readonly drop?: boolean }): Promise<'held' | 'recorded' | 'lost'>;
  /**
   * Checks whether the database server is unreachable, is read-only or has been replaced. If so, a job whose
   * transaction has just failed does not use up an attempt. Never rejects.
   *
   * @param failure - The error of the handler or the commit, and for how long such faults have already postponed the
   * job. Only a store that cannot check the server itself should rely on the error.
   */
  hasLostServer?(failure?: {
    readonly error: unknown;
    readonly outageMs: number;
    readonly jobId?: string;
  }): Promise<boolean>;
}

export interface TransactionPool {
  /** Names what supplies the pool, such as a module option. It is used in messages. */
  readonly option: string;
  /** The maximum number of connections in the app's pool. */
  readonly poolSize: number;
  /** True if a transaction holds no connection between its commands, so that a pool of any size works. */
  readonly lendsPerCommand?: boolean | undefined;
  /**
   * The number of callers that are waiting for a connection of the app's pool. Leave this out if the store runs its own
   * queries on the same pool, because the store then already reports this number in `load`.
   */
  readonly waiting?: number | undefined;
}

/** An open transaction in which a transactional handler or step runs. */
export interface AppTransaction {
  /** The object that the handler receives as `ctx.transaction`. */
  readonly handle: unknown;
  /** The object that the handler receives as `ctx.manager`. Only set if the handle is a TypeORM `EntityManager`. */
  readonly manager?: EntityManager;
  /**
   * True if the transaction keeps one snapshot throughout, as REPEATABLE READ does. Such a transaction cannot record
   * the job's outcome if another connection has updated the job. So the engine does not write progress reports while
   * the transaction is open.
   */
  readonly isStrict: boolean;
  /** True if `end` has found that the transaction had lost its connection. A first such loss uses no retry. */
  readonly wasCutOff?: boolean;
  /** @internal Called before the handler runs. The transaction must then fire the hooks of the app's ORM through `own`. */
  attach?(own: OwnTransaction): void;
  /** @internal Fires the ORM's hooks for the start of a transaction. Called in the handler's async context, before the handler. */
  fireStartHooks?(): Promise<unknown> | undefined;
  /** Writes the changes that the client has kept in memory. Called in the handler's async context when the handler returns. */
  flush?(): Promise<unknown>;
  /**
   * Stops the handler from sending more statements, and resolves when all statements already sent have finished.
   * TypeORM entity subscribers may still send statements from their commit and rollback hooks.
   *
   * @throws `TRANSACTION_ENDED_BY_HANDLER`, `NESTED_TRANSACTION_OPEN` or `TRANSACTION_CUT_OFF` if the transaction
   * cannot be committed. If `end` was called in the meantime, the method throws the `reason` passed to `end`.
   */
  close(): Promise<void>;
  /**
   * Commits the transaction. The callback `last` makes the final write, directly before the commit, when no other code
   * can send statements any more. The method rejects if `last` rejects, or if the transaction was certainly rolled
   * back.
   *
   * @param isThere - Checks after the commit that the final write really exists, because some database clients report a
   * rollback as a success. By default, the store checks that the job's claim has ended.
   */
  commit(last: () => Promise<boolean>, isThere?: () => Promise<boolean>): Promise<CommitEnd>;
  /**
   * Rolls back anything that is not committed, and returns the connection to the pool or closes it. A statement that
   * does not finish soon is canceled, and later statements of the handler are rejected with `reason`. This method never
   * rejects, finishes in bounded time, and may be called more than once.
   */
  end(reason?: Error): Promise<void>;
  /**
   * Works like `end`, but also interrupts a commit that is in progress. The result of that commit stays unknown,
   * because its reply is no longer awaited.
   */
  abandon(reason: Error): Promise<void>;
}

/**
 * The result of a commit. `refused` means that the callback for the final write (`last`) returned `false`, so nothing
 * was committed. If it is unknown whether the commit succeeded, `inDoubt` holds the error.
 */
export type CommitEnd = 'committed' | 'refused' | { readonly inDoubt: unknown };

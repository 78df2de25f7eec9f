/** The port to the transactions in which transactional handlers run. */
import { type StoreTransaction } from './sql-transaction.js';

/** What a transaction of the application is begun with. */
export interface AppTransactionRequest {
  /** Who runs in it: `InvoiceJobs.send`, for errors. */
  readonly owner: string;
  /** Undefined: as the application's connections have it. */
  readonly isolation: string | undefined;
  /** Asked before the transaction; with false there will be none. */
  readonly wanted: (connection: StoreTransaction) => Promise<boolean>;
}

/**
 * Transactions that the engine begins and ends on the application's own connections, and in which a handler works. Who has the
 * manager can end them too, by accident; that is told by their mark (see {@link StoreTransaction}).
 */
export interface AppTransactions {
  /** The module option that they come from. */
  readonly option: 'dataSource' | 'handlerTransactions';
  /** Connections of the application's pool. */
  readonly poolSize: number;
  /** How many wait for a connection of a pool that the store does not use, and so cannot see. */
  readonly waiting?: number;
  /** Undefined: it was not wanted. Rejects with a {@link StoreError}: of code 25006, after discarding a connection that is read-only. */
  begin(request: AppTransactionRequest): Promise<AppTransaction | undefined>;
}

export interface AppTransaction extends StoreTransaction {
  readonly mark: string;
  /** What the handler works with, called its manager here: TypeORM's EntityManager, or another client's transaction. */
  readonly handle: unknown;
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
   * @param isThere - asked afterwards, of clients that call a rollback a success. The default: the claim that `wanted` asks for has ended.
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

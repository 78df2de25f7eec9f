/**
 * Declares the transaction type of SQL stores. `stores/postgres/transactions/callers-transactions.ts` builds it from the
 * handle that the app passes.
 */

/**
 * A transaction of the app, into which a SQL store sends its statements. `query` returns the rows. Clients other than TypeORM
 * send every parameter as text, so cast each parameter (`$1::int`) and return the columns as text.
 */
export interface StoreTransaction {
  /**
   * A unique string that identifies this transaction or savepoint. It is set if the app can end the transaction without
   * Ratchet noticing. The store must then write only if the connection is still inside that same transaction.
   */
  readonly mark?: string;
  /**
   * True if Ratchet began the transaction for a handler or step. The store's statements then keep using the database
   * role that was active when the store joined the transaction.
   */
  readonly isForHandler?: boolean;
  /**
   * Set for database clients that do not tell Ratchet about savepoints, and that may commit before Ratchet has finished
   * writing. With such a client, each call to Ratchet tags the transaction with a new `mark` string. `spentMarks` is
   * the range of old tags that the store may forget. The range includes `from` and excludes `before`.
   */
  readonly unreported?: { readonly spentMarks: readonly [from: string, before: string] };
  /**
   * True if the client keeps changes in memory until the commit, so the database cannot count the transaction's writes.
   */
  readonly defersWrites?: boolean | undefined;
  query(text: string, parameters: readonly unknown[]): Promise<Record<string, unknown>[]>;
  /**
   * The store calls this method if the connection is read-only, so that the pool can replace the connection. Must not
   * throw.
   */
  onReadOnly?(): void;
}

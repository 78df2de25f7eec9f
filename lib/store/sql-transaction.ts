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
   * A string that identifies one transaction or savepoint. It is set if the transaction can end without Ratchet's
   * involvement. A write that is given this string must happen inside that transaction or not at all. See
   * {@link JobStore.enlist}.
   */
  readonly mark?: string;
  /**
   * True if Ratchet began the transaction for a handler or step. The store's statements then keep using the database
   * role that was active at {@link JobStore.enlist}.
   */
  readonly isForHandler?: boolean;
  /**
   * Set if the app's database client does not report savepoints, and its commit does not wait for Ratchet's writes.
   * Each call to Ratchet then identifies the transaction with a new `mark` string. `spentMarks` is the range of strings
   * that are no longer in use, and that the store may forget. The range includes `from` and excludes `before`.
   */
  readonly unheard?: { readonly spentMarks: readonly [from: string, before: string] };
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

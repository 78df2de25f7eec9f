/**
 * The caller's transaction. The store only needs to send statements into it; `query` returns rows.
 * `stores/postgres/transactions/callers-transactions.ts` makes one of what the app gives. Clients other than TypeORM get each parameter as text:
 * cast it (`$1::int`), and answer in text.
 */
export interface StoreTransaction {
  /**
   * Unique to one transaction or savepoint, if it is known to end without our doing: what is written for it is written
   * inside it or not at all. See {@link JobStore.enlist}.
   */
  readonly mark?: string;
  /** Ratchet began it for a handler or step. The store's statements keep the database role that it has at {@link JobStore.enlist}. */
  readonly isForHandler?: boolean;
  /**
   * Its client does not tell of savepoints, and its commit does not wait for us: each call brings a new mark. Those that sort
   * from the first of `spentMarks` to before the second may be forgotten.
   */
  readonly unheard?: { readonly spentMarks: readonly [from: string, before: string] };
  /** Its client keeps changes in memory until the commit, so the database cannot count them. */
  readonly defersWrites?: boolean | undefined;
  query(text: string, parameters: readonly unknown[]): Promise<Record<string, unknown>[]>;
  /** The store calls this when the connection cannot write, so that its pool can replace it. Must not throw. */
  onReadOnly?(): void;
}

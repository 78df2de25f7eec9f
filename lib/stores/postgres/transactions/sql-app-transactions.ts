/**
 * Implements `AppTransactions`, the transactions of transactional handlers and steps, for `callers-transactions.ts`. A
 * `TransactionSource` begins each transaction on the app's database client. The methods of `JobStore` then check the
 * claim and record the outcome.
 */
import type {
  AppTransaction,
  AppTransactionRequest,
  AppTransactions,
  TransactionPool,
} from '../../../store/transactions.js';
import type { JobStore } from '../../../store/job-store.js';
import type { StoreTransaction } from '../../../store/sql-transaction.js';

export interface TransactionSource extends TransactionPool {
  begin(request: SourceRequest): Promise<BegunTransaction | undefined>;
}

export interface SourceRequest extends AppTransactionRequest {
  /**
   * Checks that the job's claim is still held. It is called before the transaction begins, and if it returns `false`,
   * no transaction is begun.
   */
  readonly wanted: (connection: StoreTransaction) => Promise<boolean>;
}

/**
 * A transaction that a `TransactionSource` has begun. The handler can end the transaction by accident. The store
 * detects that, because the unique value that it set in the transaction (`mark`) is then gone.
 */
export type BegunTransaction = StoreTransaction & Omit<AppTransaction, 'isStrict'>;

export function sqlAppTransactions(
  store: JobStore,
  source: TransactionSource,
): AppTransactions<StoreTransaction> {
  /**
   * True if the app's connections default to a stricter level than READ COMMITTED. This is assumed until a transaction
   * has shown the real default.
   */
  let isStrictByDefault = true;
  return {
    pool: source,
    mayBeStrict: (isolation) => (isolation === undefined ? isStrictByDefault : isStrictIsolation(isolation)),
    async begin(request) {
      const transaction = await source.begin({ ...request, wanted: (on) => store.stands(request.claim, on) });
      if (!transaction) return undefined;
      try {
        const isStrict = isStrictIsolation((await store.enlist(transaction)).isolation);
        if (request.isolation === undefined) isStrictByDefault = isStrict;
        return Object.assign(transaction, { isStrict });
      } catch (error) {
        await transaction.end();
        throw error;
      }
    },
    settle: (transaction, settlement) => store.settleWithin(transaction, settlement),
    noteCommitted: (settlement) => store.noteCommitted?.(settlement),
    fateOf: (claim) => store.fateOf(claim),
    hasLostServer: async () => (await store.hasLostServer?.()) ?? false,
  };
}

/** True for the isolation levels at which a transaction keeps the snapshot of its first statement. */
const isStrictIsolation = (isolation: string): boolean => !/^read (un)?committed$/i.test(isolation);

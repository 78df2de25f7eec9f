/** The transactions of handlers on a SQL store. A source begins them on the app's client, and the methods of `JobStore` work inside them. */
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
  /** Is asked before the transaction begins. When it returns false, there is none. */
  readonly wanted: (connection: StoreTransaction) => Promise<boolean>;
}

/** The handler can end it by accident. Its mark shows that. */
export type BegunTransaction = StoreTransaction & Omit<AppTransaction, 'isStrict'>;

export function sqlAppTransactions(
  store: JobStore,
  source: TransactionSource,
): AppTransactions<StoreTransaction> {
  /** Whether the app's connections default to more than READ COMMITTED, once a transaction has shown it. */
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

/** The snapshot of such a transaction is fixed from its first statement on. */
const isStrictIsolation = (isolation: string): boolean => !/^read (un)?committed$/i.test(isolation);

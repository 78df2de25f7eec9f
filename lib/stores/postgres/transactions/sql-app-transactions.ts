/**
 * Manages the transactions in which transactional handlers and steps run. `callers-transactions.ts` calls this file. A
 * `TransactionSource` begins each transaction on the app's database client. The store checks that the node still holds
 * the job's claim, and records the job's outcome.
 */
import type {
  AppTransaction,
  AppTransactionRequest,
  AppTransactions,
  TransactionPool,
} from '../../../store/transactions/transactions.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import type { TransactionStatements } from './transaction-statements.js';

export interface TransactionSource extends TransactionPool {
  begin(request: SourceRequest): Promise<StartedTransaction | undefined>;
}

export interface SourceRequest extends AppTransactionRequest {
  /**
   * Checks that the job's claim is still held. It is called before the transaction begins, and if it returns `false`,
   * no transaction is begun.
   */
  readonly wanted: (connection: StoreTransaction) => Promise<boolean>;
}

/**
 * A transaction that a `TransactionSource` has begun for a handler. The store sets a unique value (`mark`) inside the
 * transaction. If that value is gone later, the store knows that the handler has ended the transaction by accident.
 */
export type StartedTransaction = StoreTransaction & Omit<AppTransaction, 'isStrict'>;

/**
 * The open transactions of handlers and steps in this process. A handler may have changed its database role, and a
 * statement that names Ratchet's schema would then abort the transaction. So a call that may be in one of these
 * transactions must read the role with a separate statement first (see ../handler-role.ts).
 */
export const openHandlerTransactions = new Set<StartedTransaction>();

export function sqlAppTransactions(
  store: TransactionStatements,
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
      const transaction = await source.begin({
        ...request,
        wanted: (on) => store.isClaimHeld(request.claim, on),
      });
      if (!transaction) return undefined;
      try {
        const isStrict = isStrictIsolation((await store.enlist(transaction)).isolation);
        if (request.isolation === undefined) isStrictByDefault = isStrict;
        const end = transaction.end.bind(transaction);
        openHandlerTransactions.add(transaction);
        return Object.assign(transaction, {
          isStrict,
          end: (reason?: Error) => end(reason).finally(() => openHandlerTransactions.delete(transaction)),
        });
      } catch (error) {
        await transaction.end();
        throw error;
      }
    },
    settle: (transaction, settlement) => store.settleWithin(transaction, settlement),
    noteCommitted: (settlement) => store.noteCommitted(settlement),
    fateOf: (claim) => store.fateOf(claim),
    hasLostServer: () => store.hasLostServer(),
  };
}

/** True for the isolation levels at which a transaction keeps the snapshot of its first statement. */
const isStrictIsolation = (isolation: string): boolean => !/^read (un)?committed$/i.test(isolation);

/** The transactions of handlers on a SQL store. A source begins them on the app's client, and the methods of `JobStore` work inside them. */
import { type TransactionIsolation } from '../../../jobs/transactional.js';
import {
  type AppTransaction,
  type AppTransactionRequest,
  type AppTransactions,
  type SettlementWithin,
} from '../../../store/app-transactions.js';
import { type JobStore, type StoreTransaction } from '../../../store/job-store.js';

export interface TransactionSource extends Pick<AppTransactions, 'option' | 'poolSize' | 'waiting'> {
  begin(request: SourceRequest): Promise<BegunTransaction | undefined>;
}

export interface SourceRequest extends AppTransactionRequest {
  /** Is asked before the transaction begins. When it returns false, there is none. */
  readonly wanted: (connection: StoreTransaction) => Promise<boolean>;
}

/** The handler can end it by accident. Its mark shows that. */
export type BegunTransaction = StoreTransaction & Omit<AppTransaction, 'isStrict'>;

export class SqlAppTransactions implements AppTransactions<StoreTransaction> {
  /** Whether the app's connections default to more than READ COMMITTED, once a transaction has shown it. */
  #isStrictByDefault = true;

  constructor(
    private readonly store: JobStore,
    private readonly source: TransactionSource,
  ) {}

  get option(): string {
    return this.source.option;
  }

  get poolSize(): number {
    return this.source.poolSize;
  }

  get waiting(): number | undefined {
    return this.source.waiting;
  }

  mayBeStrict(isolation: TransactionIsolation | undefined): boolean {
    return isolation === undefined ? this.#isStrictByDefault : isStrictIsolation(isolation);
  }

  async begin(request: AppTransactionRequest): Promise<(StoreTransaction & AppTransaction) | undefined> {
    const { store, source } = this;
    const transaction = await source.begin({ ...request, wanted: (on) => store.stands(request.claim, on) });
    if (!transaction) return undefined;
    try {
      const isStrict = isStrictIsolation((await store.enlist(transaction)).isolation);
      if (request.isolation === undefined) this.#isStrictByDefault = isStrict;
      return Object.assign(transaction, { isStrict });
    } catch (error) {
      await transaction.end();
      throw error;
    }
  }

  readonly settle = (transaction: StoreTransaction, settlement: SettlementWithin) =>
    this.store.settleWithin(transaction, settlement);
  readonly noteCommitted: AppTransactions['noteCommitted'] = (settlement) =>
    this.store.noteCommitted?.(settlement);
  readonly fateOf: AppTransactions['fateOf'] = (claim) => this.store.fateOf(claim);
  readonly hasLostServer = async () => (await this.store.hasLostServer?.()) ?? false;
}

/** The snapshot of such a transaction is fixed from its first statement on. */
const isStrictIsolation = (isolation: string): boolean => !/^read (un)?committed$/i.test(isolation);

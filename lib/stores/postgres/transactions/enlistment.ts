import {
  ForeignTransactionError,
  TransactionNotActiveError,
  TransactionReleasedError,
} from '../../../errors/enqueue-errors.js';
import type { StoreTransaction } from '../../../store/sql-transaction.js';
import type { JoinedTransaction } from './joined-transactions.js';
import {
  dataSourceOf,
  type DataSourceShape,
  isEntityManager,
  type QueryRunnerShape,
  runnerOf,
} from '../clients/typeorm.js';

export interface EnlistmentOptions {
  /** The DataSource that Ratchet's own tables are reached by, if it shares the app's. */
  readonly dataSource: object | undefined;
  /** Whether a transaction reaches the store's own tables; it must not fail the transaction. */
  readonly reaches: (transaction: StoreTransaction) => Promise<boolean>;
  /** What the runner is in now. */
  readonly join: (runner: QueryRunnerShape) => JoinedTransaction;
}

/**
 * Finds the transaction of an EntityManager or QueryRunner.
 * TypeORM 0.3 and 1.x alike, by shape.
 *
 * It never begins, ends or marks a transaction: it is the caller's.
 */
export class Enlistment {
  /** Further DataSources whose transactions were found to reach Ratchet's tables. */
  readonly #reaching = new WeakSet<DataSourceShape>();

  constructor(private readonly options: EnlistmentOptions) {}

  /**
   * The transaction to join. Nothing is awaited: it is the one of the moment of the call.
   *
   * @throws TransactionNotActiveError when `given` is no manager or runner inside a transaction, or when the connection of
   *   that transaction is gone.
   * @throws TransactionReleasedError when the runner of `given` was released after its transaction.
   * @throws ForeignTransactionError when it is no transaction of PostgreSQL.
   */
  find(given: unknown): JoinedTransaction {
    const runner = runnerOf(given);
    if (!runner?.isTransactionActive) {
      throw runner?.isReleased
        ? new TransactionReleasedError()
        : new TransactionNotActiveError(describe(given));
    }
    // TypeORM releases a runner whose connection was lost, and leaves its transaction marked as active.
    if (runner.isReleased) throw TransactionNotActiveError.cutOff();
    const source = dataSourceOf(runner);
    if (source && source.options.type !== 'postgres') throw new ForeignTransactionError(nameOf(source));
    return this.options.join(runner);
  }

  isInside(given: unknown): boolean {
    return runnerOf(given)?.isTransactionActive === true;
  }

  /** @throws ForeignTransactionError when the transaction's database is not Ratchet's. */
  async requireReach(transaction: JoinedTransaction): Promise<void> {
    const source = dataSourceOf(transaction.runner);
    if (source === this.options.dataSource || !source || this.#reaching.has(source)) return;
    if (!(await this.options.reaches(transaction))) throw new ForeignTransactionError(nameOf(source));
    this.#reaching.add(source);
  }
}

function describe(candidate: unknown): string {
  if (typeof candidate !== 'object' || candidate === null) return typeof candidate;
  return isEntityManager(candidate)
    ? 'EntityManager'
    : ((candidate.constructor as { name: string } | undefined)?.name ?? 'object');
}

function nameOf({ options, driver }: DataSourceShape): string {
  const name = driver?.database;
  return typeof name === 'string' ? `${options.type} database "${name}"` : `${options.type} database`;
}

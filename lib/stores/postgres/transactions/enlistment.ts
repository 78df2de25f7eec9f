/**
 * Finds the transaction of a TypeORM EntityManager or QueryRunner, and checks that the transaction is on Ratchet's
 * database. `callers-transactions.ts` calls this. The transaction belongs to the app, so this file never begins or ends
 * one.
 */
import { ratchetError } from '../../../errors/catalogue.js';
import { lostTransactionError } from '../../../errors/inactive-transaction.js';
import type { NewJob } from '../../../store/jobs/new-job.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import type { JoinedTransaction } from './joined-transactions.js';
import {
  dataSourceOf,
  type DataSourceShape,
  isEntityManager,
  type QueryRunnerShape,
  runnerOf,
} from '../clients/typeorm.js';

export interface EnlistmentOptions {
  /** The app's DataSource, if Ratchet uses that DataSource for its own tables. */
  readonly dataSource: object | undefined;
  /**
   * Checks whether a transaction is on the database that has Ratchet's tables. The check must not abort the
   * transaction.
   */
  readonly reaches: (transaction: StoreTransaction) => Promise<boolean>;
  /** Joins the transaction or savepoint that the runner is currently in. `job` may be inserted while joining. */
  readonly join: (runner: QueryRunnerShape, job?: NewJob) => JoinedTransaction;
}

/** Finds and checks the TypeORM transaction that the app has passed. Works with TypeORM 0.3 and 1.x. */
export class Enlistment {
  /** The other DataSources that are already known to connect to Ratchet's database, so they need no further check. */
  readonly #checkedDataSources = new WeakSet<DataSourceShape>();

  constructor(private readonly options: EnlistmentOptions) {}

  /**
   * Returns the transaction that `given` is in at the moment of the call. This method must stay synchronous, because
   * after an `await` the runner could be in another transaction.
   *
   * @throws `TRANSACTION_NOT_ACTIVE` if `given` is not a manager or runner inside a transaction, or if the transaction
   * has lost its connection.
   * @throws `TRANSACTION_RELEASED` if the transaction has ended and its runner was released.
   * @throws `FOREIGN_TRANSACTION` if the transaction is not on PostgreSQL.
   */
  find(given: unknown, job?: NewJob): JoinedTransaction {
    const runner = runnerOf(given);
    if (!runner?.isTransactionActive) {
      throw runner?.isReleased
        ? ratchetError('TRANSACTION_RELEASED')
        : ratchetError('TRANSACTION_NOT_ACTIVE', describe(given));
    }
    // When a connection is lost, TypeORM releases the runner, but leaves `isTransactionActive` set.
    if (runner.isReleased) throw lostTransactionError();
    const source = dataSourceOf(runner);
    if (source && source.options.type !== 'postgres')
      throw ratchetError('FOREIGN_TRANSACTION', nameOf(source));
    return this.options.join(runner, source && this.#isChecked(source) ? job : undefined);
  }

  isInside(given: unknown): boolean {
    return runnerOf(given)?.isTransactionActive === true;
  }

  /** @throws `FOREIGN_TRANSACTION` if the transaction is on a different database than Ratchet's tables. */
  async requireSameDatabase(transaction: JoinedTransaction): Promise<void> {
    const source = dataSourceOf(transaction.runner);
    if (!source || this.#isChecked(source)) return;
    if (!(await this.options.reaches(transaction))) throw ratchetError('FOREIGN_TRANSACTION', nameOf(source));
    this.#checkedDataSources.add(source);
  }

  #isChecked(source: DataSourceShape): boolean {
    return source === this.options.dataSource || this.#checkedDataSources.has(source);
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

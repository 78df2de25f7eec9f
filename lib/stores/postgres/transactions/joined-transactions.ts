/**
 * Tracks the app's TypeORM transactions from the first enqueue to the commit or rollback, for
 * `callers-transactions.ts`. A job must be written inside the transaction or savepoint in which it was enqueued, or not
 * at all. To ensure that, Ratchet sets a *mark*, a unique value in a transaction-local setting, and writes only while
 * that mark is still set. If possible, the statement that sets the mark also inserts the first job.
 */
import { randomUUID } from 'node:crypto';
import { endedTransactionError } from '../../../errors/inactive-transaction.js';
import { discardOnRelease, isInTransaction, pg, type PgClient } from '../clients/pg.js';
import type { Enlisted } from '../callers-transaction.js';
import type { InsertFirst } from '../insert/insert-one.js';
import type { Inserted, NewJob } from '../../../store/jobs/new-job.js';
import { type QueryRunnerShape, runnerOf } from '../clients/typeorm.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import type { TransactionBoundaries } from './after-commit.js';
import { KeyedMutex } from '../../../support/timing/keyed-mutex.js';
import { TransactionEnd } from '../../../store/transactions/transaction-end.js';

type Marked = Pick<Enlisted, 'isMadeReadOnly'>;
import { sendDirectly } from './handlers-runners.js';

/** Matches raw SQL that may begin or end a transaction or savepoint. A false match only costs one extra statement. */
const BOUNDARY = /\b(?:savepoint|rollback|abort|commit)\b|(?:^|;)\s*(?:begin|start|end)\b/i;

/**
 * Keeps each enqueue inside the transaction that it was made in. Enqueues on one connection wait for each other,
 * because a connection runs one statement at a time, and business and idempotency keys must be taken in call order.
 *
 * The app may end the transaction while enqueues are still waiting. For example, one enqueue in a `Promise.all`
 * rejects, and TypeORM sends ROLLBACK. The next insert would then run after the ROLLBACK and commit on its own. Three
 * rules prevent this:
 *
 * - A commit or a new savepoint waits for the earlier enqueues.
 * - Nothing more is sent once a rollback has been requested.
 * - Ratchet tags the transaction with a unique value (a mark), and the store rejects a write if that mark is gone. This
 *   covers a ROLLBACK that is sent as raw SQL, and a DataSource whose events Ratchet does not receive.
 *
 * A rollback to a savepoint also removes the marks that were set after that savepoint. So an enqueue gets a new mark if
 * raw SQL may have begun or ended a savepoint since the last mark. Earlier enqueues keep their old mark.
 */
export class JoinedTransactions implements TransactionBoundaries {
  /** For each query runner, the transaction or savepoint that a new enqueue joins. */
  readonly #current = new WeakMap<object, JoinedTransaction>();
  readonly #mutex = new KeyedMutex();
  readonly #rollingBack = new WeakSet();
  readonly #ends = new WeakMap<object, TransactionEnd>();
  /** For each query runner, the innermost transaction or savepoint that is open. */
  readonly #levels = new WeakMap<object, TransactionLevel>();

  /** @param enlist - Makes the store tag a transaction with a unique value (its mark), which later writes check. */
  constructor(
    private readonly enlist: (transaction: StoreTransaction) => Promise<Marked>,
    private readonly insertFirst: InsertFirst,
  ) {}

  /**
   * Returns the transaction or savepoint that the runner is in at the moment of the call.
   *
   * @param wasWatched - True if Ratchet has been receiving the runner's transaction events. If false, the cached state
   * may be outdated and is not used.
   * @param job - A job that may be inserted together with a new mark. See {@link JoinedTransaction.resultFor}.
   * @throws `TRANSACTION_NOT_ACTIVE` if the transaction is being rolled back.
   */
  of(runner: QueryRunnerShape, wasWatched: boolean, job?: NewJob): JoinedTransaction {
    if (wasWatched && this.#rollingBack.has(runner)) throw endedTransactionError();
    const known = wasWatched ? this.#current.get(runner) : undefined;
    if (known) return known;
    const joined = new JoinedTransaction(
      runner,
      this.#endOf(runner, wasWatched),
      this.#levelOf(runner, wasWatched),
    );
    this.#current.set(runner, joined);
    // The job must not overtake earlier enqueues that are still waiting.
    const mayInsert = job !== undefined && this.#mutex.done(runner) === undefined;
    joined.enlist(
      () => (mayInsert ? joined.insertFirst(job, this.insertFirst) : undefined) ?? this.enlist(joined),
    );
    return joined;
  }

  /** Runs `work` after all earlier enqueues on the same connection have finished, and returns its result or error. */
  serially<T>({ runner }: JoinedTransaction, work: () => Promise<T>): Promise<T> {
    return this.#mutex.run(runner, work);
  }

  /**
   * Called after a write has failed. A rollback may have removed the unique value (`mark`) with which Ratchet tagged
   * the transaction, so the next enqueue tags it again.
   */
  forget(joined: JoinedTransaction): void {
    if (this.#current.get(joined.runner) === joined) this.#current.delete(joined.runner);
  }

  beforeQuery(runner: object, text: unknown): void {
    if (this.#current.has(runner) && typeof text === 'string' && BOUNDARY.test(text))
      this.#current.delete(runner);
  }

  beforeStart(runner: object): Promise<void> | undefined {
    this.#forget(runner);
    this.#levels.set(runner, new TransactionLevel(this.#levels.get(runner)));
    return this.#mutex.done(runner);
  }

  beforeCommit(runner: object): Promise<void> | undefined {
    return this.#mutex.done(runner);
  }

  beforeRollback(runner: object): void {
    this.#current.get(runner)?.rollBack();
    this.#levels.get(runner)?.rollBack();
    this.#rollingBack.add(runner);
    // The waiting enqueues will not send anything after this rollback, so later work does not need to wait for them.
    this.#mutex.forget(runner);
  }

  afterEnd(runner: object): void {
    this.#forget(runner);
    const outer = this.#levels.get(runner)?.end();
    this.#levels.delete(runner);
    // If the transaction is still active, only a savepoint has ended.
    if ('isTransactionActive' in runner && runner.isTransactionActive) {
      if (outer) this.#levels.set(runner, outer);
      return;
    }
    this.#ends.get(runner)?.notify();
    this.#ends.delete(runner);
  }

  /**
   * Returns the `TransactionEnd` of the runner's whole transaction. All savepoints of a transaction share that object.
   */
  #endOf(runner: QueryRunnerShape, wasWatched: boolean): TransactionEnd {
    const known = wasWatched ? this.#ends.get(runner) : undefined;
    if (known && !known.isOver) return known;
    const end = new TransactionEnd({
      owns: (handle) => runnerOf(handle) === runner,
      isOpen: () => runner.isTransactionActive && !runner.isReleased,
    });
    this.#ends.set(runner, end);
    return end;
  }

  #levelOf(runner: QueryRunnerShape, wasWatched: boolean): TransactionLevel {
    const known = wasWatched ? this.#levels.get(runner) : undefined;
    const level = known ?? new TransactionLevel(undefined);
    this.#levels.set(runner, level);
    return level;
  }

  #forget(runner: object): void {
    this.#current.delete(runner);
    this.#rollingBack.delete(runner);
  }
}

/**
 * One transaction or savepoint of the app, from its first enqueue to its end. The store uses `mark` to tell this
 * transaction from later transactions on the same connection.
 */
export class JoinedTransaction implements StoreTransaction {
  readonly mark = randomUUID();
  #marked: Promise<Marked> = Promise.resolve({ isMadeReadOnly: false });
  #first: { readonly job: NewJob; readonly inserted: Inserted | undefined } | undefined;
  #rolledBack = false;

  /** @param end - Tracks the end of the whole transaction, even if this object represents a savepoint. */
  constructor(
    readonly runner: QueryRunnerShape,
    readonly end: TransactionEnd,
    private readonly level = new TransactionLevel(undefined),
  ) {}

  /**
   * True if the writes were rolled back, with this savepoint or with an enclosing transaction. Savepoints that are sent
   * as raw SQL are not detected.
   */
  get isUndone(): boolean {
    return this.level.isUndone;
  }

  async query(text: string, parameters: readonly unknown[]): Promise<Record<string, unknown>[]> {
    // `true` requests the structured result. Otherwise, TypeORM returns `[rows, count]` for UPDATE and DELETE …
    // RETURNING.
    const { records } = await sendDirectly(this.runner, text, [...parameters], true);
    return records ?? [];
  }

  onReadOnly(): void {
    if (this.runner.databaseConnection) discardOnRelease(this.runner.databaseConnection);
  }

  /**
   * Tags the transaction in the database with the unique value `mark`. The statement is sent immediately, without
   * waiting for earlier enqueues. If it were sent later, the app might already have ended this transaction and begun
   * another.
   */
  enlist(send: () => Promise<Marked>): void {
    this.#marked = send();
    // If tagging the transaction fails, `requireOpen` throws the error before each write. There may be no write at all,
    // so this prevents an unhandled rejection.
    this.#marked.catch(() => undefined);
  }

  /** Sends a statement that sets the mark and inserts `job`. Returns `undefined` if that is not possible. */
  insertFirst(job: NewJob, insert: InsertFirst): Promise<Marked> | undefined {
    const client = this.runner.databaseConnection as PgClient | undefined;
    if (!client || !pg.owns(client)) return undefined;
    // pg calls `toPostgres` when it sends the statement. The app's subscribers can delay the statement until after a
    // rollback.
    const isOpen = { toPostgres: () => !this.#rolledBack && isInTransaction(client) };
    const transaction: StoreTransaction = {
      mark: this.mark,
      query: (text, parameters) => this.query(text, parameters.with(-1, isOpen)),
      onReadOnly: () => this.onReadOnly(),
    };
    return insert({ job, transaction })?.then((result) => {
      this.#first = { job, inserted: result.inserted };
      return result;
    });
  }

  /** Returns the result of `job` if the statement that set the mark has already inserted or rejected it. */
  resultFor(job: NewJob | undefined): Inserted | undefined {
    return this.#first?.job === job ? this.#first?.inserted : undefined;
  }

  /** Records that a rollback was requested, so that waiting enqueues do not send their statements. */
  rollBack(): void {
    this.#rolledBack = true;
  }

  /**
   * Waits until `enlist` has tagged the transaction in the database.
   *
   * @throws `TRANSACTION_NOT_ACTIVE` if a rollback has been requested.
   */
  async requireOpen(): Promise<Marked> {
    const marked = await this.#marked;
    if (this.#rolledBack) throw endedTransactionError();
    return marked;
  }
}

/**
 * A transaction or one of its nested savepoints, as known from TypeORM's events. A write is lost if its own savepoint
 * or any enclosing level is rolled back, even if its own savepoint was already released.
 */
class TransactionLevel {
  #rolledBack = false;

  constructor(private readonly outer: TransactionLevel | undefined) {}

  get isUndone(): boolean {
    return this.#rolledBack || (this.outer?.isUndone ?? false);
  }

  rollBack(): void {
    this.#rolledBack = true;
  }

  /** Returns the outer level, which the connection is in after this level has ended. */
  end(): TransactionLevel | undefined {
    return this.outer;
  }
}

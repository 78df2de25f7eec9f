/**
 * Listens to the transaction events of TypeORM, by adding a subscriber to the app's DataSource.
 * `callers-transactions.ts` uses this to wake workers after a commit, and to keep `JoinedTransactions` informed. The
 * subscriber must never make a healthy transaction of the app fail.
 */
import { describeError } from '../../../errors/describe-error.js';
import { SELECT_MARKS } from '../callers-transaction.js';
import { type PgClient, whenEnded } from '../clients/pg.js';
import {
  dataSourceOf,
  type DataSourceShape,
  type QueryRunnerShape,
  type SubscriberShape,
} from '../clients/typeorm.js';

/**
 * Called once after the commit. Errors from the listener are ignored, because a failure in Ratchet must never make a
 * committed transaction reject.
 */
export type CommitListener = () => void;

/** Receives the start and end of every transaction and savepoint, for all query runners of a watched DataSource. */
export interface TransactionBoundaries {
  /** Called before a transaction or savepoint begins. TypeORM waits for the returned promise, which must not reject. */
  beforeStart(runner: object): Promise<void> | undefined;
  /**
   * Called before a commit or the release of a savepoint. TypeORM waits for the returned promise, which must not
   * reject.
   */
  beforeCommit(runner: object): Promise<void> | undefined;
  beforeRollback(runner: object): void;
  /** Called after a commit, a rollback, or the release of a savepoint. */
  afterEnd(runner: object): void;
  /** Called directly before the runner sends any statement. Must not throw. */
  beforeQuery(runner: object, text: unknown): void;
}

interface Outcome {
  isRolledBack: boolean;
  /** True while TypeORM itself is rolling back. `JoinedTransactions` learns of such a rollback without a query. */
  isTypeOrmRollingBack: boolean;
  /** True if raw SQL has rolled back a part of the transaction since `marks` was last checked. */
  hasRawRollback: boolean;
  /** The marks that were passed to `listen`, except those that a raw rollback is known to have removed. */
  readonly marks: Set<string>;
}

/** The SQLSTATE for a statement in a transaction that an earlier error has aborted. */
const IN_FAILED_TRANSACTION = '25P02';

/**
 * Reports when a TypeORM transaction of the app has been committed.
 *
 * This is only a hint, and correctness must not depend on it. A commit whose reply was lost is never reported. Only
 * runners that were passed to {@link AfterCommit.listen} are reported, and TypeORM does not wait for the listeners.
 *
 * - TypeORM reports a released savepoint as a commit while the transaction is still active. That event is ignored.
 * - When TypeORM rolls back to a savepoint, all listeners are kept. Each listener must check
 *   `JoinedTransaction.isUndone` itself.
 * - TypeORM does not report a raw `ROLLBACK TO SAVEPOINT`, but the pg client shows it. One query before the commit then
 *   finds the marks (see `joined-transactions.ts`) that the rollback has removed, and their listeners are not called.
 * - A failed commit is followed by a rollback, which drops the listeners.
 * - TypeORM also reports a commit after a raw ROLLBACK, and when the server has answered the COMMIT of an aborted
 *   transaction with a rollback. The pg client inside the runner shows what has really happened.
 */
export class AfterCommit {
  readonly #listeners = new WeakMap<object, CommitListener[]>();
  /** For each runner, the outcome of the transaction that is open on the server. */
  readonly #outcomes = new WeakMap<object, Outcome>();
  #watched: WeakRef<DataSourceShape>[] = [];

  readonly #subscriber: SubscriberShape = {
    isOfRatchet: true,
    beforeTransactionStart: ({ queryRunner }) => this.boundaries?.beforeStart(queryRunner),
    beforeTransactionCommit: ({ queryRunner }) => this.#beforeCommit(queryRunner),
    beforeTransactionRollback: ({ queryRunner }) => this.#beforeRollback(queryRunner),
    afterTransactionCommit: ({ queryRunner }) => this.#ended(queryRunner, true),
    afterTransactionRollback: ({ queryRunner }) => this.#ended(queryRunner, false),
    beforeQuery: ({ queryRunner, query }) => this.boundaries?.beforeQuery(queryRunner, query),
  };

  constructor(private readonly boundaries?: TransactionBoundaries) {}

  /**
   * Calls `listener` after the current transaction of `runner` has committed. After a rollback, `listener` is never
   * called.
   *
   * @param mark - A mark that is set in the transaction. If a raw rollback removes the mark, `listener` is not called.
   */
  listen(runner: QueryRunnerShape, listener: CommitListener, mark?: string): void {
    this.watch(runner);
    const outcome = this.#outcomes.get(runner) ?? this.#observe(runner);
    if (mark !== undefined) outcome.marks.add(mark);
    const unlessRolledBack = (): void => {
      if (!outcome.isRolledBack && (mark === undefined || outcome.marks.has(mark))) listener();
    };
    const listeners = this.#listeners.get(runner);
    if (listeners) listeners.push(unlessRolledBack);
    else this.#listeners.set(runner, [unlessRolledBack]);
  }

  /**
   * Adds Ratchet's subscriber to the DataSource of `runner`, unless the subscriber is already there.
   *
   * @returns True if the subscriber was already there, so that no event was missed. The result is false on the first
   * call, after `initialize()` has rebuilt the list of subscribers, and always if that list is frozen.
   */
  watch(runner: QueryRunnerShape): boolean {
    const source = dataSourceOf(runner);
    const subscribers = source?.subscribers;
    if (!source || !Array.isArray(subscribers)) return false;
    if (subscribers.includes(this.#subscriber)) return true;
    // Ratchet's subscriber goes first, because TypeORM skips the remaining subscribers when one of the app's
    // subscribers throws.
    if (Object.isExtensible(subscribers)) subscribers.unshift(this.#subscriber);
    if (!this.#watched.some((reference) => reference.deref() === source))
      this.#watched.push(new WeakRef(source));
    return false;
  }

  /** Removes Ratchet's subscriber from every watched DataSource. */
  close(): void {
    for (const reference of this.#watched) {
      const subscribers = reference.deref()?.subscribers;
      const index = subscribers?.indexOf(this.#subscriber) ?? -1;
      if (index >= 0) subscribers?.splice(index, 1);
    }
    this.#watched = [];
  }

  #observe(runner: QueryRunnerShape): Outcome {
    const outcome: Outcome = {
      isRolledBack: false,
      isTypeOrmRollingBack: false,
      hasRawRollback: false,
      marks: new Set(),
    };
    this.#outcomes.set(runner, outcome);
    whenEnded(
      runner.databaseConnection as PgClient | undefined,
      (_isWhole, isCommitted) => {
        outcome.isRolledBack = !isCommitted;
        this.#outcomes.delete(runner);
      },
      () => {
        if (!outcome.isTypeOrmRollingBack) outcome.hasRawRollback = true;
      },
    );
    return outcome;
  }

  #beforeCommit(runner: object): Promise<void> | undefined {
    const enqueues = this.boundaries?.beforeCommit(runner);
    const outcome = this.#outcomes.get(runner);
    if (!outcome?.hasRawRollback || outcome.marks.size === 0) return enqueues;
    return Promise.resolve(enqueues).then(() => dropRemovedMarks(runner as QueryRunnerShape, outcome));
  }

  #beforeRollback(runner: object): void {
    const outcome = this.#outcomes.get(runner);
    if (outcome) outcome.isTypeOrmRollingBack = true;
    this.boundaries?.beforeRollback(runner);
  }

  #ended(runner: object, committed: boolean): void {
    this.boundaries?.afterEnd(runner);
    const outcome = this.#outcomes.get(runner);
    if (outcome) outcome.isTypeOrmRollingBack = false;
    const listeners = this.#listeners.get(runner);
    if (!listeners || ('isTransactionActive' in runner && runner.isTransactionActive)) return;
    this.#listeners.delete(runner);
    if (!committed) return;
    for (const listener of listeners) {
      try {
        listener();
      } catch {
        // A failing listener must not make the committed transaction reject.
      }
    }
  }
}

/** Asks the database which marks the transaction still has, and removes the others from `outcome`. */
async function dropRemovedMarks(runner: QueryRunnerShape, outcome: Outcome): Promise<void> {
  const asked = [...outcome.marks];
  try {
    const { records } = await runner.query(SELECT_MARKS, [], true);
    const kept = new Set((records?.[0]?.['marks'] as string | null | undefined)?.split(' '));
    for (const mark of asked) if (!kept.has(mark)) outcome.marks.delete(mark);
    outcome.hasRawRollback = false;
  } catch (error) {
    // If the transaction was already aborted, the COMMIT rolls back and no listener is called. Any other error means
    // that this query has aborted the transaction. The commit must then reject, because the COMMIT would roll back and
    // still look like a success.
    if (describeError(error).code !== IN_FAILED_TRANSACTION) throw error;
  }
}

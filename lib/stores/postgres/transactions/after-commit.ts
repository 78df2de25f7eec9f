/**
 * Listens to the transaction events of TypeORM, by adding a subscriber to the app's DataSource.
 * `callers-transactions.ts` uses this to wake workers after a commit, and to keep `JoinedTransactions` informed. The
 * subscriber must never make a transaction of the app fail.
 */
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
}

/**
 * Reports when a TypeORM transaction of the app has been committed.
 *
 * This is only a hint, and correctness must not depend on it. A commit whose reply was lost is never reported. Only
 * runners that were passed to {@link AfterCommit.listen} are reported, and TypeORM does not wait for the listeners.
 *
 * - TypeORM reports a released savepoint as a commit while the transaction is still active. That event is ignored.
 * - A rollback to a savepoint keeps all listeners, including those that were added after the savepoint. An unnecessary
 *   wakeup only costs one poll of an empty queue.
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
    beforeTransactionStart: ({ queryRunner }) => this.boundaries?.beforeStart(queryRunner),
    beforeTransactionCommit: ({ queryRunner }) => this.boundaries?.beforeCommit(queryRunner),
    beforeTransactionRollback: ({ queryRunner }) => this.boundaries?.beforeRollback(queryRunner),
    afterTransactionCommit: ({ queryRunner }) => this.#ended(queryRunner, true),
    afterTransactionRollback: ({ queryRunner }) => this.#ended(queryRunner, false),
    beforeQuery: ({ queryRunner, query }) => this.boundaries?.beforeQuery(queryRunner, query),
  };

  constructor(private readonly boundaries?: TransactionBoundaries) {}

  /**
   * Calls `listener` after the current transaction of `runner` has committed. After a rollback, `listener` is never
   * called.
   */
  listen(runner: QueryRunnerShape, listener: CommitListener): void {
    this.watch(runner);
    const outcome = this.#outcomes.get(runner) ?? this.#observe(runner);
    const unlessRolledBack = (): void => {
      if (!outcome.isRolledBack) listener();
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
    const outcome = { isRolledBack: false };
    this.#outcomes.set(runner, outcome);
    whenEnded(runner.databaseConnection as PgClient | undefined, (_isWhole, isCommitted) => {
      outcome.isRolledBack = !isCommitted;
      this.#outcomes.delete(runner);
    });
    return outcome;
  }

  #ended(runner: object, committed: boolean): void {
    this.boundaries?.afterEnd(runner);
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

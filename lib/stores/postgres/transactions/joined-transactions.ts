/** The transactions of TypeORM that jobs are written into, from the first enqueue to the commit or rollback. */
import { randomUUID } from 'node:crypto';
import { discardOnRelease } from '../clients/pg.js';
import { type QueryRunnerShape, runnerOf } from '../clients/typeorm.js';
import { TransactionNotActiveError } from '../../../errors/enqueue-errors.js';
import type { StoreTransaction } from '../../../store/sql-transaction.js';
import type { TransactionBoundaries } from './after-commit.js';
import { Turns } from '../../../support/timing/turns.js';
import { TransactionEnd } from '../../../store/transaction-end.js';

/** A boundary that is sent as text, perhaps. Wrong guesses cost a statement. */
const BOUNDARY = /\b(?:savepoint|rollback|abort|commit)\b|(?:^|;)\s*(?:begin|start|end)\b/i;

/**
 * Keeps enqueues inside the transactions that they were made for, although they wait for each other: a connection does one
 * thing at a time, and keys are taken in call order.
 *
 * While they wait, the caller may ask for the transaction's end: one of them rejects in a `Promise.all`, and TypeORM sends
 * ROLLBACK. The next insert would then run behind it, on its own. So a commit and a savepoint wait for what was enqueued
 * before, after a rollback was asked for nothing more is sent, and the store refuses what comes too late all the same: a
 * caller may send ROLLBACK as text, and the events of TypeORM may be out of reach.
 *
 * A mark that was made behind a savepoint goes with it. So what is enqueued after a text that may be a boundary is marked
 * anew, and what was enqueued before it keeps the mark that it had: it is written where it was meant to be, or refused.
 */
export class JoinedTransactions implements TransactionBoundaries {
  /** By query runner: where an enqueue that is made now belongs. */
  readonly #current = new WeakMap<object, JoinedTransaction>();
  readonly #turns = new Turns();
  readonly #rollingBack = new WeakSet();
  readonly #ends = new WeakMap<object, TransactionEnd>();
  /** The innermost. */
  readonly #levels = new WeakMap<object, TransactionLevel>();

  /** @param enlist - has the store mark a transaction. */
  constructor(private readonly enlist: (transaction: StoreTransaction) => Promise<unknown>) {}

  /**
   * The transaction or savepoint that the runner is in at the moment of the call.
   *
   * @param heard - whether its boundaries were told so far; otherwise every call has to find out anew.
   * @throws TransactionNotActiveError while it is being rolled back.
   */
  of(runner: QueryRunnerShape, heard: boolean): JoinedTransaction {
    if (heard && this.#rollingBack.has(runner)) throw TransactionNotActiveError.ended();
    const known = heard ? this.#current.get(runner) : undefined;
    if (known) return known;
    const joined = new JoinedTransaction(runner, this.#endOf(runner, heard), this.#levelOf(runner, heard));
    this.#current.set(runner, joined);
    joined.enlist(this.enlist);
    return joined;
  }

  /** Runs `work` when all that was enqueued before on that connection is done. Rejects as `work` does. */
  inTurn<T>({ runner }: JoinedTransaction, work: () => Promise<T>): Promise<T> {
    return this.#turns.run(runner, work);
  }

  /** Something of it failed, perhaps because its mark is gone: what is enqueued from now on does not rely on that. */
  doubt(joined: JoinedTransaction): void {
    if (this.#current.get(joined.runner) === joined) this.#current.delete(joined.runner);
  }

  beforeQuery(runner: object, text: unknown): void {
    if (this.#current.has(runner) && typeof text === 'string' && BOUNDARY.test(text))
      this.#current.delete(runner);
  }

  beforeStart(runner: object): Promise<void> | undefined {
    this.#forget(runner);
    this.#levels.set(runner, new TransactionLevel(this.#levels.get(runner)));
    return this.#turns.done(runner);
  }

  beforeCommit(runner: object): Promise<void> | undefined {
    return this.#turns.done(runner);
  }

  beforeRollback(runner: object): void {
    this.#current.get(runner)?.rollBack();
    this.#levels.get(runner)?.rollBack();
    this.#rollingBack.add(runner);
    // Nothing of it is sent any more, so nobody need wait for it.
    this.#turns.forget(runner);
  }

  afterEnd(runner: object): void {
    this.#forget(runner);
    const outer = this.#levels.get(runner)?.end();
    this.#levels.delete(runner);
    // A savepoint ends within a transaction that goes on.
    if ('isTransactionActive' in runner && runner.isTransactionActive) {
      if (outer) this.#levels.set(runner, outer);
      return;
    }
    this.#ends.get(runner)?.tell();
    this.#ends.delete(runner);
  }

  /** Savepoints of one transaction share it. */
  #endOf(runner: QueryRunnerShape, heard: boolean): TransactionEnd {
    const known = heard ? this.#ends.get(runner) : undefined;
    if (known && !known.isOver) return known;
    const end = new TransactionEnd({
      owns: (handle) => runnerOf(handle) === runner,
      isOpen: () => runner.isTransactionActive && !runner.isReleased,
    });
    this.#ends.set(runner, end);
    return end;
  }

  #levelOf(runner: QueryRunnerShape, heard: boolean): TransactionLevel {
    const known = heard ? this.#levels.get(runner) : undefined;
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
 * One transaction or savepoint of a caller, from the first enqueue that meant it to its end. It carries the mark by which
 * the store tells it from whatever the connection does later.
 */
export class JoinedTransaction implements StoreTransaction {
  readonly mark = randomUUID();
  #marked: Promise<unknown> = Promise.resolve();
  #rolledBack = false;

  /** @param end - of the whole transaction, also when this is a savepoint. */
  constructor(
    readonly runner: QueryRunnerShape,
    readonly end: TransactionEnd,
    private readonly level = new TransactionLevel(undefined),
  ) {}

  /** What was written is rolled back, with it or with what it is part of. Savepoints that are sent as text are not heard of. */
  get isUndone(): boolean {
    return this.level.isUndone;
  }

  async query(text: string, parameters: readonly unknown[]): Promise<Record<string, unknown>[]> {
    // Structured: otherwise UPDATE and DELETE … RETURNING answer with [rows, count].
    const { records } = await this.runner.query(text, [...parameters], true);
    return records ?? [];
  }

  onReadOnly(): void {
    if (this.runner.databaseConnection) discardOnRelease(this.runner.databaseConnection);
  }

  /**
   * Has the transaction marked. Sent at once, whatever else waits for the connection: only what is sent during the call is
   * certain to reach the transaction that the caller has in mind.
   */
  enlist(send: (transaction: StoreTransaction) => Promise<unknown>): void {
    this.#marked = send(this);
    // Whoever writes hears of it; there may be nobody.
    this.#marked.catch(() => undefined);
  }

  /** Its rollback was asked for: what still waits must not be sent. */
  rollBack(): void {
    this.#rolledBack = true;
  }

  /** @throws TransactionNotActiveError once a rollback was asked for. */
  async requireOpen(): Promise<void> {
    await this.#marked;
    if (this.#rolledBack) throw TransactionNotActiveError.ended();
  }
}

/**
 * A transaction or a savepoint, as far as it was heard of: what was written in it is undone with it, or with one that it was
 * part of. A released savepoint goes on as a part of what is around it.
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

  /** Where the connection is when this one has ended. */
  end(): TransactionLevel | undefined {
    return this.outer;
  }
}

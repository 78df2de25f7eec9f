/** One call's place in the caller's transaction, whichever client that is of, and how such calls wait for each other. */
import { type TransactionEnd } from './transaction-end.js';

export interface JoinedCall<Tx = unknown> {
  readonly transaction: Tx;
  readonly end: TransactionEnd;
  /**
   * Runs `work` when the earlier calls of that transaction are done. To be called once, and at once; the rest is for `work`.
   * The store must keep the writes of `work` inside this transaction: it delays the commit and the rollback, or rejects a late write.
   */
  inTurn<T>(work: () => Promise<T>): Promise<T>;
  /** Before the first write. @throws TransactionNotActiveError, ForeignTransactionError */
  requireOpen(): Promise<void>;
  /** Never called after a rollback of the whole transaction, and not for certain after a commit. `listener` must not throw. */
  afterCommit(listener: () => void): void;
  /** Where savepoints are not heard of: no listener is called if this new job is rolled back with one. Costs a request. */
  follow?(jobId: string): Promise<void>;
  /** A write has failed, so later calls must not rely on what the store remembers of this transaction. */
  doubt?(): void;
}

/** Work of one key runs in the order of its calls. */
export class Turns {
  readonly #tails = new Map<unknown, Promise<void>>();

  /** Rejects as `work` does. */
  run<T>(key: unknown, work: () => Promise<T>): Promise<T> {
    const turn = (this.#tails.get(key) ?? Promise.resolve()).then(work);
    const leave = (): void => {
      if (this.#tails.get(key) === tail) this.#tails.delete(key);
    };
    const tail = turn.then(leave, leave);
    this.#tails.set(key, tail);
    return turn;
  }

  /** Resolves when the work so far is done, in whatever way; undefined when there is none. */
  done(key: unknown): Promise<void> | undefined {
    return this.#tails.get(key);
  }

  /** Nobody waits for the work so far any more. */
  forget(key: unknown): void {
    this.#tails.delete(key);
  }
}

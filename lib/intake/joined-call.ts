/** One call's place in the caller's transaction, whichever client that is of, and how such calls wait for each other. */
import { type StoreTransaction } from '../store/job-store.js';
import { type TransactionEnd } from './transaction-end.js';

export interface JoinedCall {
  readonly transaction: StoreTransaction;
  readonly end: TransactionEnd;
  /** Runs `work` when the earlier calls of that transaction are done. To be called once, and at once; the rest is for `work`. */
  inTurn<T>(work: () => Promise<T>): Promise<T>;
  /** Before the first write. @throws TransactionNotActiveError, ForeignTransactionError */
  requireOpen(): Promise<void>;
  /** Never called after a rollback, and not for certain after a commit. `listener` must not throw. */
  afterCommit(listener: () => void): void;
  /** Where savepoints are not heard of: no listener is called if this new job is rolled back with one. Costs a statement. */
  follow?(jobId: string): Promise<void>;
  /** A write failed, perhaps because a mark is gone that later calls would rely on. */
  doubt?(): void;
}

/** Work of one key runs in the order of its calls. */
export class Turns {
  readonly #last = new Map<unknown, Promise<unknown>>();

  async run<T>(key: unknown, work: () => Promise<T>): Promise<T> {
    const turn = (this.#last.get(key) ?? Promise.resolve()).then(work, work);
    this.#last.set(key, turn);
    try {
      return await turn;
    } finally {
      if (this.#last.get(key) === turn) this.#last.delete(key);
    }
  }
}

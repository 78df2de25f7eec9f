/**
 * Tracks whether the transaction that enqueued a job is still open. A store creates a `TransactionEnd` when it joins a
 * transaction, and `client/results/` uses it to tell an uncommitted job from a job that will never exist.
 */

/** An event that must happen before an enqueued job exists in the store, such as the commit of a transaction. */
export interface JobArrival {
  /** True once the event has happened or failed. A job that is still missing then will never exist. */
  readonly isOver: boolean;
  /**
   * A human-readable explanation of why the job does not exist yet, and what to do. A log line inserts this text after
   * the word "while".
   */
  readonly reason: string;
  /** True if the job cannot exist before the transaction of `handle` commits. */
  holds(jobId: string, handle: unknown): boolean;
}

/** The information that a store has about a transaction of the app, without querying the database. */
export interface TransactionView {
  /** True if `handle` belongs to this transaction. */
  owns(handle: unknown): boolean;
  /**
   * True while the transaction is open. Without this method, the transaction counts as open until
   * {@link TransactionEnd.notify} is called.
   */
  isOpen?(): boolean;
}

/**
 * Tracks whether a whole transaction of the app, not just a savepoint, has ended by a commit or a rollback. A job that
 * was written in the transaction and is missing after the end will never exist.
 */
export class TransactionEnd implements JobArrival {
  readonly reason =
    'the transaction that enqueued it is still open. The job does not exist until that transaction commits. ' +
    'Await result() after the transaction, not inside it';
  #view: TransactionView | undefined;
  #brought: Set<string> | undefined;

  constructor(view: TransactionView) {
    this.#view = view;
  }

  get isOver(): boolean {
    if (this.#view && this.#view.isOpen?.() !== false) return false;
    this.notify();
    return true;
  }

  /**
   * Marks the transaction as ended. This also drops the reference to the connection, so that a job handle does not keep
   * the connection in memory.
   */
  notify(): void {
    this.#view = undefined;
    this.#brought = undefined;
  }

  /** Records that a job was inserted in this transaction. */
  bring(jobId: string): void {
    if (this.#view) (this.#brought ??= new Set()).add(jobId);
  }

  holds(jobId: string, handle: unknown): boolean {
    return !this.isOver && this.#view?.owns(handle) === true && this.#brought?.has(jobId) === true;
  }
}

/** What a job may still have to wait for before it is there. */
export interface JobArrival {
  /** From then on a job that is not there never came to be. */
  readonly isOver: boolean;
  /** Why it is not there yet, and what to do, for people. */
  readonly reason: string;
  /** Whether the job cannot come to be before the transaction of that handle is committed. */
  holds(jobId: string, handle: unknown): boolean;
}

/** What a store can see of a caller's transaction without asking the database. */
export interface TransactionView {
  owns(handle: unknown): boolean;
  /** Without it, the transaction counts as open until {@link TransactionEnd.tell} is called. */
  isOpen?(): boolean;
}

/**
 * Whether a caller's whole transaction (not a savepoint) is over, however it ended and whoever ended it. What was written
 * in it and is not there from then on never came to be.
 */
export class TransactionEnd implements JobArrival {
  readonly reason =
    'the transaction that enqueued it is open: the job is not there before the commit; await result() after the transaction, not inside it';
  #view: TransactionView | undefined;
  #brought: Set<string> | undefined;

  constructor(view: TransactionView) {
    this.#view = view;
  }

  get isOver(): boolean {
    if (this.#view && this.#view.isOpen?.() !== false) return false;
    this.tell();
    return true;
  }

  /** It ended. Lets go of the connection: whoever keeps a handle must not keep that. */
  tell(): void {
    this.#view = undefined;
    this.#brought = undefined;
  }

  /** A job was written in it. */
  bring(jobId: string): void {
    if (this.#view) (this.#brought ??= new Set()).add(jobId);
  }

  holds(jobId: string, handle: unknown): boolean {
    return !this.isOver && this.#view?.owns(handle) === true && this.#brought?.has(jobId) === true;
  }
}

/**
 * Describes the transaction of a transactional handler or step to the code that runs inside. The worker reports how the
 * transaction ends, and `TransactionChoice` lets calls such as `scheduler.enqueue` join it.
 */
import { jobStorage } from './current-job.js';

export class OwnTransaction {
  /** Resolves when the transaction has ended. The value is true only if the commit is certain. */
  readonly committed: Promise<boolean>;
  /** True if a signal has joined, which no job can receive before the commit. */
  hasSignal = false;
  #resolve!: (isCommitted: boolean) => void;
  #state: 'open' | 'closed' | 'committed' = 'open';
  readonly #calls = new Set<Promise<unknown>>();
  /** The ids of the jobs and batches that will exist, or be canceled, only after the commit. */
  readonly #heldIds = new Set<string>();

  /** @param instance - The `EngineEvents` of the job's instance. A name is not unique if a process has several apps. */
  constructor(
    readonly handle: unknown,
    readonly instance: object,
    readonly jobName: string,
    private readonly signal: AbortSignal,
  ) {
    this.committed = new Promise((resolve) => (this.#resolve = resolve));
  }

  /** Returns the transaction of the handler or step that has started the calling code, even if it has ended. */
  static current(): OwnTransaction | undefined {
    return jobStorage.getStore()?.own as OwnTransaction | undefined;
  }

  /** Calls `work` so that `current` returns `own`. */
  static run<T>(own: OwnTransaction | undefined, work: () => T): T {
    const scope = jobStorage.getStore();
    return scope && scope.own !== own ? jobStorage.run({ ...scope, own }, work) : work();
  }

  get isOpen(): boolean {
    return this.#state === 'open' && !this.signal.aborted;
  }

  get isCommitted(): boolean {
    return this.#state === 'committed';
  }

  /** True if the job was aborted before the commit could start. */
  get isAborted(): boolean {
    return this.#state === 'open' && this.signal.aborted;
  }

  /** Makes the commit wait for a call that has joined, because the handler may not await that call. */
  track<T>(call: Promise<T>): Promise<T> {
    this.#calls.add(call);
    return call.finally(() => this.#calls.delete(call));
  }

  noteHeld(id: string): void {
    this.#heldIds.add(id);
  }

  /** True if a handler that waited for this job or batch would keep it from ever ending. */
  holds(id: string): boolean {
    return this.isOpen && this.#heldIds.has(id);
  }

  /** Waits for the calls that have joined, and lets no more calls join. Never rejects. */
  async close(): Promise<void> {
    // A running call may depend on further calls, as a batch does whose generator enqueues jobs.
    if (this.#calls.size > 0) await Promise.allSettled(this.#calls);
    if (this.#state === 'open') this.#state = 'closed';
    await Promise.allSettled(this.#calls);
  }

  end(isCommitted: boolean): void {
    this.#state = isCommitted ? 'committed' : 'closed';
    this.#heldIds.clear();
    this.#resolve(isCommitted);
  }
}

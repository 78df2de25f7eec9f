/**
 * Describes the transaction of a transactional handler or step to the code that runs for the job, which includes the
 * hooks of the app's ORM. The worker and the store report how the transaction ends, and `TransactionChoice` lets calls
 * such as `scheduler.enqueue` join it. A hook must never wait for the commit, because the commit waits for the hook.
 */
import { AsyncResource } from 'node:async_hooks';
import { jobStorage } from './current-job.js';

/**
 * The states are:
 *
 * - `open`: The handler or step is running, and its calls join.
 * - `closed`: The commit is under way. Only the calls of hooks still join, and other calls wait for the result.
 * - `reported`: The client has reported a commit, which Ratchet has yet to confirm.
 * - `committed`: The work that the handler has left behind continues without a transaction, as it does after a request.
 * - `rolledBack`: That work is refused. This is also the state after a commit whose result is unknown.
 */
export class OwnTransaction {
  readonly #end = Promise.withResolvers<boolean>();
  /** Resolves when the transaction has ended. The value is true only if the commit is certain. */
  readonly committed: Promise<boolean> = this.#end.promise;
  /** True if a signal has joined, which no job can receive before the commit. */
  hasSignal = false;
  /** True if the app's transaction manager hands the transaction to the app's services. */
  isAdopted = false;
  #state: 'open' | 'closed' | 'reported' | 'committed' | 'rolledBack' = 'open';
  #scope: AsyncResource | undefined;
  readonly #suspensionChecks: (() => boolean)[] = [];
  readonly #calls = new Set<Promise<unknown>>();
  /** The ids of the jobs and batches that will exist, or be canceled, only after the commit. */
  readonly #heldIds = new Set<string>();

  /** @param instance - The `EngineEvents` of the job's instance. A name is not unique if a process has several apps. */
  constructor(
    readonly handle: unknown,
    readonly instance: object,
    readonly jobName: string,
    private readonly signal: AbortSignal,
  ) {}

  /** Returns the transaction of the handler or step that has started the calling code, even if it has ended. */
  static current(): OwnTransaction | undefined {
    return jobStorage.getStore()?.own as OwnTransaction | undefined;
  }

  /** Calls `work` so that `current` returns `own`. */
  static run<T>(own: OwnTransaction | undefined, work: () => T): T {
    const scope = jobStorage.getStore();
    return scope && scope.own !== own ? jobStorage.run({ ...scope, own }, work) : work();
  }

  /** Returns `handle`, or undefined if it belongs to a job's transaction that the calling code has left. */
  static unlessLeft(handle: unknown): unknown {
    const own = OwnTransaction.current();
    return own && own.handle === handle && (own.#state === 'reported' || own.isLeft) ? undefined : handle;
  }

  /** True if the calling code can still join the transaction. */
  get isOpen(): boolean {
    return this.#takesCalls && !this.signal.aborted;
  }

  /** True if the job was aborted before the commit could start. */
  get isAborted(): boolean {
    return this.#takesCalls && this.signal.aborted;
  }

  /** True if the commit is under way, and the calling code is not one of its hooks. */
  get isCommitting(): boolean {
    return this.#state === 'closed' && jobStorage.getStore()?.hooks === undefined;
  }

  /**
   * True if the calling code runs outside the transaction. That is so after the commit, in a hook after the commit or
   * rollback, and while the app's transaction manager has suspended the transaction.
   */
  get isLeft(): boolean {
    if (this.#state === 'committed' || jobStorage.getStore()?.hooks === 'outside') return true;
    return this.#suspensionChecks.some((isSuspended) => isSuspended());
  }

  get #takesCalls(): boolean {
    return this.#state === 'open' || (this.#state === 'closed' && jobStorage.getStore()?.hooks === 'inside');
  }

  throwIfAborted(): void {
    this.signal.throwIfAborted();
  }

  /** Registers a check that tells whether the app's transaction manager has suspended the transaction for the calling code. */
  watchSuspension(isSuspended: () => boolean): void {
    this.#suspensionChecks.push(isSuspended);
  }

  /** Remembers the current async context, which holds the job's restored values, for `fireHooks`. */
  keepScope(): void {
    this.#scope = new AsyncResource('RatchetTransaction');
  }

  /** Calls `fire` in the async context of the handler or step. The calls of the hooks join only if `hooks` is `inside`. */
  fireHooks<T>(hooks: 'inside' | 'outside', fire: () => T): T {
    if (!this.#scope) return fire();
    return this.#scope.runInAsyncScope(() => {
      const scope = jobStorage.getStore();
      return scope ? jobStorage.run({ ...scope, hooks }, fire) : fire();
    });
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

  /** Waits for the calls that have joined, and lets no more calls of the handler join. Never rejects. */
  async close(): Promise<void> {
    // A running call may depend on further calls, as a batch does whose generator enqueues jobs.
    if (this.#calls.size > 0) await Promise.allSettled(this.#calls);
    if (this.#state === 'open') this.#state = 'closed';
    await Promise.allSettled(this.#calls);
  }

  noteReported(): void {
    if (this.#state === 'closed') this.#state = 'reported';
  }

  /** Records how the transaction has ended. Only the first call has an effect. */
  end(isCommitted: boolean): void {
    if (this.#state === 'committed' || this.#state === 'rolledBack') return;
    this.#state = isCommitted ? 'committed' : 'rolledBack';
    this.#heldIds.clear();
    this.#end.resolve(isCommitted);
  }
}

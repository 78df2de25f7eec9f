/**
 * Describes a callback of the app's database client, as in `dataSource.transaction(callback)`, to the code that runs
 * inside it. A store runs each such callback through this class, and `TransactionChoice` lets calls such as
 * `scheduler.enqueue` join the callback's transaction. A callback that has ended must never take another call.
 */
import { AsyncLocalStorage, AsyncResource } from 'node:async_hooks';
import { hasMethods } from '../support/input/shapes.js';
import { realTime, within } from '../support/timing/clock.js';
import { OwnTransaction } from './own-transaction.js';

/** The longest delay of a rollback by unfinished calls. A batch may be waiting for payloads that will never come. */
const MAX_ROLLBACK_DELAY_MS = 1_000;

/** The step engine leaves a transaction by copying the store without its `handle`. That hides the outer callbacks too. */
const storage = new AsyncLocalStorage<{ readonly handle: unknown; readonly callback: TransactionCallback }>();

/** Reads the state of a callback's transaction from the database client, without a query. */
export interface CallbackClient {
  /** False if the app has ended the transaction by hand, or has asked for a callback without one. */
  isOpen?(handle: unknown): boolean;
  /** Each function returns the transaction that one of the app's transaction managers has for the calling code. */
  readonly managers?: readonly (() => unknown)[];
}

export class TransactionCallback {
  /** True once the transaction is known to be read-only on purpose. Calls then do not join it. */
  isReadOnly = false;
  #outer: TransactionCallback | undefined = TransactionCallback.#find(() => true);
  readonly #own = OwnTransaction.current();
  #startContext: AsyncResource | undefined = new AsyncResource('RatchetTransaction');
  readonly #calls = new Set<Promise<unknown>>();
  /** The ids of the jobs and batches that will exist, or be canceled, only after the commit. */
  readonly #heldIds: Set<string>;
  readonly #managers = new Set<() => unknown>();
  readonly #followers: readonly object[];
  #hasEnded = false;

  /** @param followers - Has one object for each store that was given the client of this transaction. */
  constructor(
    readonly handle: unknown,
    followers: readonly object[],
    private readonly client: CallbackClient,
  ) {
    this.#followers = followers;
    // The callback of a savepoint has the same handle as the callback around it.
    const whole = TransactionCallback.of(handle);
    this.#heldIds = whole ? whole.#heldIds : new Set();
  }

  /** True if the calling code was started by any callback, even by one that has ended. */
  static get hasAny(): boolean {
    return storage.getStore() !== undefined;
  }

  /** Returns the innermost running callback of a store's clients, if the calling code is inside its open transaction. */
  static followedBy(followers: ReadonlySet<object>): TransactionCallback | undefined {
    const callback = TransactionCallback.#find((each) => each.#followers.some((one) => followers.has(one)));
    // A transactional step inside the callback has a transaction of its own.
    if (!callback || !callback.#isOpen || callback.#own !== OwnTransaction.current()) return undefined;
    return callback.client.managers?.some((current) => callback.isSuspendedBy(current))
      ? undefined
      : callback;
  }

  /** Returns the innermost running callback around the calling code that has received `handle`. */
  static of(handle: unknown): TransactionCallback | undefined {
    return TransactionCallback.#find((callback) => callback.handle === handle);
  }

  /** Returns the transaction of the calling job, or else the surrounding callback, that has `handle`. */
  static holderOf(handle: unknown): OwnTransaction | TransactionCallback | undefined {
    const own = OwnTransaction.current();
    return own?.handle === handle ? own : TransactionCallback.of(handle);
  }

  /**
   * True if the calling code would keep this job or batch from ever ending by waiting for it.
   *
   * @param isWrittenIn - Tells whether the transaction of a handle has written the job.
   */
  static holds(id: string, isWrittenIn?: (handle: unknown) => boolean | undefined): boolean {
    const isHolder = (callback: TransactionCallback): boolean =>
      callback.#isOpen && (callback.#heldIds.has(id) || isWrittenIn?.(callback.handle) === true);
    return TransactionCallback.#find(isHolder) !== undefined;
  }

  static #find(matches: (callback: TransactionCallback) => boolean): TransactionCallback | undefined {
    const store = storage.getStore();
    let callback = store?.handle === undefined ? undefined : store.callback;
    while (callback && (callback.#hasEnded || !matches(callback))) callback = callback.#outer;
    return callback;
  }

  get #isOpen(): boolean {
    return this.client.isOpen?.(this.handle) ?? true;
  }

  /**
   * Calls the app's callback. The result settles only after the calls that have joined, because the app may not await
   * them, and the client commits or rolls back as soon as the result settles.
   *
   * @param keepsPlainResult - Passes on a result that is not a promise. Knex then leaves the commit to the app.
   */
  run(work: () => unknown, keepsPlainResult = false): unknown {
    // A lazy query starts when it is awaited, so `#end` must run inside the context too.
    return storage.run({ handle: this.handle, callback: this }, () => {
      const result = keepsPlainResult ? work() : Promise.try(work);
      // A transaction manager has now taken over the transaction, if there is one. The check remembers that.
      for (const current of this.client.managers ?? []) this.isSuspendedBy(current);
      return hasMethods(result, 'then') ? this.#end(result) : result;
    });
  }

  /** True if this callback runs inside the transaction of `handle`, and has a transaction of its own. */
  isInside(handle: unknown): boolean {
    if (handle === this.handle) return false;
    return (
      handle === this.#own?.handle || this.#outer?.handle === handle || this.#outer?.isInside(handle) === true
    );
  }

  /**
   * True if the app's transaction manager has begun this transaction, and has suspended it for the calling code, as
   * `Propagation.NotSupported` does.
   *
   * @param current - Returns the manager's transaction for the calling code. May throw if there is none.
   */
  isSuspendedBy(current: () => unknown): boolean {
    const findsHandle = (): boolean => {
      try {
        return current() === this.handle;
      } catch {
        return false;
      }
    };
    if (!this.#managers.has(current) && !this.#startContext?.runInAsyncScope(findsHandle)) return false;
    // Some managers keep one store for all nested code, so a later check of the start context could miss the handle.
    this.#managers.add(current);
    return !findsHandle();
  }

  /** Makes the commit or rollback wait for a call that has joined. */
  track<T>(call: Promise<T>): Promise<T> {
    this.#calls.add(call);
    return call.finally(() => this.#calls.delete(call));
  }

  noteHeld(id: string): void {
    this.#heldIds.add(id);
  }

  async #end(running: unknown): Promise<unknown> {
    try {
      const result = await running;
      if (this.#calls.size > 0) await this.#finishCalls();
      return result;
    } catch (error) {
      // A call that the rollback overtakes rejects, and the app may have no handler for that rejection.
      if (this.#calls.size > 0) await within(realTime, MAX_ROLLBACK_DELAY_MS, this.#finishCalls());
      throw error;
    } finally {
      this.#hasEnded = true;
      // A loop that starts each transaction from the previous callback must not keep all earlier callbacks in memory.
      this.#startContext = undefined;
      while (this.#outer && this.#outer.#hasEnded) this.#outer = this.#outer.#outer;
    }
  }

  async #finishCalls(): Promise<void> {
    // A running call may depend on further calls, as a batch does whose generator enqueues jobs.
    await Promise.allSettled(this.#calls);
    this.#hasEnded = true;
    await Promise.allSettled(this.#calls);
  }
}

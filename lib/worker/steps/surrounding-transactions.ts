/**
 * Handles transactions that the app opens around calls of `ctx.step`, for example with `@Transactional()` on a handler.
 * The step engine finds them through the module option `transaction`, or through the store. A step inside such a
 * transaction counts as done only if the transaction commits, and a compensation must run outside the transaction.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { types } from 'node:util';
import { isRatchetError } from '../../errors/catalogue.js';
import { describeError } from '../../errors/describe-error.js';
import { requireMember } from '../../errors/private-member.js';
import { isObjectLiteral } from '../../jobs/values/lazy-values.js';
import type { ClaimRef } from '../../store/queue/exchange.js';
import { type StepStore, STOPPED } from '../../store/steps/step-store.js';
import { isReadOnlyFault } from '../../store/faults/store-fault.js';
import type { Transactions } from '../../store/transactions/transactions.js';
import { type InContext, realTime, within } from '../../support/timing/clock.js';

/**
 * The methods that steps need from `Intake`, which is the client's class for inserting jobs, also inside transactions
 * of the app.
 */
export interface AmbientIntake {
  readonly transactions?: Pick<Transactions, 'faultIn' | 'isOpen' | 'openedByHandler' | 'watchRollback'>;
  within<T>(handle: unknown, work: (inside: unknown) => Promise<T>): Promise<T>;
  surroundingTransaction?(): unknown;
}

/** A step that runs in a transaction of the app. */
export interface EnteredStep {
  /**
   * Returns true if the step may have changed rows since it started.
   *
   * @throws if a failed statement has aborted the transaction.
   */
  hasWritten(): Promise<boolean>;
}

/**
 * When an execution stops, `failCommit` sends a statement that makes the open transaction of the app fail. If the connection
 * is busy, `failCommit` waits at most this long, and the handler is then stopped anyway.
 */
const MAX_FAIL_COMMIT_MS = 1_000;

const OVER = new Set(['TRANSACTION_NOT_ACTIVE', 'TRANSACTION_RELEASED']);

export class SurroundingTransactions {
  constructor(
    private readonly intake: AmbientIntake,
    private readonly store: Pick<StepStore, 'isWritable' | 'noteWithin'>,
  ) {}

  /**
   * Returns the app's transaction in which the calling code runs, or undefined. The `transaction` option may throw
   * outside a request, which also means that there is no transaction.
   */
  current(): unknown {
    try {
      return this.intake.surroundingTransaction?.() ?? this.intake.transactions?.openedByHandler?.();
    } catch (error) {
      // There may be a transaction that Ratchet cannot read, and a step must not count as done after its rollback.
      if (isRatchetError(error, 'UNSUPPORTED_LIBRARY')) throw error;
      return undefined;
    }
  }

  isOpen(handle: unknown): boolean {
    return this.intake.transactions?.isOpen(handle) === true;
  }

  /** Returns a function that tells whether the transaction was rolled back, or undefined if the store cannot tell. */
  watchRollback(handle: unknown): (() => boolean) | undefined {
    return handle === undefined ? undefined : this.intake.transactions?.watchRollback?.(handle);
  }

  /**
   * Ties a step to the app's transaction, so that the step counts as done only if the transaction commits. Returns
   * `needless` if the transaction has ended or is read-only, and `impossible` if the transaction is on another
   * database.
   *
   * @throws if an earlier failed statement has aborted the transaction.
   */
  async enter(
    handle: unknown,
    claim: ClaimRef,
    step: string,
  ): Promise<EnteredStep | 'needless' | 'impossible'> {
    const note = (): Promise<number | undefined> =>
      this.intake.within(handle, (inside) => this.store.noteWithin(inside, claim, step));
    let isWritable = false;
    try {
      isWritable = await this.intake.within(handle, (inside) => this.store.isWritable(inside));
      if (!isWritable) return 'needless';
      const before = await note();
      const hasWritten = async (): Promise<boolean> => {
        const after = await note().catch((error: unknown) => {
          if (!isOver(error)) throw error;
        });
        return before === undefined || after !== before + 1;
      };
      return { hasWritten };
    } catch (error) {
      if (describeError(error).code === 'FOREIGN_TRANSACTION') return 'impossible';
      // A transaction on a replica cannot write, so a rollback cannot lose any of the step's work.
      if (isOver(error) || (!isWritable && isReadOnlyFault(error))) return 'needless';
      throw error;
    }
  }

  /**
   * Makes the transaction's commit fail, in case the handler catches the rejection of its step and continues. Never
   * rejects.
   */
  async failCommit(handle: unknown, claim: ClaimRef): Promise<void> {
    const failing = this.intake.within(handle, async (inside) => {
      if (await this.store.isWritable(inside)) await this.store.noteWithin(inside, claim, STOPPED);
    });
    await within(realTime, MAX_FAIL_COMMIT_MS, failing);
  }

  /**
   * Captures the current async context without the transaction `handle`, and returns a function that runs work in that
   * context.
   *
   * `AsyncLocalStorage.snapshot()` is not enough. nestjs-cls keeps the transaction in the same mutable object as other
   * values, such as the tenant. Also, a nested `@Transactional()` still has the handle after a rollback. So this method
   * copies each context object that the module option `transaction` reads, and leaves the handle out of the copy.
   *
   * @param read - The context objects that this function reads are copied too.
   */
  captureContext(handle: unknown, read?: () => unknown): InContext {
    let capture = (): InContext => AsyncLocalStorage.snapshot();
    for (const storage of storagesReadBy(() => [this.current(), read?.()])) {
      const [inner, store] = [capture, copyWithout(storage.getStore(), handle)];
      capture = () => storage.run(store, inner);
    }
    return capture();
  }

  /** Returns true if the error only reports that an earlier error has aborted the transaction. */
  isAborted(error: unknown): boolean {
    return this.intake.transactions?.faultIn?.(error) === 'aborted';
  }
}

const isOver = (error: unknown): boolean => OVER.has(describeError(error).code ?? '');

/** Shows whether the patch of `getStore` works. This storage never runs, so it does not slow down async calls. */
const PROBE = new AsyncLocalStorage();

/**
 * Returns the `AsyncLocalStorage` instances that `read` uses. Node.js cannot list the storages of a context, so this
 * patches `getStore` for the duration of the synchronous call.
 */
function storagesReadBy(read: () => unknown): Set<AsyncLocalStorage<unknown>> {
  const storages = new Set<AsyncLocalStorage<unknown>>();
  const prototype = AsyncLocalStorage.prototype as {
    getStore: (this: AsyncLocalStorage<unknown>) => unknown;
  };
  const { getStore } = prototype;
  function noteAndGetStore(this: AsyncLocalStorage<unknown>): unknown {
    storages.add(this);
    return getStore.call(this);
  }
  prototype.getStore = noteAndGetStore;
  try {
    PROBE.getStore();
    requireMember('Node.js', 'AsyncLocalStorage.prototype.getStore', storages.delete(PROBE));
    read();
  } finally {
    prototype.getStore = getStore;
  }
  return storages;
}

/**
 * Returns a shallow copy of an async store without `handle`. A class instance is copied only if it holds the handle,
 * because a copy may not work like the original.
 */
function copyWithout(store: unknown, handle: unknown): unknown {
  if (store === handle) return undefined;
  if (typeof store !== 'object' || store === null) return store;
  if (types.isMap(store)) return new Map([...store].filter(([, value]) => value !== handle));
  const properties: Record<PropertyKey, PropertyDescriptor> = Object.getOwnPropertyDescriptors(store);
  const holders = Reflect.ownKeys(properties).filter(
    (key) => handle !== undefined && properties[key]?.value === handle,
  );
  if (holders.length === 0 && !isObjectLiteral(store)) return store;
  for (const key of holders) properties[key] = { ...properties[key], value: undefined };
  return Object.create(Object.getPrototypeOf(store) as object | null, properties);
}

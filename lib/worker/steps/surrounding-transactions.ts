/**
 * The transactions that an app opens around calls of `ctx.step`, for example with `@Transactional()` on a handler. The module option
 * `transaction` makes them visible. A step inside one counts only if that transaction commits, and a compensation must stay out of it.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { types } from 'node:util';
import { describeError } from '../../errors/describe-error.js';
import { type Intake } from '../../intake/intake.js';
import { type ClaimRef, type StoreTransaction } from '../../store/job-store.js';
import { type StepStore } from '../../store/step-store.js';

export type AmbientIntake = Pick<Intake, 'within'> & Partial<Pick<Intake, 'ambientTransaction'>>;

const OVER = new Set(['TRANSACTION_NOT_ACTIVE', 'TRANSACTION_RELEASED']);

export class SurroundingTransactions {
  constructor(
    private readonly intake: AmbientIntake,
    private readonly store: Pick<StepStore, 'isWritable' | 'confirmWithin'>,
  ) {}

  /** The transaction that the calling code runs in. An option that throws outside of a request means that there is none. */
  current(): unknown {
    try {
      return this.intake.ambientTransaction?.();
    } catch {
      return undefined;
    }
  }

  /**
   * Tells whether a step can write rows in the transaction, so that its record has to depend on the commit.
   *
   * @throws when an earlier statement has made the transaction fail.
   */
  async check(handle: unknown): Promise<'writable' | 'nothing to lose' | 'another database'> {
    try {
      const isWritable = await this.#within(handle, (inside) => this.store.isWritable(inside));
      return isWritable ? 'writable' : 'nothing to lose';
    } catch (error) {
      const { code = '' } = describeError(error);
      if (code === 'FOREIGN_TRANSACTION') return 'another database';
      if (OVER.has(code)) return 'nothing to lose';
      throw error;
    }
  }

  /** If the transaction has ended while the step ran, the record stays unconfirmed, and the next replay runs the step again. */
  async confirm(handle: unknown, claim: ClaimRef, step: string): Promise<void> {
    try {
      await this.#within(handle, (inside) => this.store.confirmWithin(inside, claim, step));
    } catch (error) {
      if (!OVER.has(describeError(error).code ?? '')) throw error;
    }
  }

  /**
   * Runs `work` in the current async context, but without the transaction `handle`. Libraries such as nestjs-cls keep the tenant and the
   * transaction in one store, and a nested `@Transactional()` keeps its copy of the handle after the rollback. So the work gets a copy of
   * each store from which the option `transaction` reads, without the entry that holds the handle.
   */
  without<T>(handle: unknown, work: () => T): T {
    if (handle === undefined) return work();
    let run = work;
    for (const storage of storagesReadBy(() => this.current())) {
      const [inner, store] = [run, copyWithout(storage.getStore(), handle)];
      run = () => storage.run(store, inner);
    }
    return run();
  }

  #within<T>(handle: unknown, work: (inside: StoreTransaction) => Promise<T>): Promise<T> {
    return this.intake.within(handle, (inside) => work(inside as StoreTransaction));
  }
}

/** Node has no way to list the storages of a context, so this watches which ones a synchronous call reads. */
function storagesReadBy(read: () => unknown): Set<AsyncLocalStorage<unknown>> {
  const storages = new Set<AsyncLocalStorage<unknown>>();
  const prototype = AsyncLocalStorage.prototype as {
    getStore: (this: AsyncLocalStorage<unknown>) => unknown;
  };
  const { getStore } = prototype;
  prototype.getStore = function () {
    storages.add(this);
    return getStore.call(this);
  };
  try {
    read();
  } finally {
    prototype.getStore = getStore;
  }
  return storages;
}

/** Returns the store itself when it does not hold the handle. */
function copyWithout(store: unknown, handle: unknown): unknown {
  if (store === handle) return undefined;
  if (typeof store !== 'object' || store === null) return store;
  if (types.isMap(store)) {
    const kept = [...store].filter(([, value]) => value !== handle);
    return kept.length < store.size ? new Map(kept) : store;
  }
  const properties: Record<PropertyKey, PropertyDescriptor> = Object.getOwnPropertyDescriptors(store);
  const holders = Reflect.ownKeys(properties).filter((key) => properties[key]?.value === handle);
  for (const key of holders) properties[key] = { ...properties[key], value: undefined };
  return holders.length > 0
    ? Object.create(Object.getPrototypeOf(store) as object | null, properties)
    : store;
}

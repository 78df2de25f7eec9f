/**
 * The transactions that an app opens around calls of `ctx.step`, for example with `@Transactional()` on a handler. The module option
 * `transaction` makes them visible. A step inside one counts only if that transaction commits, and a compensation must stay out of it.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { types } from 'node:util';
import { describeError } from '../../errors/describe-error.js';
import { isObjectLiteral } from '../../jobs/lazy-values.js';
import type { ClaimRef } from '../../store/exchange.js';
import { type StepStore, STOPPED } from '../../store/step-store.js';
import { isReadOnlyFault } from '../../store/store-fault.js';
import type { Transactions } from '../../store/transactions.js';
import { realTime, within } from '../../support/timing/clock.js';

/** The methods that steps use of the client's `Intake`. */
export interface AmbientIntake {
  readonly transactions?: Pick<Transactions, 'faultIn'>;
  within<T>(handle: unknown, work: (inside: unknown) => Promise<T>): Promise<T>;
  ambientTransaction?(): unknown;
}

/** A step that runs in a transaction of the app. */
export interface EnteredStep {
  /** Tells whether the step may have changed rows since it entered. @throws when a statement has made the transaction fail. */
  hasWritten(): Promise<boolean>;
}

export type InContext = <T>(work: () => T) => T;

/** A handler is stopped after this time, even if its connection is busy. */
const MAX_SPOIL_MS = 1_000;

const OVER = new Set(['TRANSACTION_NOT_ACTIVE', 'TRANSACTION_RELEASED']);

export class SurroundingTransactions {
  constructor(
    private readonly intake: AmbientIntake,
    private readonly store: Pick<StepStore, 'isWritable' | 'noteWithin'>,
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
   * Makes the record of a step depend on the commit of the transaction. That is needless for a transaction that is over or read-only, and
   * impossible for one on another database.
   *
   * @throws when an earlier statement has made the transaction fail.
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
      // A transaction on a replica writes nothing that a rollback could take back.
      if (isOver(error) || (!isWritable && isReadOnlyFault(error))) return 'needless';
      throw error;
    }
  }

  /** Makes the commit fail, in case the handler catches the rejection of its step and goes on. Never rejects. */
  async spoil(handle: unknown, claim: ClaimRef): Promise<void> {
    const spoiling = this.intake.within(handle, async (inside) => {
      if (await this.store.isWritable(inside)) await this.store.noteWithin(inside, claim, STOPPED);
    });
    await within(realTime, MAX_SPOIL_MS, spoiling);
  }

  /**
   * Captures the current async context, without the transaction `handle`. nestjs-cls keeps the tenant and the transaction in one store, which
   * `cls.set` changes in place, and a nested `@Transactional()` keeps its copy of the handle after the rollback. So each store from which the
   * option `transaction` reads is copied now, without the entry that holds the handle.
   */
  captureContext(handle: unknown): InContext {
    let capture = (): InContext => AsyncLocalStorage.snapshot();
    for (const storage of storagesReadBy(() => this.current())) {
      const [inner, store] = [capture, copyWithout(storage.getStore(), handle)];
      capture = () => storage.run(store, inner);
    }
    return capture();
  }

  /** Whether an error only says that an earlier error has ended the transaction. */
  isAborted(error: unknown): boolean {
    return this.intake.transactions?.faultIn?.(error) === 'aborted';
  }
}

const isOver = (error: unknown): boolean => OVER.has(describeError(error).code ?? '');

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

/** An instance of a class may not survive a copy, so it is copied only when it holds the handle. */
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

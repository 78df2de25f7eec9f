/** Ratchet's leases as the store of `@nestjs/locks`. That package is known by shape: nothing of it is imported. */
import type { FactoryProvider, Type } from '@nestjs/common';
import { FencingUnsupportedError, InvalidLockArgumentError } from '../errors/lock-errors.js';
import { accept, type InputRefusal, type InputRule, readInput } from '../support/input/reader.js';
import { type FencedLeases, LockStore } from '../store/lock-store.js';

/** What {@link RatchetLocks.acquire} comes to. */
export type LockAcquisition = { acquired: true; fencingToken: number } | { acquired: false };

/** `LocksStorage` of `@nestjs/locks`. */
export interface LocksRegistry {
  registerSource(source: RatchetLocks): void;
}

/**
 * Keeps the locks of `@nestjs/locks` in Ratchet's database, by that database's clock. Each method rejects with an
 * `InvalidLockArgumentError`, or with a `StoreError` while the database is away.
 *
 * @example
 * ```ts
 * @Module({
 *   imports: [RatchetModule.forRoot({ dataSource: 'default' }), LocksModule.forRoot()],
 *   providers: [RatchetLocks.for(LocksStorage)],
 * })
 * export class AppModule {}
 * ```
 */
export class RatchetLocks {
  readonly #leases: FencedLeases;

  /** @throws FencingUnsupportedError for a `lockStore` of the app's that has no `fencedLeases`. */
  constructor(store: LockStore, storage?: LocksRegistry) {
    if (!store.fencedLeases) throw new FencingUnsupportedError(store.constructor.name);
    this.#leases = store.fencedLeases();
    storage?.registerSource(this);
  }

  /** The provider that makes one, and registers it with `LocksStorage`. */
  static for(storage: Type<LocksRegistry>): FactoryProvider<RatchetLocks> {
    return {
      provide: RatchetLocks,
      inject: [LockStore, read('storage', storage, STORAGE)],
      useFactory: (store: LockStore, registry: LocksRegistry) => new RatchetLocks(store, registry),
    };
  }

  /** Takes a key that nobody holds, not even `owner`, for `ttl` milliseconds. The token is greater than all that the key had before. */
  async acquire(key: string, owner: string, ttl: number): Promise<LockAcquisition> {
    const fencingToken = await this.#leases.acquire(...readLock(key, owner), read('ttl', ttl, TTL));
    return fencingToken === undefined ? { acquired: false } : { acquired: true, fencingToken };
  }

  /** Holds it for `ttl` milliseconds from now. False: `owner` does not hold it, or no longer. */
  async renew(key: string, owner: string, ttl: number): Promise<boolean> {
    return this.#leases.renew(...readLock(key, owner), read('ttl', ttl, TTL));
  }

  /** Frees it. False: `owner` did not hold it, or no longer. */
  async release(key: string, owner: string): Promise<boolean> {
    return this.#leases.release(...readLock(key, owner));
  }
}

const TEXT = accept.when(
  (value): value is string => typeof value === 'string' && value !== '',
  'a text that is not empty',
);
const TTL = accept.durationIn(1, Infinity, 'milliseconds, from 1 to 100 years');
const STORAGE = accept.when(
  (value): value is Type => typeof value === 'function' && 'registerSource' in Object(value.prototype),
  'the class LocksStorage of @nestjs/locks',
);

const refusal: InputRefusal = (argument, value, allowed) =>
  new InvalidLockArgumentError(argument, value, allowed);

function read<T>(argument: string, value: unknown, rule: InputRule<T>): T {
  return readInput(value, argument, refusal, rule);
}

function readLock(key: unknown, owner: unknown): [key: string, owner: string] {
  return [read('key', key, TEXT), read('owner', owner, TEXT)];
}

/**
 * Lets apps use Ratchet's leases as the lock store of `@nestjs/locks`. This file must not import that package, because
 * the package is optional. Matching interfaces are declared here instead.
 */
import type { FactoryProvider, Type } from '@nestjs/common';
import { ratchetError } from '../errors/catalogue.js';
import { rejectTransactions } from '../support/input/no-transaction.js';
import { accept, type InputRefusal, type InputRule, readInput } from '../support/input/reader.js';
import { type FencedLeases, LockStore } from '../store/locks/lock-store.js';

/** The result of {@link RatchetLocks.acquire}: whether the lock was acquired and, if so, its fencing token. */
export type LockAcquisition = { acquired: true; fencingToken: number } | { acquired: false };

/** The part of `LocksStorage` from `@nestjs/locks` that Ratchet uses. */
export interface LocksRegistry {
  registerSource(source: RatchetLocks): void;
}

/**
 * Stores the locks of `@nestjs/locks` in Ratchet's database. Locks expire by the database's clock.
 *
 * Each method rejects with `INVALID_LOCK_ARGUMENT` if an argument is invalid, or with `StoreError` if the database
 * is unreachable.
 *
 * - Measure `ttl` from the start of the call, because a slow `acquire` can return a lock that has already expired.
 * - A failover can lose a held lock, but the next lock still gets a higher `fencingToken`. The tokens can have gaps.
 *   Dropping Ratchet's schema or restoring an old backup can lower them.
 * - Locks work from `onModuleInit` to `beforeApplicationShutdown`, also with `worker: false`, and behind a pooler in
 *   transaction mode.
 * - `RatchetTestingModule` has no database, so use `overrideProvider(RatchetLocks).useValue({})` there.
 * - To list the locks on PostgreSQL, run `select name, expires_at from ratchet.lease where name like 'lock:%'`. A key is
 *   shown as a hash if it is not printable ASCII, begins with `#`, or has more than 500 characters.
 *
 * @example
 * ```ts
 * @Module({
 *   imports: [RatchetModule.forRoot({ dataSource: 'default' }), LocksModule.forRoot()],
 *   providers: [RatchetLocks.for(LocksStorage)],
 * })
 * export class AppModule {}
 * ```
 *
 * @hideconstructor
 */
export class RatchetLocks {
  static {
    rejectTransactions(this.prototype, ['acquire', 'renew', 'release'], () => refusal);
  }

  readonly #leases: FencedLeases;

  /**
   * @throws `FENCING_UNSUPPORTED` if your app has a custom `lockStore` that does not implement `fencedLeases`.
   * @throws `TESTING_NEEDS_DATABASE` if your app uses `RatchetTestingModule`.
   */
  constructor(store: LockStore, storage?: LocksRegistry) {
    if (!store.fencedLeases) throw ratchetError('FENCING_UNSUPPORTED', store.constructor.name);
    this.#leases = store.fencedLeases();
    storage?.registerSource(this);
  }

  /** Returns a Nest provider that creates a `RatchetLocks` and registers it with `LocksStorage`. */
  static for(storage: Type<LocksRegistry>): FactoryProvider<RatchetLocks> {
    return {
      provide: RatchetLocks,
      inject: [LockStore, read('storage', storage, STORAGE)],
      useFactory: (store: LockStore, registry: LocksRegistry) => new RatchetLocks(store, registry),
    };
  }

  /**
   * Acquires the lock `key` for `ttl` milliseconds. Returns `acquired: false` if the lock is already held, even by the
   * same `owner`. The fencing token is greater than every earlier token for this key.
   */
  async acquire(key: string, owner: string, ttl: number): Promise<LockAcquisition> {
    const fencingToken = await this.#leases.acquire(...readLock(key, owner), read('ttl', ttl, TTL));
    return fencingToken === undefined ? { acquired: false } : { acquired: true, fencingToken };
  }

  /**
   * Extends the lock until `ttl` milliseconds from now. Returns `false` if `owner` does not currently hold the lock.
   */
  async renew(key: string, owner: string, ttl: number): Promise<boolean> {
    return this.#leases.renew(...readLock(key, owner), read('ttl', ttl, TTL));
  }

  /** Releases the lock. Returns `false` if `owner` does not currently hold the lock. */
  async release(key: string, owner: string): Promise<boolean> {
    return this.#leases.release(...readLock(key, owner));
  }
}

const TEXT = accept.when(
  (value): value is string => typeof value === 'string' && value !== '',
  'a non-empty string',
);
const TTL = accept.durationIn(1, Infinity, 'a duration in milliseconds, from 1 ms to 100 years');
const STORAGE = accept.when(
  (value): value is Type => typeof value === 'function' && 'registerSource' in Object(value.prototype),
  'the class LocksStorage of @nestjs/locks',
);

const refusal: InputRefusal = (argument, value, allowed) =>
  ratchetError('INVALID_LOCK_ARGUMENT', argument, value, allowed);

function read<T>(argument: string, value: unknown, rule: InputRule<T>): T {
  return readInput(value, argument, refusal, rule);
}

function readLock(key: unknown, owner: unknown): [key: string, owner: string] {
  return [read('key', key, TEXT), read('owner', owner, TEXT)];
}

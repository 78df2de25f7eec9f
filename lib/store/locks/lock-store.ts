/**
 * Declares the part of a store that holds leases. The engine uses leases so that only one node does periodic work, and
 * `RatchetLocks` offers them to apps.
 */
import type { NodeRef } from '../nodes/membership.js';

/**
 * Holds leases, which are named locks that expire. A lease only avoids duplicate work. Correctness must never depend on
 * a lease, because its holder may not notice in time that it has expired.
 *
 * - All times use the store's clock, never the caller's clock.
 * - An owner is a node id together with an epoch. The same id with another epoch is a different owner.
 * - If the store is unreachable or a reply is lost, each method retries for about two seconds, and then rejects with a
 *   `StoreError`. A lease that was taken even though the call rejected expires normally.
 */
export abstract class LockStore {
  /**
   * Takes the lease for `ttlMs` from now if it is free, has expired or already belongs to `node`. Returns `false` if
   * another node holds it.
   */
  abstract tryLock(name: string, ttlMs: number, node: NodeRef): Promise<boolean>;
  /** Extends a lease that `node` still holds. Returns `false` if the lease has expired or another node has taken it. */
  abstract renew(name: string, ttlMs: number, node: NodeRef): Promise<boolean>;
  /** Releases the lease if `node` holds it, and does nothing otherwise. */
  abstract release(name: string, node: NodeRef): Promise<void>;
  /**
   * Returns the leases that `RatchetLocks` offers to the app. This method is optional, because the engine does not need
   * them.
   */
  fencedLeases?(): FencedLeases;
}

/**
 * Leases with fencing tokens. Keys and owners can be any strings, and are compared exactly. A key never collides with
 * one of the engine's own leases.
 */
export interface FencedLeases {
  /**
   * Takes a key that is free or has expired, and returns a fencing token. The token is an integer that is greater than
   * all earlier tokens of the key, however the key was freed. Returns `undefined` while the key is held, even by
   * `owner` itself.
   */
  acquire(key: string, owner: string, ttlMs: number): Promise<number | undefined>;
  /** Extends the lease of `owner`. Returns `false` if `owner` has no unexpired lease on the key. */
  renew(key: string, owner: string, ttlMs: number): Promise<boolean>;
  /** Releases the lease of `owner`. Returns `false` if `owner` has no unexpired lease on the key. */
  release(key: string, owner: string): Promise<boolean>;
}

/**
 * Implements `LockStore` for the memory store. Nodes use it for Ratchet's own leases, and `fencedLeases` provides the
 * app's locks.
 */
import { type FencedLeases, LockStore } from '../../store/locks/lock-store.js';
import type { NodeRef } from '../../store/nodes/membership.js';
import { ownerOf } from '../../store/rules/nodes.js';
import type { MemorySession } from './memory-session.js';

export class MemoryLocks extends LockStore {
  constructor(private readonly session: MemorySession) {
    super();
  }

  override tryLock(name: string, ttlMs: number, node: NodeRef): Promise<boolean> {
    return this.session.run((now) => this.session.data.leases.take(name, ownerOf(node), ttlMs, now));
  }

  override renew(name: string, ttlMs: number, node: NodeRef): Promise<boolean> {
    return this.session.run((now) => this.session.data.leases.renew(name, ownerOf(node), ttlMs, now));
  }

  override async release(name: string, node: NodeRef): Promise<void> {
    await this.session.run((now) => this.session.data.leases.release(name, ownerOf(node), now));
  }

  override fencedLeases(): FencedLeases {
    const { session } = this;
    const locks = session.data.appLocks;
    return {
      acquire: (key, owner, ttlMs) => session.run((now) => locks.acquire(key, owner, ttlMs, now)),
      renew: (key, owner, ttlMs) => session.run((now) => locks.renew(key, owner, ttlMs, now)),
      release: (key, owner) => session.run((now) => locks.release(key, owner, now)),
    };
  }
}

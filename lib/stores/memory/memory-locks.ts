/** The engine's leases and the app's locks in the memory store. */
import { type FencedLeases, LockStore } from '../../store/lock-store.js';
import { type NodeRef } from '../../store/membership.js';
import { type MemorySession } from './memory-session.js';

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

export function ownerOf({ id, epoch }: NodeRef): string {
  return `${epoch} ${id}`;
}

export class LeaseTable {
  readonly #leases = new Map<string, { readonly owner: string; readonly expiresAtMs: number }>();
  #lastToken = 0;

  holderOf(name: string, now: Date): string | undefined {
    const lease = this.#leases.get(name);
    return lease && lease.expiresAtMs > now.getTime() ? lease.owner : undefined;
  }

  leftMs(name: string, now: Date): number {
    return Math.max(0, (this.#leases.get(name)?.expiresAtMs ?? 0) - now.getTime());
  }

  /** Takes a lease that is free, or that the owner already holds. */
  take(name: string, owner: string, ttlMs: number, now: Date): boolean {
    if ((this.holderOf(name, now) ?? owner) !== owner) return false;
    this.#leases.set(name, { owner, expiresAtMs: now.getTime() + ttlMs });
    return true;
  }

  /** Takes a lease that is free, and returns its fencing token. */
  acquire(name: string, owner: string, ttlMs: number, now: Date): number | undefined {
    if (this.holderOf(name, now) !== undefined) return undefined;
    this.take(name, owner, ttlMs, now);
    return (this.#lastToken += 1);
  }

  renew(name: string, owner: string, ttlMs: number, now: Date): boolean {
    return this.holderOf(name, now) === owner && this.take(name, owner, ttlMs, now);
  }

  release(name: string, owner: string, now: Date): boolean {
    return this.holderOf(name, now) === owner && this.#leases.delete(name);
  }

  deleteExpired(now: Date): void {
    for (const name of this.#leases.keys())
      if (this.holderOf(name, now) === undefined) this.#leases.delete(name);
  }
}

/**
 * Holds named leases that expire, for `MemoryLocks` and `MemorySchedules`. Each schema in the memory store has one
 * table for Ratchet's own leases, and another for the app's locks.
 */
export class LeaseTable {
  readonly #leases = new Map<string, { readonly owner: string; readonly expiresAtMs: number }>();
  #lastToken = 0;

  holderOf(name: string, now: Date): string | undefined {
    const lease = this.#leases.get(name);
    return lease && lease.expiresAtMs > now.getTime() ? lease.owner : undefined;
  }

  remainingMs(name: string, now: Date): number {
    return Math.max(0, (this.#leases.get(name)?.expiresAtMs ?? 0) - now.getTime());
  }

  /**
   * Takes a free lease, or extends a lease that `owner` already holds. Returns `false` if another owner holds the
   * lease.
   */
  take(name: string, owner: string, ttlMs: number, now: Date): boolean {
    if ((this.holderOf(name, now) ?? owner) !== owner) return false;
    this.#leases.set(name, { owner, expiresAtMs: now.getTime() + ttlMs });
    return true;
  }

  /**
   * Takes a free lease and returns a new fencing token. Returns `undefined` if the lease is held, even by the same
   * owner.
   */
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

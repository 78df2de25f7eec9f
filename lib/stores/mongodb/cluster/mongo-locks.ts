/**
 * Implements `LockStore` and the app's locks on the collection `lease`. Every change is one write of one document that
 * compares the expiry with the server's own time, so a request that arrives late cannot revive an expired lease.
 */
import { randomUUID } from 'node:crypto';
import type { Collection, Filter } from 'mongodb';
import { toStoredName, withLeaseRetries } from '../../../store/locks/leases.js';
import { type FencedLeases, LockStore } from '../../../store/locks/lock-store.js';
import type { NodeRef } from '../../../store/nodes/membership.js';
import { ownerOf } from '../../../store/rules/nodes.js';
import { Throttle } from '../../../support/logging/throttle.js';
import { realTime } from '../../../support/timing/clock.js';
import type { Database } from '../database.js';
import { countUp } from './cluster-state.js';

/** The names of the app's locks start with this prefix, which none of Ratchet's own leases has. */
const APP_PREFIX = 'lock:';
const SWEEP_EVERY_MS = 60_000;
/** A caller must learn soon that its lease could not be renewed, so a request does not wait for a whole election. */
const TIMEOUT_MS = 5_000;

export interface LeaseDocument {
  readonly _id: string;
  readonly owner: string;
  /** Identifies who may take the lease again while it is held: a node, or one call of `acquire` and its retries. */
  readonly taker: string;
  readonly expiresAt: Date;
}

export class MongoLocks extends LockStore {
  readonly #sweeps = new Throttle({ clock: realTime, gapMs: SWEEP_EVERY_MS });

  constructor(private readonly database: Database) {
    super();
  }

  override tryLock(name: string, ttlMs: number, node: NodeRef): Promise<boolean> {
    return this.#request(() => takeLease(this.database, name, ownerOf(node), ttlMs));
  }

  override renew(name: string, ttlMs: number, node: NodeRef): Promise<boolean> {
    return this.#renew(name, ownerOf(node), ttlMs);
  }

  override async release(name: string, node: NodeRef): Promise<void> {
    await this.#release(name, ownerOf(node));
  }

  override fencedLeases(): FencedLeases {
    const nameOf = (key: string): string => APP_PREFIX + toStoredName(key);
    return {
      acquire: (key, owner, ttlMs) => this.#acquire(nameOf(key), toStoredName(owner), ttlMs),
      renew: (key, owner, ttlMs) => this.#renew(nameOf(key), toStoredName(owner), ttlMs),
      release: (key, owner) => this.#release(nameOf(key), toStoredName(owner)),
    };
  }

  #acquire(name: string, owner: string, ttlMs: number): Promise<number | undefined> {
    const { database } = this;
    const taker = randomUUID();
    return this.#request(async () => {
      // An app may never use a key again, so nothing else would delete an expired lock.
      if (this.#sweeps.allows())
        await leases(database).deleteMany({ _id: /^lock:/, expiresAt: { $lte: database.now } });
      if (!(await takeLease(database, name, owner, ttlMs, taker))) return undefined;
      const { tokens } = await countUp(database, 'tokens');
      // If this process was paused, another one may hold the lock by now, and may have a lower token.
      return (await leases(database).findOne({ _id: name, taker })) ? tokens : undefined;
    });
  }

  #renew(name: string, owner: string, ttlMs: number): Promise<boolean> {
    return this.#request(async () => {
      const update = [{ $set: { expiresAt: { $add: [this.database.clock.expression, ttlMs] } } }];
      return (await leases(this.database).updateOne(this.#heldBy(name, owner), update)).matchedCount > 0;
    });
  }

  #release(name: string, owner: string): Promise<boolean> {
    return this.#request(
      async () => (await leases(this.database).deleteOne(this.#heldBy(name, owner))).deletedCount > 0,
    );
  }

  #heldBy(name: string, owner: string): Filter<LeaseDocument> {
    return { _id: name, owner, $expr: { $gt: ['$expiresAt', this.database.clock.expression] } };
  }

  #request<T>(work: () => Promise<T>): Promise<T> {
    return withLeaseRetries(() => this.database.request('service', work, TIMEOUT_MS));
  }
}

/** Takes a lease that is free, has expired or was taken by the same taker. Returns false if another taker holds it. */
export async function takeLease(
  database: Database,
  name: string,
  owner: string,
  ttlMs: number,
  taker = owner,
): Promise<boolean> {
  const now = database.clock.expression;
  const isFree = { $or: [{ $lte: ['$expiresAt', now] }, { $eq: ['$taker', { $literal: taker }] }] };
  const taken = {
    $mergeObjects: [{ $literal: { _id: name, owner, taker } }, { expiresAt: { $add: [now, ttlMs] } }],
  };
  const lease = await leases(database).findOneAndUpdate(
    { _id: name },
    [{ $replaceWith: { $cond: [isFree, taken, '$$ROOT'] } }],
    { upsert: true, returnDocument: 'after' },
  );
  return lease?.taker === taker;
}

export function leases(database: Database): Collection<LeaseDocument> {
  return database.collection('lease');
}

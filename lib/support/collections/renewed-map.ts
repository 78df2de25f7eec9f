/**
 * Collections for entries that are added and deleted all the time, such as running jobs and pending promises.
 * The worker and the enqueue path use them, because a plain `Map` would keep deleted entries in memory for too long.
 */

/**
 * `RenewedMap` copies itself once the number of deletions exceeds twice its size plus this number. This number keeps a
 * small map from being copied too often.
 */
const EXTRA_DELETIONS = 64;

/**
 * A map that replaces itself with a copy after many deletions, so that deleted entries can be garbage-collected early.
 *
 * After many deletions, V8 rebuilds the hash table of a `Map`. The old table keeps its entries and points to the new
 * table. Once one table has moved to the old generation of the heap, it keeps all later tables and their entries alive
 * until the next full collection. `node --trace-gc` shows this for a `Map` that has many deletions and never becomes
 * empty. A copy breaks the chain, because no old table points to the copy. To measure the effect, run
 * `npm run bench -- --only drain24`.
 *
 * While you iterate, delete only entries that the iterator has already returned, because the iterator does not follow a
 * copy.
 */
export class RenewedMap<K, V> {
  #map = new Map<K, V>();
  #deletions = 0;

  get size(): number {
    return this.#map.size;
  }

  get(key: K): V | undefined {
    return this.#map.get(key);
  }

  set(key: K, value: V): void {
    this.#map.set(key, value);
  }

  delete(key: K): boolean {
    if (!this.#map.delete(key)) return false;
    this.#deletions += 1;
    if (this.#deletions > EXTRA_DELETIONS + 2 * this.#map.size) {
      this.#map = new Map(this.#map);
      this.#deletions = 0;
    }
    return true;
  }

  keys(): IterableIterator<K> {
    return this.#map.keys();
  }
}

/** A set of unsettled promises. A service uses this to wait for its pending work before it closes. */
export class Outstanding implements Iterable<Promise<unknown>> {
  readonly #promises = new RenewedMap<Promise<unknown>, true>();

  /**
   * Tracks a promise until it settles, and returns the same promise. A tracked promise never causes an unhandled
   * rejection.
   */
  add<T>(promise: Promise<T>): Promise<T> {
    this.#promises.set(promise, true);
    const done = (): void => void this.#promises.delete(promise);
    promise.then(done, done);
    return promise;
  }

  [Symbol.iterator](): IterableIterator<Promise<unknown>> {
    return this.#promises.keys();
  }
}

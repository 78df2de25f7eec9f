/**
 * A mutex for each key. The worker and the PostgreSQL store use it for calls that must not overlap, such as the
 * statements on one transaction.
 */

/** Runs work with the same key one after another, in the order of the calls. */
export class KeyedMutex {
  readonly #tails = new Map<unknown, Promise<void>>();

  /** Runs `work` after all earlier work for `key` has settled, and returns its result or error. */
  run<T>(key: unknown, work: () => Promise<T>): Promise<T> {
    const result = (this.#tails.get(key) ?? Promise.resolve()).then(work);
    const leave = (): void => {
      if (this.#tails.get(key) === tail) this.#tails.delete(key);
    };
    const tail = result.then(leave, leave);
    this.#tails.set(key, tail);
    return result;
  }

  /**
   * Returns a promise that resolves when all work queued so far for `key` has settled, or `undefined` if there is no
   * such work.
   */
  done(key: unknown): Promise<void> | undefined {
    return this.#tails.get(key);
  }

  /** Lets new work for `key` start without waiting for earlier work. The earlier work is not canceled. */
  forget(key: unknown): void {
    this.#tails.delete(key);
  }
}

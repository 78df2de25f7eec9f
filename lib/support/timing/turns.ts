/** Work of one key runs in the order of its calls. */
export class Turns {
  readonly #tails = new Map<unknown, Promise<void>>();

  /** Rejects as `work` does. */
  run<T>(key: unknown, work: () => Promise<T>): Promise<T> {
    const turn = (this.#tails.get(key) ?? Promise.resolve()).then(work);
    const leave = (): void => {
      if (this.#tails.get(key) === tail) this.#tails.delete(key);
    };
    const tail = turn.then(leave, leave);
    this.#tails.set(key, tail);
    return turn;
  }

  /** Resolves when the work so far is done, in whatever way; undefined when there is none. */
  done(key: unknown): Promise<void> | undefined {
    return this.#tails.get(key);
  }

  /** Nobody waits for the work so far any more. */
  forget(key: unknown): void {
    this.#tails.delete(key);
  }
}

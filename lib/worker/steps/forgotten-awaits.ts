/**
 * Finds a step or wait that the handler has left behind when it returns. `JobSteps` creates one instance for each
 * execution, and only warns about the finding. The loser of a race is left behind on purpose, so it does not count.
 */
export class ForgottenAwaits {
  /** The calls whose promise no code has used, by their label, such as `ctx.step("charge")`. */
  readonly #unused = new Set<string>();
  /** The pending calls that cannot have lost a race, because the handler has received no result since it made them. */
  #unbeaten: string[] = [];
  #lastCallbacks: readonly unknown[] = [];

  get first(): string | undefined {
    return [...this.#unused, ...this.#unbeaten][0];
  }

  watch(promise: Promise<unknown>, label: string): void {
    if (!(promise instanceof WatchedPromise)) return;
    promise.reportTo(this, label);
    this.#unused.add(label);
    this.#unbeaten.push(label);
  }

  noteResult(): void {
    this.#unbeaten = [];
    this.#lastCallbacks = [];
  }

  noteUse(label: string): void {
    this.#unused.delete(label);
  }

  /**
   * A call of `then` with both callbacks may come from a race, which a plain promise can win. `Promise.all` is told
   * apart, because its promises share only the second callback.
   */
  noteCallbacks(label: string, onFulfilled: unknown, onRejected: unknown): void {
    const isAll = onFulfilled !== this.#lastCallbacks[0] && onRejected === this.#lastCallbacks[1];
    this.#lastCallbacks = [onFulfilled, onRejected];
    const index = isAll ? -1 : this.#unbeaten.indexOf(label);
    if (index >= 0) this.#unbeaten.splice(index, 1);
  }
}

/** A promise that reports its use, with the timing of a plain promise. */
export class WatchedPromise<T> extends Promise<T> {
  #watcher: ForgottenAwaits | undefined;
  #label = '';

  static {
    // Both `await` and `then` read `constructor`. Any value but `Promise` would add microtasks to each `await`, and so
    // change how parallel branches interleave.
    Reflect.defineProperty(this.prototype, 'constructor', {
      get(this: object) {
        if (#watcher in this) this.#watcher?.noteUse(this.#label);
        return Promise;
      },
    });
  }

  reportTo(watcher: ForgottenAwaits, label: string): void {
    this.#watcher = watcher;
    this.#label = label;
  }

  override then<A = T, B = never>(
    onFulfilled?: ((value: T) => A | PromiseLike<A>) | null,
    onRejected?: ((reason: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    if (onFulfilled && onRejected) this.#watcher?.noteCallbacks(this.#label, onFulfilled, onRejected);
    return super.then(onFulfilled, onRejected);
  }
}

/**
 * Finds a step or wait that the handler has left behind when it returns. `JobSteps` creates one instance for each
 * execution, and only warns about the finding. A call that has lost a race against another step or wait does not count.
 */
export class ForgottenAwaits {
  /** The calls whose promise no code has used, by their label, such as `ctx.step("charge")`. */
  readonly #unused = new Set<string>();
  /** The pending calls that cannot have lost a race against a step or wait, because no result has arrived since the call. */
  #unbeaten: string[] = [];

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
  }

  noteUse(label: string): void {
    this.#unused.delete(label);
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
}

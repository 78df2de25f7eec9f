/**
 * Tracks the child jobs that a transactional handler or step enqueues. The children are committed together with the
 * handler's writes, so a failed enqueue must not go unnoticed. If an enqueue rejects and the handler neither awaited
 * nor caught it, the execution or step fails. `TransactionalExecutionContext` and `StepTransactions` use this class.
 */
export class HandlerChildren {
  readonly #pending = new Set<Promise<unknown>>();
  readonly #refused: { readonly child: Child<unknown>; readonly error: unknown }[] = [];
  #hasHandlerEnded = false;

  /** Tracks one `ctx.enqueue` call, and returns the promise to give to the handler. */
  watch<T>(enqueued: Promise<T>): Promise<T> {
    // The handler has already ended, so this call is not tracked. A rejection is logged like any other unhandled
    // rejection of a job.
    if (this.#hasHandlerEnded) return enqueued;
    const child = new Child<T>((resolve, reject) => {
      enqueued.then(resolve, reject);
    });
    const watched = child.observe().then(
      () => void this.#pending.delete(watched),
      (error: unknown) => {
        this.#pending.delete(watched);
        if (!child.isHandled) this.#refused.push({ child, error });
      },
    );
    this.#pending.add(watched);
    return child;
  }

  /**
   * Waits for the pending enqueues, and returns the first rejection that the handler neither awaited nor caught. Called
   * after the handler has ended.
   */
  async missedRefusal(): Promise<{ readonly error: unknown } | undefined> {
    this.#hasHandlerEnded = true;
    await Promise.all(this.#pending);
    return this.#refused.find(({ child }) => !child.isHandled);
  }
}

/**
 * A promise that knows whether a rejection handler was attached. This includes `await`, which calls `then` on
 * subclasses of `Promise`.
 */
class Child<T> extends Promise<T> {
  static override get [Symbol.species](): PromiseConstructor {
    return Promise;
  }

  isHandled = false;

  override then<A = T, B = never>(
    onFulfilled?: ((value: T) => A | PromiseLike<A>) | null,
    onRejected?: ((reason: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    if (onRejected) this.isHandled = true;
    return super.then(onFulfilled, onRejected);
  }

  /** Returns a promise with the same result, without marking the rejection as handled. */
  observe(): Promise<T> {
    return super.then((value) => value);
  }
}

/**
 * Tracks the child jobs that a handler or a transactional step enqueues, so that none is lost unnoticed. The job waits for
 * the enqueues that the handler has not awaited. If one rejects and no code catches the error, the execution or step fails.
 * `ExecutionContext` and `StepTransactions` use this class.
 */
import { setImmediate } from 'node:timers';

export class HandlerChildren {
  readonly #pending = new Set<Promise<unknown>>();
  readonly #refused: { readonly error: unknown; isHandled(): boolean }[] = [];
  #hasHandlerEnded = false;

  /** False if `missedRefusal` has nothing to wait for or to report. */
  get isOpen(): boolean {
    return this.#pending.size > 0 || this.#refused.length > 0;
  }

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
        this.#refused.push({ error, isHandled: () => child.isHandled });
      },
    );
    this.#pending.add(watched);
    return child;
  }

  /** Returns true if this rejection of an async function comes from an enqueue, and so will fail the job. */
  takeRejection(error: unknown, isHandled: () => boolean): boolean {
    if (this.#hasHandlerEnded || !this.#refused.some((refusal) => refusal.error === error)) return false;
    this.#refused.push({ error, isHandled });
    return true;
  }

  /**
   * Waits for the pending enqueues, and returns the first rejection that the handler neither awaited nor caught. Called
   * after the handler has ended.
   */
  async missedRefusal(): Promise<{ readonly error: unknown } | undefined> {
    for (let isOpen = this.isOpen; isOpen; isOpen = this.#pending.size > 0) {
      await Promise.all(this.#pending);
      // A branch that has awaited its enqueue may make the next one. Node also reports unhandled rejections first.
      await new Promise(setImmediate);
    }
    this.#hasHandlerEnded = true;
    const missed = this.#refused.find((refusal) => !refusal.isHandled());
    return missed && { error: missed.error };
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

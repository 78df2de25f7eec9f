/**
 * Chains work that is usually synchronous, but may be asynchronous, such as the validation of a payload. Unlike
 * `await`, this continues in the same tick if it can. An enqueue needs that to save a round trip in a transaction.
 */

export type MaybePromise<T> = T | Promise<T>;

export function isThenable(value: unknown): value is PromiseLike<unknown> {
  return typeof (value as Partial<PromiseLike<unknown>> | null | undefined)?.then === 'function';
}

/** Calls `next` with the value: immediately if the value is there, and otherwise when its promise resolves. */
export function andThen<T, R>(value: MaybePromise<T>, next: (value: T) => MaybePromise<R>): MaybePromise<R> {
  return isThenable(value) ? Promise.resolve(value).then(next) : next(value);
}

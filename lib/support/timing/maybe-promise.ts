/**
 * Chains work that is usually synchronous, but may be asynchronous, such as the validation of a payload. Unlike
 * `await`, `andThen` continues in the same tick if the value is not a promise. This lets an enqueue in a transaction
 * save a round trip.
 */

export type MaybePromise<T> = T | Promise<T>;

export function isThenable(value: unknown): value is PromiseLike<unknown> {
  return typeof (value as Partial<PromiseLike<unknown>> | null | undefined)?.then === 'function';
}

/** Calls `next` with the value immediately, or, if the value is a promise, when that promise resolves. */
export function andThen<T, R>(value: MaybePromise<T>, next: (value: T) => MaybePromise<R>): MaybePromise<R> {
  return isThenable(value) ? Promise.resolve(value).then(next) : next(value);
}

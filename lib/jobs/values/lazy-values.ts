/**
 * Resolves the value that a handler, a step, a compensation or a cleanup has returned. The code that calls those
 * functions uses `runLazy`. An Observable does nothing until it is subscribed to, so returning one must never count as
 * finished work.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { types } from 'node:util';
import { ratchetError } from '../../errors/catalogue.js';
import { redactedHeadline } from '../../support/logging/redact-error.js';
import type { JobWarnings } from '../../support/logging/engine-logger.js';
import { realTime } from '../../support/timing/clock.js';
import { isThenable } from '../../support/timing/maybe-promise.js';

const WARN_AFTER_MS = 60_000;

/** The shape of an Observable. It matches the Observables of any installed copy of rxjs. */
export interface ObservableLike<Value> {
  subscribe(...parameters: never): unknown;
  pipe(...parameters: never): unknown;
  forEach(next: (value: Value) => void, ...rest: never[]): unknown;
}

/**
 * The ways in which a function can return its result asynchronously: as an Observable, a promise, or a promise of an
 * Observable.
 */
export type Observed<Value> = ObservableLike<Value> | PromiseLike<Value | ObservableLike<Value>>;

interface Subscribable {
  subscribe(observer: { next(value: unknown): void; error(error: unknown): void; complete(): void }): {
    unsubscribe(): void;
  };
}

/** Describes the handler, step, compensation or cleanup whose return value is being resolved. */
export interface LazySource {
  /** Names the function at the start of a message, such as `Step "charge"`. */
  readonly subject: string;
  readonly log: JobWarnings;
  /**
   * Aborting this signal unsubscribes from the returned Observable. `signal` is a getter that creates the signal on
   * first use, so it is read only if the function returned an Observable.
   */
  readonly abortedBy?: { readonly signal: AbortSignal };
  /**
   * When this execution ends, Ratchet unsubscribes from the returned Observable. The promise of its final value then
   * stays pending, because a handler that was suspended, as by `ctx.sleep`, no longer needs the value.
   */
  readonly endedBy?: { defer(cleanup: () => unknown): void };
}

/**
 * Returns an ordinary value unchanged. For a promise or an Observable, returns a promise of the final value. The final
 * value of an Observable is the last value that it emits, or undefined if it emits nothing. If the signal is aborted
 * while the Observable is open, the promise rejects with the abort reason.
 *
 * @throws `LAZY_VALUE` if the value is work that has not started.
 */
export function runLazy(returned: unknown, source: LazySource): unknown {
  if (isThenable(returned)) return Promise.resolve(returned).then((value) => runLazy(value, source));
  if (isObservable(returned)) return lastValueOf(returned, source).then((last) => checkEmitted(last, source));
  checkFinished(returned, source);
  return returned;
}

/** Checks for three methods, because Redis and NATS clients also have a `subscribe` method. */
export function isObservable(value: unknown): value is Subscribable {
  return hasMethod(value, 'subscribe') && hasMethod(value, 'pipe') && hasMethod(value, 'forEach');
}

function lastValueOf(observable: Subscribable, source: LazySource): Promise<unknown> {
  return new Promise((resolve, reject) => {
    const signal = source.abortedBy?.signal;
    signal?.throwIfAborted();
    const inCallersContext = AsyncLocalStorage.snapshot();
    const warn = (): void =>
      source.log.warn('OBSERVABLE_STILL_OPEN', { subject: source.subject, seconds: WARN_AFTER_MS / 1_000 });
    const cancelWarning = realTime.timer(WARN_AFTER_MS, warn, true);
    let subscription: ReturnType<Subscribable['subscribe']> | undefined;
    let last: unknown;
    const stopWatching = (): void => {
      cancelWarning();
      signal?.removeEventListener('abort', abort);
    };
    const fail = (error: unknown): void => {
      stopWatching();
      // oxlint-disable-next-line typescript/prefer-promise-reject-errors -- whatever the Observable failed with
      reject(error);
    };
    const unsubscribe = (): void => {
      stopWatching();
      try {
        inCallersContext(() => subscription?.unsubscribe());
      } catch (error) {
        source.log.warn('OBSERVABLE_TEARDOWN_FAILED', {
          subject: source.subject,
          headline: redactedHeadline(error),
        });
      }
    };
    const abort = (): void => {
      fail(signal?.reason);
      unsubscribe();
    };
    try {
      source.endedBy?.defer(unsubscribe);
      signal?.addEventListener('abort', abort);
      subscription = observable.subscribe({
        next: (value) => (last = value),
        error: fail,
        complete: () => {
          stopWatching();
          resolve(last);
        },
      });
      // The signal may have been aborted during `subscribe`, when there was no subscription to end yet.
      if (signal?.aborted) unsubscribe();
    } catch (error) {
      fail(error);
    }
  });
}

function checkEmitted(last: unknown, source: LazySource): unknown {
  if (isColdObservable(last)) {
    throw ratchetError(
      'LAZY_VALUE',
      source.subject,
      'an Observable that emitted another Observable, which nothing subscribes to. Use mergeMap or concatMap instead of map.',
    );
  }
  checkFinished(last, source);
  return last;
}

/**
 * Checks that a value is a finished result, and not work that has yet to start. A returned function only causes a
 * warning, because many APIs return a function that the caller does not need.
 *
 * @throws `LAZY_VALUE` if the value is work that has not started.
 */
export function checkFinished(value: unknown, { subject, log }: LazySource): void {
  const problem = unstartedWorkIn(value);
  if (problem !== undefined) throw ratchetError('LAZY_VALUE', subject, problem);
  if (typeof value === 'function')
    log.warn('FUNCTION_RETURNED', { subject, function: subject.replace(/\d+/g, '') });
}

function unstartedWorkIn(value: unknown): string | undefined {
  if (typeof value !== 'object' || value === null) return undefined;
  // Generators are recognized by their shape, because compilers for older targets replace them with plain objects.
  if (hasMethod(value, 'next') && hasMethod(value, 'throw') && hasMethod(value, 'return'))
    return 'a generator, whose code has not run. Use an async function, or iterate over the generator before you return.';
  // This matches the query builders of TypeORM and Kysely. The builders of Knex, Drizzle and Prisma need no check,
  // because they are thenables and run when they are awaited.
  if (hasMethod(value, 'execute') && (hasMethod(value, 'getQuery') || hasMethod(value, 'toOperationNode')))
    return 'a query builder, whose query has not run. Call execute(), or another method that sends the query.';
  if (hasMethod(value, 'some') && Array.isArray(value) && value.some(isColdItem))
    return 'an array of Observables, which nothing subscribes to. Combine them with forkJoin or concat.';
  if (hasOnlyColdObservables(value))
    return 'an object of Observables, which nothing subscribes to. Combine them with forkJoin.';
  return undefined;
}

/**
 * True if an array item is a cold Observable, or is an entry of `Promise.allSettled` whose `value` is a cold
 * Observable.
 */
function isColdItem(item: unknown): boolean {
  return isColdObservable(item) || isColdObservable(ownValue(item, 'value'));
}

/**
 * True if every field of a plain object is a cold Observable. An object that also has other data is accepted, because
 * the Observable may just be a field of a finished result.
 */
function hasOnlyColdObservables(value: object): boolean {
  if (types.isProxy(value) || !isObjectLiteral(value)) return false;
  const keys = Object.keys(value);
  return keys.length > 0 && keys.every((key) => isColdObservable(ownValue(value, key)));
}

/** Reads an own property without calling a getter or a proxy trap. */
function ownValue(owner: unknown, key: string): unknown {
  if (typeof owner !== 'object' || owner === null || types.isProxy(owner)) return undefined;
  return Object.getOwnPropertyDescriptor(owner, key)?.value;
}

/** True if the object is not an instance of a class. This also works for objects from another realm (jest, vm). */
export function isObjectLiteral(value: object): boolean {
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}

/**
 * True if the Observable does nothing until it is subscribed to. That excludes a Subject, and the connectable
 * Observable that `ClientProxy.emit` returns.
 */
function isColdObservable(value: unknown): boolean {
  return isObservable(value) && !hasMethod(value, 'next') && !hasMethod(value, 'connect');
}

/**
 * True if the value has this method. The `in` check comes first, because some proxies return a function for every name,
 * and others throw for an unknown name.
 */
export function hasMethod(value: unknown, name: string): boolean {
  if (typeof value !== 'object' || value === null) return false;
  try {
    return name in value && typeof (value as Record<string, unknown>)[name] === 'function';
  } catch {
    return false;
  }
}

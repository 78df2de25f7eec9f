/**
 * Runs what a function of the application has returned: a handler, a step, a compensation or a cleanup.
 * An Observable does nothing until it is subscribed to, so returning one must never count as finished work.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { types } from 'node:util';
import { RatchetError } from '../errors/ratchet-error.js';
import { redactedHeadline } from '../support/logging/redact-error.js';
import { Throttle } from '../support/logging/throttle.js';
import { realTime } from '../support/timing/clock.js';

const WARN_AFTER_MS = 60_000;

/** An Observable of any copy of rxjs. */
export interface ObservableLike<Value> {
  subscribe(...parameters: never): unknown;
  pipe(...parameters: never): unknown;
  forEach(next: (value: Value) => void, ...rest: never[]): unknown;
}

/** The ways in which a function can return its result as an Observable. */
export type Observed<Value> = ObservableLike<Value> | PromiseLike<Value | ObservableLike<Value>>;

interface Subscribable {
  subscribe(observer: { next(value: unknown): void; error(error: unknown): void; complete(): void }): {
    unsubscribe(): void;
  };
}

/** The function whose value is run. */
export interface LazySource {
  /** The start of a sentence about the function: `Step "charge"`. */
  readonly subject: string;
  readonly log: { warn(line: string): void };
  /** An abort unsubscribes. The signal is made on demand, so it is read only for an Observable. */
  readonly abortedBy?: { readonly signal: AbortSignal };
  /** The end of this execution unsubscribes. At a wait nobody needs the value any more, so the promise then stays pending. */
  readonly endedBy?: { defer(cleanup: () => unknown): void };
}

/** A function returned work that has not started and that Ratchet cannot start. It is not retried. */
export class LazyValueError extends RatchetError {
  override readonly code = 'LAZY_VALUE';

  constructor(subject: string, problem: string) {
    super(`LAZY_VALUE: ${subject} returned ${problem}`);
  }
}

/**
 * Returns an ordinary value as it is. For a promise or an Observable it returns a promise of the final value: the last one that the
 * Observable emits, or undefined when it emits none. After an abort that promise rejects with the abort reason.
 *
 * @throws LazyValueError
 */
export function runLazy(returned: unknown, source: LazySource): unknown {
  if (isThenable(returned)) return Promise.resolve(returned).then((value) => runLazy(value, source));
  if (isObservable(returned)) return lastValueOf(returned, source).then((last) => checkEmitted(last, source));
  checkFinished(returned, source);
  return returned;
}

function isThenable(value: unknown): value is PromiseLike<unknown> {
  return typeof (value as Partial<PromiseLike<unknown>> | null | undefined)?.then === 'function';
}

/** `subscribe` alone is not enough, because the clients of Redis and NATS have that method too. */
export function isObservable(value: unknown): value is Subscribable {
  return hasMethod(value, 'subscribe') && hasMethod(value, 'pipe') && hasMethod(value, 'forEach');
}

function lastValueOf(observable: Subscribable, source: LazySource): Promise<unknown> {
  return new Promise((resolve, reject) => {
    const signal = source.abortedBy?.signal;
    signal?.throwIfAborted();
    const inCallersContext = AsyncLocalStorage.snapshot();
    const cancelWarning = realTime.timer(WARN_AFTER_MS, () => warnStillOpen(source), true);
    let subscription: ReturnType<Subscribable['subscribe']> | undefined;
    let last: unknown;
    const stopWatching = (): void => {
      cancelWarning();
      signal?.removeEventListener('abort', abort);
    };
    const fail = (error: unknown): void => {
      stopWatching();
      // eslint-disable-next-line @typescript-eslint/prefer-promise-reject-errors -- whatever the Observable failed with
      reject(error);
    };
    const unsubscribe = (): void => {
      stopWatching();
      try {
        inCallersContext(() => subscription?.unsubscribe());
      } catch (error) {
        source.log.warn(
          `${source.subject} returned an Observable whose teardown failed. ${redactedHeadline(error)}`,
        );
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
      // The abort may have come during the call of subscribe, when there was no subscription to end yet.
      if (signal?.aborted) unsubscribe();
    } catch (error) {
      fail(error);
    }
  });
}

function warnStillOpen({ subject, log }: LazySource): void {
  log.warn(
    `${subject} returned an Observable that is still open after ${WARN_AFTER_MS / 1_000} s. The job waits until it completes. ` +
      'If it never completes, end it with take(1) or timeout().',
  );
}

function checkEmitted(last: unknown, source: LazySource): unknown {
  if (isColdObservable(last)) {
    throw new LazyValueError(
      source.subject,
      'an Observable that emitted another Observable, which nothing subscribes to. Use mergeMap or concatMap instead of map.',
    );
  }
  checkFinished(last, source);
  return last;
}

const functionWarnings = new Throttle();

/**
 * Checks a value that is not subscribed to. A function gets only a warning, because many calls return one that nobody needs.
 *
 * @throws LazyValueError
 */
export function checkFinished(value: unknown, { subject, log }: LazySource): void {
  const problem = unstartedWorkIn(value);
  if (problem !== undefined) throw new LazyValueError(subject, problem);
  if (typeof value === 'function' && functionWarnings.allows(subject.replace(/\d+/g, '')))
    log.warn(`${subject} returned a function, which is not called. If it does the work, call it yourself.`);
}

function unstartedWorkIn(value: unknown): string | undefined {
  if (typeof value !== 'object' || value === null) return undefined;
  // By shape, because compilers for older targets replace generators with plain objects.
  if (hasMethod(value, 'next') && hasMethod(value, 'throw') && hasMethod(value, 'return'))
    return 'a generator, whose code has not run. Use an async function, or iterate over the generator before you return.';
  // TypeORM and Kysely. The builders of Knex, Drizzle and Prisma are thenables, which run when they are awaited.
  if (hasMethod(value, 'execute') && (hasMethod(value, 'getQuery') || hasMethod(value, 'toOperationNode')))
    return 'a query builder, whose query has not run. Call execute(), or another method that sends the query.';
  if (hasMethod(value, 'some') && Array.isArray(value) && value.some(isColdItem))
    return 'an array of Observables, which nothing subscribes to. Combine them with forkJoin or concat.';
  if (hasOnlyColdObservables(value))
    return 'an object of Observables, which nothing subscribes to. Combine them with forkJoin.';
  return undefined;
}

/** An item of the result of `Promise.all` or `Promise.allSettled`. */
function isColdItem(item: unknown): boolean {
  return isColdObservable(item) || isColdObservable(ownValue(item, 'value'));
}

/** An Observable beside other data may be just a field of a finished result, so such an object is left alone. */
function hasOnlyColdObservables(value: object): boolean {
  if (types.isProxy(value) || !isObjectLiteral(value)) return false;
  const keys = Object.keys(value);
  return keys.length > 0 && keys.every((key) => isColdObservable(ownValue(value, key)));
}

/** Calls no getter and no trap of a proxy. */
function ownValue(owner: unknown, key: string): unknown {
  if (typeof owner !== 'object' || owner === null || types.isProxy(owner)) return undefined;
  return Object.getOwnPropertyDescriptor(owner, key)?.value;
}

/** The object is not an instance of a class. It may come from another realm. */
export function isObjectLiteral(value: object): boolean {
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}

/** A Subject needs no subscriber, and neither does the connectable Observable of `ClientProxy.emit`. */
function isColdObservable(value: unknown): boolean {
  return isObservable(value) && !hasMethod(value, 'next') && !hasMethod(value, 'connect');
}

/** Asks with `in` first, because some proxies make up a method for every name and others throw for an unknown name. */
export function hasMethod(value: unknown, name: string): boolean {
  if (typeof value !== 'object' || value === null) return false;
  try {
    return name in value && typeof (value as Record<string, unknown>)[name] === 'function';
  } catch {
    return false;
  }
}

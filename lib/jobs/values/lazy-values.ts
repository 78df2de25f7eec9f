/**
 * Resolves the value that a handler, a step, a compensation or a cleanup has returned. The code that calls those
 * functions uses `runLazy`. Work in a returned value must never count as finished: Ratchet waits for it, or throws.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { types } from 'node:util';
import { ratchetError } from '../../errors/catalogue.js';
import { errorHeadline } from '../../errors/describe-error.js';
import type { JobWarnings } from '../../support/logging/engine-logger.js';
import { realTime } from '../../support/timing/clock.js';
import { isThenable } from '../../support/timing/maybe-promise.js';
import { endOfStream, isUnread, type NodeStream } from './returned-streams.js';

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

/** Returns the finished array, or a promise of it. `finishEntry` does the same for one entry, and may throw. */
export type ArrayFinisher = (
  entries: readonly unknown[],
  finishEntry: (entry: unknown) => unknown,
) => unknown;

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
  /** Takes over a returned array. A chunk sets this, because each entry of its array decides the outcome of one job. */
  readonly finishArray?: ArrayFinisher | undefined;
}

/**
 * Returns an ordinary value unchanged. For a promise or an Observable, returns a promise of the final value. The final
 * value of an Observable is the last value that it emits, or undefined if it emits nothing. If the signal is aborted
 * while the Observable is open, the promise rejects with the abort reason.
 *
 * The promises inside arrays and plain objects are awaited too, as in `return items.map(send)`.
 *
 * @throws `LAZY_VALUE` if the value is work that has not started.
 */
export function runLazy(returned: unknown, source: LazySource): unknown {
  if (isThenable(returned)) return Promise.resolve(returned).then((value) => runLazy(value, source));
  if (isObservable(returned))
    return lastValueOf(returned, source).then((last) => finishEmitted(last, source));
  return finishValue(returned, source);
}

function finishValue(value: unknown, source: LazySource): unknown {
  if (source.finishArray && isArray(value))
    return source.finishArray(value, (entry) => finishAt(isUncalled(entry) ? 'root' : 'item', entry, source));
  return finishAt('root', value, source);
}

function finishAt(place: Place, value: unknown, source: LazySource): unknown {
  const mayBeWork = typeof value === 'object' ? value !== null : typeof value === 'function';
  return mayBeWork ? new ReturnedWork(source).finish(value, place) : value;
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
    // `map(send)` emits promises, and each of them is work, although only the last gives the result.
    const promises: Promise<unknown>[] = [];
    const next = (value: unknown): void => {
      last = value;
      if (!hasMethod(value, 'then')) return;
      const promise = Promise.resolve(value);
      promise.catch(() => undefined);
      promises.push(promise);
      last = promise;
    };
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
          headline: errorHeadline(error),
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
        next,
        error: fail,
        complete: () => {
          stopWatching();
          if (promises.length === 0) resolve(last);
          else
            resolve(
              Promise.allSettled(promises)
                .then(() => Promise.all(promises))
                .then(() => last),
            );
        },
      });
      // The signal may have been aborted during `subscribe`, when there was no subscription to end yet.
      if (signal?.aborted) unsubscribe();
    } catch (error) {
      fail(error);
    }
  });
}

function finishEmitted(last: unknown, source: LazySource): unknown {
  if (isColdObservable(last)) {
    throw ratchetError(
      'LAZY_VALUE',
      source.subject,
      'an Observable that emitted another Observable, which nothing subscribes to. Use mergeMap or concatMap instead of map.',
    );
  }
  return finishValue(last, source);
}

/** Where a value was found: as the returned value itself, in a list, or in a field of an object. */
type Place = 'root' | 'item' | 'field';

/**
 * Finds the work in one returned value, and waits for it. The search enters arrays, plain objects, maps and sets, and
 * calls no getter of an object. It does not enter class instances, because a client may hold a promise that never
 * settles.
 */
class ReturnedWork {
  readonly #containers = new Set<object>();
  /** The final value of each promise, stream and Observable that was found. */
  #finalValues: Map<unknown, unknown> | undefined;
  /** These promises never reject. The list grows if a promise resolves to further work. */
  readonly #waits: Promise<void>[] = [];
  #failure: { readonly error: unknown } | undefined;

  constructor(private readonly source: LazySource) {}

  /**
   * Returns the value itself if it holds no running work. Otherwise returns a promise of a copy with the final values.
   * That promise rejects with the first error, but only when all work has ended, so that no retry runs beside the work.
   */
  finish(value: unknown, place: Place): unknown {
    this.#search(value, place);
    if (this.#waits.length > 0) return this.#wait(value);
    if (this.#failure) throw this.#failure.error;
    return value;
  }

  async #wait(value: unknown): Promise<unknown> {
    for (const wait of this.#waits) await wait;
    if (this.#failure) throw this.#failure.error;
    return withFinalValues(value, this.#containers, this.#finalValues ?? new Map());
  }

  /** Uses a queue instead of recursion, because a result may be nested deeper than the stack allows. */
  #search(start: unknown, place: Place): void {
    const queue: object[] = [];
    this.#inspect(start, place, queue);
    for (const container of queue) {
      try {
        if (isArray(container) || types.isSet(container) || types.isMap(container)) {
          // `Object.values` skips the holes of a sparse array, which can be very long.
          const items = isArray(container) ? Object.values(container) : container.values();
          for (const item of items) this.#inspect(item, 'item', queue);
        } else {
          for (const key of Object.keys(container))
            this.#inspect(Object.getOwnPropertyDescriptor(container, key)?.value, 'field', queue);
        }
      } catch {
        // A part that cannot be read holds no work that Ratchet can see. The code that stores the result reports it.
      }
    }
  }

  #inspect(value: unknown, place: Place, queue: object[]): void {
    if (place === 'root' && isUncalled(value)) return this.#refuse(UNCALLED_FUNCTION);
    if (typeof value !== 'object' || value === null) return;
    if (this.#containers.has(value) || this.#finalValues?.has(value)) return;
    const running = this.#runningWorkOf(value, place);
    if (running) return this.#follow(value, running, place);
    const problem = unstartedWorkIn(value, place);
    if (problem !== undefined || !isContainer(value)) return this.#refuse(problem);
    this.#containers.add(value);
    queue.push(value);
  }

  #runningWorkOf(value: object, place: Place): Promise<unknown> | undefined {
    if (hasMethod(value, 'then')) return Promise.resolve(value);
    // A stream in a field is usually a part of a finished result, such as the body of a response.
    if (place === 'field') return undefined;
    // `ClientProxy.emit` has started to send, and only its Observable shows whether that fails.
    if (isObservable(value)) return hasMethod(value, 'connect') ? lastValueOf(value, this.source) : undefined;
    return isNodeStream(value) ? endOfStream(value, this.source.abortedBy) : undefined;
  }

  #follow(work: object, running: Promise<unknown>, place: Place): void {
    const finalValues = (this.#finalValues ??= new Map());
    finalValues.set(work, undefined);
    const searched = running.then((value) => {
      finalValues.set(work, value);
      this.#search(value, place);
    });
    this.#waits.push(searched.catch((error: unknown) => void (this.#failure ??= { error })));
  }

  #refuse(problem: string | undefined): void {
    if (problem !== undefined)
      this.#failure ??= { error: ratchetError('LAZY_VALUE', this.source.subject, problem) };
  }
}

/** Copies the containers of a value, and replaces each piece of work by its final value. The app's objects stay as they are. */
function withFinalValues(
  root: unknown,
  containers: ReadonlySet<object>,
  finalValues: ReadonlyMap<unknown, unknown>,
): unknown {
  const copies = new Map<unknown, object>();
  for (const container of containers) copies.set(container, emptyCopyOf(container));
  const replace = (value: unknown): unknown => {
    const next = finalValues.get(value);
    // A promise may have resolved to a stream, which has a final value too.
    if (finalValues.has(value) && next !== value) return replace(next);
    return copies.get(value) ?? value;
  };
  for (const [container, copy] of copies) {
    if (types.isMap(container) && types.isMap(copy))
      for (const [key, value] of container) copy.set(key, replace(value));
    else if (types.isSet(container) && types.isSet(copy))
      for (const item of container) copy.add(replace(item));
    else {
      for (const [key, member] of Object.entries(Object.getOwnPropertyDescriptors(container)))
        Object.defineProperty(
          copy,
          key,
          'value' in member ? { ...member, value: replace(member.value) } : member,
        );
    }
  }
  return replace(root);
}

function emptyCopyOf(container: object): object {
  if (isArray(container)) return [];
  if (types.isMap(container)) return new Map();
  if (types.isSet(container)) return new Set();
  return Object.create(Object.getPrototypeOf(container) as object | null) as object;
}

function isContainer(value: object): boolean {
  if (types.isProxy(value)) return false;
  return Array.isArray(value) || isObjectLiteral(value) || types.isMap(value) || types.isSet(value);
}

/** `Array.isArray` throws for a revoked proxy. */
function isArray(value: unknown): value is readonly unknown[] {
  return !types.isProxy(value) && Array.isArray(value);
}

function isNodeStream(value: object): value is NodeStream {
  return hasMethod(value, 'pipe') && hasMethod(value, 'listenerCount') && hasMethod(value, 'destroy');
}

const UNCALLED_FUNCTION =
  'a function, which Ratchet does not call. If that function does the work, call it. ' +
  'Otherwise do not return it, for example by putting braces around the body of an arrow function.';

/** A function with properties is not work, but a client, such as Knex or a Mongoose model. */
function isUncalled(value: unknown): boolean {
  return typeof value === 'function' && !types.isProxy(value) && Object.keys(value).length === 0;
}

/** Completes the sentence "The handler returned …", if the value is work that nothing will start. */
function unstartedWorkIn(value: object, place: Place): string | undefined {
  // Generators are recognized by their shape, because compilers for older targets replace them with plain objects.
  if (hasMethod(value, 'next') && hasMethod(value, 'throw') && hasMethod(value, 'return'))
    return 'a generator, whose code has not run. Use an async function, or iterate over the generator before you return.';
  if (hasMethod(value, 'next') && Reflect.get(value, Symbol.toStringTag) === 'Iterator Helper')
    return 'an iterator from a method such as map, whose callback has not run. Call toArray() on it.';
  // This matches the query builders of TypeORM and Kysely. The builders of Knex, Drizzle and Prisma need no check,
  // because they are thenables and run when they are awaited.
  if (hasMethod(value, 'execute') && (hasMethod(value, 'getQuery') || hasMethod(value, 'toOperationNode')))
    return 'a query builder, whose query has not run. Call execute(), or another method that sends the query.';
  if (isColdObservable(value)) {
    if (place !== 'field')
      return 'an array of Observables, which nothing subscribes to. Combine them with forkJoin or concat.';
    if (followsSubject(value)) return undefined;
    return 'an object with an Observable, which nothing subscribes to. Await it with lastValueFrom, or use forkJoin.';
  }
  if (place === 'field') return undefined;
  // Functions deeper in a result are a part of other data, such as the configuration in a response of axios.
  if (place === 'root' && isArray(value) && isUncalled(value[0]) && value.every(isUncalled))
    return 'an array of functions, which Ratchet does not call. Call them, as in items.map((item) => send(item)).';
  // These match the streams of `openai` and `@anthropic-ai/sdk`, and the result of `streamText` in `ai`.
  if (
    hasMethod(value, 'consumeStream') ||
    (hasMethod(value, 'toReadableStream') && Symbol.asyncIterator in value)
  )
    return "the stream of a model. Read the stream to its end, and return the model's answer.";
  const isUnreadWebStream = hasMethod(value, 'pipeTo') && !(value as ReadableStream).locked;
  if (isUnreadWebStream || (isNodeStream(value) && isUnread(value)))
    return 'a stream that nothing reads. Read the stream before you return, for example with await pipeline(source, destination).';
  return undefined;
}

/** True for an Observable such as `subject.asObservable()`, which only reports what happens anyway. */
function followsSubject(observable: object): boolean {
  const source: unknown = Object.getOwnPropertyDescriptor(observable, 'source')?.value;
  return isObservable(source) && (hasMethod(source, 'next') || followsSubject(source));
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

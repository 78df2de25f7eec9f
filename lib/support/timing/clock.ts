/**
 * The timing helpers that all of Ratchet uses: the `Clock`, a resettable timer, waits with a timeout, and the empty
 * async context in which timers and loops run. This clock must never decide whether a job is due. Only the clock of the
 * database decides that.
 *
 * Lint forbids other files to read the system's time directly, so that a test can run the engine on virtual time.
 */
import { AsyncLocalStorage, AsyncResource } from 'node:async_hooks';
import { performance } from 'node:perf_hooks';
import { clearTimeout, setTimeout } from 'node:timers';

/**
 * The source of timers and log timestamps in this process. Replace it with the `clock` option. Ratchet never compares
 * this clock with the time of the database or of another node.
 */
export abstract class Clock {
  /** Returns a time in milliseconds that never goes backwards. Only the difference between two values has a meaning. */
  abstract monotonicMs(): number;
  /** Returns the current date and time. Ratchet uses this only for logs. */
  abstract now(): Date;
  /**
   * Calls `callback` once after `ms` milliseconds. Any delay must work, even above the 2^31 ms limit of `setTimeout`.
   * @param background - If true, the timer does not keep the process alive.
   * @returns A function that cancels the timer.
   */
  abstract timer(ms: number, callback: () => void, background?: boolean): () => void;
}

const MAX_TIMEOUT_MS = 2 ** 31 - 1;

/** The real `Date.now`, saved before an app's test can install fake timers. */
const unfakedDateNow = Date.now;

let replacement: Clock | undefined;

/**
 * Makes every `SystemClock` of this process follow `source` instead of the system. Only Ratchet's own tests call this
 * function. `undefined` restores the system's time.
 */
export function replaceTimeSource(source: Clock | undefined): void {
  replacement = source;
}

/**
 * The default {@link Clock}, which uses the real timers of Node.js. Like the clock of the database, it keeps running
 * when a test uses fake timers.
 */
export class SystemClock extends Clock {
  override monotonicMs(): number {
    return replacement ? replacement.monotonicMs() : performance.now();
  }

  override now(): Date {
    return replacement ? replacement.now() : new Date();
  }

  override timer(ms: number, callback: () => void, background = false): () => void {
    if (replacement) return replacement.timer(ms, callback, background);
    let handle: NodeJS.Timeout;
    const arm = (left: number): void => {
      const step = Math.min(left, MAX_TIMEOUT_MS);
      handle = setTimeout(() => (left > step ? arm(left - step) : callback()), step);
      if (background) handle.unref();
    };
    arm(Math.max(0, ms));
    return () => clearTimeout(handle);
  }
}

/**
 * The system clock. Use this for waits that must follow real time even if the app has replaced the `Clock`, such as
 * timeouts for sockets, the database server or application code.
 */
export const realTime: Clock = new SystemClock();

/** Returns the milliseconds since 1970 as the app sees them. The fake timers of an app's test change this time. */
export function wallClockMs(): number {
  return replacement ? replacement.now().getTime() : Date.now();
}

/** Returns the milliseconds since 1970. Like the clock of a database, this time keeps running under fake timers. */
export function unfakedWallClockMs(): number {
  return replacement ? replacement.now().getTime() : unfakedDateNow();
}

/**
 * A single timer that can be reset. Its callback runs in an empty async context, not in the context of the code that
 * set the timer.
 */
export class Alarm {
  #cancel: (() => void) | undefined;
  #atMs = Infinity;

  /** @param options - With `background`, the timer does not keep the process alive. */
  constructor(
    private readonly clock: Clock,
    private readonly options: { readonly background?: boolean } = {},
  ) {}

  get isSet(): boolean {
    return this.#cancel !== undefined;
  }

  /** Calls `ring` after `ms`, and cancels the previous timer. With `Infinity`, `ring` is never called. */
  set(ms: number, ring: () => void, { background } = this.options): void {
    this.clear();
    if (ms === Infinity) return;
    this.#atMs = this.clock.monotonicMs() + ms;
    const rings = (): void => {
      this.#cancel = undefined;
      this.#atMs = Infinity;
      inOwnContext(ring);
    };
    this.#cancel = this.clock.timer(ms, rings, background);
  }

  /** Sets the alarm, unless it is already set to fire within `ms`. */
  setIfSooner(ms: number, ring: () => void): void {
    if (this.clock.monotonicMs() + ms < this.#atMs) this.set(ms, ring);
  }

  clear(): void {
    this.#cancel?.();
    this.#cancel = undefined;
    this.#atMs = Infinity;
  }
}

/**
 * Waits at most `ms` for `work`. Resolves to true if `work` resolved or rejected in time, and to false otherwise. A
 * timeout does not stop the work. With `background`, the timer does not keep the process alive.
 */
export function within(
  clock: Clock,
  ms: number,
  work: Promise<unknown>,
  background = false,
): Promise<boolean> {
  return new Promise((resolve) => {
    const cancel = clock.timer(ms, () => resolve(false), background);
    const done = (): void => {
      cancel();
      resolve(true);
    };
    work.then(done, done);
  });
}

/**
 * Waits for `work` and returns its result. If `ms` passes or `signal` is aborted first, this rejects with the error
 * that `late()` creates. The work is not stopped, and its later result or error is ignored.
 */
export function inTime<T>(
  clock: Clock,
  ms: number,
  work: Promise<T>,
  late: () => Error,
  signal?: AbortSignal,
): Promise<T> {
  return new Promise((resolve, reject) => {
    const end = (): void => {
      cancel();
      signal?.removeEventListener('abort', giveUp);
    };
    const giveUp = (): void => {
      end();
      reject(late());
    };
    const cancel = clock.timer(ms, giveUp);
    signal?.addEventListener('abort', giveUp);
    work.then(end, end);
    work.then(resolve, reject);
  });
}

/**
 * Resolves after `ms`, or as soon as `signal` is aborted. Never rejects. With `background`, the timer does not keep the
 * process alive.
 */
export function sleep(
  clock: Clock,
  ms: number,
  signal?: AbortSignal,
  { background = false } = {},
): Promise<void> {
  if (signal?.aborted) return Promise.resolve();
  return new Promise((resolve) => {
    const wake = (): void => {
      cancel();
      signal?.removeEventListener('abort', wake);
      resolve();
    };
    const cancel = clock.timer(ms, wake, background);
    signal?.addEventListener('abort', wake);
  });
}

/** Lets callers wait for a condition. The code that makes the condition true calls `notify`. */
export class Waiters {
  #resolves: (() => void)[] = [];

  /** Resolves at once if the argument is true, and otherwise at the next call of `notify`. */
  wait(isMet = false): Promise<void> {
    return isMet ? Promise.resolve() : new Promise((resolve) => this.#resolves.push(resolve));
  }

  notify(): void {
    if (this.#resolves.length > 0) for (const resolve of this.#resolves.splice(0)) resolve();
  }
}

/** This async context is captured when the module is loaded at program start, so it has no data from any request. */
const run = AsyncLocalStorage.snapshot();

/**
 * Runs `work`, and everything that it starts, in an async context that inherits no tenant, trace or transaction from
 * the caller. An enqueue in any request can wake the worker's loops. Without this function, a job would run and write
 * in the context of that request.
 */
export function inOwnContext<T>(work: () => T): T {
  return run(() => isolated(work));
}

/**
 * Runs `work` in a copy of the current async context. Call the app's code through this function if other calls share
 * the context. Otherwise a store that the app sets with `enterWith` would stay active for the rest of the caller.
 */
export function isolated<T>(work: () => T): T {
  return new AsyncResource('Ratchet').runInAsyncScope(work);
}

export type InContext = <T>(work: () => T) => T;

/**
 * Returns a function that runs work in a copy of the present async context. Shared loops call subscribers through it. Otherwise
 * a subscriber would run without its tenant, and could read the jobs of all tenants.
 */
export function callersContext(): InContext {
  const restore = AsyncLocalStorage.snapshot();
  return (work) => restore(() => isolated(work));
}

/**
 * Time inside this process: the `Clock` port, an alarm that can be set again, waits with a limit, and the empty async context
 * in which timers and loops run. Due times are never decided here: the database compares those.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { performance } from 'node:perf_hooks';
import { clearTimeout, setTimeout } from 'node:timers';

/** Timers and log stamps. Never used to compare with times of the database or of another node. */
export abstract class Clock {
  /** Monotonic milliseconds. */
  abstract monotonicMs(): number;
  /** Wall clock, for logs only. */
  abstract now(): Date;
  /** Calls back once after `ms` (any length: longer than 2^31 ms works). Returns the function that cancels. Timers do not keep the process alive when `background`. */
  abstract timer(ms: number, callback: () => void, background?: boolean): () => void;
}

const LONGEST_TIMEOUT_MS = 2 ** 31 - 1;

/** Node's own timers. Like the database's clock, they go on under the fake timers of a test runner. */
export class SystemClock extends Clock {
  override monotonicMs(): number {
    return performance.now();
  }

  override now(): Date {
    return new Date();
  }

  override timer(ms: number, callback: () => void, background = false): () => void {
    let handle: NodeJS.Timeout;
    const arm = (left: number): void => {
      const step = Math.min(left, LONGEST_TIMEOUT_MS);
      handle = setTimeout(() => (left > step ? arm(left - step) : callback()), step);
      if (background) handle.unref();
    };
    arm(Math.max(0, ms));
    return () => clearTimeout(handle);
  }
}

/** For what knows no other time, whatever the clock of the jobs does: sockets, the server, code of the application. */
export const realTime: Clock = new SystemClock();

/** One timer that can be set again. It rings in nobody's async context, whoever set it. */
export class Alarm {
  #cancel: (() => void) | undefined;
  #atMs = Infinity;

  /** @param options - `background`: it does not keep the process alive. */
  constructor(
    private readonly clock: Clock,
    private readonly options: { readonly background?: boolean } = {},
  ) {}

  get isSet(): boolean {
    return this.#cancel !== undefined;
  }

  /** The earlier setting is forgotten. With `Infinity` it never rings. */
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

  /** As {@link Alarm.set}, unless it rings by then anyway. */
  setIfSooner(ms: number, ring: () => void): void {
    if (this.clock.monotonicMs() + ms < this.#atMs) this.set(ms, ring);
  }

  clear(): void {
    this.#cancel?.();
    this.#cancel = undefined;
    this.#atMs = Infinity;
  }
}

/** Waits for `work`, but no longer than `ms`. False: the time was up (the work goes on). A rejection counts as done. */
export function within(clock: Clock, ms: number, work: Promise<unknown>): Promise<boolean> {
  return new Promise((resolve) => {
    const cancel = clock.timer(ms, () => resolve(false));
    const done = (): void => {
      cancel();
      resolve(true);
    };
    work.then(done, done);
  });
}

/**
 * What `work` comes to, or the error of `late` after `ms` or when `signal` is aborted meanwhile. The work goes on, and its end is
 * told to nobody.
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

/** Resolves after `ms`, or as soon as `signal` is aborted. Never rejects. In the `background` it keeps no process alive. */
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

/** Those who wait for something to be so. */
export class Waiters {
  #resolves: (() => void)[] = [];

  /** Resolves now if it is so, else when they are told. */
  wait(isSo = false): Promise<void> {
    return isSo ? Promise.resolve() : new Promise((resolve) => this.#resolves.push(resolve));
  }

  tell(): void {
    if (this.#resolves.length > 0) for (const resolve of this.#resolves.splice(0)) resolve();
  }
}

/** Taken when this module is loaded, at the top of the program: whatever a caller's request holds is not in it. */
const run = AsyncLocalStorage.snapshot();

/**
 * Runs `work`, and all that it starts, in an async context that inherits nothing of whoever happens to call: no tenant, no
 * trace, no ambient transaction. The worker's loops are set off by enqueues of other requests; without this, a job would
 * run, and write, in the context of the request that came last.
 */
export function inOwnContext<T>(work: () => T): T {
  return run(work);
}

import { type Clock } from './clock.js';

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

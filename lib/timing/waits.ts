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

/** Resolves after `ms`, or as soon as `signal` is aborted. Never rejects. */
export function sleep(clock: Clock, ms: number, signal?: AbortSignal): Promise<void> {
  if (signal?.aborted) return Promise.resolve();
  return new Promise((resolve) => {
    const wake = (): void => {
      cancel();
      signal?.removeEventListener('abort', wake);
      resolve();
    };
    const cancel = clock.timer(ms, wake);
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

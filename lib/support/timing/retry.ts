/** Trying again, with growing waits. */
import { type Clock, sleep } from './clock.js';

/** Waits that double from failure to failure. */
export interface RetryPace {
  readonly firstMs: number;
  readonly mostMs: number;
  /** The part of a wait that chance may take off, so that nodes do not come back in step. */
  readonly jitter: number;
}

/** Stays below the five seconds in which work resumes after the database is back, with time left to connect. */
const AFTER_FAULTS: RetryPace = { firstMs: 100, mostMs: 3_500, jitter: 0.5 };

/** How long to wait after the n-th failure in a row (from 1). */
export function retryDelayMs(
  { firstMs, mostMs, jitter }: RetryPace,
  failures: number,
  random: () => number = Math.random,
): number {
  return Math.min(mostMs, firstMs * 2 ** Math.min(failures - 1, 30)) * (1 - jitter * (1 - random()));
}

/** The same for a statement that the database did not carry out. */
export function faultDelayMs(failures: number, random?: () => number): number {
  return retryDelayMs(AFTER_FAULTS, failures, random);
}

/** The n-th of these waits (from 1), of which chance takes off up to half; `undefined` when they are used up. */
export function listedDelayMs(
  delaysMs: readonly number[],
  failures: number,
  random: () => number = Math.random,
): number | undefined {
  const ms = delaysMs[failures - 1];
  return ms === undefined ? undefined : ms * (0.5 + random() / 2);
}

/** `ms`, give or take that part of it, so that nodes do not act in step. */
export function spread(ms: number, part: number, random: () => number = Math.random): number {
  return ms * (1 + part * (2 * random() - 1));
}

export interface RetryOptions {
  readonly clock: Clock;
  /** The wait after the n-th failure (from 1); `undefined` gives up with that error. */
  readonly delayMs: (error: unknown, failures: number) => number | undefined;
  /** Its abort ends the wait, and its reason is thrown in place of the next try. */
  readonly signal?: AbortSignal;
}

/** Repeats a step until it resolves. */
export async function retry<T>(step: () => Promise<T>, { clock, delayMs, signal }: RetryOptions): Promise<T> {
  for (let failures = 1; ; failures += 1) {
    signal?.throwIfAborted();
    try {
      return await step();
    } catch (error) {
      const ms = delayMs(error, failures);
      if (ms === undefined) throw error;
      if (ms > 0) await sleep(clock, ms, signal);
    }
  }
}

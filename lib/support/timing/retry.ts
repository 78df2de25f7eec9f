/**
 * Retry loops and backoff delays for Ratchet's own operations, such as database statements and reconnects. The backoff
 * of failed jobs is in jobs/definition/backoff.ts.
 */
import { chance } from '../randomness.js';
import { type Clock, sleep } from './clock.js';

/**
 * The settings of an exponential backoff. The delay starts at `firstMs`, and doubles after each failure up to `maxMs`.
 */
export interface RetryPace {
  readonly firstMs: number;
  readonly maxMs: number;
  /**
   * The largest fraction (0 to 1) that is randomly taken off a delay, so that nodes do not all retry at the same time.
   */
  readonly jitter: number;
}

/**
 * The backoff after database errors. Work must resume within five seconds after the database is back. The maximum delay
 * is shorter than that, to leave time for reconnecting.
 */
const AFTER_FAULTS: RetryPace = { firstMs: 100, maxMs: 3_500, jitter: 0.5 };

/** Returns the delay after `failures` failures in a row. The first failure is 1. */
export function retryDelayMs(
  { firstMs, maxMs, jitter }: RetryPace,
  failures: number,
  random: () => number = () => chance.random(),
): number {
  return Math.min(maxMs, firstMs * 2 ** Math.min(failures - 1, 30)) * (1 - jitter * (1 - random()));
}

/** Returns the delay before a failed database statement is retried, after `failures` failures in a row. */
export function faultDelayMs(failures: number, random?: () => number): number {
  return retryDelayMs(AFTER_FAULTS, failures, random);
}

/**
 * Returns the delay from `delaysMs` for the given failure, randomly reduced by up to half. The first failure is 1.
 * Returns `undefined` when the list is used up.
 */
export function listedDelayMs(
  delaysMs: readonly number[],
  failures: number,
  random: () => number = () => chance.random(),
): number | undefined {
  const ms = delaysMs[failures - 1];
  return ms === undefined ? undefined : ms * (0.5 + random() / 2);
}

/**
 * Randomly changes `ms` by up to the fraction `part` in either direction, so that nodes do not all act at the same
 * time.
 */
export function spread(ms: number, part: number, random: () => number = () => chance.random()): number {
  return ms * (1 + part * (2 * random() - 1));
}

export interface RetryOptions {
  readonly clock: Clock;
  /** Returns the delay before the next attempt, or `undefined` to give up and throw `error`. `failures` starts at 1. */
  readonly delayMs: (error: unknown, failures: number) => number | undefined;
  /** Aborting this signal ends the delay, and `retry` then throws the abort reason instead of trying again. */
  readonly signal?: AbortSignal;
}

/** Calls `step` until it resolves, `delayMs` gives up, or `signal` is aborted. */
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

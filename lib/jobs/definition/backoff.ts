/**
 * Declares and validates the `backoff` option, and computes the delay before a retry. Jobs, steps and schedules share
 * this option. The default retry policy and `outage.ts` use the computed delay.
 */
import { accept, type Input, type InputRule, type RulesFor } from '../../support/input/reader.js';
import { type Duration, parseDecimal } from '../../support/input/values.js';
import { chance } from '../../support/randomness.js';

/**
 * How long a failed job waits before it is retried. An omitted field gets the default that is documented here, not the
 * value from the module's `backoff` option.
 */
export interface Backoff {
  /**
   * `'exponential'` increases the delay after each failure, `'fixed'` always waits for `delay`, and `'none'` retries
   * immediately.
   *
   * @defaultValue `'exponential'`
   */
  type?: 'none' | 'fixed' | 'exponential' | undefined;
  /** The delay after the first failure. @defaultValue `'1s'` */
  delay?: Duration | undefined;
  /**
   * Each further failure multiplies an exponential delay by this number (1–100).
   *
   * @defaultValue `2`
   */
  factor?: number | undefined;
  /** The longest delay, including jitter. @defaultValue `'1h'`, or `delay` if that is longer */
  maxDelay?: Duration | undefined;
  /**
   * The random variation of each delay (0–1). 0.2 means ±20%.
   *
   * @defaultValue `0.2`
   */
  jitter?: number | undefined;
}

/** A backoff in the form in which it is stored: with the defaults filled in, and with durations in milliseconds. */
export interface ResolvedBackoff {
  type: 'none' | 'fixed' | 'exponential';
  delayMs: number;
  /** The multiplier of an exponential backoff. If it is absent, the multiplier is 2. */
  factor?: number;
  maxDelayMs: number;
  jitter: number;
}

/** The values that `readBackoff` uses for omitted fields. */
export const DEFAULT_BACKOFF: Readonly<ResolvedBackoff> = Object.freeze({
  type: 'exponential',
  delayMs: 1_000,
  maxDelayMs: 3_600_000,
  jitter: 0.2,
});

const DEFAULT_FACTOR = 2;

export const BACKOFF_RULES = {
  type: accept.nullOr(accept.oneOf(['none', 'fixed', 'exponential'], "'none', 'fixed' or 'exponential'")),
  delay: accept.duration,
  factor: numberIn(1, 100),
  maxDelay: accept.duration,
  jitter: accept.nullOr(numberIn(0, 1)),
} satisfies RulesFor<Backoff>;

/** Validates a `backoff` option and fills in the defaults. */
export function readBackoff(input: Input): ResolvedBackoff {
  const { type, delay, factor, maxDelay, jitter } = input.fields(BACKOFF_RULES, {
    allowed: 'an object with the keys type, delay, factor, maxDelay and jitter',
    refuseUndefined: 'unknown keys',
  });
  const delayMs = delay ?? DEFAULT_BACKOFF.delayMs;
  const maxDelayMs = maxDelay ?? Math.max(DEFAULT_BACKOFF.maxDelayMs, delayMs);
  if (maxDelayMs < delayMs) input.at('maxDelay').refuse('at least as long as backoff.delay');
  if (factor && type && type !== 'exponential')
    input
      .at('factor')
      .refuse(`cannot be combined with type '${type}'. Only type 'exponential' uses a factor.`);
  return {
    type: type ?? DEFAULT_BACKOFF.type,
    delayMs,
    ...(factor && factor !== DEFAULT_FACTOR && { factor }),
    maxDelayMs,
    jitter: jitter ?? DEFAULT_BACKOFF.jitter,
  };
}

function numberIn(min: number, max: number): InputRule<number> {
  const fits = (value: unknown): value is number => typeof value === 'number' && value >= min && value <= max;
  const rule = accept.when(fits, `a number from ${min} to ${max}`);
  return (input) => rule(input.parsedBy(parseDecimal));
}

/**
 * Returns the delay before the next execution, in milliseconds.
 *
 * @param failures - The number of failures so far, including this failure. At least 1.
 * @param random - A random number that is at least 0 and less than 1.
 */
export function nextBackoffMs(backoff: ResolvedBackoff, failures: number, random = chance.random()): number {
  if (backoff.type === 'none') return 0;
  const factor = backoff.type === 'fixed' ? 1 : (backoff.factor ?? DEFAULT_FACTOR);
  // Cap the growth, because 2 ** 1024 is Infinity, and a delay of 0 times Infinity would be NaN.
  const growth = Math.min(factor ** Math.max(0, failures - 1), Number.MAX_VALUE);
  const wait = Math.min(backoff.delayMs * growth, backoff.maxDelayMs);
  const spread = wait * backoff.jitter * (2 * random - 1);
  return Math.round(Math.min(Math.max(0, wait + spread), backoff.maxDelayMs));
}

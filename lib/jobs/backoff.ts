/** The wait before a retry: how it is written, read and computed. */
import { accept, type Input, type InputRule, type RulesFor } from '../support/input/reader.js';
import { type Duration, parseDecimal } from '../support/input/values.js';

/** How long a failed job waits before its next execution. What is left out has its default, whatever the module says. */
export interface Backoff {
  /** @defaultValue `'exponential'` */
  type?: 'none' | 'fixed' | 'exponential' | undefined;
  /** The wait after the first failure. @defaultValue `'1s'` */
  delay?: Duration | undefined;
  /** What `exponential` multiplies the wait by after each further failure, 1 to 100. @defaultValue `2` */
  factor?: number | undefined;
  /** The longest wait, jitter included. @defaultValue `'1h'` */
  maxDelay?: Duration | undefined;
  /** Part of the wait that is random, 0 to 1: 0.2 spreads it by up to 20 % either way. @defaultValue `0.2` */
  jitter?: number | undefined;
}

/** A backoff with every default filled in, as rows carry it (milliseconds). */
export interface ResolvedBackoff {
  type: 'none' | 'fixed' | 'exponential';
  delayMs: number;
  /** Absent: 2. */
  factor?: number;
  maxDelayMs: number;
  jitter: number;
}

/** What {@link readBackoff} fills in. */
export const DEFAULT_BACKOFF: Readonly<ResolvedBackoff> = Object.freeze({
  type: 'exponential',
  delayMs: 1_000,
  maxDelayMs: 3_600_000,
  jitter: 0.2,
});

const USUAL_FACTOR = 2;

const BACKOFF_RULES = {
  type: accept.nullOr(accept.oneOf(['none', 'fixed', 'exponential'], "'none', 'fixed' or 'exponential'")),
  delay: accept.duration,
  factor: numberIn(1, 100),
  maxDelay: accept.duration,
  jitter: accept.nullOr(numberIn(0, 1)),
} satisfies RulesFor<Backoff>;

/** Checks a {@link Backoff} and fills in the defaults. */
export function readBackoff(input: Input): ResolvedBackoff {
  const { type, delay, factor, maxDelay, jitter } = input.fields(BACKOFF_RULES, {
    allowed: 'an object { type, delay, factor, maxDelay, jitter }',
    refuseUndefined: 'unknown keys',
  });
  const delayMs = delay ?? DEFAULT_BACKOFF.delayMs;
  const maxDelayMs = maxDelay ?? Math.max(DEFAULT_BACKOFF.maxDelayMs, delayMs);
  if (maxDelayMs < delayMs) input.at('maxDelay').refuse('a duration not below backoff.delay');
  if (factor && type && type !== 'exponential') input.at('factor').refuse("only with type 'exponential'");
  return {
    type: type ?? DEFAULT_BACKOFF.type,
    delayMs,
    ...(factor && factor !== USUAL_FACTOR && { factor }),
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
 * Milliseconds until the next execution.
 *
 * @param failures - failures so far, this one included: 1 or more.
 * @param random - 0 (included) to 1 (not included).
 */
export function nextBackoffMs(backoff: ResolvedBackoff, failures: number, random = Math.random()): number {
  if (backoff.type === 'none') return 0;
  const factor = backoff.type === 'fixed' ? 1 : (backoff.factor ?? USUAL_FACTOR);
  // 2 ** 1024 is Infinity, and 0 * Infinity would be NaN.
  const growth = Math.min(factor ** Math.max(0, failures - 1), Number.MAX_VALUE);
  const wait = Math.min(backoff.delayMs * growth, backoff.maxDelayMs);
  const spread = wait * backoff.jitter * (2 * random - 1);
  return Math.round(Math.min(Math.max(0, wait + spread), backoff.maxDelayMs));
}

/** Errors that say "not now": a service is down, or asks for patience. They snooze a job instead of charging it a retry. */
import { propertyOf } from '../errors/describe-error.js';
import { durationMs } from '../input/values.js';
import { nextBackoffMs, type ResolvedBackoff } from './backoff.js';

/** After so long in a row such errors are failures like any other. */
export const LONGEST_OUTAGE_MS = 86_400_000;

/** A backoff of nothing would ask a service that is down again and again, for a day. */
const LEAST_BACKOFF_MS = 100;
const MOST_STEPS = 100;

export interface Outage {
  /** Undefined: it names no time, or none that is to come. */
  readonly retryAfterMs: number | undefined;
}

/**
 * By shape: `retryAfter` or `retryAfterMs`, the mark of cockatiel's open circuit, or the name that other breakers give theirs.
 * Undefined for any other error. Never throws.
 */
export function outageOf(error: unknown, nowMs: number): Outage | undefined {
  const ms =
    waitMsOf(propertyOf(error, 'retryAfter'), nowMs) ?? waitMsOf(propertyOf(error, 'retryAfterMs'), nowMs);
  const isOpenCircuit =
    propertyOf(error, 'isBrokenCircuitError') === true || propertyOf(error, 'name') === 'CircuitOpenError';
  if (ms === undefined && !isOpenCircuit) return undefined;
  return { retryAfterMs: ms !== undefined && ms >= 1 ? Math.round(ms) : undefined };
}

/**
 * How long to snooze. Without a time from the service the job's backoff counts, and grows as it would over that many failures.
 *
 * @param sinceMs - for how long the job has met such errors in a row.
 * @returns undefined when that is too long.
 */
export function outageDelayMs(
  { retryAfterMs }: Outage,
  sinceMs: number,
  backoff: ResolvedBackoff,
): number | undefined {
  const leftMs = Math.ceil(LONGEST_OUTAGE_MS - sinceMs);
  if (leftMs <= 0) return undefined;
  let step = 1;
  for (let waitedMs = 0; step < MOST_STEPS; step += 1) {
    waitedMs += nextBackoffMs(backoff, step, 0);
    if (waitedMs > sinceMs) break;
  }
  return Math.min(leftMs, retryAfterMs ?? Math.max(LEAST_BACKOFF_MS, nextBackoffMs(backoff, step)));
}

/** A number is milliseconds. A text is the header `Retry-After`, seconds or a date, or else a duration. */
export function waitMsOf(value: unknown, nowMs: number): number | undefined {
  if (typeof value === 'number') return value >= 0 ? value : undefined;
  if (typeof value !== 'string') return undefined;
  const text = value.trim();
  if (/^\d+(\.\d+)?$/.test(text)) return Number(text) * 1_000;
  // Date.parse finds a date in nearly anything; and the oldest form of the header names no zone, but means GMT.
  if (!/\d\d:\d\d:\d\d/.test(text)) return durationMs(text);
  const atMs = Date.parse(/:\d\d \d{4}$/.test(text) ? `${text} GMT` : text);
  return Number.isNaN(atMs) ? undefined : Math.max(0, atMs - nowMs);
}

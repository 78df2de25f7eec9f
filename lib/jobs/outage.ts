/** Errors that say "not now": a service is down, or asks for patience. They snooze a job instead of charging it a retry. */
import { describeError, propertyOf } from '../errors/describe-error.js';
import { durationMs } from '../support/input/values.js';
import { nextBackoffMs, type ResolvedBackoff } from './backoff.js';
import { isUnrecoverable } from './retry-policy.js';

/** After so long in a row such errors are failures like any other. */
export const LONGEST_OUTAGE_MS = 86_400_000;

/** Begins the error of an execution that was snoozed because of the database or the app's client. `explain` looks for it. */
export const DATABASE_FAULT = 'Database fault: ';

/** A backoff of nothing would ask a service that is down again and again, for a day. */
const LEAST_BACKOFF_MS = 100;
const MOST_STEPS = 100;
const MAX_CAUSES = 5;
const SECONDS = /^\d+(\.\d+)?$/;

export interface Outage {
  /** Undefined: it names no time, or none that is to come. */
  readonly retryAfterMs: number | undefined;
  /**
   * The time may be far too short. It is a `retryAfter` number, by which an SDK that we do not know may mean seconds, or a header of less
   * than a second, which HTTP does not allow.
   */
  readonly isBareNumber?: boolean;
}

export const UNTIMED_OUTAGE: Outage = { retryAfterMs: undefined };

/**
 * By shape: `retryAfterMs` or `retryAfter`, the mark of cockatiel's open circuit, or the name that other breakers give theirs.
 * Undefined for any other error. Never throws.
 */
export function outageOf(error: unknown, nowMs: number): Outage | undefined {
  const exactMs = waitMsOf(propertyOf(error, 'retryAfterMs'), nowMs);
  if (exactMs !== undefined) return outageFor(exactMs);

  const retryAfter = propertyOf(error, 'retryAfter');
  const namedMs = waitMsOf(retryAfter, nowMs);
  const seconds = sdkSecondsOf(error);
  // A wrapper that names a time of its own overrules its cause. One that only copied the SDK's number does not.
  if (seconds !== undefined && (namedMs === undefined || retryAfter === seconds))
    return { ...outageFor(seconds * 1_000), isBareNumber: true };
  if (namedMs !== undefined) {
    const isShortHeader =
      typeof retryAfter === 'string' && SECONDS.test(retryAfter.trim()) && namedMs < 1_000;
    const isBareNumber = typeof retryAfter === 'number' || isShortHeader;
    return { ...outageFor(namedMs), ...(isBareNumber && { isBareNumber }) };
  }

  const isOpenCircuit =
    propertyOf(error, 'isBrokenCircuitError') === true || propertyOf(error, 'name') === 'CircuitOpenError';
  return isOpenCircuit ? UNTIMED_OUTAGE : undefined;
}

/** Whether the error has the property `retryAfter` with this value, which may be `undefined`. Never throws. */
export function hasRetryAfter(error: unknown, value: unknown): boolean {
  try {
    return 'retryAfter' in (error as object) && Object.is(propertyOf(error, 'retryAfter'), value);
  } catch {
    return false;
  }
}

function outageFor(ms: number): Outage {
  return { retryAfterMs: ms >= 1 ? Math.round(ms) : undefined };
}

/** The `retryAfter` of an SDK that counts in seconds, in the error or among its causes. */
function sdkSecondsOf(error: unknown): number | undefined {
  let current = error;
  for (let depth = 0; depth <= MAX_CAUSES && current !== undefined && !isUnrecoverable(current); depth += 1) {
    const retryAfter = propertyOf(current, 'retryAfter');
    if (typeof retryAfter === 'number' && retryAfter >= 0 && countsInSeconds(current)) return retryAfter;
    current = propertyOf(current, 'cause');
  }
  return undefined;
}

/** A common name is never enough, because an app's own error of that name means milliseconds. */
function countsInSeconds(error: unknown): boolean {
  const { name, message, code, stack = '' } = describeError(error);
  const isSlack = code === 'slack_webapi_rate_limited_error';
  const isWorkOs = name === 'RateLimitExceededException' && propertyOf(error, 'requestID') !== undefined;
  const isClerk = propertyOf(error, 'clerkError') === true || name === 'ClerkAPIResponseError';
  const isVercelBlob = message.startsWith('Vercel Blob: ');
  // Only the stack tells this error from an app's own. The function's name is for apps that are bundled.
  const isVercelQueue =
    ['TooManyRequestsError', 'MessageLockedError'].includes(name) &&
    /@vercel[/\\]queue|throwCommonHttpError/.test(stack);
  return isSlack || isWorkOs || isClerk || isVercelBlob || isVercelQueue;
}

/**
 * How long to snooze. Without a time from the service the job's backoff counts, and grows as it would over that many failures.
 * From the second error in a row on, that backoff is also the minimum for a bare number.
 *
 * @param sinceMs - for how long the job has met such errors in a row.
 * @returns undefined when that is too long.
 */
export function outageDelayMs(
  { retryAfterMs, isBareNumber }: Outage,
  sinceMs: number,
  backoff: ResolvedBackoff,
): number | undefined {
  const leftMs = Math.ceil(LONGEST_OUTAGE_MS - sinceMs);
  if (leftMs <= 0) return undefined;
  if (retryAfterMs !== undefined && (!isBareNumber || sinceMs === 0)) return Math.min(leftMs, retryAfterMs);

  // Nobody counts the errors in a row, so their number is derived from the waits that fit into the time since the first.
  const namedMs = retryAfterMs ?? 0;
  let step = retryAfterMs === undefined ? 1 : 2;
  for (let waitedMs = namedMs; step < MOST_STEPS; step += 1) {
    waitedMs += Math.max(namedMs, nextBackoffMs(backoff, step, 0));
    if (waitedMs > sinceMs) break;
  }
  return Math.min(leftMs, Math.max(namedMs, LEAST_BACKOFF_MS, nextBackoffMs(backoff, step)));
}

/** A number is milliseconds. A text is the header `Retry-After`, seconds or a date, or else a duration. */
export function waitMsOf(value: unknown, nowMs: number): number | undefined {
  if (typeof value === 'number') return value >= 0 ? value : undefined;
  if (typeof value !== 'string') return undefined;
  const text = value.trim();
  if (SECONDS.test(text)) return Number(text) * 1_000;
  // Date.parse finds a date in nearly anything; and the oldest form of the header names no zone, but means GMT.
  if (!/\d\d:\d\d:\d\d/.test(text)) return durationMs(text);
  const atMs = Date.parse(/:\d\d \d{4}$/.test(text) ? `${text} GMT` : text);
  return Number.isNaN(atMs) ? undefined : Math.max(0, atMs - nowMs);
}

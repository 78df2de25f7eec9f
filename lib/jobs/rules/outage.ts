/**
 * Recognizes outage errors, which say that a service is down or asks the caller to retry later, and computes how long
 * to wait. `verdictOn` snoozes the job for such an error, so the error does not use a retry.
 */
import { describeError, propertyOf } from '../../errors/describe-error.js';
import { isTimestamp } from '../../support/input/timestamps.js';
import { durationMs } from '../../support/input/values.js';
import { nextBackoffMs, type ResolvedBackoff } from '../definition/backoff.js';
import { isUnrecoverable } from '../definition/retry-policy.js';

/**
 * Errors that say that a service is down normally do not use up a job's retries. Once a job has had only such errors
 * for this long, they count as ordinary failures.
 */
export const MAX_OUTAGE_MS = 86_400_000;

/** The delays before the replays of a job whose code does not fit its recorded steps. Only a deploy can repair the job. */
export const HOLD_PACE = { firstMs: 60_000, maxMs: 3_600_000 } as const;

/**
 * When a job is snoozed because the database or the app's database client failed, the stored error starts with this
 * text. `explain` searches for it, because no column holds the cause. The text is a stored encoding, and must not change.
 */
export const DATABASE_FAULT = 'Database fault: ';

/** Works like `DATABASE_FAULT`, for a job that is snoozed because its node cannot use an encryption key. */
export const KEY_FAULT = 'Encryption key unavailable: ';

/**
 * The shortest snooze. With a backoff of 0, a job would call a service that is down in a tight loop for a whole day.
 */
export const MIN_BACKOFF_MS = 100;
const MAX_BACKOFF_STEPS = 100;
const MAX_CAUSES = 5;
const DECIMAL = /^\d+(\.\d+)?$/;

export interface Outage {
  /** The delay that the error asks for. Undefined if the error gives no time, or a time that has already passed. */
  readonly retryAfterMs: number | undefined;
  /**
   * True if `retryAfterMs` may be far too short. A numeric `retryAfter` is read as milliseconds, but an unknown SDK may
   * mean seconds. A header that asks for less than a second is also doubtful, because a service that repeats it would
   * be called in a tight loop.
   */
  readonly isBareNumber?: boolean;
}

export const UNTIMED_OUTAGE: Outage = { retryAfterMs: undefined };

/**
 * Returns the outage that an error describes, or undefined for an ordinary error. Never throws. An outage error has
 * `retryAfterMs` or `retryAfter`, holds an HTTP response that says "later", or comes from an open circuit breaker.
 * Cockatiel marks such errors with `isBrokenCircuitError`, and other breakers name them `CircuitOpenError`.
 */
export function outageOf(error: unknown, nowMs: number): Outage | undefined {
  const exactMs = waitMsOf(propertyOf(error, 'retryAfterMs'), nowMs);
  if (exactMs !== undefined) return outageFor(exactMs);

  const retryAfter = propertyOf(error, 'retryAfter');
  const namedMs = waitMsOf(retryAfter, nowMs);
  const chain = errorAndCauses(error);
  const seconds = sdkSecondsOf(chain);
  // An app's error may wrap an SDK's error that gives `retryAfter` in seconds. If the app's error has a different
  // `retryAfter`, use that value. If it only copied the SDK's number, the number still means seconds.
  if (seconds !== undefined && (namedMs === undefined || retryAfter === seconds))
    return { ...outageFor(waitMsOf(seconds * 1_000, nowMs) ?? 0), isBareNumber: true };
  if (namedMs !== undefined) {
    const isShortHeader =
      typeof retryAfter === 'string' && DECIMAL.test(retryAfter.trim()) && namedMs < 1_000;
    const isBareNumber = typeof retryAfter === 'number' || isShortHeader;
    return { ...outageFor(namedMs), ...(isBareNumber && { isBareNumber }) };
  }

  for (const inner of chain) {
    const askedMs = responseWaitMsOf(inner, nowMs) ?? responseWaitMsOf(propertyOf(inner, 'response'), nowMs);
    if (askedMs !== undefined)
      return { ...outageFor(askedMs), ...(askedMs < 1_000 && { isBareNumber: true }) };
  }

  const isOpenCircuit =
    propertyOf(error, 'isBrokenCircuitError') === true || propertyOf(error, 'name') === 'CircuitOpenError';
  return isOpenCircuit ? UNTIMED_OUTAGE : undefined;
}

/** True if the error has the property `retryAfter` with exactly this value, which may be `undefined`. Never throws. */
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

/**
 * Lists the error and the errors that it wraps, up to one that forbids a retry. An SDK that has given up its own retries
 * may keep the error of its last try in `lastError`.
 */
function errorAndCauses(error: unknown): unknown[] {
  const chain: unknown[] = [];
  let current = error;
  while (chain.length <= MAX_CAUSES && current !== undefined && !isUnrecoverable(current)) {
    chain.push(current);
    current = propertyOf(current, 'cause') ?? propertyOf(current, 'lastError');
  }
  return chain;
}

/** Returns the first `retryAfter` that comes from an SDK that is known to count in seconds. */
function sdkSecondsOf(chain: readonly unknown[]): number | undefined {
  for (const error of chain) {
    const retryAfter = propertyOf(error, 'retryAfter');
    if (typeof retryAfter === 'number' && retryAfter >= 0 && countsInSeconds(error)) return retryAfter;
  }
  return undefined;
}

/**
 * Returns the wait that an HTTP response asks for. Many SDKs copy the status and the headers onto their error, which
 * then counts as a response. Only 429 and server errors count, because some proxies add `Retry-After` to every error
 * page, also to a 404.
 */
function responseWaitMsOf(response: unknown, nowMs: number): number | undefined {
  const status = ['status', 'statusCode', 'httpStatusCode']
    .map((key) => propertyOf(response, key))
    .find((value) => typeof value === 'number');
  if (status === undefined || (status !== 429 && status < 500)) return undefined;
  const headers = propertyOf(response, 'responseHeaders') ?? propertyOf(response, 'headers');
  if (headerOf(headers, 'x-should-retry') === 'false') return undefined;
  const exact = headerOf(headers, 'retry-after-ms');
  if (exact !== undefined && DECIMAL.test(exact)) return waitMsOf(Number(exact), nowMs);
  return waitMsOf(headerOf(headers, 'retry-after'), nowMs);
}

/** Reads a header from a `Headers` or a plain object, whose names may have any case. Never throws. */
function headerOf(headers: unknown, name: string): string | undefined {
  try {
    const get = propertyOf(headers, 'get');
    const value: unknown =
      typeof get === 'function'
        ? get.call(headers, name)
        : Object.entries(headers ?? {}).find(([key]) => key.toLowerCase() === name)?.[1];
    const first: unknown = Array.isArray(value) ? value[0] : value;
    return typeof first === 'string' || typeof first === 'number' ? String(first).trim() : undefined;
  } catch {
    return undefined;
  }
}

/**
 * True if the error comes from an SDK whose `retryAfter` is in seconds. A generic error name is not enough, because an
 * app's own error of the same name would mean milliseconds.
 */
function countsInSeconds(error: unknown): boolean {
  const { name, message, code, stack = '' } = describeError(error);
  const isSlack = code === 'slack_webapi_rate_limited_error';
  const isWorkOs = name === 'RateLimitExceededException' && propertyOf(error, 'requestID') !== undefined;
  const isClerk = propertyOf(error, 'clerkError') === true || name === 'ClerkAPIResponseError';
  // The errors of Vercel's blob SDK have neither a code nor a name of their own.
  const isVercelBlob = message.startsWith('Vercel Blob: ');
  // Only the stack distinguishes the errors of Vercel's queue SDK from an app's own errors. A bundled app has no
  // package path in its stack, so the pattern also matches the name of the SDK's function.
  const isVercelQueue =
    ['TooManyRequestsError', 'MessageLockedError'].includes(name) &&
    /@vercel[/\\]queue|throwCommonHttpError/.test(stack);
  return isSlack || isWorkOs || isClerk || isVercelBlob || isVercelQueue;
}

/**
 * Returns how many milliseconds to snooze a job after an error that says that a service is down.
 *
 * - If the error gives no retry time, the job's backoff applies, and grows with each consecutive error.
 * - If the error's retry time may be too short (`isBareNumber`), it is used only for the first error. After later
 *   errors, the job waits at least as long as its backoff.
 *
 * @param sinceMs - The time since the first of the consecutive outage errors.
 * @returns undefined if the outage has lasted too long, so that the error must count as a failure.
 */
export function outageDelayMs(
  { retryAfterMs, isBareNumber }: Outage,
  sinceMs: number,
  backoff: ResolvedBackoff,
): number | undefined {
  const leftMs = Math.ceil(MAX_OUTAGE_MS - sinceMs);
  if (leftMs <= 0) return undefined;
  if (retryAfterMs !== undefined && (!isBareNumber || sinceMs === 0)) return Math.min(leftMs, retryAfterMs);

  // The number of consecutive errors is not stored. Estimate it from how many delays fit into the time since the first
  // error.
  const namedMs = retryAfterMs ?? 0;
  let step = retryAfterMs === undefined ? 1 : 2;
  for (let waitedMs = namedMs; step < MAX_BACKOFF_STEPS; step += 1) {
    waitedMs += Math.max(namedMs, nextBackoffMs(backoff, step, 0));
    if (waitedMs > sinceMs) break;
  }
  return Math.min(leftMs, Math.max(namedMs, MIN_BACKOFF_MS, nextBackoffMs(backoff, step)));
}

/**
 * Converts a retry time to milliseconds from now. A number is already milliseconds. A string is read as a `Retry-After`
 * header (seconds or a date), or else as a duration. Returns undefined for an invalid value.
 *
 * Headers such as `X-RateLimit-Reset` hold a timestamp, in seconds or in milliseconds. No server asks for a wait of
 * decades, so such a value means the time until then.
 */
export function waitMsOf(value: unknown, nowMs: number): number | undefined {
  const fromNow = (ms: number): number => (isTimestamp(ms) ? Math.max(0, ms - nowMs) : ms);
  if (typeof value === 'number') return value >= 0 ? fromNow(value) : undefined;
  if (typeof value !== 'string') return undefined;
  const text = value.trim();
  if (DECIMAL.test(text)) return fromNow(Number(text) * (isTimestamp(Number(text)) ? 1 : 1_000));
  // Require a time of day, because `Date.parse` finds a date in almost any string. The oldest date format of the
  // `Retry-After` header has no time zone but means GMT, so the zone is added below.
  if (!/\d\d:\d\d:\d\d/.test(text)) return durationMs(text);
  const atMs = Date.parse(/:\d\d \d{4}$/.test(text) ? `${text} GMT` : text);
  return Number.isNaN(atMs) ? undefined : Math.max(0, atMs - nowMs);
}

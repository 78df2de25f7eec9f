/**
 * Recognizes a timestamp that was passed as a duration, and a Date that was made from a duration or from seconds. Both
 * have the right type, so the compiler accepts them. The dashboard's page imports this file, so it must also run in a browser.
 *
 * A timestamp in seconds cannot be recognized as a duration: in milliseconds it is about three weeks, which is a usual delay.
 */

/** As a timestamp, this is in September 2001. As a duration, it is almost 32 years. */
const MIN_TIMESTAMP_MS = 1e12;
const YEAR_MS = 365 * 86_400_000;
/** A larger number is too long for a duration anyway. */
const MAX_TIMESTAMP_MS = 100 * YEAR_MS;

/**
 * True if a number of milliseconds is a point in time, and not a duration. A whole number of years is a duration, because
 * apps write `100 * 365 * DAY` for "never". The SQL function `_enqueue_duration` has the same rule.
 */
export function isTimestamp(value: unknown): value is number {
  return (
    typeof value === 'number' &&
    value >= MIN_TIMESTAMP_MS &&
    value < MAX_TIMESTAMP_MS &&
    value % YEAR_MS !== 0
  );
}

/** Says why a timestamp is rejected, as the `allowed` of `wrongValue`. */
export function timestampProblem(
  ms: number,
  fix = 'Subtract Date.now(), or pass a Date to an option such as runAt.',
): string {
  return `cannot be a duration, because it is the timestamp of ${new Date(ms).toISOString()}. ${fix}`;
}

/**
 * Says why a Date in 1970 is rejected, as the `allowed` of `wrongValue`. Returns undefined for any other Date. The first
 * second is accepted, because `new Date(0)` means "as early as possible". The SQL function `_enqueue_time` has the same rule.
 *
 * @param nowMs - The current time, which is itself in 1970 under some fake timers.
 */
export function earlyDateProblem(date: Date, nowMs: number): string | undefined {
  const ms = date.getTime();
  if (!(ms >= 1_000 && ms < YEAR_MS && nowMs >= MIN_TIMESTAMP_MS)) return undefined;
  return (
    `cannot be ${date.toISOString()}, because new Date(${ms}) counts milliseconds since 1970. ` +
    'Multiply a timestamp in seconds by 1000, or add a duration to Date.now().'
  );
}

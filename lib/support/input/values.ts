/**
 * Parses and checks simple values from users: durations, numbers and booleans in strings, ids, URL paths and abort
 * signals. Most folders use this file, and so does the dashboard's page, so it must also run in a browser.
 */
import { at, hasMethods } from './shapes.js';
import { isTimestamp } from './timestamps.js';

/**
 * A length of time: a number of milliseconds, or a string with a unit from milliseconds to weeks, such as `'30s'`,
 * `'5 min'`, `'1.5h'` or `'2 days'`. A string may have several parts, with the largest unit first: `'1h30m'`,
 * `'1 hour 30 minutes'`. The only string that needs no unit is `'0'`.
 *
 * Spaces and case do not matter, except that `'1M'` is rejected, because it could mean a month. A timestamp such as
 * `date.getTime()` is rejected. That is any number from 10¹² (32 years), except whole years of 365 days. A timestamp in
 * seconds cannot be recognized, and means about three weeks.
 */
export type Duration =
  | number
  | '0'
  | `${number}${'ms' | 's' | 'm' | 'h' | 'd' | 'w'}`
  | `${number}${UnitWord}${'' | 's'}`
  | DurationInParts;

type UnitWord =
  | 'msec'
  | 'millisecond'
  | 'sec'
  | 'second'
  | 'min'
  | 'minute'
  | 'hr'
  | 'hour'
  | 'day'
  | 'wk'
  | 'week';

/**
 * A duration with several parts, such as `'1h30m'`. The compiler checks only that two numbers have a unit, because a
 * type of all combinations would be too large. The rest is checked at run time.
 */
type DurationInParts =
  `${number}${UnitInitial}${string}${0 | 1 | 2 | 3 | 4 | 5 | 6 | 7 | 8 | 9}${'' | ' '}${Exclude<UnitInitial, 'w'>}${string}`;

type UnitInitial = 's' | 'm' | 'h' | 'd' | 'w';

/**
 * The units for showing durations to people, the largest first. Each entry has the symbol, the milliseconds and the
 * name.
 */
export const TIME_UNITS = [
  ['d', 86_400_000, 'day'],
  ['h', 3_600_000, 'hour'],
  ['m', 60_000, 'minute'],
  ['s', 1_000, 'second'],
] as const;

const UNIT_SPELLINGS: readonly (readonly [spelling: RegExp, ms: number])[] = [
  [/^(ms|msecs?|milliseconds?)$/i, 1],
  [/^(s|secs?|seconds?)$/i, 1_000],
  // A capital M is not accepted, because it may mean a month.
  [/^m$/, 60_000],
  [/^(mins?|minutes?)$/i, 60_000],
  [/^(h|hrs?|hours?)$/i, 3_600_000],
  [/^(d|days?)$/i, 86_400_000],
  [/^(w|wks?|weeks?)$/i, 604_800_000],
];

/** Matches one part of a duration: a number, its unit, and a separator if another part follows. */
const DURATION_PART = /(\d+(?:\.\d+)?|\.\d+)\s*([a-z]+)(?:(?:,?\s+and\s+|,\s*|\s+)(?=[\d.]))?/giy;

/**
 * The maximum duration is 100 years. A longer duration is a mistake, and could exceed the range of a database's
 * timestamps.
 */
export const MAX_DURATION_MS = 100 * 365 * 86_400_000;

/**
 * Describes the formats of a duration in error messages, without the general maximum of 100 years. Use this for an
 * option that has its own maximum.
 */
export const DURATION_FORMS = "a number of milliseconds, or a string such as '30s', '5 min', '1h30m' or '7d'";

/** Describes a valid duration in error messages, including the general maximum. */
export const DURATION_WORDS = `a duration of at most 100 years (${DURATION_FORMS})`;

/**
 * Converts a duration to milliseconds. Returns `undefined` if the value is malformed, negative, not finite, over 100
 * years or a timestamp. The caller throws the error, because only the caller knows the name of the option.
 */
export function durationMs(value: unknown): number | undefined {
  if (isTimestamp(value)) return undefined;
  const ms = typeof value === 'string' ? sumOfParts(value.trim()) : value;
  return typeof ms === 'number' && ms >= 0 && ms <= MAX_DURATION_MS ? Math.round(ms) : undefined;
}

/**
 * Adds up the parts of a duration string. Each unit must be smaller than the previous unit, so that a typo such as
 * `'1m 500m'` is rejected.
 */
function sumOfParts(text: string): number | undefined {
  if (text === '0') return 0;
  let sumMs = 0;
  let previousUnitMs = Infinity;
  let readLength = 0;
  for (const [part, count, unit = ''] of text.matchAll(DURATION_PART)) {
    const unitMs = UNIT_SPELLINGS.find(([spelling]) => spelling.test(unit))?.[1];
    if (unitMs === undefined || unitMs >= previousUnitMs) return undefined;
    sumMs += Number(count) * unitMs;
    previousUnitMs = unitMs;
    readLength += part.length;
  }
  return text !== '' && readLength === text.length ? sumMs : undefined;
}

const BOOLEAN_WORDS = new Map([
  ['true', true],
  ['1', true],
  ['false', false],
  ['0', false],
]);

/** Converts a string such as `'false'` or `'1'` to a boolean. Any other value is returned unchanged. */
export function parseBoolean(value: unknown): unknown {
  return (typeof value === 'string' ? BOOLEAN_WORDS.get(value.trim().toLowerCase()) : undefined) ?? value;
}

/**
 * Converts a string such as `'20'` or `'10_000'` to an integer. Any other value, including the ambiguous `'1.000'`, is
 * returned unchanged.
 */
export function parseInteger(value: unknown): unknown {
  if (typeof value !== 'string' || !/^[+-]?\d+(_\d+)*$/.test(value.trim())) return value;
  const integer = Number(value.replaceAll('_', ''));
  return Number.isSafeInteger(integer) ? integer : value;
}

/** Converts a string such as `'0.2'` to a number. Any other value is returned unchanged. */
export function parseDecimal(value: unknown): unknown {
  return typeof value === 'string' && /^[+-]?(\d+|\d*\.\d+)$/.test(value.trim()) ? Number(value) : value;
}

const UUID = /^[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}$/i;

/** True if the value is a UUID. Every job id is a UUID, so callers can skip the database query for any other value. */
export function isUuid(id: unknown): id is string {
  return typeof id === 'string' && UUID.test(id);
}

/**
 * Returns the time in a UUIDv7, in milliseconds since 1970 by the clock of the node that created the id. Returns
 * `undefined` for any other kind of id.
 */
export function idTime(id: string): number | undefined {
  return id[14] === '7' ? Number.parseInt(id.slice(0, 8) + id.slice(9, 13), 16) : undefined;
}

/** The maximum length of a node id, which the node table imposes. */
export const NODE_ID_LENGTH = 64;

/** Normalizes a URL path, so that it has exactly one slash before each segment and no trailing slash. */
export function plainPath(path: string): string {
  return `/${path.trim().split('/').filter(Boolean).join('/')}`;
}

/**
 * True for an AbortSignal. This checks the properties instead of using `instanceof`, because a signal may come from
 * another realm.
 */
export function isAbortSignal(value: unknown): value is AbortSignal {
  return (
    typeof value === 'object' &&
    typeof at(value, 'aborted') === 'boolean' &&
    hasMethods(value, 'addEventListener', 'removeEventListener')
  );
}

/** Works like `signal.throwIfAborted()`, which an app's polyfill may lack. */
export function throwIfAborted(signal: AbortSignal | undefined): void {
  if (isAborted(signal)) throw signal?.reason;
}

/** True if the signal is aborted. A signal whose `aborted` getter throws is unusable, so it also counts as aborted. */
export function isAborted(signal: AbortSignal | undefined): boolean {
  try {
    return signal?.aborted ?? false;
  } catch {
    return true;
  }
}

/** Returns the abort reason of a signal. If the `reason` getter throws, returns that error instead. */
export function abortReason(signal: AbortSignal): unknown {
  try {
    return signal.reason as unknown;
  } catch (error) {
    return error;
  }
}

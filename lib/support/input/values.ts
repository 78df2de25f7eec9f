/** Small kinds of values that callers give, and how each is recognised: durations, numbers and booleans in strings, ids, paths, abort signals. */
import { at, hasMethods } from './shapes.js';

/**
 * Milliseconds, or a string with a unit from milliseconds to weeks: `500`, `'30s'`, `'5 min'`, `'1.5h'`, `'2 days'`. A string may
 * have several parts, with the largest unit first: `'1h30m'`, `'1 hour 30 minutes'`. Only `'0'` needs no unit.
 */
export type Duration =
  | number
  | '0'
  | `${number}${'ms' | 's' | 'm' | 'h' | 'd' | 'w'}`
  | `${number}${UnitWord}${'' | 's'}`
  | DurationInParts;

type UnitWord =
  'msec' | 'millisecond' | 'sec' | 'second' | 'min' | 'minute' | 'hr' | 'hour' | 'day' | 'wk' | 'week';

/** The compiler checks only that two numbers have a unit, because a type of all combinations is too large. The rest is checked at run time. */
type DurationInParts =
  `${number}${UnitInitial}${string}${0 | 1 | 2 | 3 | 4 | 5 | 6 | 7 | 8 | 9}${'' | ' '}${Exclude<UnitInitial, 'w'>}${string}`;

type UnitInitial = 's' | 'm' | 'h' | 'd' | 'w';

/** Those in which durations are written for people, the largest first. */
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

/** A number and its unit, and then a separator if another part follows. */
const DURATION_PART = /(\d+(?:\.\d+)?|\.\d+)\s*([a-z]+)(?:(?:,?\s+and\s+|,\s*|\s+)(?=[\d.]))?/giy;

/** A hundred years: what is longer is a mistake, and would leave the range of a database's timestamps. */
export const MAX_DURATION_MS = 100 * 365 * 86_400_000;

/** How errors word the forms of a duration. For a value with a maximum of its own. */
export const DURATION_FORMS = "a number of milliseconds, or a string such as '30s', '5 min', '1h30m' or '7d'";

/** How errors word what a duration may be. */
export const DURATION_WORDS = `a duration of at most 100 years (${DURATION_FORMS})`;

/**
 * Milliseconds of a duration, or `undefined` when the value is none (not finite, negative, misspelt, over 100 years).
 * The caller knows what the value is called and throws.
 */
export function durationMs(value: unknown): number | undefined {
  const ms = typeof value === 'string' ? sumOfParts(value.trim()) : value;
  return typeof ms === 'number' && ms >= 0 && ms <= MAX_DURATION_MS ? Math.round(ms) : undefined;
}

/** Each unit must be smaller than the one before it, so that a slip such as `'1m 500m'` is rejected. */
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

/** The boolean that a string such as `'false'` or `'1'` stands for. Any other value is returned as it is. */
export function parseBoolean(value: unknown): unknown {
  return (typeof value === 'string' ? BOOLEAN_WORDS.get(value.trim().toLowerCase()) : undefined) ?? value;
}

/** The integer that a string such as `'20'` or `'10_000'` stands for. Any other value is returned as it is, also the ambiguous `'1.000'`. */
export function parseInteger(value: unknown): unknown {
  if (typeof value !== 'string' || !/^[+-]?\d+(_\d+)*$/.test(value.trim())) return value;
  const integer = Number(value.replaceAll('_', ''));
  return Number.isSafeInteger(integer) ? integer : value;
}

/** The number that a string such as `'0.2'` stands for. Any other value is returned as it is. */
export function parseDecimal(value: unknown): unknown {
  return typeof value === 'string' && /^[+-]?(\d+|\d*\.\d+)$/.test(value.trim()) ? Number(value) : value;
}

const UUID = /^[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}$/i;

/** Whether it can be a job's id at all. What cannot is nobody's, and is not worth a question to the database. */
export function isUuid(id: unknown): id is string {
  return typeof id === 'string' && UUID.test(id);
}

/** Longest id that the node table takes. */
export const NODE_ID_LENGTH = 64;

/** The path of a URL with one slash before each part, and none at the end. */
export function plainPath(path: string): string {
  return `/${path.trim().split('/').filter(Boolean).join('/')}`;
}

/** By shape: a signal of another realm is as good. */
export function isAbortSignal(value: unknown): value is AbortSignal {
  return (
    typeof value === 'object' &&
    typeof at(value, 'aborted') === 'boolean' &&
    hasMethods(value, 'addEventListener', 'removeEventListener')
  );
}

/** A signal that throws when it is asked is no good for going on: it counts as aborted. */
export function isAborted(signal: AbortSignal | undefined): boolean {
  try {
    return signal?.aborted ?? false;
  } catch {
    return true;
  }
}

/** Why it was aborted, or why it does not say. */
export function abortReason(signal: AbortSignal): unknown {
  try {
    return signal.reason as unknown;
  } catch (error) {
    return error;
  }
}

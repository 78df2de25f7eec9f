/** Small kinds of values that callers give, and how each is recognised: durations, ids, paths, abort signals. */

/** Milliseconds, or a number with a unit: `500`, `'30s'`, `'15m'`, `'24h'`, `'7d'`, `'1w'`. */
export type Duration = number | `${number}${'ms' | 's' | 'm' | 'h' | 'd' | 'w'}`;

/** Those in which durations are written for people, the largest first. */
export const TIME_UNITS = [
  ['d', 86_400_000, 'day'],
  ['h', 3_600_000, 'hour'],
  ['m', 60_000, 'minute'],
  ['s', 1_000, 'second'],
] as const;

const UNITS: Record<string, number> = {
  ...Object.fromEntries(TIME_UNITS.map(([letter, ms]) => [letter, ms])),
  ms: 1,
  w: 604_800_000,
};

/** A hundred years: what is longer is a mistake, and would leave the range of a PostgreSQL timestamp. */
export const MAX_DURATION_MS = 100 * 365 * 86_400_000;

/** How errors word what a duration may be. */
export const DURATION_WORDS =
  "milliseconds or a text like '500ms', '30s', '15m', '24h', '7d', '1w', at most 100 years";

/**
 * Milliseconds of a duration, or `undefined` when the value is none (not finite, negative, misspelt, over 100 years).
 * The caller knows what the value is called and throws.
 */
export function durationMs(value: unknown): number | undefined {
  let ms: number;
  if (typeof value === 'number') {
    ms = value;
  } else if (typeof value === 'string') {
    const match = /^(\d+(?:\.\d+)?) *(ms|s|m|h|d|w)$/.exec(value.trim().toLowerCase());
    // Whoever writes '1M' may mean a month.
    if (!match || value.trim().endsWith('M')) return undefined;
    ms = Number(match[1]) * (UNITS[match[2] ?? ''] ?? Number.NaN);
  } else {
    return undefined;
  }
  return Number.isFinite(ms) && ms >= 0 && ms <= MAX_DURATION_MS ? Math.round(ms) : undefined;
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
    value !== null &&
    'aborted' in value &&
    typeof value.aborted === 'boolean' &&
    'addEventListener' in value &&
    typeof value.addEventListener === 'function' &&
    'removeEventListener' in value &&
    typeof value.removeEventListener === 'function'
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

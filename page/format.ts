/** Formats numbers, durations and errors for the views, short enough to fit in a table cell. */

const WHOLE = new Intl.NumberFormat('en', { maximumFractionDigits: 0 });
const SHORT = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 });
const UNITS = [
  ['d', 86_400_000],
  ['h', 3_600_000],
  ['min', 60_000],
  ['s', 1_000],
] as const;

export const NONE = '–';

export const short = (value: number): string => SHORT.format(value);

export function count(value: number, estimated = false): string {
  return estimated && value >= 1_000 ? `≈${short(value)}` : WHOLE.format(value);
}

/** Formats a number of matching jobs. Unlike `count`, it also marks a small estimate, which a sample can produce. */
export function matches(value: number, estimated: boolean): string {
  return estimated ? `≈${short(value)}` : WHOLE.format(value);
}

export function counted(value: number, thing: string, estimated = false): string {
  return `${count(value, estimated)} ${thing}${value === 1 ? '' : 's'}`;
}

export function span(ms: number | undefined, decimals = 1): string {
  if (ms === undefined) return NONE;
  const [unit, size] = UNITS.find(([, unitMs]) => ms >= unitMs) ?? ['ms', 1];
  const value = Math.max(0, ms) / size;
  return `${Number(value.toFixed(value < 10 ? decimals : 0))}\u00a0${unit}`;
}

export function between(from: string | undefined, until: string | undefined): string {
  return from && until ? span(Date.parse(until) - Date.parse(from)) : NONE;
}

/** Returns the first line of an error, without a generic prefix such as `Error: `. */
export function headline(error: string): string {
  return error.slice(0, 300).replace(/^(\[UNRECOVERABLE\] Unrecoverable)?Error: |\n.*/gs, '');
}

export function jsonOf(value: unknown, indent = 0): string {
  return escapeDirection(JSON.stringify(value, null, indent));
}

/** Escapes the characters that change the text direction, because they could make one value look like another. */
export function escapeDirection(text: string): string {
  return text.replace(/[\u202a-\u202e\u2066-\u2069]/g, (mark) => `\\u${mark.charCodeAt(0).toString(16)}`);
}

export function sum<T>(items: readonly T[], of: (item: T) => number): number {
  return items.reduce((total, item) => total + of(item), 0);
}

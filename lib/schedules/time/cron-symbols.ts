/**
 * Replaces the names and each `H` of a cron field by numbers, before cron-text.ts passes the field to cron-parser.
 * Schedules are stored as text, so these numbers are part of the stored format and must never change. They are not left
 * to cron-parser, whose versions differ in where a name or an `H` may stand.
 */

export interface CronField {
  readonly name: string;
  readonly min: number;
  readonly max: number;
  /** The names of the values, starting with that of `min`. */
  readonly names: readonly string[];
  /** Says which number of the seed's sequence gives an `H` its value. The month comes before the day of month. */
  readonly draw: number;
}

const MONTH_NAMES = 'JAN FEB MAR APR MAY JUN JUL AUG SEP OCT NOV DEC'.split(' ');
const WEEKDAY_NAMES = 'SUN MON TUE WED THU FRI SAT'.split(' ');

export const SECOND: CronField = { name: 'second', min: 0, max: 59, names: [], draw: 1 };
export const MINUTE: CronField = { name: 'minute', min: 0, max: 59, names: [], draw: 2 };
export const HOUR: CronField = { name: 'hour', min: 0, max: 23, names: [], draw: 3 };
export const DAY_OF_MONTH: CronField = { name: 'day of month', min: 1, max: 31, names: [], draw: 5 };
export const MONTH: CronField = { name: 'month', min: 1, max: 12, names: MONTH_NAMES, draw: 4 };
export const WEEKDAY: CronField = { name: 'weekday', min: 0, max: 7, names: WEEKDAY_NAMES, draw: 6 };

/** The fields in the order of an expression. */
export const FIELDS = [SECOND, MINUTE, HOUR, DAY_OF_MONTH, MONTH, WEEKDAY];

/** Returns the number of a name such as `tue`, or `undefined` if the field has no such name. */
export function numberOfName({ names, min }: CronField, name: string): number | undefined {
  const position = names.indexOf(name.toUpperCase());
  return position < 0 ? undefined : min + position;
}

/**
 * Returns an item of a field with numbers for its names and for each `H`, wherever they stand. So `TUE/THU` becomes
 * `2/4`. An unknown name and an impossible `H` stay, and cron-parser then rejects them.
 *
 * @param item - The item in upper case.
 */
export function withNumbers(field: CronField, item: string, hashSeed: string): string {
  const numeric = item.replace(/[A-Z]{3}/g, (name) => String(numberOfName(field, name) ?? name));
  // A plain `H` must not become the 31st, which would skip five months.
  const bounded = field === DAY_OF_MONTH ? numeric.replace(/H(?![(/])/g, 'H(1-28)') : numeric;
  return bounded.replace(
    /H(?:\((\d+)-(\d+)\))?(?:\/(\d+))?/g,
    (symbol, from?: string, to?: string, step?: string) => {
      const min = Math.max(field.min, Number(from ?? field.min));
      const max = Math.min(field.max, Number(to ?? field.max));
      if (min > max || Number(step) === 0) return symbol;
      const fraction = fractionOf(hashSeed || '-', field.draw);
      return hashedValues(fraction, min, max, step === undefined ? undefined : Number(step)).join(',');
    },
  );
}

/** With a step, the fraction chooses the remainder that all values share. If no value has it, there is one value. */
function hashedValues(fraction: number, min: number, max: number, step: number | undefined): number[] {
  const range = Array.from({ length: max - min + 1 }, (_, position) => min + position);
  const stepped = step ? range.filter((value) => value % step === Math.floor(fraction * step)) : [];
  return stepped.length > 0 ? stepped : [min + Math.floor(fraction * range.length)];
}

/** Returns a number from 0 to below 1: the nth output of the generator Mulberry32, seeded with the FNV-1a hash of `seed`. */
function fractionOf(seed: string, nth: number): number {
  let hash = 0x81_1c_9d_c5;
  for (let index = 0; index < seed.length; index += 1)
    hash = Math.imul(hash ^ seed.charCodeAt(index), 0x01_00_01_93);
  const state = hash + nth * 0x6d_2b_79_f5;
  const first = Math.imul(state ^ (state >>> 15), state | 1);
  const second = first ^ (first + Math.imul(first ^ (first >>> 7), first | 61));
  return ((second ^ (second >>> 14)) >>> 0) / 2 ** 32;
}

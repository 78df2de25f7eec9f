/**
 * Parses a cron expression into a `WallPattern` for `parseRule`. For an invalid expression, the error says which field
 * is wrong and how to fix it.
 */

import type { CronFieldCollection } from 'cron-parser';
import { describeError } from '../../errors/describe-error.js';
import { InvalidRecurrenceError } from '../../errors/recurring-errors.js';
import { counted, escapeControls, nearest, showValue } from '../../errors/wording.js';
import { durationMs } from '../../support/input/values.js';
import { jsonText } from '../../jobs/json-writer.js';
import { requireCronParser } from './require-cron-parser.cjs';
import { type WallFields, WallPattern } from './wall-pattern.js';

/**
 * The aliases for whole cron expressions. `@every` is an interval, so `parseRule` handles it. `@reboot` is not
 * supported, because a task that runs once per start is not a schedule.
 */
const ALIASES: Readonly<Record<string, string>> = {
  '@yearly': '0 0 1 1 *',
  '@annually': '0 0 1 1 *',
  '@monthly': '0 0 1 * *',
  '@weekly': '0 0 * * 0',
  '@weekdays': '0 0 * * 1-5',
  '@weekends': '0 0 * * 0,6',
  '@daily': '0 0 * * *',
  '@midnight': '0 0 * * *',
  '@hourly': '0 * * * *',
  '@minutely': '* * * * *',
  '@secondly': '* * * * * *',
};

/** The name of each of the six cron fields and its number of possible values, in field order. */
const FIELDS = [
  ['second', 60],
  ['minute', 60],
  ['hour', 24],
  ['day of month', 31],
  ['month', 12],
  ['weekday', 8],
] as const;
const [SECOND, MINUTE, HOUR, DAY_OF_MONTH, MONTH, WEEKDAY] = [0, 1, 2, 3, 4, 5] as const;
/** The minimum value of each cron field. */
const MIN_VALUES = ['0', '0', '0', '1', '1', '0'];
const MONTH_NAMES = 'jan feb mar apr may jun jul aug sep oct nov dec'.split(' ');
const WEEKDAY_NAMES = 'sun mon tue wed thu fri sat'.split(' ');
/** The maximum length of a cron expression. It is long enough to list every value of every field. */
const MAX_LENGTH = 1_024;

/**
 * The maximum number of cached patterns. The cache helps because thousands of schedules often share a few expressions.
 */
const MAX_CACHED_PATTERNS = 2_000;
const patterns = new Map<string, WallPattern>();

/**
 * Returns the pattern of a cron expression. Patterns are cached, so schedules with the same expression share one.
 *
 * @throws InvalidRecurrenceError if the expression is invalid or can never occur.
 */
export function wallPattern(text: string, hashSeed: string, owner: string): WallPattern {
  const fields = cronFields(text, owner);
  const written = fields.join(' ');
  // The seed is only part of the cache key if the expression uses `H`, whose value is derived from the seed. The H in
  // THU (Thursday) does not count.
  const key = /(?<![A-Z])H/i.test(written) ? jsonText([written, hashSeed]) : written;
  const known = patterns.get(key);
  if (known) return known;
  const pattern = new WallPattern(readFields(text, fields, hashSeed, owner));
  if (pattern.from(0) === undefined) {
    throw new InvalidRecurrenceError(owner, text, 'never occurs, because none of its months has that day.');
  }
  if (patterns.size >= MAX_CACHED_PATTERNS) patterns.clear();
  patterns.set(key, pattern);
  return pattern;
}

/**
 * Splits a cron expression into six fields for cron-parser. Expands an alias, and adds the seconds field if it is
 * missing.
 *
 * This function also rejects input that cron-parser would silently misread:
 * - An expression with fewer than five fields, even an empty one, would be accepted and could run every minute.
 * - A step that is larger than its field, such as `/90` for minutes, would match only the first value.
 * - A weekday such as `4#1.5` would never match.
 *
 * A plain `H` as the day of month is limited to 1 to 28. cron-parser could choose the 31st, which would skip five
 * months.
 */
function cronFields(text: string, owner: string): string[] {
  const refuse = (problem: string) => new InvalidRecurrenceError(owner, text, problem);
  const alias = text.toLowerCase();
  const isAlias = Object.hasOwn(ALIASES, alias);
  if (text.startsWith('@') && !isAlias) {
    const names = [...Object.keys(ALIASES), '@every'];
    const near = nearest(alias.slice(0, 50), names);
    throw refuse(
      'is not a known alias. ' +
        (near
          ? `Did you mean ${JSON.stringify(near)}?`
          : `The aliases are ${names.join(', ')} (as in "@every 15s").`),
    );
  }
  const fields = ((isAlias ? ALIASES[alias] : undefined) ?? text).split(/\s+/);
  if (fields.length === 5) fields.unshift('0');
  if (fields.length !== FIELDS.length) {
    throw refuse(
      `has ${counted(fields.length, 'field')}, but a cron expression must have 5 ` +
        '(minute, hour, day of month, month, weekday), or 6 if it starts with a field for seconds.' +
        (durationMs(text) ? ` For an interval, use { every: ${JSON.stringify(text)} }.` : ''),
    );
  }
  if (fields.join(' ').length > MAX_LENGTH)
    throw refuse(`is longer than ${MAX_LENGTH} characters. Use ranges and steps to shorten the expression.`);
  for (const [index, [name, size]] of FIELDS.entries()) {
    const field = fields[index] ?? '';
    const step = [...field.matchAll(/\/(\d+)/g)].find(([, width]) => Number(width) > size);
    if (step) {
      throw refuse(
        `has an invalid ${name} field ${showValue(field)}. A step of ${step[1]} is larger than the range of the ` +
          'field, so only the first value would match. For a longer period, use an interval such as { every: "90m" }.',
      );
    }
  }
  if (/#(?![1-5]$)/.test(fields[WEEKDAY] ?? '')) {
    throw refuse(
      `has an invalid weekday field ${showValue(fields[WEEKDAY])}. The # must be followed by a single number from ` +
        '1 to 5. For example, MON#2 is the second Monday of the month.',
    );
  }
  fields[DAY_OF_MONTH] = (fields[DAY_OF_MONTH] ?? '').replace(/H(?![(/])/gi, 'H(1-28)');
  return fields;
}

/**
 * Rewrites two mistakes that the `cron` package accepts but Ratchet rejects, so that a `@Cron` method keeps its times
 * when Ratchet takes it over. A step that is too large, such as `/90` for minutes, is replaced by the first value of
 * its range. A month or weekday name in the wrong field is replaced by its number. Any other expression is returned
 * unchanged.
 */
export function normalizeLenientCron(text: string): string {
  const fields = text.trim().split(/\s+/);
  const leftOut = FIELDS.length - fields.length;
  if (leftOut !== 0 && leftOut !== 1) return text;
  const spelt = FIELDS.slice(leftOut).map(([, size], position) => {
    const index = position + leftOut;
    return (fields[position] ?? '')
      .replace(/[a-z]{3}/gi, (name) => {
        const month = MONTH_NAMES.indexOf(name.toLowerCase());
        const weekday = WEEKDAY_NAMES.indexOf(name.toLowerCase());
        if (month >= 0 && index !== MONTH) return String(month + 1);
        return weekday >= 0 && index !== WEEKDAY ? String(weekday) : name;
      })
      .replace(/(\*|\w+)(?:-\w+)?\/(\d+)/g, (item, first: string, step: string) => {
        if (Number(step) <= size) return item;
        return first === '*' ? (MIN_VALUES[index] ?? item) : first;
      });
  });
  return spelt.join(' ') === fields.join(' ') ? text : spelt.join(' ');
}

/**
 * Returns the values that each field allows. The value of an `H` is derived from `hashSeed`.
 *
 * Each list item of each field is parsed separately, because cron-parser has three problems with whole expressions. It
 * rejects lists that contain a value twice (`0,7` or `1-5,3`). It limits the days to the length of the month if only
 * one month is given. And its errors do not name the field.
 */
function readFields(text: string, fields: readonly string[], hashSeed: string, owner: string): WallFields {
  // Load the package outside the `try`, so that a broken installation is not reported as an invalid expression.
  requireCronParser();
  const itemsOf = (index: 0 | 1 | 2 | 3 | 4 | 5): CronFieldCollection[] => {
    const field = fields[index] ?? '';
    // Do not split a field that has a # or an empty item, so that cron-parser sees the whole list and rejects it. A #
    // applies to the whole field, and so cannot be part of a list.
    const items = /#|^,|,,|,$/.test(field) ? [field] : field.split(',');
    try {
      return items.map((item) => readItem(index, item, hashSeed));
    } catch (error) {
      const problem =
        `has an invalid ${FIELDS[index][0]} field ${showValue(field)}. ` +
        (suggestFix(index, field) ?? escapeControls(describeError(error).message));
      throw new InvalidRecurrenceError(owner, text, problem, { cause: error });
    }
  };
  const seconds = itemsOf(SECOND).flatMap(({ second }) => second.values);
  const minutes = itemsOf(MINUTE).flatMap(({ minute }) => minute.values);
  const hours = itemsOf(HOUR).flatMap(({ hour }) => hour.values);
  const dates = itemsOf(DAY_OF_MONTH).flatMap(({ dayOfMonth }) => dayOfMonth.values);
  const months = itemsOf(MONTH).flatMap(({ month }) => month.values);
  const weekdayFields = itemsOf(WEEKDAY).map(({ dayOfWeek }) => dayOfWeek);
  const days = weekdayFields.flatMap(({ values }) => values);
  const daysOfMonth = dates.filter((date) => typeof date === 'number');
  const weekdays = days.filter((day) => typeof day === 'number').map((day) => day % 7);
  const nthWeekday = weekdayFields[0]?.nthDay ?? 0;
  return {
    seconds,
    minutes,
    hours,
    months,
    daysOfMonth,
    lastDayOfMonth: dates.includes('L'),
    weekdays,
    nthWeekday,
    lastWeekdays: days.filter((day) => typeof day === 'string').map((day) => Number.parseInt(day, 10) % 7),
    anyDayOfMonth: new Set(daysOfMonth).size === 31,
    anyWeekday: new Set(weekdays).size === 7 && nthWeekday === 0,
  };
}

/**
 * Suggests a fix for a rejected field that has an invalid name or a descending range. Returns `undefined` for other
 * mistakes.
 */
function suggestFix(index: number, field: string): string | undefined {
  const names = namesOf(index);
  const short = field.replace(
    /[a-z]{4,}/gi,
    (word) => names.find((name) => word.toUpperCase().startsWith(name)) ?? word,
  );
  const words = short.toUpperCase().match(/[A-Z]{2,}/g) ?? [];
  if (names.length > 0 && words.some((word) => !names.includes(word))) {
    return `Use the numbers ${index === MONTH ? '1 to 12' : '0 to 7'}, or the names ${names.join(', ')}.`;
  }
  const fixed = short
    .split(',')
    .map((item) => unwrapRange(index, item))
    .join(',');
  if (fixed === field) return undefined;
  const rule = fixed === short ? 'A name must have three letters.' : 'A range must go from low to high.';
  return `${rule} Use ${showValue(fixed)} instead.`;
}

function namesOf(index: number): string[] {
  const names = index === MONTH ? MONTH_NAMES : index === WEEKDAY ? WEEKDAY_NAMES : [];
  return names.map((name) => name.toUpperCase());
}

/**
 * Rewrites a range that wraps around the end of its field as a list, so `22-4` becomes `22-23,0-4`. Any other item is
 * returned unchanged.
 */
function unwrapRange(index: number, item: string): string {
  const [, first = '', last = '', step] = /^(\w+)-(\w+)(?:\/([1-9]\d*))?$/.exec(item.toUpperCase()) ?? [];
  const names = namesOf(index);
  const min = Number(MIN_VALUES[index]);
  const length = names.length || (FIELDS[index]?.[1] ?? 0);
  const values = names.includes(first)
    ? names
    : Array.from({ length }, (_, position) => String(min + position));
  const positionOf = (value: string) => (names.includes(value) ? names.indexOf(value) : Number(value) - min);
  const [from, to] = [positionOf(first), positionOf(last)];
  if (!(to >= 0 && to < from && from < length)) return item;
  const halves = [values.slice(from), values.slice(0, to + 1)];
  if (step)
    return halves
      .flat()
      .filter((_, position) => position % Number(step) === 0)
      .join(',');
  return halves.map((half) => (half.length > 1 ? [half[0], half.at(-1)] : half).join('-')).join(',');
}

/**
 * Caches parsed list items that contain no `H`. An expression with an `H` is parsed again for each schedule, but its
 * other items can be reused.
 */
const knownItems = new Map<string, CronFieldCollection>();
const MAX_CACHED_ITEMS = 500;

/**
 * Parses one list item of a field. The value of an `H` depends only on the seed and the field, so parsing the item
 * alone gives the same result as parsing the whole expression.
 */
function readItem(index: number, item: string, hashSeed: string): CronFieldCollection {
  const alone = MIN_VALUES.with(index, item.toUpperCase()).join(' ');
  const known = knownItems.get(alone);
  if (known) return known;
  // cron-parser treats an empty seed as no seed, which would give `H` a different value on each node. `currentDate` is
  // only used by the parser's iterator, which is never called.
  const options = { hashSeed: hashSeed || '-', tz: 'UTC', currentDate: 0 };
  const { fields } = requireCronParser().CronExpressionParser.parse(alone, options);
  if (knownItems.size >= MAX_CACHED_ITEMS) knownItems.clear();
  if (!alone.includes('H')) knownItems.set(alone, fields);
  return fields;
}

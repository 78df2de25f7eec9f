/**
 * Parses a cron expression into a `WallPattern` for `parseRule`. For an invalid expression, the error says which field
 * is wrong and how to fix it. A stored expression must keep its times, even if it would be rejected as new input.
 */

import type { CronFieldCollection } from 'cron-parser';
import { ratchetError } from '../../errors/catalogue.js';
import { describeError } from '../../errors/describe-error.js';
import { counted, escapeControls, nearest, showValue } from '../../errors/wording.js';
import { requireCronParser } from '../../support/input/require-parsers.cjs';
import { durationMs } from '../../support/input/values.js';
import { jsonText } from '../../jobs/values/json-writer.js';
import {
  type CronField,
  DAY_OF_MONTH,
  FIELDS,
  HOUR,
  MINUTE,
  MONTH,
  numberOfName,
  SECOND,
  WEEKDAY,
  withNumbers,
} from './cron-symbols.js';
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

/** The maximum length of a cron expression. It is long enough to list every value of every field. */
const MAX_LENGTH = 1_024;

/**
 * The maximum number of cached patterns. The cache helps because thousands of schedules often share a few expressions.
 */
const MAX_CACHED_PATTERNS = 2_000;
const patterns = new Map<string, WallPattern>();

export interface CronContext {
  /** The seed for the value of `H`. */
  readonly hashSeed: string;
  /** The class and method to name in errors. */
  readonly owner: string;
  /** True if the expression comes from the database. */
  readonly isStored: boolean;
}

/**
 * Returns the pattern of a cron expression. Patterns are cached, so schedules with the same expression share one.
 *
 * @throws `RECURRING_BAD_EXPRESSION` if the expression is invalid or can never occur.
 */
export function wallPattern(text: string, context: CronContext): WallPattern {
  const { hashSeed, owner, isStored } = context;
  const fields = cronFields(text, owner);
  const written = fields.join(' ');
  // The seed is only part of the cache key if the expression uses `H`, whose value is derived from the seed. The H in
  // THU (Thursday) does not count.
  const key = jsonText([written, isStored, /(?<!T)H/i.test(written) ? hashSeed : '']);
  const known = patterns.get(key);
  if (known) return known;
  const pattern = new WallPattern(readFields(text, fields, context));
  if (pattern.from(0) === undefined) {
    throw ratchetError(
      'RECURRING_BAD_EXPRESSION',
      owner,
      text,
      'never occurs, because none of its months has that day.',
    );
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
 */
function cronFields(text: string, owner: string): string[] {
  const refuse = (problem: string) => ratchetError('RECURRING_BAD_EXPRESSION', owner, text, problem);
  const alias = text.toLowerCase();
  const isAlias = Object.hasOwn(ALIASES, alias);
  if (text.startsWith('@') && !isAlias) {
    const names = [...Object.keys(ALIASES), '@every'];
    const near = nearest(alias, names);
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
  for (const [index, kind] of FIELDS.entries()) {
    const field = fields[index] ?? '';
    const step = [...field.matchAll(/\/(\d+)/g)].find(([, width]) => Number(width) > sizeOf(kind));
    if (step) {
      throw refuse(
        `has an invalid ${kind.name} field ${showValue(field)}. A step of ${step[1]} is larger than the range of the ` +
          'field, so only the first value would match. For a longer period, use an interval such as { every: "90m" }.',
      );
    }
  }
  const weekday = fields[FIELDS.indexOf(WEEKDAY)] ?? '';
  if (/#(?![1-5]$)/.test(weekday)) {
    throw refuse(
      `has an invalid weekday field ${showValue(weekday)}. The # must be followed by a single number from ` +
        '1 to 5. For example, MON#2 is the second Monday of the month.',
    );
  }
  return fields;
}

function sizeOf({ min, max }: CronField): number {
  return max - min + 1;
}

/**
 * Rewrites the mistakes that the `cron` package accepts but Ratchet rejects, so that a `@Cron` method keeps its times
 * when Ratchet takes it over. A step that is too large, such as `/90` for minutes, is replaced by the first value of
 * its range. A month or weekday name is replaced by its number if it is in the wrong field, is a step, or touches
 * another value. Any other expression is returned unchanged.
 */
export function normalizeLenientCron(text: string): string {
  const fields = text.trim().split(/\s+/);
  const leftOut = FIELDS.length - fields.length;
  if (leftOut !== 0 && leftOut !== 1) return text;
  const spelt = FIELDS.slice(leftOut).map((kind, position) =>
    (fields[position] ?? '')
      .replace(/[a-z]{3}/gi, (name, at: number, field: string) => {
        const touches = /[\w/]/.test(field.charAt(at - 1)) || /[^\WL]/i.test(field.charAt(at + 3));
        if (!touches && numberOfName(kind, name) !== undefined) return name;
        return String(numberOfName(MONTH, name) ?? numberOfName(WEEKDAY, name) ?? name);
      })
      .replace(/(\*|\w+)(?:-\w+)?\/(\d+)/g, (item, first: string, step: string) => {
        if (Number(step) <= sizeOf(kind)) return item;
        return first === '*' ? String(kind.min) : first;
      }),
  );
  return spelt.join(' ') === fields.join(' ') ? text : spelt.join(' ');
}

/**
 * Returns the values that each field allows.
 *
 * Each list item of each field is parsed separately, because cron-parser has three problems with whole expressions. It
 * rejects lists that contain a value twice (`0,7` or `1-5,3`). It limits the days to the length of the month if only
 * one month is given. And its errors do not name the field.
 */
function readFields(text: string, fields: readonly string[], context: CronContext): WallFields {
  // Load the package outside the `try`, so that a broken installation is not reported as an invalid expression.
  requireCronParser();
  const itemsOf = (kind: CronField): CronFieldCollection[] => {
    const field = fields[FIELDS.indexOf(kind)] ?? '';
    // Do not split a field that has a # or an empty item, so that cron-parser sees the whole list and rejects it. A #
    // applies to the whole field, and so cannot be part of a list.
    const items = /#|^,|,,|,$/.test(field) ? [field] : field.split(',');
    try {
      return items.map((item) => readItem(kind, item.toUpperCase(), context));
    } catch (error) {
      const problem =
        `has an invalid ${kind.name} field ${showValue(field)}. ` +
        (suggestFix(kind, field) ?? escapeControls(describeError(error).message));
      throw ratchetError('RECURRING_BAD_EXPRESSION', context.owner, text, problem, { cause: error });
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
 * Suggests a fix for a rejected field that has a unit, an invalid name or a descending range. Returns `undefined` for
 * other mistakes.
 */
function suggestFix(kind: CronField, field: string): string | undefined {
  const { names, min, max } = kind;
  const withoutUnits = field.replace(/(?<=\d)[smhd]\b/gi, '');
  if (withoutUnits !== field) return `A number must not have a unit. Use ${showValue(withoutUnits)} instead.`;
  const asList = field.replace(/\/(?=[a-z]{3})/gi, ',');
  if (names.length > 0 && asList !== field)
    return `The step after "/" must be a number. To list several values, use commas, as in ${showValue(asList)}.`;
  const short = field.replace(
    /[a-z]{4,}/gi,
    (word) => names.find((name) => word.toUpperCase().startsWith(name)) ?? word,
  );
  const words = short.toUpperCase().match(/[A-Z]{2,}/g) ?? [];
  if (names.length > 0 && words.some((word) => !names.includes(word))) {
    return `Use the numbers ${min} to ${max}, or the names ${names.join(', ')}.`;
  }
  const fixed = short
    .split(',')
    .map((item) => unwrapRange(kind, item))
    .join(',');
  if (fixed === field) return undefined;
  const rule = fixed === short ? 'A name must have three letters.' : 'A range must go from low to high.';
  return `${rule} Use ${showValue(fixed)} instead.`;
}

/**
 * Rewrites a range that wraps around the end of its field as a list, so `22-4` becomes `22-23,0-4`. Any other item is
 * returned unchanged.
 */
function unwrapRange(kind: CronField, item: string): string {
  const [, first = '', last = '', step] = /^(\w+)-(\w+)(?:\/([1-9]\d*))?$/.exec(item.toUpperCase()) ?? [];
  const { names, min } = kind;
  const length = names.length || sizeOf(kind);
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
 * Returns the values of one list item of a field. New input must also be valid as it is written, which rejects a name or
 * an `H` that does not stand alone, as in `TUE/THU` or `2H`. The values never come from that check, so an expression
 * means the same when it is new and when it is stored.
 */
function readItem(kind: CronField, item: string, { hashSeed, isStored }: CronContext): CronFieldCollection {
  if (!isStored) parseItem(kind, item);
  const parsed = parseItem(kind, withNumbers(kind, item, hashSeed));
  // cron-parser knows more symbols than `WallPattern`, such as LW for the last working day.
  if (parsed.dayOfMonth.values.some((date) => typeof date === 'string' && date !== 'L'))
    throw new RangeError('Use the numbers 1 to 31, or L for the last day of the month.');
  return parsed;
}

/** Caches parsed list items. An expression with an `H` is read again for each schedule, but its items can be reused. */
const knownItems = new Map<string, CronFieldCollection>();
const MAX_CACHED_ITEMS = 500;

function parseItem(kind: CronField, item: string): CronFieldCollection {
  const alone = FIELDS.map((each) => (each === kind ? item : each.min)).join(' ');
  const known = knownItems.get(alone);
  if (known) return known;
  // Without a seed, the parser would choose a random one. `currentDate` is only used by the parser's iterator, which is
  // never called.
  const options = { hashSeed: '-', tz: 'UTC', currentDate: 0 };
  const { fields } = requireCronParser().CronExpressionParser.parse(alone, options);
  if (knownItems.size >= MAX_CACHED_ITEMS) knownItems.clear();
  knownItems.set(alone, fields);
  return fields;
}

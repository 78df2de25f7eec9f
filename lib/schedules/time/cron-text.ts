/** Reads a cron text into the wall-clock times that it allows, or says which field is wrong and how to mend it. */

import { CronExpressionParser, type CronFieldCollection } from 'cron-parser';
import { describeError } from '../../errors/describe-error.js';
import { InvalidRecurrenceError } from '../../errors/recurring-errors.js';
import { escapeControls, nearest, showValue } from '../../errors/wording.js';
import { durationMs } from '../../support/input/values.js';
import { jsonText } from '../../jobs/json-writer.js';
import { type WallFields, WallPattern } from './wall-pattern.js';

/**
 * Names for whole cron texts. `@every` is beside them, an interval; `@reboot` is not: what runs once a start is no schedule.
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

/** In the order of six fields; how many values each has. */
const FIELDS = [
  ['second', 60],
  ['minute', 60],
  ['hour', 24],
  ['day of month', 31],
  ['month', 12],
  ['weekday', 8],
] as const;
const [SECOND, MINUTE, HOUR, DAY_OF_MONTH, MONTH, WEEKDAY] = [0, 1, 2, 3, 4, 5] as const;
/** The least value of each field. */
const LEAST = ['0', '0', '0', '1', '1', '0'];
const MONTH_NAMES = 'jan feb mar apr may jun jul aug sep oct nov dec'.split(' ');
const WEEKDAY_NAMES = 'sun mon tue wed thu fri sat'.split(' ');
/** Room for a list of all values in each field. */
const LONGEST = 1_024;

/** Thousands of schedules share a few texts. */
const KEPT = 2_000;
const patterns = new Map<string, WallPattern>();

/**
 * The pattern of a cron text, one for all who have the same.
 *
 * @throws InvalidRecurrenceError - it is wrong, or can never occur.
 */
export function wallPattern(text: string, hashSeed: string, owner: string): WallPattern {
  const fields = cronFields(text, owner);
  const written = fields.join(' ');
  // Only an H depends on the seed; that of THU does not.
  const key = /(?<![A-Z])H/i.test(written) ? jsonText([written, hashSeed]) : written;
  const known = patterns.get(key);
  if (known) return known;
  const pattern = new WallPattern(readFields(text, fields, hashSeed, owner));
  if (pattern.from(0) === undefined) {
    throw new InvalidRecurrenceError(owner, text, 'never occurs: none of its months has that day');
  }
  if (patterns.size >= KEPT) patterns.clear();
  patterns.set(key, pattern);
  return pattern;
}

/**
 * The six fields of a cron text, with aliases and missing seconds filled in, each as cron-parser is to read it.
 *
 * cron-parser itself takes an empty text and one to four fields for "every minute"; a step wider than its field
 * (`*` + `/90` minutes) for its first value; `4#1.5` for a day that never is. A bare `H` as day of month may be the 31st there, which
 * would leave five months out: here it is drawn from 1 to 28.
 */
function cronFields(text: string, owner: string): string[] {
  const refuse = (problem: string) => new InvalidRecurrenceError(owner, text, problem);
  const alias = text.toLowerCase();
  const isAlias = Object.hasOwn(ALIASES, alias);
  if (text.startsWith('@') && !isAlias) {
    const names = [...Object.keys(ALIASES), '@every'];
    const near = nearest(alias.slice(0, 50), names);
    throw refuse(
      `is no alias; ${near ? `did you mean ${JSON.stringify(near)}?` : `allowed: ${names.join(', ')} 15s`}`,
    );
  }
  const fields = ((isAlias ? ALIASES[alias] : undefined) ?? text).split(/\s+/);
  if (fields.length === 5) fields.unshift('0');
  if (fields.length !== FIELDS.length) {
    throw refuse(
      `has ${fields.length === 1 ? 'one field' : `${fields.length} fields`}; a cron text has 5 (minute, hour, day of month, ` +
        'month, weekday), or 6 with the second before them' +
        (durationMs(text) ? `; an interval is { every: ${JSON.stringify(text)} }` : ''),
    );
  }
  if (fields.join(' ').length > LONGEST)
    throw refuse(`is longer than ${LONGEST} characters; write ranges and steps`);
  for (const [index, [name, size]] of FIELDS.entries()) {
    const field = fields[index] ?? '';
    const step = [...field.matchAll(/\/(\d+)/g)].find(([, width]) => Number(width) > size);
    if (step) {
      throw refuse(
        `has the ${name} ${showValue(field)}: a step of ${step[1]} leaves the first value alone; an interval of any length is { every: "90m" }`,
      );
    }
  }
  if (/#(?![1-5]$)/.test(fields[WEEKDAY] ?? '')) {
    throw refuse(`has the weekday ${showValue(fields[WEEKDAY])}: after # stands which of the month, 1 to 5`);
  }
  fields[DAY_OF_MONTH] = (fields[DAY_OF_MONTH] ?? '').replace(/H(?![(/])/gi, 'H(1-28)');
  return fields;
}

/**
 * Spells out what the package `cron` makes of two slips that are refused here: a step wider than its field is the first value alone,
 * and a name in a field that is not its own is its number. A text without them comes back as it is.
 */
export function withSlipsSpeltOut(text: string): string {
  const fields = text.trim().split(/\s+/);
  const leftOut = FIELDS.length - fields.length;
  if (leftOut !== 0 && leftOut !== 1) return text;
  const spelt = FIELDS.slice(leftOut).map(([, size], place) => {
    const index = place + leftOut;
    return (fields[place] ?? '')
      .replace(/[a-z]{3}/gi, (name) => {
        const month = MONTH_NAMES.indexOf(name.toLowerCase());
        const weekday = WEEKDAY_NAMES.indexOf(name.toLowerCase());
        if (month >= 0 && index !== MONTH) return String(month + 1);
        return weekday >= 0 && index !== WEEKDAY ? String(weekday) : name;
      })
      .replace(/(\*|\w+)(?:-\w+)?\/(\d+)/g, (item, first: string, step: string) => {
        if (Number(step) <= size) return item;
        return first === '*' ? (LEAST[index] ?? item) : first;
      });
  });
  return spelt.join(' ') === fields.join(' ') ? text : spelt.join(' ');
}

/**
 * What the fields allow. `H` is drawn from the seed.
 *
 * Each item of each field is read alone. Given a whole text, cron-parser refuses lists that name a value twice (`0,7`, `1-5,3`), cuts
 * the days to the length of a single month, and says what is wrong but not where.
 */
function readFields(text: string, fields: readonly string[], hashSeed: string, owner: string): WallFields {
  const itemsOf = (index: 0 | 1 | 2 | 3 | 4 | 5): CronFieldCollection[] => {
    const field = fields[index] ?? '';
    // A # holds for the whole field, so that a list beside it has to be refused; so has one with an empty item.
    const items = /#|^,|,,|,$/.test(field) ? [field] : field.split(',');
    try {
      return items.map((item) => readItem(index, item, hashSeed));
    } catch (error) {
      const problem = `has the ${FIELDS[index][0]} ${showValue(field)}: ${mendOf(index, field) ?? escapeControls(describeError(error).message)}`;
      throw new InvalidRecurrenceError(owner, text, problem, { cause: error });
    }
  };
  const seconds = itemsOf(SECOND).flatMap(({ second }) => second.values);
  const minutes = itemsOf(MINUTE).flatMap(({ minute }) => minute.values);
  const hours = itemsOf(HOUR).flatMap(({ hour }) => hour.values);
  const dates = itemsOf(DAY_OF_MONTH).flatMap(({ dayOfMonth }) => dayOfMonth.values);
  const months = itemsOf(MONTH).flatMap(({ month }) => month.values);
  const ofWeek = itemsOf(WEEKDAY).map(({ dayOfWeek }) => dayOfWeek);
  const days = ofWeek.flatMap(({ values }) => values);
  const daysOfMonth = dates.filter((date) => typeof date === 'number');
  const weekdays = days.filter((day) => typeof day === 'number').map((day) => day % 7);
  const nthWeekday = ofWeek[0]?.nthDay ?? 0;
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

/** What to write instead of a refused field with a wrong name or a range that runs downwards. */
function mendOf(index: number, field: string): string | undefined {
  const names = namesOf(index);
  const short = field.replace(
    /[a-z]{4,}/gi,
    (word) => names.find((name) => word.toUpperCase().startsWith(name)) ?? word,
  );
  const words = short.toUpperCase().match(/[A-Z]{2,}/g) ?? [];
  if (names.length > 0 && words.some((word) => !names.includes(word))) {
    return `allowed: ${index === MONTH ? '1 to 12' : '0 to 7'}, or ${names.join(', ')}`;
  }
  const mended = short
    .split(',')
    .map((item) => upwards(index, item))
    .join(',');
  if (mended === field) return undefined;
  return `${mended === short ? 'a name has three letters' : 'a range runs upwards'}; write ${showValue(mended)}`;
}

function namesOf(index: number): string[] {
  const names = index === MONTH ? MONTH_NAMES : index === WEEKDAY ? WEEKDAY_NAMES : [];
  return names.map((name) => name.toUpperCase());
}

/** A range over the end of its field as a list: `22-4` is `22-23,0-4`. Any other item comes back as it is. */
function upwards(index: number, item: string): string {
  const [, first = '', last = '', step] = /^(\w+)-(\w+)(?:\/([1-9]\d*))?$/.exec(item.toUpperCase()) ?? [];
  const names = namesOf(index);
  const least = Number(LEAST[index]);
  const length = names.length || (FIELDS[index]?.[1] ?? 0);
  const values = names.includes(first) ? names : Array.from({ length }, (_, place) => String(least + place));
  const placeOf = (value: string) => (names.includes(value) ? names.indexOf(value) : Number(value) - least);
  const [from, to] = [placeOf(first), placeOf(last)];
  if (!(to >= 0 && to < from && from < length)) return item;
  const halves = [values.slice(from), values.slice(0, to + 1)];
  if (step)
    return halves
      .flat()
      .filter((_, place) => place % Number(step) === 0)
      .join(',');
  return halves.map((half) => (half.length > 1 ? [half[0], half.at(-1)] : half).join('-')).join(',');
}

/** Items without an `H`: a text that has one is read anew for each schedule, and its other items need not be. */
const knownItems = new Map<string, CronFieldCollection>();
const MOST_KNOWN = 500;

/** What `H` is drawn as depends on the seed and the field alone, not on what stands beside it. */
function readItem(index: number, item: string, hashSeed: string): CronFieldCollection {
  const alone = LEAST.with(index, item.toUpperCase()).join(' ');
  const known = knownItems.get(alone);
  if (known) return known;
  // An empty seed would be none, and H another time on each node. The date is that of an iterator which is never asked.
  const options = { hashSeed: hashSeed || '-', tz: 'UTC', currentDate: 0 };
  const { fields } = CronExpressionParser.parse(alone, options);
  if (knownItems.size >= MOST_KNOWN) knownItems.clear();
  if (!alone.includes('H')) knownItems.set(alone, fields);
  return fields;
}

/**
 * Parses and caches recurrence rules, which compute when a schedule is due. A rule is a cron expression or an interval.
 * `@Recurring`, `RecurringScheduler` and the schedule runners use this. A rule must never read a clock, so that all
 * nodes compute the same times.
 */

import { ratchetError } from '../../errors/catalogue.js';
import { type Duration, durationMs, TIME_UNITS } from '../../support/input/values.js';
import { zoneName } from '../../support/input/zone-name.js';
import { jsonText } from '../../jobs/values/json-writer.js';
import type { ScheduleDates, ScheduleSpec } from '../../jobs/definition/recurrence.js';
import { LAST_SECOND, millisecondsOf } from './calendar.js';
import { wallPattern } from './cron-text.js';
import { TimeZone, type ZoneSpan } from './time-zone.js';
import type { WallPattern } from './wall-pattern.js';

/**
 * Says when a schedule is due. This can be a cron expression with 5 or 6 fields, an alias such as `'@daily'`, or an
 * interval such as `{ every: '15s' }` or `'@every 15s'`. An interval must be between one second and ten years.
 *
 * - Names such as `MON` and `JAN` may have any letter case. Both 0 and 7 mean Sunday.
 * - If both the day of the month and the weekday are restricted, a day has to match only one of them. A field that allows all
 *   values, such as `1-31` or `0-6`, is not a restriction, but a step of 2 is.
 * - `@reboot`, impossible dates, and steps that exceed their field are rejected.
 * - A name or an `H` must stand alone, and a number has no unit. Write `TUE,THU` instead of `TUE/THU`.
 * - To skip holidays, check the date in your method. To run more than once a second, loop in the method.
 */
export type RuleSource = string | { readonly every: Duration };

/** A rule in the form that the database stores. `parseRule(expression, timeZone, …)` recreates the same rule. */
export interface StoredRule {
  /** The cron expression as the user wrote it, or an interval such as `@every 15s`. */
  readonly expression: string;
  readonly timeZone: string;
}

/**
 * The fixed set of instants at which a schedule is due. A rule never reads a clock, so two nodes with the same time
 * zone data always compute the same instants.
 */
export interface RecurrenceRule extends StoredRule {
  /** The interval in milliseconds, or `undefined` for a cron expression. */
  readonly everyMs: number | undefined;
  /** The rule has no occurrence after this time. */
  readonly until?: Date | undefined;
  /**
   * Returns the first occurrence strictly after `after`, or `undefined` if there is none until the year 9999. Cron
   * occurrences are whole seconds, and interval occurrences are whole milliseconds. Passing each result back in visits
   * every occurrence exactly once.
   *
   * @param anchor - The start of an interval, which occurs at `anchor + k * every` for k = 1, 2, … Cron rules ignore
   * it.
   * @throws RangeError if a date is invalid.
   */
  next(after: Date, anchor: Date): Date | undefined;
}

export interface ParseRuleOptions {
  /**
   * The seed for the value of `H` in a cron expression. Pass the schedule's id, so that all nodes compute the same
   * value.
   */
  readonly hashSeed: string;
  /**
   * The class and method to name in errors.
   *
   * @defaultValue `hashSeed`
   */
  readonly owner?: string;
  /**
   * True for the expression of a stored schedule. Such an expression keeps its times even if it is a mistake that new
   * input must not have, such as `TUE/THU`.
   */
  readonly isStored?: boolean;
  /**
   * Works like `isStored`, for a time zone such as `EST`.
   *
   * @defaultValue `isStored`
   */
  readonly isZoneStored?: boolean;
}

/**
 * Parses and validates a cron expression or an interval.
 *
 * @throws `RECURRING_BAD_EXPRESSION` if the expression or the interval is invalid, or can never occur.
 * @throws `RECURRING_BAD_TIME_ZONE` if the time zone is invalid. The zone is checked for intervals too, although it
 * does not affect them.
 */
export function parseRule(source: RuleSource, timeZone: string, options: ParseRuleOptions): RecurrenceRule {
  const { hashSeed, owner = hashSeed, isStored = false, isZoneStored = isStored } = options;
  const every = readEvery(source, owner);
  const zone = zoneName(timeZone, owner, isZoneStored);
  if (every !== undefined) return new IntervalRule(every, zone);
  const text = (source as string).trim();
  if (text === '') {
    const problem =
      'is empty. Use a cron expression such as "0 6 * * *", or an interval such as { every: "15s" }. As a string, that is "@every 15s".';
    throw ratchetError('RECURRING_BAD_EXPRESSION', owner, source, problem);
  }
  return new CronRule(text, zone, wallPattern(text, { hashSeed, owner, isStored }));
}

/**
 * A cron expression in a time zone. This class decides what happens when the clocks change, such as for daylight saving
 * time. A wall time is the time that local clocks show, and a gap is the wall times that a forward change skips. The
 * next occurrence must depend only on the given instant, and never on when an earlier run happened.
 *
 * **Fixed hours** (the hour field excludes at least one hour). Each matching wall time runs once:
 * - A wall time that occurs twice runs the first time.
 * - A wall time in a gap runs at the first instant after the gap. In New York on 2026-03-08, 02:30 runs at 03:00.
 * - Several matches in one gap, and a regular match at the end of that gap, become a single run.
 *
 * **Every hour** (the hour field is `*` or `0-23`). The rule follows real time, and runs at every instant whose wall
 * time matches, in both passes of a repeated hour. So a step of 15 minutes runs every 15 real minutes on all days, and
 * `30 * * * *` runs every real hour.
 * - Matches in a gap cause one extra run at the first instant after the gap. There is no extra run if the rule runs
 *   anyway at the instant when the match would have been due under the old offset.
 * - A gap of whole hours therefore needs no extra run, because the run for 02:30 happens as 03:30. The exception is a
 *   day field that excludes the day after the gap, since the date of the skipped wall time is what counts.
 *
 * **Half-hour changes.** On Lord Howe Island, 02:00 to 02:30 is skipped in spring, and 01:30 to 02:00 is repeated in
 * autumn.
 * - A rule that repeats at least every half hour, such as `15,45` or a step of 10 minutes, keeps its real interval.
 * - In spring, `0 * * * *` runs at 01:00, at 02:30 (one real hour later) and at 03:00. `15 * * * *` runs at 01:15,
 *   02:30 and 03:15.
 * - In autumn, `45 * * * *` runs twice at 01:45, half an hour apart. `0 * * * *` runs at 01:00 and 02:00, 90 minutes
 *   apart.
 */
class CronRule implements RecurrenceRule {
  readonly everyMs = undefined;
  private zone: TimeZone | undefined;

  constructor(
    readonly expression: string,
    readonly timeZone: string,
    private readonly pattern: WallPattern,
  ) {}

  next(after: Date): Date | undefined {
    const second = Math.floor(
      millisecondsOf(after, 'The start of the search for the next occurrence') / 1_000,
    );
    // Load the time zone on first use instead of in the constructor. Its Intl formatter costs memory, and in an app
    // with 100,000 schedules most rules are rarely evaluated.
    this.zone ??= TimeZone.named(this.timeZone);
    const due = this.pattern.everyHour
      ? this.onRealTime(second + 1, this.zone)
      : this.onWallTime(second, this.zone);
    return due === undefined ? undefined : new Date(due * 1_000);
  }

  private onWallTime(after: number, zone: TimeZone): number | undefined {
    const wall = this.pattern.from(zone.reached(after) + 1);
    return wall === undefined ? undefined : zone.firstReaching(wall);
  }

  private onRealTime(from: number, zone: TimeZone): number | undefined {
    let span = zone.spanAt(from);
    for (let at = from; ; at = span.start) {
      if (at === span.start && this.needsExtraRun(span)) return at;
      const wall = this.pattern.from(at + span.offset);
      if (wall === undefined) return undefined;
      if (wall - span.offset < span.end) return wall - span.offset;
      span = zone.spanAt(span.end);
    }
  }

  /**
   * True if the rule needs an extra run right after the clocks were put forward. For example, if the clocks jump from
   * 02:00 to 03:00, an extra run at 03:00 can make up for a skipped run at 02:30.
   */
  private needsExtraRun({ start, offset, before }: ZoneSpan): boolean {
    const gap = offset - before;
    if (gap <= 0) return false;
    const end = start + offset;
    let wall = this.pattern.from(start + before);
    while (wall !== undefined && wall < end) {
      if (!this.pattern.matches(wall + gap)) return true;
      wall = this.pattern.from(wall + 1);
    }
    return false;
  }
}

/**
 * An interval in real time, which occurs at `anchor + k * every`. Clock changes do not affect it, and the time zone is
 * only stored. The interval must never be counted from the last run, because one late run would then shift all later
 * runs.
 */
class IntervalRule implements RecurrenceRule {
  readonly expression: string;

  constructor(
    readonly everyMs: number,
    readonly timeZone: string,
  ) {
    this.expression = everyText(everyMs);
  }

  next(after: Date, anchor: Date): Date | undefined {
    const start = millisecondsOf(anchor, 'The start time (anchor) of the interval');
    const passed = Math.floor(
      (millisecondsOf(after, 'The start of the search for the next occurrence') - start) / this.everyMs,
    );
    const due = start + Math.max(1, passed + 1) * this.everyMs;
    return due <= LAST_SECOND * 1_000 ? new Date(due) : undefined;
  }
}

/** Returns a rule that has only the occurrences from `from` to `until`, inclusive. */
export function withinDates(rule: RecurrenceRule, { from, until }: ScheduleDates): RecurrenceRule {
  if (!from && !until) return rule;
  const { expression, timeZone, everyMs } = rule;
  const next: RecurrenceRule['next'] = (after, anchor) => {
    const at = rule.next(from && after < from ? new Date(from.getTime() - 1) : after, anchor);
    return at && until && at > until ? undefined : at;
  };
  return { expression, timeZone, everyMs, until, next };
}

/**
 * Returns the anchor with which an interval is first due exactly at `from`. Returns undefined for a cron expression,
 * and for a schedule without `from`.
 */
export function anchorFor({ everyMs }: RecurrenceRule, { from }: ScheduleDates): Date | undefined {
  return from && everyMs !== undefined ? new Date(from.getTime() - everyMs) : undefined;
}

/**
 * The shortest interval of a schedule. Each run is stored as a job, so more frequent work is better done by a loop in
 * the handler.
 */
const MIN_EVERY_MS = 1_000;
/** The longest interval: ten years of 365 days. */
export const MAX_EVERY_MS = 10 * 365 * 86_400_000;

const ALLOWED =
  'An interval must be a duration from 1s to 3650d, such as "15s", "90m" or a number of milliseconds.';

/**
 * Returns the interval of `{ every: … }` or `'@every …'` in milliseconds. Returns `undefined` for any other string.
 *
 * @throws `RECURRING_BAD_EXPRESSION` if the source is neither a string nor an interval, or if the interval is out of
 * range.
 */
function readEvery(source: unknown, owner: string): number | undefined {
  const refusal = (problem: string) => ratchetError('RECURRING_BAD_EXPRESSION', owner, source, problem);
  if (typeof source === 'string') {
    const text = /^@every(?:\s+(.*))?$/is.exec(source.trim());
    return text ? checkInterval(text[1], refusal) : undefined;
  }
  if (typeof source !== 'object' || source === null || !Object.hasOwn(source, 'every'))
    throw refusal('is not a valid schedule. Use a cron expression, or an interval such as { every: "15s" }.');
  const unknownKey = Object.keys(source).find((key) => key !== 'every');
  if (unknownKey !== undefined)
    throw refusal(
      `has the unknown key ${JSON.stringify(unknownKey)}. An interval has only the key "every", as in { every: "15s" }.`,
    );
  return checkInterval((source as { every?: unknown }).every, refusal);
}

function checkInterval(every: unknown, refusal: (problem: string) => Error): number {
  const ms = durationMs(every);
  if (ms === undefined) throw refusal(`is not a valid interval. ${ALLOWED}`);
  if (ms < MIN_EVERY_MS) throw refusal(`is too short. ${ALLOWED}`);
  if (ms > MAX_EVERY_MS) throw refusal(`is too long. ${ALLOWED}`);
  return ms;
}

/**
 * Formats an interval for storage, such as `@every 90m`. It uses the largest unit that gives a whole number, so that
 * `'60s'` and `'1m'` are stored identically.
 */
export function everyText(ms: number): string {
  const [unit, size] = TIME_UNITS.find((each) => ms % each[1] === 0) ?? ['ms', 1];
  return `@every ${ms / size}${unit}`;
}

/** The maximum number of cached rules. Rules are small, and parsing an evicted rule again takes only microseconds. */
const MAX_CACHED_RULES = 5_000;

/**
 * Caches the parsed rules of the most recently used schedules. Schedules with the same expression and time zone share
 * one rule, unless the expression contains an `H`, whose value depends on the schedule's id.
 */
export class RuleCache {
  /** The cached rules in order of use, with the most recently used rule last. */
  readonly #rules = new Map<string, RecurrenceRule>();

  /**
   * Returns the parsed rule of a schedule, limited to the schedule's dates.
   *
   * @throws `RECURRING_BAD_EXPRESSION`, `RECURRING_BAD_TIME_ZONE` if the stored expression or time zone is not valid,
   * or no longer valid.
   */
  of(schedule: Pick<ScheduleSpec, 'id' | 'expression' | 'timeZone' | 'from' | 'until'>): RecurrenceRule {
    const { id, expression, timeZone } = schedule;
    // The value of `H` in a cron expression depends on the schedule's id, so the id must be part of the cache key. The
    // regular expression also matches the H in the weekday THU, which only costs an extra cache entry.
    const usesHash = !expression.startsWith('@') && /h/i.test(expression);
    const key = jsonText([expression, timeZone, ...(usesHash ? [id] : [])]);
    const rule = this.#rules.get(key) ?? parseRule(expression, timeZone, { hashSeed: id, isStored: true });
    this.#rules.delete(key);
    this.#rules.set(key, rule);
    if (this.#rules.size > MAX_CACHED_RULES) this.#rules.delete(this.#rules.keys().next().value as string);
    return withinDates(rule, schedule);
  }

  /**
   * Returns the first occurrence at or after the schedule's stored due time. The stored time may no longer match the
   * rule, because the time zone data has changed, or because an older version parsed the expression differently.
   *
   * @throws The errors of {@link RuleCache.of}.
   */
  dueAt(schedule: ScheduleSpec & { readonly anchor: Date }, stored: Date): Date | undefined {
    return this.of(schedule).next(new Date(stored.getTime() - 1), schedule.anchor);
  }

  get size(): number {
    return this.#rules.size;
  }
}

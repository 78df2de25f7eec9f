/** When a schedule is due: the two kinds of rule (cron text and interval), how they are read, and a cache of them. */

import { InvalidRecurrenceError } from '../../errors/recurring-errors.js';
import { type Duration, durationMs, TIME_UNITS } from '../../support/input/values.js';
import { zoneName } from '../../support/input/zone-name.js';
import { jsonText } from '../../jobs/json-writer.js';
import type { ScheduleSpec } from '../../jobs/recurrence.js';
import { LAST_SECOND, millisecondsOf } from './calendar.js';
import { wallPattern } from './cron-text.js';
import { TimeZone, type ZoneSpan } from './time-zone.js';
import type { WallPattern } from './wall-pattern.js';

/**
 * When a schedule is due, as the user says it: a cron text of 5 or 6 fields, an alias (`@daily`), `'@every 15s'`, or an
 * interval from one second to ten years.
 */
export type RuleSource = string | { readonly every: Duration };

/** A rule as the database keeps it: `parseRule(expression, timeZone, …)` gives the same rule again. */
export interface StoredRule {
  /** The cron text that the user gave, or `@every 15s`. */
  readonly expression: string;
  readonly timeZone: string;
}

/**
 * When a schedule is due: a fixed set of instants, of which `next` finds one after the other. Pure: it knows no clock, and
 * two nodes with the same time zone data always agree.
 */
export interface RecurrenceRule extends StoredRule {
  /** The interval in milliseconds; undefined of cron texts. */
  readonly everyMs: number | undefined;
  /**
   * The first occurrence strictly after `after`, whole seconds for cron texts, milliseconds for intervals; undefined: none
   * until the year 9999. Called with its own results it skips none and repeats none.
   *
   * @param anchor - matters to intervals only: they occur at `anchor + k * every`, `k` from 1.
   * @throws RangeError - a date is invalid.
   */
  next(after: Date, anchor: Date): Date | undefined;
}

export interface ParseRuleOptions {
  /** What `H` is drawn from: the schedule's id, so that all nodes draw the same. */
  readonly hashSeed: string;
  /** Who is named in errors: class and method. @defaultValue the hash seed */
  readonly owner?: string;
}

/**
 * Reads a rule, and refuses it when it is wrong or can never occur.
 *
 * @throws InvalidRecurrenceError - the expression or the interval.
 * @throws InvalidTimeZoneError - the zone; intervals have one too, though it changes nothing of them.
 */
export function parseRule(source: RuleSource, timeZone: string, options: ParseRuleOptions): RecurrenceRule {
  const owner = options.owner ?? options.hashSeed;
  const every = readEvery(source, owner);
  const zone = zoneName(timeZone, owner);
  if (every !== undefined) return new IntervalRule(every, zone);
  const text = (source as string).trim();
  if (text === '') {
    const problem = 'is empty; give a cron text such as "0 6 * * *", or { every: "15s" }';
    throw new InvalidRecurrenceError(owner, source, problem);
  }
  return new CronRule(text, zone, wallPattern(text, options.hashSeed, owner));
}

/**
 * A cron text in a time zone. What the wall clock cannot say when it is changed, this class says:
 *
 * **Fixed hours** (the hour field leaves an hour out): each wall time is one instant, the first at which the clocks show it. One
 * that they jump over runs at the first instant after the gap: 02:30 in New York on 2026-03-08 at 03:00. Several in one gap,
 * and one that matches there anyway, are one run. One that they show twice runs the first time.
 *
 * **Every hour** (`*`, `0-23`): the pattern runs on real time, at each instant whose wall clock matches, in both passes of a repeated hour:
 * `*` + `/15 * * * *` is due every 15 real minutes on all days, `30 * * * *` every real hour. A wall time in a gap is made up,
 * once, at the first instant after it, unless the pattern runs anyway at the very moment at which it would have been due by the
 * old offset. So a gap of whole hours makes up nothing (what was due at 02:30 runs as 03:30), except where the day field
 * forbids the day after the gap: the date of the missing wall time itself counts.
 *
 * Lord Howe Island moves by half an hour. In spring 02:00 to 02:30 are missing: `0 * * * *` runs at 01:00, at the end of the gap (02:30
 * on the wall, an hour later) and at 03:00; `15 * * * *` at 01:15, 02:30 and 03:15; what repeats each half hour or oftener (`15,45`,
 * `*` + `/10`) keeps its real interval and makes up nothing. In autumn 01:30 to 02:00 come twice, and both times count: a pattern that
 * repeats each half hour or oftener keeps its real interval; `45 * * * *` runs twice at 01:45, half an hour apart; `0 * * * *`
 * runs at 01:00 and at 02:00, an hour and a half apart.
 *
 * It must never look at the hour of a run that is over: what is next follows from the instant alone.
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
    const second = Math.floor(millisecondsOf(after, 'the date to go on after') / 1_000);
    // Made here, not with the rule: a formatter costs memory, and most of 100 000 schedules rest.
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
      if (at === span.start && this.makesUp(span)) return at;
      const wall = this.pattern.from(at + span.offset);
      if (wall === undefined) return undefined;
      if (wall - span.offset < span.end) return wall - span.offset;
      span = zone.spanAt(span.end);
    }
  }

  /** Whether a wall time in the gap at the start of the span would otherwise be lost. */
  private makesUp({ start, offset, before }: ZoneSpan): boolean {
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
 * An interval in real time: `anchor + k * every`. No clock change moves it; the zone is only kept. It must never count from
 * the last run: a late run would push all later ones.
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
    const start = millisecondsOf(anchor, 'the anchor of an interval');
    const passed = Math.floor((millisecondsOf(after, 'the date to go on after') - start) / this.everyMs);
    const due = start + Math.max(1, passed + 1) * this.everyMs;
    return due <= LAST_SECOND * 1_000 ? new Date(due) : undefined;
  }
}

/** Below it a loop in the handler is the better tool: each occurrence is a stored job. */
const MIN_EVERY_MS = 1_000;
/** Ten years of 365 days. */
const MAX_EVERY_MS = 10 * 365 * 86_400_000;

const ALLOWED = 'an interval is a duration from 1s to 3650d: "15s", "90m", or milliseconds';

/**
 * The milliseconds of `{ every: … }` or of `'@every …'`; undefined when the source is another text.
 *
 * @throws InvalidRecurrenceError - it is neither a text nor an interval, or an interval out of bounds.
 */
function readEvery(source: unknown, owner: string): number | undefined {
  if (typeof source === 'string') {
    const text = /^@every(?:\s+(.*))?$/is.exec(source.trim());
    return text ? checked(text[1], source, owner) : undefined;
  }
  if (typeof source !== 'object' || source === null || !Object.hasOwn(source, 'every')) {
    throw new InvalidRecurrenceError(
      owner,
      source,
      'is no schedule; allowed: a cron text, or { every: "15s" }',
    );
  }
  const strange = Object.keys(source).find((key) => key !== 'every');
  if (strange !== undefined) {
    throw new InvalidRecurrenceError(
      owner,
      source,
      `has ${JSON.stringify(strange)} beside "every"; an interval is { every: "15s" } and nothing else`,
    );
  }
  return checked((source as { every?: unknown }).every, source, owner);
}

function checked(every: unknown, source: unknown, owner: string): number {
  const ms = durationMs(every);
  if (ms === undefined) throw new InvalidRecurrenceError(owner, source, `is no interval; ${ALLOWED}`);
  if (ms < MIN_EVERY_MS) {
    throw new InvalidRecurrenceError(owner, source, `is too often; ${ALLOWED}`);
  }
  if (ms > MAX_EVERY_MS) throw new InvalidRecurrenceError(owner, source, `is too rare; ${ALLOWED}`);
  return ms;
}

/** The text that is stored: `@every 90m`, in the largest unit that needs no fraction, so that `'60s'` and `'1m'` are one. */
export function everyText(ms: number): string {
  const [unit, size] = TIME_UNITS.find((each) => ms % each[1] === 0) ?? ['ms', 1];
  return `@every ${ms / size}${unit}`;
}

/** Rules are small, and what is parsed again when it is due costs microseconds. */
const MOST_CACHED = 5_000;

/**
 * The rules of the schedules that were looked at last, parsed. Schedules that say the same share one, unless a part of it is
 * drawn from their ids.
 */
export class RuleCache {
  /** The one that was used last is the last. */
  readonly #rules = new Map<string, RecurrenceRule>();

  /** @throws InvalidRecurrenceError, InvalidTimeZoneError - what is stored is no rule (any more). */
  of({ id, expression, timeZone }: Pick<ScheduleSpec, 'id' | 'expression' | 'timeZone'>): RecurrenceRule {
    // `H` in a cron text is drawn from the id. A name may have one too, as THU does.
    const isDrawn = !expression.startsWith('@') && /h/i.test(expression);
    const key = jsonText([expression, timeZone, ...(isDrawn ? [id] : [])]);
    const rule = this.#rules.get(key) ?? parseRule(expression, timeZone, { hashSeed: id });
    this.#rules.delete(key);
    this.#rules.set(key, rule);
    if (this.#rules.size > MOST_CACHED) this.#rules.delete(this.#rules.keys().next().value as string);
    return rule;
  }

  /**
   * When a stored schedule is due next. Its stored time need not be one of the rule's: the zone may have other rules by now, or an
   * older version has read the text in another way.
   *
   * @throws as {@link RuleCache.of}.
   */
  dueAt(schedule: ScheduleSpec & { readonly anchor: Date }, stored: Date): Date | undefined {
    return this.of(schedule).next(new Date(stored.getTime() - 1), schedule.anchor);
  }

  get size(): number {
    return this.#rules.size;
  }
}

/**
 * Finds the wall times that match a cron expression. A wall time is the time that local clocks show, in seconds since
 * 1970-01-01. `CronRule` uses this. This file must not know about time zones or clock changes.
 */
import { calendarDay, dayNumber, LAST_SECOND, monthLength, weekdayOf } from './calendar.js';

/** The values that each field of a cron expression allows. */
export interface WallFields {
  readonly seconds: readonly number[];
  readonly minutes: readonly number[];
  readonly hours: readonly number[];
  readonly months: readonly number[];
  readonly daysOfMonth: readonly number[];
  /** True if the last day of the month also matches (`L`). */
  readonly lastDayOfMonth: boolean;
  /** The allowed weekdays, from 0 (Sunday) to 6. */
  readonly weekdays: readonly number[];
  /** Limits `weekdays` to their nth occurrence in the month, such as 2 for `1#2`. 0 means every occurrence. */
  readonly nthWeekday: number;
  /** The weekdays that match only on their last occurrence in the month, such as 5 for `5L`. */
  readonly lastWeekdays: readonly number[];
  /**
   * True if the day-of-month field allows every day, however that is written. Only the weekday field then decides which
   * days match. Likewise, with `anyWeekday`, only the day-of-month field decides. If both fields are restricted, a day
   * matches if either field allows it.
   */
  readonly anyDayOfMonth: boolean;
  readonly anyWeekday: boolean;
}

const DAY = 86_400;
const LAST_DAY = Math.floor(LAST_SECOND / DAY);

/**
 * The wall times that match a cron expression, on a calendar without time zones. Lookup tables lead directly from one
 * match to the next. This must be fast, because missed occurrences are counted one at a time. `CronRule` decides what
 * happens to wall times that a clock change skips or repeats.
 */
export class WallPattern {
  /**
   * True if the hour field allows every hour. Such a pattern keeps its real interval when daylight saving time starts
   * or ends (see `CronRule`).
   */
  readonly everyHour: boolean;
  private readonly nextSecond: Int8Array;
  private readonly nextMinute: Int8Array;
  private readonly nextHour: Int8Array;
  private readonly months: ReadonlySet<number>;
  private readonly daysOfMonth: ReadonlySet<number>;
  private readonly weekdays: ReadonlySet<number>;
  private readonly lastWeekdays: ReadonlySet<number>;
  /**
   * The most recent day that matched, as a number of days since 1970. It is cached because a pattern with many times
   * per day checks the same day repeatedly.
   */
  private matchedDay = Number.NaN;

  constructor(private readonly fields: WallFields) {
    this.nextSecond = buildNextTable(fields.seconds, 60);
    this.nextMinute = buildNextTable(fields.minutes, 60);
    this.nextHour = buildNextTable(fields.hours, 24);
    this.months = new Set(fields.months);
    this.daysOfMonth = new Set(fields.daysOfMonth);
    this.weekdays = new Set(fields.weekdays);
    this.lastWeekdays = new Set(fields.lastWeekdays);
    this.everyHour = new Set(fields.hours).size === 24;
  }

  matches(wall: number): boolean {
    return this.from(wall) === wall;
  }

  /** Returns the first matching wall time at or after `wall`, or `undefined` if there is none until the year 9999. */
  from(wall: number): number | undefined {
    const day = Math.floor(wall / DAY);
    if (day === this.matchedDay || this.allows(day)) {
      this.matchedDay = day;
      const time = this.timeFrom(wall - day * DAY);
      if (time !== undefined) return day * DAY + time;
    }
    const later = this.dayFrom(day + 1);
    return later === undefined ? undefined : later * DAY + (this.timeFrom(0) ?? 0);
  }

  /**
   * Returns the first matching time of day at or after `second`, or `undefined` if there is none. Both are seconds
   * since midnight.
   */
  private timeFrom(second: number): number | undefined {
    const hour = Math.floor(second / 3_600);
    const minute = Math.floor((second % 3_600) / 60);
    const [allowedHour, firstMinute] = [this.nextHour[hour] ?? -1, this.nextMinute[0] ?? 0];
    if (allowedHour < 0) return undefined;
    const firstSecond = this.nextSecond[0] ?? 0;
    if (allowedHour > hour) return allowedHour * 3_600 + firstMinute * 60 + firstSecond;
    const allowedMinute = this.nextMinute[minute] ?? -1;
    if (allowedMinute === minute) {
      const allowedSecond = this.nextSecond[second % 60] ?? -1;
      if (allowedSecond >= 0) return hour * 3_600 + minute * 60 + allowedSecond;
    }
    const laterMinute = allowedMinute > minute ? allowedMinute : (this.nextMinute[minute + 1] ?? -1);
    if (laterMinute >= 0) return hour * 3_600 + laterMinute * 60 + firstSecond;
    const laterHour = this.nextHour[hour + 1] ?? -1;
    return laterHour < 0 ? undefined : laterHour * 3_600 + firstMinute * 60 + firstSecond;
  }

  private dayFrom(first: number): number | undefined {
    let { year, month, day } = calendarDay(first);
    for (let number = first; number <= LAST_DAY; number = dayNumber(year, month, 1)) {
      if (this.months.has(month)) {
        const length = monthLength(year, month);
        for (; day <= length; day += 1, number += 1) {
          if (this.allowsDay(number, day, length)) return number <= LAST_DAY ? number : undefined;
        }
      }
      day = 1;
      month = (month % 12) + 1;
      if (month === 1) year += 1;
    }
    return undefined;
  }

  private allows(number: number): boolean {
    const { year, month, day } = calendarDay(number);
    return (
      number <= LAST_DAY && this.months.has(month) && this.allowsDay(number, day, monthLength(year, month))
    );
  }

  private allowsDay(number: number, day: number, length: number): boolean {
    const { anyDayOfMonth, anyWeekday } = this.fields;
    if (anyWeekday) return anyDayOfMonth || this.allowsDate(day, length);
    const allowsWeekday = this.allowsWeekday(weekdayOf(number), day, length);
    return anyDayOfMonth ? allowsWeekday : allowsWeekday || this.allowsDate(day, length);
  }

  private allowsDate(day: number, length: number): boolean {
    return this.daysOfMonth.has(day) || (this.fields.lastDayOfMonth && day === length);
  }

  private allowsWeekday(weekday: number, day: number, length: number): boolean {
    const { nthWeekday } = this.fields;
    if (this.weekdays.has(weekday) && (nthWeekday === 0 || Math.ceil(day / 7) === nthWeekday)) return true;
    return day > length - 7 && this.lastWeekdays.has(weekday);
  }
}

/**
 * Builds a lookup table that maps each value from 0 to `size` to the first allowed value at or above it, or to -1 if
 * there is none.
 */
function buildNextTable(allowed: readonly number[], size: number): Int8Array {
  const next = new Int8Array(size + 1).fill(-1);
  const set = new Set(allowed);
  for (let value = size - 1; value >= 0; value -= 1) {
    next[value] = set.has(value) ? value : (next[value + 1] ?? -1);
  }
  return next;
}

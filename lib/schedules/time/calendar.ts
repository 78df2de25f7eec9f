/**
 * Gregorian calendar arithmetic for the recurrence rules, without time zones. A day number counts the days since
 * 1970-01-01.
 */

/*
 * These functions avoid `Date`, because finding the next match of a cron expression can call them thousands of times,
 * and `Date` would allocate an object for each call. `Date` also treats the years 0 to 99 as 1900 to 1999.
 */

export interface CalendarDay {
  readonly year: number;
  /** The month, from 1 to 12. */
  readonly month: number;
  readonly day: number;
}

/** The number of days in 400 years, after which the Gregorian calendar repeats. */
const CYCLE = 146_097;
/** The number of days from 0000-03-01 to 1970-01-01. The calculations use years that start in March. */
const EPOCH = 719_468;

/**
 * Converts a day number to a date. Years are counted from March internally, so that the leap day is the last day of a
 * year.
 */
export function calendarDay(number: number): CalendarDay {
  const shifted = number + EPOCH;
  const cycle = Math.floor(shifted / CYCLE);
  const inCycle = shifted - cycle * CYCLE;
  const leapDays =
    Math.floor(inCycle / 1_460) - Math.floor(inCycle / 36_524) + Math.floor(inCycle / (CYCLE - 1));
  const yearInCycle = Math.floor((inCycle - leapDays) / 365);
  const inYear = inCycle - (365 * yearInCycle + Math.floor(yearInCycle / 4) - Math.floor(yearInCycle / 100));
  const fromMarch = Math.floor((5 * inYear + 2) / 153);
  const month = fromMarch < 10 ? fromMarch + 3 : fromMarch - 9;
  return {
    year: yearInCycle + cycle * 400 + (month <= 2 ? 1 : 0),
    month,
    day: inYear - Math.floor((153 * fromMarch + 2) / 5) + 1,
  };
}

/** Converts a date to the number of days since 1970-01-01. */
export function dayNumber(year: number, month: number, day: number): number {
  const marchYear = month <= 2 ? year - 1 : year;
  const cycle = Math.floor(marchYear / 400);
  const yearInCycle = marchYear - cycle * 400;
  const inYear = Math.floor((153 * (month > 2 ? month - 3 : month + 9) + 2) / 5) + day - 1;
  const inCycle = yearInCycle * 365 + Math.floor(yearInCycle / 4) - Math.floor(yearInCycle / 100) + inYear;
  return cycle * CYCLE + inCycle - EPOCH;
}

/** Returns the weekday of a day number, from 0 to 6. As in cron, 0 is Sunday. */
export function weekdayOf(number: number): number {
  return (((number + 4) % 7) + 7) % 7;
}

export function monthLength(year: number, month: number): number {
  if (month === 2) return year % 4 === 0 && (year % 100 !== 0 || year % 400 === 0) ? 29 : 28;
  return month === 4 || month === 6 || month === 9 || month === 11 ? 30 : 31;
}

/**
 * The latest time at which a schedule can be due: 9999-12-31T23:59:59Z, in Unix seconds. Programs disagree on how to
 * format later years.
 */
export const LAST_SECOND = 253_402_300_799;

/**
 * Returns the timestamp of a date in milliseconds. `what` names the date in the error message.
 *
 * @throws RangeError if the date is invalid, because a search that starts from NaN would never end.
 */
export function millisecondsOf(date: Date, what: string): number {
  const ms = date.getTime();
  if (Number.isNaN(ms)) throw new RangeError(`${what} is an invalid date.`);
  return ms;
}

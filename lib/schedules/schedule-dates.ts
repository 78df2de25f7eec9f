/**
 * Reads the options `from` and `until` of a schedule, and converts them to instants. A date without a UTC offset is a
 * local time in the schedule's time zone. The time zone of the process must never matter, because nodes could then
 * disagree.
 */
import type { ScheduleDates } from '../jobs/definition/recurrence.js';
import { requireMeantDate } from '../jobs/rules/job-rules.js';
import { accept, type Input, type InputRefusal, isDate } from '../support/input/reader.js';
import { dayNumber, LAST_SECOND, monthLength } from './time/calendar.js';
import { TimeZone } from './time/time-zone.js';

/** A validated `from` or `until`, before the schedule's time zone is known. */
export interface GivenDate {
  /** The value for error messages. */
  readonly text: string;
  /** Milliseconds since 1970. Unless `kind` is `instant`, they count the time that local clocks show. */
  readonly ms: number;
  readonly kind: 'instant' | 'local-time' | 'local-day';
}

/** The options `from` and `until`. In an update, `null` removes a date. */
export interface GivenDates {
  readonly from?: GivenDate | null | undefined;
  readonly until?: GivenDate | null | undefined;
}

const DAY_MS = 86_400_000;
const LAST_MS = LAST_SECOND * 1_000 + 999;

const ISO_DATE =
  /^(\d{4})-(\d\d)-(\d\d)(?:[T ](\d\d):(\d\d)(?::(\d\d)(?:[.,](\d+))?)? ?(Z|UTC|([+-])(\d\d)(?::?(\d\d))?)?)?$/i;

const ALLOWED =
  'a Date or an ISO 8601 date between the years 1970 and 9999, such as "2027-03-31", "2027-03-31T18:00" or ' +
  '"2027-03-31T18:00:00Z"';

export function readScheduleDate(input: Input): GivenDate {
  const { value } = input;
  if (!isDate(value)) return (typeof value === 'string' && parseDate(value)) || input.refuse(ALLOWED);
  const date = requireMeantDate(input, accept.dateUntil(LAST_MS, ALLOWED)(input));
  return { text: date.toISOString(), ms: date.getTime(), kind: 'instant' };
}

/** Returns undefined for an invalid date. `Date.parse` would accept February 30, and many ambiguous formats. */
export function parseDate(text: string): GivenDate | undefined {
  const match = ISO_DATE.exec(text.trim());
  if (!match) return undefined;
  const [year = 0, month = 0, day = 0, hour = 0, minute = 0, second = 0] = numbersOf(match.slice(1, 7));
  const [fraction = '', zone, sign] = match.slice(7);
  const [offsetHours = 0, offsetMinutes = 0] = numbersOf(match.slice(10));
  const isDay = year >= 1970 && month >= 1 && month <= 12 && day >= 1 && day <= monthLength(year, month);
  if (!isDay || Math.max(hour, offsetHours) > 23 || Math.max(minute, second, offsetMinutes) > 59)
    return undefined;
  const offset = (sign === '-' ? -1 : 1) * (offsetHours * 60 + offsetMinutes);
  const seconds = (hour * 60 + minute - offset) * 60 + second;
  const ms =
    dayNumber(year, month, day) * DAY_MS + seconds * 1_000 + Number(fraction.padEnd(3, '0').slice(0, 3));
  return { text, ms, kind: zone ? 'instant' : match[4] ? 'local-time' : 'local-day' };
}

function numbersOf(groups: readonly (string | undefined)[]): number[] {
  return groups.map((digits) => Number(digits ?? 0));
}

/**
 * Returns the first and the last instant at which a schedule may be due. A day without a time counts as a whole, so
 * `from` is its first millisecond and `until` is its last.
 *
 * @param current - In an update, the dates that stay unless `given` replaces or removes them.
 * @throws The error of `refusal` if the range would end before it starts.
 */
export function resolveDates(
  given: GivenDates,
  timeZone: string,
  refusal: InputRefusal,
  current: ScheduleDates = {},
): ScheduleDates {
  const resolve = (edge: keyof ScheduleDates): Date | undefined => {
    const date = given[edge];
    if (!date) return date === null ? undefined : current[edge];
    const isEndOfDay = edge === 'until' && date.kind === 'local-day';
    const ms = isEndOfDay ? instantMs(date, timeZone, DAY_MS) - 1 : instantMs(date, timeZone);
    return new Date(Math.min(ms, LAST_MS));
  };
  const [from, until] = [resolve('from'), resolve('until')];
  if (!from || !until || from <= until) return { from, until };
  throw given.until
    ? refusal('until', given.until.text, `cannot be earlier than from, which is ${from.toISOString()}.`)
    : refusal('from', given.from?.text, `cannot be later than until, which is ${until.toISOString()}.`);
}

/** A local time that the clocks skip or repeat gets the same instant as in a cron expression. */
function instantMs({ ms, kind }: GivenDate, timeZone: string, laterMs = 0): number {
  if (kind === 'instant') return ms;
  const second = Math.floor((ms + laterMs) / 1_000);
  return TimeZone.named(timeZone).firstReaching(second) * 1_000 + (ms % 1_000);
}

/**
 * Converts between the browser's time zone, which the page uses, and UTC, which the API uses. The API treats a time
 * without a zone as UTC, so times that the user types get an offset here. UTC times in the server's messages are
 * converted to local time.
 */

export const TIME_ZONE = new Intl.DateTimeFormat().resolvedOptions().timeZone;

const TIME_FILTER = /(?:From|Until)$/;
const WITHOUT_ZONE = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d(?::\d\d(?:\.\d+)?)?))?$/i;
/**
 * Matches a time in a server message. Quoted strings are matched only to skip them, because a name or an error may
 * contain a time too.
 */
const IN_SENTENCE = /"(?:[^"\\]|\\.)*"|\b(from|until|at|before) (\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z)/g;

const WITH_ZONE = new Intl.DateTimeFormat(undefined, {
  dateStyle: 'medium',
  timeStyle: 'long',
  hourCycle: 'h23',
});

/**
 * Adds the local UTC offset to each time in the filter that has no zone. A link with the filter then selects the same
 * jobs in every time zone.
 */
export function withOffsets(filter: Readonly<Record<string, string>>): Record<string, string> {
  return Object.fromEntries(
    Object.entries(filter).map(([key, value]) => [key, TIME_FILTER.test(key) ? withOffset(value) : value]),
  );
}

/** Converts the UTC times in a server message to the browser's time zone. */
export function inLocalTime(sentence: string): string {
  return sentence.replace(IN_SENTENCE, (whole, word?: string, time?: string) =>
    time ? `${word ?? ''} ${localTime(time)}` : whole,
  );
}

/** Formats a time in the browser's time zone. A text that is not a time stays as it is. */
export function localTime(time: string): string {
  const ms = Date.parse(time);
  return Number.isNaN(ms) ? time : WITH_ZONE.format(ms);
}

/**
 * Appends the local UTC offset to a typed time. The typed digits are kept, so that the server still rejects a date such
 * as 30 February.
 */
function withOffset(typed: string): string {
  const [, day, time = '00:00'] = WITHOUT_ZONE.exec(typed.trim()) ?? [];
  if (day === undefined) return typed;
  const local = `${day}T${time}`;
  // Use the offset of the typed date, which can differ from today's offset because of daylight saving time.
  const minutes = Math.round((Date.parse(`${local}Z`) - Date.parse(local)) / 60_000);
  if (Number.isNaN(minutes)) return typed;
  const hoursAndMinutes = new Date(Math.abs(minutes) * 60_000).toISOString().slice(11, 16);
  return `${local}${minutes < 0 ? '-' : '+'}${hoursAndMinutes}`;
}

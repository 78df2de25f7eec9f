/**
 * Parses a job filter that a person typed, as command-line flags or as the dashboard's query string.
 * An empty value is rejected, because ignoring it would make the filter match more jobs than intended.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { defined } from '../../support/collections/defined.js';
import { splitList } from '../../support/input/list-text.js';
import { accept, type Input, type InputRule, readInput } from '../../support/input/reader.js';
import { durationMs } from '../../support/input/values.js';
import type { JobFilter, TimeWindow } from '../../jobs/job-filter.js';
import { LIVE_STATUSES, TERMINAL_STATUSES } from '../../jobs/job-status.js';
import { JOB_PRIORITIES } from '../../jobs/definition/priority.js';
import { readBatchId, readFilter } from '../../client/job-arguments.js';
import { wallClockMs } from '../../support/timing/clock.js';

const SYNONYMS = new Map([
  ['cancelled', 'canceled'],
  ['dead', 'failed'],
  ['completed', 'succeeded'],
]);

export const readPriority = wordOf(JOB_PRIORITIES);

const rulesAt = (nowMs: number) => ({
  id: listOf(readTyped, splitWords),
  status: listOf(wordOf([...LIVE_STATUSES, ...TERMINAL_STATUSES]), splitWords),
  started: only(false),
  held: only(true),
  heldAt: single(readExact),
  name: listOf(readExact),
  // On the command line, `--version` prints the version of Ratchet.
  payloadVersion: single((input) =>
    /^\d+$/.test(readTyped(input)) ? Number(input.value) : input.refuse('a whole number'),
  ),
  lane: listOf(readExact),
  node: listOf(readExact),
  priority: listOf(readPriority, splitWords),
  tenant: single(readExact),
  tag: listOf(readExact),
  businessKey: accept.oneOrMore(readExact),
  // The filter for a limit's name is called `under`, because `limit` already means the page size in flags and query
  // strings.
  under: single(readExact),
  limitKey: (input: Input) =>
    input.beside('under') === undefined
      ? input.refuse('must be combined with "under", which names the limit that the key belongs to.')
      : single(readExact)(input),
  parentId: single(readTyped),
  batch: single((input) => readBatchId(input.with(readTyped(input)))),
  errorGroup: single((input) => readTyped(input).toLowerCase()),
  createdFrom: single(timeAt(nowMs)),
  createdUntil: single(timeAt(nowMs)),
  scheduledFrom: single(timeAt(nowMs)),
  scheduledUntil: single(timeAt(nowMs)),
  endedFrom: single(timeAt(nowMs)),
  endedUntil: single(timeAt(nowMs)),
});

export type FilterKey = keyof ReturnType<typeof rulesAt>;

/**
 * Converts a filter that a person entered as text to a `JobFilter`.
 *
 * @param given - An object with a string, or an array of strings, for any `FilterKey`.
 * @param nowMs - The time from which a relative time such as `2h` counts back.
 * @throws `INVALID_JOB_FILTER`
 */
export function readFilterText(given: unknown, nowMs = wallClockMs()): JobFilter {
  const {
    under,
    batch,
    payloadVersion,
    createdFrom,
    createdUntil,
    scheduledFrom,
    scheduledUntil,
    endedFrom,
    endedUntil,
    ...unchanged
  } = readInput(
    given,
    'filter',
    (...fault) => ratchetError('INVALID_JOB_FILTER', 'filter', ...fault),
    (input) => input.fields(rulesAt(nowMs), { refuseUndefined: 'all keys' }),
  );
  const filter = defined({
    limit: under,
    batchId: batch,
    version: payloadVersion,
    ...unchanged,
    created: windowOf(createdFrom, createdUntil),
    scheduled: windowOf(scheduledFrom, scheduledUntil),
    ended: windowOf(endedFrom, endedUntil),
  });
  readFilter('filter', filter);
  return filter;
}

function windowOf(from: Date | undefined, until: Date | undefined): TimeWindow | undefined {
  return from || until ? defined({ from, until }) : undefined;
}

function readTyped(input: Input): string {
  return (
    (typeof input.value === 'string' && input.value.trim()) || input.refuse('a string that is not blank')
  );
}

/** Reads a string without trimming it, because the keys "A-17" and "A-17 " belong to different jobs. */
function readExact(input: Input): string {
  return (typeof input.value === 'string' && input.value) || input.refuse('a non-empty string');
}

function splitWords(text: string): string[] {
  return text.trim().split(/[\s,]+/);
}

function wordOf<const T extends string>(words: readonly T[]): InputRule<T> {
  return (input) => {
    const word = readTyped(input).toLowerCase();
    return accept.oneOf(words)(input.with(SYNONYMS.get(word) ?? word));
  };
}

/** Accepts a list that is given as a repeated flag or parameter, or as several items in one string. */
function listOf<T>(rule: InputRule<T>, split = splitList): InputRule<readonly T[]> {
  const readItems = (input: Input): T[] => split(readExact(input)).map((item) => rule(input.with(item)));
  return (input) => accept.oneOrMore(readItems)(input).flat();
}

function only<const T extends boolean>(value: T): InputRule<T> {
  return single((input) =>
    input.value === value || readTyped(input).toLowerCase() === `${value}` ? value : input.refuse(`${value}`),
  );
}

function single<T>(rule: InputRule<T>): InputRule<T> {
  return (input) => {
    const [first, second] = accept.oneOrMore(rule)(input);
    return first !== undefined && second === undefined ? first : input.refuse('a single value');
  };
}

/** A space is accepted as the sign of a UTC offset, because a query string decodes `+` as a space. */
const TIME =
  /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d(?::\d\d(?:\.\d+)?)?) ?(?:Z|UTC|([ +-]\d\d)(?::?(\d\d))?)?)?$/i;

/**
 * Reads a time in ISO 8601 or in the format of psql. A time without an offset is UTC. Relative times such as `2h`,
 * `2 hours ago` and `-2h` count back from `nowMs`.
 */
export function timeAt(nowMs: number, allowed?: string): InputRule<Date> {
  return (input) => {
    const text = readTyped(input);
    const agoMs = durationMs(text.replace(text.startsWith('-') ? /^-/ : /ago$/i, ''));
    // A bare `0` is rejected, because it could mean now or 1970, and a bulk action must not guess.
    if (agoMs !== undefined && text !== '0') return new Date(Math.max(0, nowMs - agoMs));
    const [, day = '', time = '00:00', hours = '+00', minutes = '00'] = TIME.exec(text) ?? [];
    const date = new Date(`${day}T${time}${hours.replace(' ', '+')}:${minutes}`);
    // Check that parsing did not change the day, because JavaScript silently turns 30 February into a day in March.
    const isReal = day !== '' && date.getTime() >= 0 && new Date(day).toISOString().startsWith(day);
    return isReal
      ? date
      : input.refuse(
          allowed ??
            'a time such as 2026-11-30 or 2026-11-30T14:00+01:00, or a duration before now such as 30m, 2h or 7d',
        );
  };
}

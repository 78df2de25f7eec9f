/**
 * Iterates over the times at which a schedule is due (its occurrences). The schedule runners use this to count past
 * occurrences, and `RecurringScheduler.preview` to list future ones. Counting many occurrences must not block the event
 * loop.
 */

import { setImmediate } from 'node:timers';
import { abortReason, isAborted } from '../../support/input/values.js';
import { realTime } from '../../support/timing/clock.js';
import { millisecondsOf } from './calendar.js';
import type { RecurrenceRule } from './recurrence-rule.js';

export interface Occurrences {
  readonly count: number;
  /** The newest of the counted occurrences, sorted oldest first. */
  readonly newest: Date[];
  /** The first occurrence after the counted ones, or `undefined` if there are no more occurrences. */
  readonly next: Date | undefined;
}

/**
 * How long the loop that counts a schedule's due times runs before it yields. The event loop may be blocked for at most
 * 10 ms. The rest is a margin, because the last iteration may have to load time zone offsets.
 */
const SLICE_MS = 8;

/**
 * Counts the due times (occurrences) of a schedule from `first` to `until`, inclusive. Returns the count, the last
 * `keep` occurrences, and the next occurrence. The count is exact however long the period is. An interval is counted by
 * arithmetic. A cron expression is counted one occurrence at a time, with regular yields to the event loop.
 *
 * @param first - The first occurrence to count. If it is later than `until`, the count is 0 and `first` is returned as
 * `next`.
 * @param signal - Aborts the count at the next yield. The function then throws the signal's reason.
 */
export async function occurrencesUntil(
  rule: RecurrenceRule,
  first: Date,
  until: Date,
  anchor: Date,
  keep: number,
  signal?: AbortSignal,
): Promise<Occurrences> {
  const limit = Math.min(
    millisecondsOf(until, 'The end of the period to count'),
    rule.until?.getTime() ?? Infinity,
  );
  if (millisecondsOf(first, 'The first occurrence') > limit) return { count: 0, newest: [], next: first };
  if (rule.everyMs !== undefined) return byArithmetic(rule, rule.everyMs, first, limit, anchor, keep);

  let count = 0;
  /** A ring buffer of the newest occurrences, in which each new occurrence overwrites the oldest. */
  const kept: Date[] = [];
  let next: Date | undefined = first;
  while (next !== undefined && next.getTime() <= limit) {
    if (signal && isAborted(signal)) throw abortReason(signal);
    const sliceEnd = realTime.monotonicMs() + SLICE_MS;
    do {
      if (keep > 0) kept[count % keep] = next;
      count += 1;
      next = rule.next(next, anchor);
    } while (next !== undefined && next.getTime() <= limit && realTime.monotonicMs() < sliceEnd);
    if (next !== undefined && next.getTime() <= limit) await new Promise(setImmediate);
  }
  const oldest = count > keep && keep > 0 ? count % keep : 0;
  return { count, newest: [...kept.slice(oldest), ...kept.slice(0, oldest)], next };
}

function byArithmetic(
  rule: RecurrenceRule,
  every: number,
  first: Date,
  limit: number,
  anchor: Date,
  keep: number,
): Occurrences {
  const second = rule.next(first, anchor)?.getTime() ?? Infinity;
  const more = second > limit ? 0 : Math.floor((limit - second) / every) + 1;
  const newest = Array.from(
    { length: Math.min(keep, more) },
    (_, back) => new Date(second + (more - 1 - back) * every),
  );
  if (newest.length < keep) newest.push(first);
  return { count: more + 1, newest: newest.reverse(), next: rule.next(new Date(limit), anchor) };
}

const MAX_PREVIEW = 1_000;

/**
 * Returns the next `count` occurrences after `from`, oldest first. The result is shorter only if the rule has no more
 * occurrences.
 *
 * @throws RangeError if `count` is not an integer from 1 to 1000.
 */
export function preview(
  rule: RecurrenceRule,
  { from, count, anchor }: { readonly from: Date; readonly count: number; readonly anchor: Date },
): Date[] {
  if (!Number.isInteger(count) || count < 1 || count > MAX_PREVIEW) {
    throw new RangeError(`count must be an integer from 1 to ${MAX_PREVIEW}, but it is ${count}.`);
  }
  const dates: Date[] = [];
  let next = rule.next(from, anchor);
  while (next !== undefined && dates.length < count) {
    dates.push(next);
    next = rule.next(next, anchor);
  }
  return dates;
}

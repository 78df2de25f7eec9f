/** Walks a rule: counts the occurrences that have passed, and previews those to come. */

import { performance } from 'node:perf_hooks';
import { setImmediate } from 'node:timers';
import { abortReason, isAborted } from '../../support/input/values.js';
import { millisecondsOf } from './calendar.js';
import type { RecurrenceRule } from './recurrence-rule.js';

export interface Occurrences {
  readonly count: number;
  /** Oldest first. */
  readonly newest: Date[];
  /** The first after them; undefined: none ever. */
  readonly next: Date | undefined;
}

/** Below the 10 ms that the event loop may be held: one step of a rule that learns its zone may take the rest. */
const SLICE_MS = 8;

/**
 * All occurrences from `first` up to and including `until`: how many, the newest `keep` of them, and the one after. Counts
 * an outage of any length exactly: intervals by arithmetic, cron texts one by one, in slices between which the event loop
 * runs.
 *
 * @param first - an occurrence of the rule, counted. When it is later than `until`, it is the next and nothing is counted.
 * @param signal - throws its reason between two slices.
 */
export async function occurrencesUntil(
  rule: RecurrenceRule,
  first: Date,
  until: Date,
  anchor: Date,
  keep: number,
  signal?: AbortSignal,
): Promise<Occurrences> {
  const limit = millisecondsOf(until, 'the end of the outage');
  if (millisecondsOf(first, 'the first occurrence') > limit) return { count: 0, newest: [], next: first };
  if (rule.everyMs !== undefined) return byArithmetic(rule, rule.everyMs, first, limit, anchor, keep);

  let count = 0;
  /** A ring: the oldest is overwritten. */
  const kept: Date[] = [];
  let next: Date | undefined = first;
  while (next !== undefined && next.getTime() <= limit) {
    if (signal && isAborted(signal)) throw abortReason(signal);
    const sliceEnd = performance.now() + SLICE_MS;
    do {
      if (keep > 0) kept[count % keep] = next;
      count += 1;
      next = rule.next(next, anchor);
    } while (next !== undefined && next.getTime() <= limit && performance.now() < sliceEnd);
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
 * The occurrences after a date, oldest first: fewer than `count` only when there are no more.
 *
 * @throws RangeError - `count` is no whole number from 1 to 1000.
 */
export function preview(
  rule: RecurrenceRule,
  { from, count, anchor }: { readonly from: Date; readonly count: number; readonly anchor: Date },
): Date[] {
  if (!Number.isInteger(count) || count < 1 || count > MAX_PREVIEW) {
    throw new RangeError(`count: ${count} is wrong; allowed: a whole number from 1 to ${MAX_PREVIEW}`);
  }
  const dates: Date[] = [];
  let next = rule.next(from, anchor);
  while (next !== undefined && dates.length < count) {
    dates.push(next);
    next = rule.next(next, anchor);
  }
  return dates;
}

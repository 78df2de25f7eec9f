/**
 * Plans the firing of a due schedule: which occurrences run, which are missed, and when the schedule is due next.
 * `DueRound` and the test kit call this. It applies the `misfire`, `overlap` and `jitter` settings, and never queries
 * the database.
 */

import type { Misfire, ScheduleSpec } from '../jobs/definition/recurrence.js';
import { IF_BUSY } from '../store/rules/occurrences.js';
import type { DueSchedule, Firing, MissedRange, PlannedRun } from '../store/schedules/schedule-store.js';
import { newId } from '../support/randomness.js';
import { occurrencesUntil } from './time/occurrences.js';
import type { RuleCache } from './time/recurrence-rule.js';

/**
 * A run of a schedule counts as missed if it is fired more than this long after its due time.
 *
 * If several runs are due within this window, the newest always counts as on time. An older one counts as on time only
 * if this node was already running and the schedule was awake when it became due. In that case the node was merely
 * delayed, for example by a slow database.
 */
export const MISFIRE_AFTER_MS = 10_000;
/**
 * The maximum number of runs of one schedule that fit into `MISFIRE_AFTER_MS`, given that a schedule is due at most
 * once per second.
 */
const MAX_ON_TIME = MISFIRE_AFTER_MS / 1_000 + 1;

/**
 * When a schedule has missed many due times, this many of the newest are stored individually. All older ones are stored
 * as a single range.
 */
const MISSED_ONE_BY_ONE = 50;

/** The due occurrences of one schedule. */
export interface DueTimes {
  /** The oldest due occurrence. */
  readonly first: Date | undefined;
  readonly count: number;
  /** The newest due occurrences, sorted oldest first. {@link occurrencesToKeep} limits their number. */
  readonly newest: readonly Date[];
  /** The first occurrence that is not due yet, or `undefined` if there are no more occurrences. */
  readonly next: Date | undefined;
}

/**
 * Returns how many of a schedule's newest due times must be kept in memory for `planFiring`. The number covers the due
 * times that will run, and the missed ones that are stored individually. One more is needed as the end of the range
 * that stands for all older missed times.
 */
export function occurrencesToKeep(misfire: Misfire): number {
  return maxLateRuns(misfire) + MAX_ON_TIME + MISSED_ONE_BY_ONE + 1;
}

/**
 * Decides which due occurrences of a schedule run, which are missed, and when the schedule is due next. This is a pure
 * function, and `now` is the database's time. Only the store knows whether the schedule has a live job, so each run
 * says in `ifBusy` what to do in that case.
 *
 * The `misfire` setting decides which missed occurrences run:
 * - `skip`: no missed occurrence runs.
 * - `once`: the newest missed occurrence runs, but only if no occurrence is on time.
 * - `catchUp`: the given number of the newest missed occurrences run too, oldest first.
 *
 * Occurrences that are fired together would have run one after another if they had been fired in time. So with
 * `overlap: 'skip'`, they wait for each other instead of being skipped. Catch-up runs also wait for an earlier live
 * job. The `missed` field of the first run says how many missed occurrences were dropped.
 *
 * @param upMs - How long this node has been checking for due schedules.
 */
export function planFiring(
  schedule: DueSchedule,
  { first, count, newest, next }: DueTimes,
  now: Date,
  newJobId: () => string,
  upMs: number,
): Firing {
  const { id, revision, nextAt, misfire, overlap, untold, wokeAt } = schedule;
  const last = newest.at(-1);
  const attendedMs = Math.min(MISFIRE_AFTER_MS, upMs, now.getTime() - (wokeAt?.getTime() ?? -Infinity));
  const onTime = newest.filter((at) => {
    const lateMs = now.getTime() - at.getTime();
    return at === last ? lateMs <= MISFIRE_AFTER_MS : lateMs <= attendedMs;
  });
  const late = newest.slice(0, newest.length - onTime.length);
  const lateRunLimit = misfire === 'once' && onTime.length > 0 ? 0 : maxLateRuns(misfire);
  const lateRuns = lateRunLimit === 0 ? [] : late.slice(-lateRunLimit);
  const dropped = late.slice(0, late.length - lateRuns.length);
  const droppedCount = count - onTime.length - lateRuns.length;
  const catchesUp = typeof misfire === 'object' && lateRuns.length > 0;
  const times = [...lateRuns, ...onTime];
  const together = times.length > 1 ? 'follow' : 'skip';
  const runs = times.map((at, index): PlannedRun => ({
    at,
    jobId: newJobId(),
    delayMs: jitterOf(id, at, maxJitterMs(schedule, at)),
    missed: index === 0 ? untold + droppedCount : 0,
    ifBusy: overlap === 'skip' ? (catchesUp ? 'wait' : together) : IF_BUSY[overlap],
  }));
  return {
    id,
    revision,
    nextAt,
    advanceTo: next,
    runs,
    missed: missedRanges(first, dropped, droppedCount),
  };
}

function maxLateRuns(misfire: Misfire): number {
  if (typeof misfire === 'object') return misfire.catchUp;
  return misfire === 'once' ? 1 : 0;
}

/**
 * Builds the history entries for the due times that a schedule has missed. `count` is their total number, and `dropped`
 * lists the newest of them. The newest times get one entry each, and all older ones share a single entry for their
 * range.
 */
export function missedRanges(
  oldest: Date | undefined,
  dropped: readonly Date[],
  count: number,
): readonly MissedRange[] {
  const single = dropped.slice(-MISSED_ONE_BY_ONE).map((at) => ({ from: at, to: at, count: 1 }));
  const before = count - single.length;
  const end = dropped.at(-1 - MISSED_ONE_BY_ONE);
  return before > 0 && oldest && end ? [{ from: oldest, to: end, count: before }, ...single] : single;
}

/**
 * Prepares the firing of a due schedule in two steps. `count` finds the due occurrences, which can take a long time,
 * and `plan` decides which of them run.
 */
export class FiringPlanner {
  /** @param upMs - Returns how long this node has been checking for due schedules. */
  constructor(
    private readonly rules: RuleCache,
    private readonly upMs: () => number,
  ) {}

  /**
   * Counts the occurrences of the schedule that are due until `now`.
   *
   * @param counted - An earlier result for the same revision and due time. The count then continues from that result.
   * @throws The error of an invalid rule, or the abort reason of `signal`.
   */
  async count(
    schedule: DueSchedule,
    now: Date,
    signal: AbortSignal,
    counted: DueTimes = this.#emptyCount(schedule),
  ): Promise<DueTimes> {
    const { first, count, newest, next } = counted;
    if (!next) return counted;
    const keep = occurrencesToKeep(schedule.misfire);
    const since = await occurrencesUntil(this.rules.of(schedule), next, now, schedule.anchor, keep, signal);
    return {
      first,
      count: count + since.count,
      newest: [...newest, ...since.newest].slice(-keep),
      next: since.next,
    };
  }

  /** @param times - The result of `count` for the same `now`. */
  plan(schedule: DueSchedule, times: DueTimes, now: Date): Firing {
    return planFiring(schedule, times, now, newId, this.upMs());
  }

  #emptyCount(schedule: DueSchedule): DueTimes {
    const first = this.rules.dueAt(schedule, schedule.nextAt);
    return { first, count: 0, newest: [], next: first };
  }
}

/** Returns the longest jitter for an occurrence. Jitter never delays a job beyond the schedule's `until`. */
export function maxJitterMs({ jitterMs, until }: ScheduleSpec, at: Date): number {
  return until ? Math.min(jitterMs, until.getTime() - at.getTime()) : jitterMs;
}

/**
 * Returns the jitter of an occurrence: a delay from 0 to `maxMs`, inclusive. The delay is deterministic, so every node
 * and every attempt computes the same due time for the occurrence.
 *
 * @param salt - The schedule id, plus anything else that should lead to a different delay, such as the node id.
 */
export function jitterOf(salt: string, at: Date, maxMs: number): number {
  if (maxMs <= 0) return 0;
  return Math.floor((hash(`${salt}@${at.getTime()}`) / 2 ** 32) * (maxMs + 1));
}

/**
 * Hashes a string with FNV-1a, followed by the finalizer of MurmurHash3. Without the finalizer, similar times would get
 * similar delays.
 */
function hash(text: string): number {
  let h = 0x811c9dc5;
  for (let index = 0; index < text.length; index += 1) {
    h = Math.imul(h ^ text.charCodeAt(index), 0x01000193);
  }
  h = Math.imul(h ^ (h >>> 16), 0x85ebca6b);
  h = Math.imul(h ^ (h >>> 13), 0xc2b2ae35);
  return (h ^ (h >>> 16)) >>> 0;
}

/** Plans the firing of a due schedule by the rules of misfire, overlap and jitter. It asks no database. */

import { uuidv7 } from 'uuidv7';
import type { Misfire, Overlap } from '../jobs/recurrence.js';
import type { DueSchedule, Firing, MissedRange, PlannedRun } from '../store/schedule-store.js';
import { occurrencesUntil } from './time/occurrences.js';
import type { RuleCache } from './time/recurrence-rule.js';

/**
 * The newest due occurrence is on time when it is seen to within so long of its time, and so are those before it that the node was
 * there for: it waited for a node that was killed, or for the database. All others are missed.
 */
export const MISFIRE_AFTER_MS = 10_000;
/** Schedules are due once a second at most. */
const MOST_ON_TIME = MISFIRE_AFTER_MS / 1_000 + 1;

/** So many of the newest missed occurrences are recorded one by one, and the older ones as one range. */
const MISSED_ONE_BY_ONE = 50;

/** What is due of one schedule. */
export interface DueTimes {
  /** The oldest. */
  readonly first: Date | undefined;
  readonly count: number;
  /** The newest of them, as many as {@link occurrencesToKeep} asks for, oldest first. */
  readonly newest: readonly Date[];
  /** The first that is not due yet; undefined: there is none. */
  readonly next: Date | undefined;
}

/** How many of the newest due occurrences a plan has to see: those that run, those recorded one by one, and the end of the range. */
export function occurrencesToKeep(misfire: Misfire): number {
  return mostLateRuns(misfire) + MOST_ON_TIME + MISSED_ONE_BY_ONE + 1;
}

/**
 * Which of the due occurrences of a schedule run, which are missed, and when it is due next: the rules of misfire, overlap and
 * jitter, all of them. Pure: `now` is the database's, and whether a job of the schedule is live is for the store to see when it
 * fires, so every run says what to do then.
 *
 * - `skip`: no missed one runs.
 * - `once`: one run stands for all: the first on time, else the newest missed.
 * - `catchUp`: the newest so many of the missed run too, oldest first.
 *
 * Occurrences that run together would have run one after the other, had they been fired in time: with `overlap: 'skip'` none of them is
 * skipped because of the one before, they wait for each other. What was caught up on waits for a job that is live, too. The first run is told how many have no run of their own.
 *
 * @param upMs - for how long this node has been there to see what is due.
 */
export function planFiring(
  schedule: DueSchedule,
  { first, count, newest, next }: DueTimes,
  now: Date,
  newJobId: () => string,
  upMs: number,
): Firing {
  const { id, revision, nextAt, misfire, overlap, jitterMs, untold } = schedule;
  const last = newest.at(-1);
  const attendedMs = Math.min(MISFIRE_AFTER_MS, upMs);
  const onTime = newest.filter((at) => {
    const lateMs = now.getTime() - at.getTime();
    return at === last ? lateMs <= MISFIRE_AFTER_MS : lateMs <= attendedMs;
  });
  const late = newest.slice(0, newest.length - onTime.length);
  const standIns = misfire === 'once' && onTime.length > 0 ? 0 : mostLateRuns(misfire);
  const lateRuns = standIns === 0 ? [] : late.slice(-standIns);
  const dropped = late.slice(0, late.length - lateRuns.length);
  const droppedCount = count - onTime.length - lateRuns.length;
  const catchesUp = typeof misfire === 'object' && lateRuns.length > 0;
  const times = [...lateRuns, ...onTime];
  const together = times.length > 1 ? 'follow' : 'skip';
  const runs = times.map((at, index) => ({
    at,
    jobId: newJobId(),
    delayMs: jitterOf(id, at, jitterMs),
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

const IF_BUSY: Readonly<Record<Exclude<Overlap, 'skip'>, PlannedRun['ifBusy']>> = {
  allow: 'run',
  queue: 'wait',
};

function mostLateRuns(misfire: Misfire): number {
  if (typeof misfire === 'object') return misfire.catchUp;
  return misfire === 'once' ? 1 : 0;
}

/** `dropped` are the newest of them. */
function missedRanges(
  oldest: Date | undefined,
  dropped: readonly Date[],
  count: number,
): readonly MissedRange[] {
  const single = dropped.slice(-MISSED_ONE_BY_ONE).map((at) => ({ from: at, to: at, count: 1 }));
  const before = count - single.length;
  const end = dropped.at(-1 - MISSED_ONE_BY_ONE);
  return before > 0 && oldest && end ? [{ from: oldest, to: end, count: before }, ...single] : single;
}

/** Makes the firing of a due schedule, in two steps, since the first may take long: counts what its rule has had, and plans it. */
export class FiringPlanner {
  /** @param upMs - for how long this node has been there to see what is due. */
  constructor(
    private readonly rules: RuleCache,
    private readonly upMs: () => number,
  ) {}

  /**
   * What is due until now.
   *
   * @param counted - an earlier answer for the same revision and time: only what came since then is counted.
   * @throws what is wrong with the rule, and the reason of `signal`.
   */
  async count(
    schedule: DueSchedule,
    now: Date,
    signal: AbortSignal,
    counted: DueTimes = this.#nothing(schedule),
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

  /** @param times - counted until this `now`. */
  plan(schedule: DueSchedule, times: DueTimes, now: Date): Firing {
    return planFiring(schedule, times, now, uuidv7, this.upMs());
  }

  #nothing(schedule: DueSchedule): DueTimes {
    const first = this.rules.dueAt(schedule, schedule.nextAt);
    return { first, count: 0, newest: [], next: first };
  }
}

/**
 * A delay from 0 to `mostMs`, both included, that is always the same for the same occurrence: whoever fires it, and however
 * often, comes to the same due time.
 *
 * @param salt - the schedule, and whatever else shall tell two delays apart.
 */
export function jitterOf(salt: string, at: Date, mostMs: number): number {
  if (mostMs <= 0) return 0;
  return Math.floor((hash(`${salt}@${at.getTime()}`) / 2 ** 32) * (mostMs + 1));
}

/** FNV-1a, and the last steps of MurmurHash3, without which neighbouring times would have neighbouring delays. */
function hash(text: string): number {
  let h = 0x811c9dc5;
  for (let index = 0; index < text.length; index += 1) {
    h = Math.imul(h ^ text.charCodeAt(index), 0x01000193);
  }
  h = Math.imul(h ^ (h >>> 16), 0x85ebca6b);
  h = Math.imul(h ^ (h >>> 13), 0xc2b2ae35);
  return (h ^ (h >>> 16)) >>> 0;
}

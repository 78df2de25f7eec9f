/** Plans the polls of `ResultWaiter`. A single caller must get its result at once, and many callers must share few polls. */

/** The maximum number of ids in one poll. */
export const MAX_IDS_PER_POLL = 5_000;
/** The time between the polls of a round, and between all polls under load. That allows 20 polls per second. */
const FULL_GAP_MS = 50;
/** Each id of a poll, after the first, adds this to the gap before the next poll, up to `FULL_GAP_MS`. */
const GAP_PER_ID_MS = 1;
const GROWTH = 2;
/** Without notifications, only a round finds the end of a job. The result is then late by at most a quarter of the wait. */
const UNNOTIFIED_GROWTH = 1.25;
/** Without notifications, a single wait is polled after 1 ms. Each further wait adds this, up to `FULL_GAP_MS`. */
const GAP_PER_WAIT_MS = 10;
const MAX_INTERVAL_MS = 1_000;
/** The longest poll interval while a job is watched. It is well below the 1 s between two progress reports of a job. */
const MAX_WATCHED_INTERVAL_MS = 250;

/** One database query for the state of awaited jobs. */
export interface Poll {
  readonly ids: readonly string[];
  /**
   * The number of urgent job ids, which come first in `ids`. A job is urgent if a caller has just started to wait for
   * it, or if it was reported as ended.
   */
  readonly urgentCount: number;
  /** True if the store must search all of its jobs, because an earlier, cheaper search did not find these ids. */
  readonly everywhere: boolean;
  /** True for a poll outside the usual schedule, whose caller needs the current counts of every watched batch. */
  readonly isCatchUp?: boolean;
}

/**
 * Decides which awaited ids to poll the database for, and when. This class does no I/O and has no timers.
 *
 * - A round polls every awaited id, in chunks. The interval between rounds grows from 50 ms to 1 s, or to 250 ms while
 *   a job is watched. It resets when a round finds an ended job or a new wait starts. If no node can report an end
 *   to this process, the interval starts shorter and grows more slowly.
 * - Urgent ids are polled first, without waiting for a round. These ids are newly awaited, or their jobs were reported
 *   as ended. Reported ends do not reset the interval, so a node that ends 1000 awaited jobs per second polls mainly
 *   for those jobs.
 * - Missing ids were not found by an earlier poll. A separate poll searches the whole store for them.
 *
 * The gap after a poll grows with its urgent or missing ids. So a few waits are answered at once, and a steady flow of
 * ends is read in batches. While any job is still awaited, a poll is also followed by a pause as long as the poll took.
 */
export class PollPlanner {
  readonly #awaited = new Set<string>();
  readonly #urgent = new Set<string>();
  readonly #missing = new Set<string>();
  /** The awaited ids that have not been polled yet in the current pass over all ids. */
  #round: string[] = [];
  #roundDueMs = 0;
  #intervalMs = FULL_GAP_MS;
  #pauseUntilMs = Number.NEGATIVE_INFINITY;
  /** A poll before this time has only urgent or missing ids. */
  #roundPauseUntilMs = Number.NEGATIVE_INFINITY;
  #pollStartedMs = Number.NEGATIVE_INFINITY;
  #lastEverywhere = false;

  constructor(
    private readonly isWatching: () => boolean,
    private readonly isNotified: () => boolean,
  ) {}

  add(id: string, nowMs: number): void {
    this.#awaited.add(id);
    this.#urgent.add(id);
    this.#resetInterval(nowMs);
  }

  remove(id: string): void {
    this.#awaited.delete(id);
    this.#urgent.delete(id);
    this.#missing.delete(id);
  }

  /** Marks a job id to be polled as soon as possible, ahead of the regular schedule. */
  markUrgent(id: string): void {
    if (this.#awaited.has(id)) this.#urgent.add(id);
  }

  /** Marks an id as missing, so that a later poll searches the whole store for it. */
  markMissing(id: string): void {
    if (this.#awaited.has(id)) this.#missing.add(id);
  }

  /** Returns the milliseconds until the next poll, or `undefined` if no job is awaited. */
  dueInMs(nowMs: number): number | undefined {
    if (this.#awaited.size === 0) return undefined;
    // A timer cannot wait for less than a millisecond.
    const pauseMs = this.#pauseUntilMs - nowMs < 1 ? 0 : this.#pauseUntilMs - nowMs;
    if (this.#urgent.size > 0 || this.#missing.size > 0) return pauseMs;
    const roundMs = Math.max(this.#roundPauseUntilMs, this.#round.length > 0 ? nowMs : this.#roundDueMs);
    return Math.max(pauseMs, roundMs - nowMs);
  }

  /** Returns the poll to send now. */
  next(nowMs: number): Poll {
    this.#pollStartedMs = nowMs;
    // Alternate between polls for ids that were not found earlier (`#missing`) and polls for ids that need a quick
    // reply (`#urgent`), so that neither kind can starve the other.
    const everywhere = this.#missing.size > 0 && (!this.#lastEverywhere || this.#urgent.size === 0);
    this.#lastEverywhere = everywhere;
    if (everywhere) return { ids: take(this.#missing, MAX_IDS_PER_POLL), urgentCount: 0, everywhere };
    const hurried = take(this.#urgent, MAX_IDS_PER_POLL);
    return { ids: this.#fillFromRound(hurried, nowMs), urgentCount: hurried.length, everywhere };
  }

  /**
   * Records that a poll succeeded.
   *
   * @param ended - The ids of the polled jobs that have ended.
   */
  succeeded({ ids, urgentCount: hurried, everywhere }: Poll, ended: readonly string[], nowMs: number): void {
    const urgentIds = new Set(ids.slice(0, hurried));
    if (ended.some((id) => !urgentIds.has(id))) this.#resetInterval(nowMs);
    const count = everywhere ? ids.length : hurried;
    const gapMs = Math.min(FULL_GAP_MS, (count - 1) * GAP_PER_ID_MS);
    const restMs = this.#awaited.size > 0 ? nowMs - this.#pollStartedMs : 0;
    this.#pauseUntilMs = Math.max(this.#pollStartedMs + gapMs, nowMs + restMs);
  }

  /** Records that a poll failed. Its ids are polled again after at least `delayMs`. */
  failed({ ids, everywhere }: Poll, nowMs: number, delayMs: number): void {
    for (const id of ids) {
      if (everywhere) this.markMissing(id);
      else this.markUrgent(id);
    }
    this.#pauseUntilMs = Math.max(this.#pollStartedMs + FULL_GAP_MS, nowMs + delayMs);
  }

  #resetInterval(nowMs: number): void {
    this.#intervalMs = this.#roundGapMs;
    this.#roundDueMs = Math.min(this.#roundDueMs, nowMs + this.#intervalMs);
  }

  /** The shortest time between two polls of rounds. */
  get #roundGapMs(): number {
    const furtherWaits = Math.max(0, this.#awaited.size - 1);
    return this.isNotified() ? FULL_GAP_MS : Math.min(FULL_GAP_MS, 1 + furtherWaits * GAP_PER_WAIT_MS);
  }

  /**
   * Returns the job ids for the next poll. The urgent ids (`hurried`) come first. The remaining space is filled from
   * the regular pass over all awaited ids, and a new pass starts if one is due.
   */
  #fillFromRound(hurried: readonly string[], nowMs: number): string[] {
    const ids = [...hurried];
    if (nowMs < this.#roundPauseUntilMs) return ids;
    if (this.#round.length === 0 && nowMs >= this.#roundDueMs) this.#startRound(nowMs);
    if (this.#round.length > 0) this.#roundPauseUntilMs = nowMs + this.#roundGapMs;
    const known = new Set(hurried);
    while (ids.length < MAX_IDS_PER_POLL) {
      const id = this.#round.pop();
      if (id === undefined) break;
      if (this.#awaited.has(id) && !known.has(id)) ids.push(id);
    }
    return ids;
  }

  #startRound(nowMs: number): void {
    this.#round = [...this.#awaited];
    this.#roundDueMs = nowMs + this.#intervalMs;
    this.#intervalMs = Math.min(
      this.isWatching() ? MAX_WATCHED_INTERVAL_MS : MAX_INTERVAL_MS,
      this.#intervalMs * (this.isNotified() ? GROWTH : UNNOTIFIED_GROWTH),
    );
  }
}

function take(ids: Set<string>, maxCount: number): string[] {
  const taken: string[] = [];
  for (const id of ids) {
    if (taken.length === maxCount) break;
    taken.push(id);
    ids.delete(id);
  }
  return taken;
}

/**
 * Holds the jobs that a bucket has claimed ahead, in claim order, until slots become free. It also decides how many
 * jobs to claim ahead. Each `WorkerBucket` has one buffer. Jobs must wait here only briefly, because a buffered job
 * starts without any request to the database.
 */

import type { ClaimedJob, ClaimRef } from '../../store/queue/exchange.js';
import { Alarm, type Clock } from '../../support/timing/clock.js';

/** The buffer aims to hold as many jobs as were started and finished within the last period of this length. */
const WINDOW_MS = 50;
/** While every claim gets all the jobs that it asks for, the buffer's target size is multiplied by this factor. */
const FULL_CLAIM_FACTOR = 5;
/** With slower handlers, the buffer aims to hold the jobs that start during this many round trips of a claim. */
const ROUND_TRIPS_AHEAD = 4;
/**
 * With slower handlers, the buffer holds only the jobs that start within this time, to keep urgent jobs from waiting.
 */
const MAX_AHEAD_MS = 100;
/** Jobs that take at least this long on average are not claimed ahead. */
const SLOW_JOB_MS = 1_000;
/** Slower jobs are not claimed ahead if a claim takes less than this fraction of a job's average duration. */
const MIN_IDLE_SHARE = 0.005;
/**
 * If a job was due for this long before its claim, there is a backlog. A node with a free slot would have claimed the
 * job sooner.
 */
const BACKLOG_AFTER_MS = 100;
/** To measure the recent throughput, finished executions are counted in intervals of this length. */
const CELL_MS = 10;
/** When a job has waited this long in the buffer, the buffer releases the jobs that it cannot expect to start soon. */
const MAX_WAIT_MS = 500;
/** Stalls can postpone that release only until a job has waited this long. */
const MAX_STALLED_WAIT_MS = 3_000;
/** While jobs are buffered or being claimed, a timer fires at this interval to detect a frozen process. */
const TICK_MS = 50;
/** If the buffer's timer has not fired for this long, the process was frozen. */
const FROZEN_AFTER_MS = 150;
/**
 * When a message says that jobs may have been paused, the buffer checks its jobs against the database. No buffered job
 * starts during that check, so a flood of messages could block the buffer. Above this many messages per second, the
 * checks are therefore `BETWEEN_CHECKS_MS` apart.
 */
const MAX_CHECKS_PER_SECOND = 20;
const BETWEEN_CHECKS_MS = 100;

export interface BufferedJob {
  readonly job: ClaimedJob;
  readonly sinceMs: number;
}

export interface BufferListener {
  /**
   * Called with jobs that were removed from the buffer after waiting too long. The listener must release these jobs.
   */
  readonly onSurplus: (jobs: readonly ClaimedJob[]) => void;
  /** Called when the buffered jobs must be checked against the database before any of them starts. */
  readonly onCheckRequired: () => void;
}

/** The executions that ended in one interval. `fast` counts those that took at most `WINDOW_MS`. */
interface Cell {
  readonly fromMs: number;
  fast: number;
  all: number;
  tookMs: number;
}

/**
 * The buffer follows five rules:
 *
 * - Its target size is the number of jobs that the bucket started and finished in the last 50 ms. That number is zero
 *   with slow handlers, and hundreds with fast handlers. The target is five times larger while claims come back full,
 *   because then there are enough jobs for every node, and larger claims cost less.
 * - With slower handlers, which take from 50 ms to a second, the target is just large enough to fill the slots while
 *   the next claim is in flight. This rule applies only during a backlog, when no other node has a free slot for these
 *   jobs.
 * - If a job has waited for half a second, the handlers may have become slow. The buffer keeps its target size, or the
 *   number of fast jobs that ended in that half second if that number is larger. The other jobs are released.
 * - After the process was frozen, or after a message that something may be paused, the buffer *needs a check*. No
 *   buffered job starts until the claimer has checked the jobs against the database.
 * - A freeze or a slow check is a *stall*. A stall does not show that handlers are slow, so the half second begins again
 *   after it. But a fast job must have ended since the previous stall, because a slow handler can freeze the process too.
 */
export class JobBuffer {
  readonly #alarm: Alarm;
  /** The recent executions, grouped by the time at which they ended, oldest first. */
  readonly #cells: Cell[] = [];
  #waiting: BufferedJob[] = [];
  #lastClaim: 'short' | 'full' | 'cut_off' = 'short';
  /** True from the claim of a job that had to wait for a slot, until a claim finds fewer jobs than it asks for. */
  #hasBacklog = false;
  /** A moving average of the time that a claim takes. */
  #roundTripMs = 0;
  /**
   * The maximum number of jobs to claim in advance. A claim can return fewer jobs than it has locked, for example if
   * the payloads are large. To avoid such wasted locks, the next claim asks for only about twice as many jobs as were
   * returned.
   */
  #maxClaimAhead = Infinity;
  #expecting = false;
  #tickMs = 0;
  #trust: 'trusted' | 'needs_check' | 'checking' = 'trusted';
  #checkedMs = -Infinity;
  /** The time from which a freeze or a check has kept the buffered jobs from starting. */
  #blockedSinceMs = 0;
  #stallEndedMs = -Infinity;
  #hasFastJobSinceStall = false;
  #checkLater = false;
  #checkRequests = { sinceMs: -Infinity, count: 0 };

  constructor(
    private readonly clock: Clock,
    private readonly maxSize: number,
    private readonly listener: BufferListener,
  ) {
    this.#alarm = new Alarm(clock, { background: true });
  }

  get size(): number {
    return this.#waiting.length;
  }

  get needsCheck(): boolean {
    return this.#trust !== 'trusted' && this.size > 0;
  }

  jobs(): ClaimedJob[] {
    return this.#waiting.map(({ job }) => job);
  }

  add(job: ClaimedJob, nowMs: number): void {
    this.#waiting.push({ job, sinceMs: nowMs });
    if (!this.#alarm.isSet) this.#watch(nowMs);
  }

  /** Returns true if the buffer has a job that may start now. */
  hasNext(nowMs: number): boolean {
    if (this.size === 0) return false;
    this.#detectFreeze(nowMs);
    return this.#trust === 'trusted';
  }

  next(): BufferedJob {
    return this.#waiting.shift() as BufferedJob;
  }

  takeAll(which: (job: ClaimedJob) => boolean = () => true): ClaimedJob[] {
    const taken = this.jobs().filter(which);
    if (taken.length > 0) this.#waiting = this.#waiting.filter(({ job }) => !which(job));
    return taken;
  }

  /** Removes and returns the first `max` jobs with this name. */
  takeNamed(name: string, max: number): BufferedJob[] {
    const taken = new Set(this.#waiting.filter(({ job }) => job.name === name).slice(0, max));
    if (taken.size > 0) this.#waiting = this.#waiting.filter((buffered) => !taken.has(buffered));
    return [...taken];
  }

  /** Counts an execution that has ended. */
  count(tookMs: number, nowMs: number): void {
    let cell = this.#cells.at(-1);
    if (!cell || nowMs - cell.fromMs >= CELL_MS) {
      cell = { fromMs: nowMs, fast: 0, all: 0, tookMs: 0 };
      if (this.#cells.push(cell) > MAX_WAIT_MS / CELL_MS) this.#cells.shift();
    }
    if (tookMs <= WINDOW_MS) cell.fast += 1;
    this.#hasFastJobSinceStall ||= tookMs <= WINDOW_MS;
    cell.all += 1;
    cell.tookMs += tookMs;
  }

  /**
   * Returns how many jobs to claim ahead now. Without a free slot, a claim is worth its cost only when the buffer is at
   * most half full.
   */
  wanted(nowMs: number, hasFreeSlot: boolean): number {
    const targetSize = this.#targetSize(nowMs);
    if (!hasFreeSlot && (this.#lastClaim === 'cut_off' || this.size * 2 > targetSize)) return 0;
    return Math.min(targetSize - this.size, this.#maxClaimAhead);
  }

  /**
   * Call this when sending a request that may return jobs for the buffer. It starts the timer that detects a frozen
   * process, because the jobs can become outdated before the reply is read. `expectNone` reverses this call.
   */
  expect(nowMs: number): void {
    this.#expecting = true;
    if (this.size > 0) return;
    this.#trust = 'trusted';
    this.#checkLater = false;
    this.#watch(nowMs);
  }

  expectNone(): void {
    this.#expecting = false;
  }

  /**
   * Notes the result of a claim. `cut_off` means that more jobs are due, but the claim ended early because the next job
   * needs a free slot or the payloads are large.
   */
  claimed(how: 'short' | 'full' | 'cut_off', count: number): void {
    this.#lastClaim = how;
    this.#maxClaimAhead = 2 * (how === 'cut_off' ? count + 1 : this.#maxClaimAhead);
    if (how === 'short') this.#hasBacklog = false;
  }

  /** Notes how long a claim took, and the last job that the claim returned. Call this after `claimed`. */
  measure(tookMs: number, last: ClaimedJob): void {
    this.#roundTripMs += (tookMs - this.#roundTripMs) / 4;
    // A job with limits may have waited for a permit while other nodes had free slots, so its wait says nothing about a
    // backlog.
    if (this.#lastClaim !== 'short' && !last.permits && last.waitedMs >= BACKLOG_AFTER_MS)
      this.#hasBacklog = true;
  }

  /**
   * Notes that the event loop has reached a new tick, so the process is not frozen. The timer alone is less exact,
   * because it fires late in a busy process.
   */
  noteTick(nowMs: number): void {
    if (this.size === 0 && !this.#expecting) return;
    this.#detectFreeze(nowMs);
    this.#tickMs = nowMs;
  }

  /** Requests a check against the database, because a message says that buffered jobs may have been paused. */
  requestCheck(): void {
    if (this.#trust === 'needs_check') return;
    const nowMs = this.clock.monotonicMs();
    if (nowMs - this.#checkRequests.sinceMs >= 1_000) this.#checkRequests = { sinceMs: nowMs, count: 0 };
    this.#checkRequests.count += 1;
    const wasJustChecked = this.#trust === 'checking' || nowMs - this.#checkedMs < BETWEEN_CHECKS_MS;
    if (wasJustChecked && this.#checkRequests.count > MAX_CHECKS_PER_SECOND) this.#checkLater = true;
    else this.requireCheck();
  }

  /** Blocks all buffered jobs until a check against the database, sent after this call, has confirmed them. */
  requireCheck(blockedSinceMs = this.clock.monotonicMs()): void {
    if (this.#trust === 'trusted') this.#blockedSinceMs = blockedSinceMs;
    this.#trust = 'needs_check';
    this.#checkLater = false;
    this.listener.onCheckRequired();
  }

  /** Begins a check against the database, and returns the claims to check. */
  beginCheck(): ClaimRef[] {
    if (this.#trust === 'trusted') this.#blockedSinceMs = this.clock.monotonicMs();
    this.#trust = 'checking';
    return this.#waiting.map(({ job: { id, claimSeq } }) => ({ id, claimSeq }));
  }

  /**
   * Ends the check of the buffered jobs against the database. Removes and returns the jobs whose ids are in `gone`,
   * because those jobs must not start.
   */
  checked(gone: readonly string[], nowMs: number): ClaimedJob[] {
    if (this.#trust === 'checking') {
      if (this.#isStalled(nowMs)) {
        this.#stallEndedMs = nowMs;
        this.#hasFastJobSinceStall = false;
      }
      this.#trust = 'trusted';
    }
    this.#checkedMs = nowMs;
    const ids = new Set(gone);
    return this.takeAll(({ id }) => ids.has(id));
  }

  #targetSize(nowMs: number): number {
    return Math.min(this.maxSize, Math.max(this.#sizeForFastJobs(nowMs), this.#sizeForSlowerJobs(nowMs)));
  }

  #sizeForFastJobs(nowMs: number): number {
    const recent = this.#sumSince(nowMs - WINDOW_MS, 'fast');
    if (this.#lastClaim !== 'full') return recent;
    // Few jobs end while the bucket waits for a large claim. Also count the jobs over a longer period, so that the
    // buffer's target size does not drop during that wait.
    return Math.max(
      FULL_CLAIM_FACTOR * recent,
      this.#sumSince(nowMs - FULL_CLAIM_FACTOR * WINDOW_MS, 'fast'),
    );
  }

  /**
   * Returns the target size for handlers of 50 ms to a second. This size is too small if many jobs end at the same
   * moment. That is acceptable, because the next jobs then start at different times, and so also end at different
   * times.
   */
  #sizeForSlowerJobs(nowMs: number): number {
    const ended = this.#hasBacklog ? this.#sumSince(nowMs - MAX_WAIT_MS, 'all') : 0;
    if (ended === 0) return 0;
    const meanMs = this.#sumSince(nowMs - MAX_WAIT_MS, 'tookMs') / ended;
    if (meanMs >= SLOW_JOB_MS || this.#roundTripMs < MIN_IDLE_SHARE * meanMs) return 0;
    const endingIn = (ms: number): number => (ended * ms) / MAX_WAIT_MS;
    return Math.min(
      Math.ceil(endingIn(ROUND_TRIPS_AHEAD * this.#roundTripMs)),
      Math.floor(endingIn(MAX_AHEAD_MS)),
    );
  }

  #sumSince(ms: number, field: 'fast' | 'all' | 'tookMs'): number {
    return this.#cells.reduce((sum, cell) => (cell.fromMs >= ms ? sum + cell[field] : sum), 0);
  }

  #watch(nowMs: number): void {
    this.#tickMs = nowMs;
    this.#alarm.set(TICK_MS, () => this.#tick());
  }

  #tick(): void {
    const nowMs = this.clock.monotonicMs();
    this.#detectFreeze(nowMs);
    if (this.#checkLater) this.requestCheck();
    const [oldest] = this.#waiting;
    if (oldest && this.#hasWaitedTooLong(oldest, nowMs)) {
      // The target size drops quickly, even if the process is only waiting for the CPU or for a check of the buffer. A
      // release makes every node check its buffer, which would cause further releases. So keep at least as many jobs as
      // the fast jobs that ended in the last half second.
      const kept = Math.max(this.#targetSize(nowMs), this.#sumSince(nowMs - MAX_WAIT_MS, 'fast'));
      this.listener.onSurplus(this.#waiting.splice(kept).map(({ job }) => job));
    }
    if (this.size > 0 || this.#expecting) this.#watch(nowMs);
  }

  #hasWaitedTooLong({ sinceMs }: BufferedJob, nowMs: number): boolean {
    const hasJustStalled = this.#isStalled(nowMs) || nowMs - this.#stallEndedMs < MAX_WAIT_MS;
    return nowMs - sinceMs >= (hasJustStalled ? MAX_STALLED_WAIT_MS : MAX_WAIT_MS);
  }

  #isStalled(nowMs: number): boolean {
    return this.needsCheck && this.#hasFastJobSinceStall && nowMs - this.#blockedSinceMs >= WINDOW_MS;
  }

  #detectFreeze(nowMs: number): void {
    if (nowMs - this.#tickMs < FROZEN_AFTER_MS) return;
    const frozenSinceMs = this.#tickMs;
    this.#tickMs = nowMs;
    this.requireCheck(frozenSinceMs);
  }
}

/**
 * The jobs that a bucket has claimed ahead of its slots, in claim order, and how many are worth it. They are meant to wait for
 * moments only, since nothing is asked or written when one of them begins:
 *
 * - As many are worth it as the bucket started and saw end in the last 50 ms: none with slow handlers, hundreds with quick ones. Five
 *   times as many while claims come back full: then there is enough for every node, and larger claims cost less.
 * - When a job has waited for half a second, handlers have turned slow: all that is not worth it any more goes back.
 * - After the process stood still, or heard that something may be paused, the buffer is *in doubt*: nothing of it starts before the
 *   claimer has compared it with the database.
 */

import type { ClaimedJob, ClaimRef } from '../store/exchange.js';
import { Alarm, type Clock } from '../support/timing/clock.js';

const WINDOW_MS = 50;
const WHILE_FULL = 5;
/** Executions are counted in cells of this length. */
const CELL_MS = 10;
const LONGEST_WAIT_MS = 500;
/** While jobs wait or are on their way, a timer rings this often. When it has not rung for the second time span, the process stood still. */
const TICK_MS = 50;
const STOOD_STILL_MS = 150;
/** Messages may come all the time, and nothing starts during a check: beyond so many in a second, jobs start for a while between two. */
const DOUBTS_A_SECOND = 20;
const BETWEEN_CHECKS_MS = 100;

export interface BufferedJob {
  readonly job: ClaimedJob;
  readonly sinceMs: number;
}

export interface BufferListener {
  /** They have waited too long, and have left the buffer. */
  readonly onSurplus: (jobs: readonly ClaimedJob[]) => void;
  readonly onDoubt: () => void;
}

export class JobBuffer {
  readonly #alarm: Alarm;
  /** Quick executions by when they ended, oldest first. */
  readonly #cells: { readonly fromMs: number; count: number }[] = [];
  #waiting: BufferedJob[] = [];
  #lastClaim: 'short' | 'full' | 'cut_off' = 'short';
  /** A claim that is cut off has locked the rest in vain, so the next one asks for little more than it got. */
  #most = Infinity;
  #expecting = false;
  #tickMs = 0;
  #trust: 'trusted' | 'in_doubt' | 'checking' = 'trusted';
  #checkedMs = -Infinity;
  #checkLater = false;
  #doubts = { sinceMs: -Infinity, count: 0 };

  constructor(
    private readonly clock: Clock,
    private readonly ceiling: number,
    private readonly listener: BufferListener,
  ) {
    this.#alarm = new Alarm(clock, { background: true });
  }

  get size(): number {
    return this.#waiting.length;
  }

  get isInDoubt(): boolean {
    return this.#trust !== 'trusted' && this.size > 0;
  }

  jobs(): ClaimedJob[] {
    return this.#waiting.map(({ job }) => job);
  }

  add(job: ClaimedJob, nowMs: number): void {
    this.#waiting.push({ job, sinceMs: nowMs });
    if (!this.#alarm.isSet) this.#watch(nowMs);
  }

  /** Whether a job may start now. */
  hasNext(nowMs: number): boolean {
    if (this.size === 0) return false;
    this.#noticeStandstill(nowMs);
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

  /** An execution has ended. */
  count(tookMs: number, nowMs: number): void {
    if (tookMs > WINDOW_MS) return;
    const last = this.#cells.at(-1);
    if (last && nowMs - last.fromMs < CELL_MS) last.count += 1;
    else if (this.#cells.push({ fromMs: nowMs, count: 1 }) > (WHILE_FULL * WINDOW_MS) / CELL_MS)
      this.#cells.shift();
  }

  /** How many to claim ahead now. Without a free slot a claim is worth its cost only when half of the buffer is gone. */
  wanted(nowMs: number, hasFreeSlot: boolean): number {
    const worth = this.#worth(nowMs);
    if (!hasFreeSlot && (this.#lastClaim === 'cut_off' || this.size * 2 > worth)) return 0;
    return Math.min(worth - this.size, this.#most);
  }

  /** A request leaves that may bring jobs for it: they are as old as this moment. Ends with {@link JobBuffer.expectNone}. */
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

  /** How a claim came back. `cut_off`: more is due, but the next job needs a free slot, or payloads are large. */
  claimed(how: 'short' | 'full' | 'cut_off', count: number): void {
    this.#lastClaim = how;
    this.#most = 2 * (how === 'cut_off' ? count + 1 : this.#most);
  }

  /** A message says that something of it may be paused. */
  doubt(): void {
    if (this.#trust === 'in_doubt') return;
    const nowMs = this.clock.monotonicMs();
    if (nowMs - this.#doubts.sinceMs >= 1_000) this.#doubts = { sinceMs: nowMs, count: 0 };
    this.#doubts.count += 1;
    const wasJustChecked = this.#trust === 'checking' || nowMs - this.#checkedMs < BETWEEN_CHECKS_MS;
    if (wasJustChecked && this.#doubts.count > DOUBTS_A_SECOND) this.#checkLater = true;
    else this.requireCheck();
  }

  /** Nothing of it starts before a check that leaves from now on. */
  requireCheck(): void {
    this.#trust = 'in_doubt';
    this.#checkLater = false;
    this.listener.onDoubt();
  }

  /** What to compare with the database. */
  beginCheck(): ClaimRef[] {
    this.#trust = 'checking';
    return this.#waiting.map(({ job: { id, claimSeq } }) => ({ id, claimSeq }));
  }

  /** Returns those that must not begin: they have left the buffer. */
  checked(gone: readonly string[], nowMs: number): ClaimedJob[] {
    if (this.#trust === 'checking') this.#trust = 'trusted';
    this.#checkedMs = nowMs;
    const ids = new Set(gone);
    return this.takeAll(({ id }) => ids.has(id));
  }

  #worth(nowMs: number): number {
    const recent = this.#endedSince(nowMs - WINDOW_MS);
    if (this.#lastClaim !== 'full') return Math.min(this.ceiling, recent);
    // The longer look back bridges the wait for a large claim.
    return Math.min(
      this.ceiling,
      Math.max(WHILE_FULL * recent, this.#endedSince(nowMs - WHILE_FULL * WINDOW_MS)),
    );
  }

  #endedSince(ms: number): number {
    return this.#cells.reduce((sum, { fromMs, count }) => (fromMs >= ms ? sum + count : sum), 0);
  }

  #watch(nowMs: number): void {
    this.#tickMs = nowMs;
    this.#alarm.set(TICK_MS, () => this.#tick());
  }

  #tick(): void {
    const nowMs = this.clock.monotonicMs();
    this.#noticeStandstill(nowMs);
    if (this.#checkLater) this.doubt();
    const [oldest] = this.#waiting;
    if (oldest && nowMs - oldest.sinceMs >= LONGEST_WAIT_MS) {
      this.listener.onSurplus(this.#waiting.splice(this.#worth(nowMs)).map(({ job }) => job));
    }
    if (this.size > 0 || this.#expecting) this.#watch(nowMs);
  }

  #noticeStandstill(nowMs: number): void {
    if (nowMs - this.#tickMs < STOOD_STILL_MS) return;
    this.#tickMs = nowMs;
    this.requireCheck();
  }
}

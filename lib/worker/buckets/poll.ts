/**
 * Decides when a bucket claims. `Poll` says when the bucket polls without having received a wakeup, and `Admissions` says
 * when it also asks for jobs with limits. Each `WorkerBucket` has one of each, which the claimer reads and updates.
 * This file reads no clock and sets no timer: callers pass monotonic milliseconds.
 */
import type { PollSettings } from '../../settings/worker-settings.js';
import { type ClaimedJob, FEW_JOBS } from '../../store/queue/exchange.js';
import { chance } from '../../support/randomness.js';

/**
 * How often a bucket polls for jobs.
 *
 * - `burst`: The bucket has just found work, received a wakeup or got free slots, so it polls often.
 * - `idle`: The bucket has found no work since its last burst. The interval grows with the idle time.
 * - `deep_idle`: The bucket has been idle for so long that it relies on wakeups. This state is not used while wakeups
 *   cannot arrive.
 * - `saturated`: Every slot is taken, so the bucket does not poll. A free slot starts a new `burst`.
 * - `held`: The bucket may not claim, because the node is shutting down or its heartbeats are not acknowledged.
 */
export type PollState = 'burst' | 'idle' | 'deep_idle' | 'saturated' | 'held';

export interface Pace {
  readonly state: PollState;
  /** The longest wait until the next poll, or `undefined` while the bucket does not poll. */
  readonly waitMs: number | undefined;
}

/** The state of the bucket and the node that the poll interval depends on. */
export interface PollSituation {
  readonly claiming: boolean;
  readonly freeSlots: number;
  /** True while a claim in flight has reserved slots, which it may not need. */
  readonly areSlotsReserved?: boolean;
  /** True if wakeups from other nodes arrive, so that the bucket can poll less often. */
  readonly wakeupsExpected: boolean;
}

/** After a wakeup or other activity, a bucket polls quickly (a burst) until this many polls have found no job. */
const BURST_POLLS = 3;
/** The fraction of the interval that is random, so that nodes that were woken together do not keep polling together. */
const JITTER = 0.1;
/** A bucket postpones a claim for at most this long, even if new wakeups keep putting other nodes first. */
const MAX_POSTPONE_MS = 2_000;
/**
 * A small claim takes no suspect and does not report the next due time. So a bucket sends a full claim at least this
 * often while it gets wakeups.
 */
const FULL_CLAIM_EVERY_MS = 10_000;
/** A claim for a known job waits this much longer, because a claim that comes slightly too early would find nothing. */
const EARLY_CLAIM_MARGIN_MS = 1;

/**
 * Returns the poll state and interval after `quietMs` without activity. A longer quiet time never gives a shorter
 * interval.
 */
export function paceOf(settings: PollSettings, quietMs: number, wakeupsExpected: boolean): Pace {
  const { burstMs, minMs, maxMs, deepIdleMs, deepIdleAfterMs } = settings;
  if (quietMs < BURST_POLLS * burstMs && quietMs < deepIdleAfterMs)
    return { state: 'burst', waitMs: burstMs };
  if (quietMs >= deepIdleAfterMs && wakeupsExpected) {
    // The interval equals the time already spent in the state `deep_idle`, so it doubles with each poll.
    return { state: 'deep_idle', waitMs: clamp(maxMs, quietMs - deepIdleAfterMs, deepIdleMs) };
  }
  return { state: 'idle', waitMs: clamp(minMs, quietMs, maxMs) };
}

/**
 * Computes the time of a bucket's next poll from two times: the last poll, and the last activity (a wakeup, a found job
 * or newly free slots). It uses no counters, which could get out of step.
 */
export class PollPace {
  #lastPollMs = Number.NEGATIVE_INFINITY;
  #lastActivityMs = Number.NEGATIVE_INFINITY;
  /**
   * True if there was activity since the last poll. It starts as true, because nothing is known before the first poll.
   */
  #hadActivity = true;
  #saturated = false;
  /** The random factor for the interval that follows the last poll. */
  #jitterFactor = 1;

  /** @param random - Returns a number from 0 to 1. */
  constructor(
    private readonly settings: PollSettings,
    private readonly random: () => number = () => chance.random(),
  ) {}

  /** Notes that there may be work, which starts a new burst of polls. */
  noteActivity(): void {
    this.#hadActivity = true;
  }

  /** Notes that the reply to a claim has arrived. */
  polled(nowMs: number, found: boolean): void {
    if (found || this.#hadActivity) this.#lastActivityMs = nowMs;
    this.#hadActivity = false;
    this.#lastPollMs = nowMs;
    this.#jitterFactor = 1 - JITTER * this.random();
  }

  /** Returns the current poll state and interval. Also starts a new burst if slots became free after all were taken. */
  now(situation: PollSituation): Pace {
    const saturated = situation.freeSlots === 0;
    if (this.#saturated && !saturated) this.noteActivity();
    // Slots that another bucket's claim has reserved do not mean that this bucket is busy. Otherwise idle buckets would keep
    // restarting each other's fast polling.
    this.#saturated = saturated && (this.#saturated || !situation.areSlotsReserved);
    return this.peek(situation);
  }

  /**
   * Returns the current poll state and interval for monitoring, without changing anything. A claim in flight briefly
   * reserves all slots, and reading the state at that moment must not trigger fast polling afterwards.
   */
  peek({ claiming, freeSlots, wakeupsExpected }: PollSituation): Pace {
    if (freeSlots === 0) return { state: 'saturated', waitMs: undefined };
    if (!claiming) return { state: 'held', waitMs: undefined };
    return paceOf(this.settings, this.#saturated ? 0 : this.#quietMs(), wakeupsExpected);
  }

  /** Returns the milliseconds until the next poll, or `undefined` while the bucket does not poll. */
  nextInMs(nowMs: number, situation: PollSituation): number | undefined {
    const { waitMs } = this.now(situation);
    return waitMs === undefined
      ? undefined
      : Math.max(0, this.#lastPollMs + waitMs * this.#jitterFactor - nowMs);
  }

  /** Returns true if at least half of the poll interval is over. */
  isHalfOver(nowMs: number, situation: PollSituation): boolean {
    const { waitMs = Infinity } = this.peek(situation);
    return nowMs - this.#lastPollMs >= waitMs / 2;
  }

  /** Moves the next poll to the very end of its interval. */
  dropJitter(): void {
    this.#jitterFactor = 1;
  }

  /** Returns how long there had been no activity at the time of the last poll, or 0 if there was activity since. */
  #quietMs(): number {
    return this.#hadActivity ? 0 : this.#lastPollMs - this.#lastActivityMs;
  }
}

function clamp(min: number, value: number, max: number): number {
  return Math.min(max, Math.max(min, value));
}

/** The result of a claim, as far as it affects the next poll. */
export interface PollResult {
  /** The number of claimed jobs. */
  readonly count: number;
  /** True if the claim left due jobs unclaimed. Otherwise `nextDueInMs` says when the next job is due. */
  readonly more: boolean;
  readonly nextDueInMs: number | undefined;
}

/**
 * Tracks whether a bucket should claim. A claim is needed after a wakeup, after a claim that left due jobs, and when a
 * known job becomes due. At the latest, it is needed when the poll interval is over.
 *
 * A wakeup that arrives during a claim stays valid after the reply, because the claim may not have seen the new job.
 * Only relative delays are used, so the clocks of the node and the database are never compared.
 */
export class Poll {
  readonly #pace: PollPace;
  #mayHaveWork = true;
  #hasBacklog = false;
  #dueAtMs = Infinity;
  /** True if a wakeup has arrived since the last claim was sent. */
  #woken = false;
  /** The earliest due time that was reported since the last claim was sent. */
  #reportedDueAtMs = Infinity;
  /** Set while the bucket lets another node claim first. The bucket claims at `atMs`, never later than `latestMs`. */
  #postponed: { readonly atMs: number; readonly latestMs: number } | undefined;
  readonly #maxPostponeMs: number;
  /**
   * Until this time, a wakeup for a few jobs is followed by a small claim (`ExchangeRequest.expectsFew`). Any other
   * reason to claim ends this period, and a full claim starts a new period.
   */
  #smallUntilMs = -Infinity;
  /** True if the last claim that was sent is a small claim. */
  #isSmall = false;
  /** True if a reason for a full claim has come up since the last claim was sent. */
  #needsFullClaim = false;
  readonly #fullClaimEveryMs: number;
  #lastPace: Pace | undefined;
  /** When the bucket last joined a peek. Undefined if the bucket has sent a claim since. */
  #peekSentMs: number | undefined;

  constructor(settings: PollSettings) {
    this.#pace = new PollPace(settings);
    this.#maxPostponeMs = Math.min(settings.minMs, MAX_POSTPONE_MS);
    this.#fullClaimEveryMs = Math.min(settings.maxMs, FULL_CLAIM_EVERY_MS);
  }

  get mayHaveWork(): boolean {
    return this.#mayHaveWork;
  }

  /** True if the last claim left due jobs unclaimed. */
  get hasBacklog(): boolean {
    return this.#hasBacklog;
  }

  /** @param isForFew - True if the wakeup only announces a few jobs that were just enqueued. */
  wake(isForFew = false): void {
    if (!isForFew) this.#needsFullClaim = true;
    this.#mayHaveWork = true;
    this.#woken = true;
    this.#pace.noteActivity();
  }

  /** True if the bucket has postponed a claim to let another node claim first, and has not claimed since. */
  get isPostponed(): boolean {
    return this.#postponed !== undefined;
  }

  /** True if the bucket has waited its full time for another node to claim, and now claims in that node's place. */
  isSteppingIn(nowMs: number): boolean {
    return this.#postponed !== undefined && this.#postponed.atMs <= nowMs;
  }

  /**
   * Notes a wakeup after which another node should claim first. This bucket claims after `delayMs`, and that claim
   * replaces the next poll. A later call moves the claim again, but by at most `MAX_POSTPONE_MS` in total.
   * Returns the milliseconds until the claim.
   */
  postpone(nowMs: number, delayMs: number): number {
    const latestMs = this.#postponed?.latestMs ?? nowMs + this.#maxPostponeMs;
    this.#postponed = { atMs: Math.min(nowMs + delayMs, latestMs), latestMs };
    this.#pace.noteActivity();
    return this.#postponed.atMs - nowMs;
  }

  /** Notes that a job becomes due in `delayMs` milliseconds. */
  dueIn(nowMs: number, delayMs: number): void {
    this.#dueAtMs = Math.min(this.#dueAtMs, nowMs + delayMs);
    this.#reportedDueAtMs = Math.min(this.#reportedDueAtMs, nowMs + delayMs);
  }

  /** Returns the milliseconds until the next known job is due, or `Infinity` if the bucket knows of none. */
  dueInMs(nowMs: number): number {
    return Math.max(0, this.#dueAtMs - nowMs);
  }

  /** Returns the milliseconds until the next poll or due job, or `Infinity` while the bucket does not poll. */
  nextInMs(nowMs: number, situation: PollSituation): number {
    const pollInMs = this.#pace.nextInMs(nowMs, situation);
    if (pollInMs === undefined) return Infinity;
    const claimInMs = this.#postponed ? Math.max(0, this.#postponed.atMs - nowMs) : pollInMs;
    return Math.min(claimInMs, this.dueInMs(nowMs));
  }

  /** Returns true if the time for a claim has come. */
  wakeIfDue(nowMs: number, situation: PollSituation): boolean {
    if (this.nextInMs(nowMs, situation) > 0) return false;
    this.#mayHaveWork = true;
    if (!this.#postponed) this.#needsFullClaim = true;
    return true;
  }

  /**
   * Takes part in a peek, and returns true, if the bucket only waits for a poll that is at most half an interval away.
   * That poll gives the peek time to answer, but still happens within its interval if no answer comes.
   */
  joinPeek(nowMs: number, situation: PollSituation): boolean {
    if (this.#mayHaveWork || this.#postponed || !this.#pace.isHalfOver(nowMs, situation)) return false;
    this.#pace.dropJitter();
    this.#peekSentMs = nowMs;
    return true;
  }

  /**
   * Counts the peek as a poll if no job is due, and otherwise asks for a full claim. Does nothing if another reason to
   * claim has come up since `joinPeek`.
   */
  peeked(nowMs: number, firstDueInMs = Infinity): void {
    const sentMs = this.#peekSentMs;
    if (sentMs === undefined || this.#mayHaveWork || this.#postponed) return;
    if (firstDueInMs <= 0) {
      this.#mayHaveWork = this.#needsFullClaim = true;
      return;
    }
    // The peek may not have seen a job that was committed after it was sent, so the next interval starts at that time.
    this.#pace.polled(sentMs, false);
    this.#smallUntilMs = sentMs + this.#fullClaimEveryMs;
    this.dueIn(nowMs, firstDueInMs + EARLY_CLAIM_MARGIN_MS);
  }

  /** Notes that a claim is being sent. Returns true if a small claim is enough. */
  beginPoll(nowMs: number): boolean {
    if (this.#needsFullClaim || this.#dueAtMs <= nowMs) this.#smallUntilMs = -Infinity;
    this.#isSmall = nowMs < this.#smallUntilMs;
    this.#needsFullClaim = false;
    this.#woken = false;
    this.#postponed = undefined;
    this.#peekSentMs = undefined;
    this.#reportedDueAtMs = Infinity;
    return this.#isSmall;
  }

  polled(nowMs: number, { count, more, nextDueInMs = Infinity }: PollResult): void {
    this.#hasBacklog = more;
    this.#mayHaveWork = more || this.#woken;
    this.#pace.polled(nowMs, count > 0);
    if (more || count >= FEW_JOBS) this.#smallUntilMs = -Infinity;
    else if (!this.#isSmall) this.#smallUntilMs = nowMs + this.#fullClaimEveryMs;
    // A small claim does not look for the next due job, so the known time stays valid.
    const knownDueAtMs = this.#isSmall ? this.#dueAtMs : this.#reportedDueAtMs;
    if (!more)
      this.#dueAtMs = Math.min(nowMs + Math.max(0, nextDueInMs) + EARLY_CLAIM_MARGIN_MS, knownDueAtMs);
  }

  /** Returns the current poll state and interval for a snapshot, without changing anything. */
  pace(situation: PollSituation): Pace {
    return this.#pace.peek(situation);
  }

  /** Returns the poll state and interval if they have changed since the last call, and otherwise `undefined`. */
  newPace(situation: PollSituation): Pace | undefined {
    const pace = this.#pace.now(situation);
    if (this.#lastPace?.state === pace.state && this.#lastPace.waitMs === pace.waitMs) return undefined;
    return (this.#lastPace = pace);
  }
}

/** The members of `WorkerBucket` that hold claimed jobs whose handlers may not have been called yet. */
interface UncalledJobs {
  readonly running: { readonly awaitsStart: boolean; uncalledJobs(): ClaimedJob[] };
  readonly chunks: { readonly awaitsStart: boolean; jobs(): ClaimedJob[] } | undefined;
}

/**
 * Remembers what a bucket's admissions (its claims of jobs with limits) have returned, and decides when the next one is
 * due. An admission also confirms that jobs have started, if an earlier admission counted them against a rate limit.
 */
export class Admissions {
  /** The jobs that count against a rate limit. The first admission after the call of a job's handler confirms the job. */
  #unconfirmedIds: ReadonlySet<string> = new Set();
  #leftSlotsUnused = false;
  /**
   * The time from which a job with limits can probably start. Until then, the bucket sends no admission before its other
   * claims. A wrong guess only costs a round trip, because those claims take nothing if an admission is needed.
   */
  #dueAtMs = -Infinity;

  constructor(private readonly bucket: UncalledJobs) {}

  get hasUnconfirmedStarts(): boolean {
    return this.#unconfirmedIds.size > 0;
  }

  /**
   * True if the bucket may claim more jobs with limits. That is not the case while jobs that count against a rate wait
   * for a transaction or for their chunk, because further jobs would only wait too.
   */
  get maySend(): boolean {
    const { running, chunks } = this.bucket;
    return !(this.hasUnconfirmedStarts && (running.awaitsStart || chunks?.awaitsStart));
  }

  /** True if an admission would confirm some start, because that job's handler has been called. */
  get mayConfirm(): boolean {
    return this.hasUnconfirmedStarts && this.maySend && this.uncalledIds().length < this.#unconfirmedIds.size;
  }

  /**
   * An admission leaves some slots for jobs without limits. If those slots stayed empty last time, the next admission
   * may use all slots.
   */
  get mayUseAllSlots(): boolean {
    return this.#leftSlotsUnused;
  }

  isDue(nowMs: number): boolean {
    return this.hasUnconfirmedStarts || this.#dueAtMs <= nowMs;
  }

  isUnconfirmed(jobId: string): boolean {
    return this.#unconfirmedIds.has(jobId);
  }

  /** Returns the ids of the unconfirmed jobs whose handlers have not been called yet. */
  uncalledIds(): string[] {
    if (!this.hasUnconfirmedStarts) return [];
    const { running, chunks } = this.bucket;
    const uncalled = new Set([...running.uncalledJobs(), ...(chunks?.jobs() ?? [])].map(({ id }) => id));
    return [...this.#unconfirmedIds].filter((id) => uncalled.has(id));
  }

  /** Makes an admission due at once, because a job with limits may be able to start. */
  wake(): void {
    this.#dueAtMs = -Infinity;
  }

  /** Sets the due time from the reply to an exchange. `inMs` is undefined if no job with limits is waiting. */
  scheduleNext(nowMs: number, inMs: number | undefined): void {
    this.#dueAtMs = nowMs + (inMs ?? Infinity);
  }

  /** Forgets the due time, because an admission for all handlers is being sent and its reply brings a new one. */
  begin(): void {
    this.#dueAtMs = Infinity;
  }

  /** Applies the reply to an admission. An earlier due time stays, because a wakeup may have arrived in the meantime. */
  answered(nextDueAtMs: number, unconfirmedIds: readonly string[]): void {
    this.#dueAtMs = Math.min(this.#dueAtMs, nextDueAtMs);
    this.#unconfirmedIds = new Set(unconfirmedIds);
  }

  /** Notes whether a claim has left slots empty although more jobs with limits could have started. */
  claimEnded(leftSlotsUnused: boolean): void {
    this.#leftSlotsUnused = leftSlotsUnused;
  }
}

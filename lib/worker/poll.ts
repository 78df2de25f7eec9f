/** When a bucket looks for work without having been woken. */
import type { PollSettings } from '../settings/worker-settings.js';

/**
 * What a bucket does between its looks for work.
 *
 * - `burst`: there was work, or a wakeup, a moment ago, or slots have just become free.
 * - `idle`: there was none since; the longer ago, the longer it waits.
 * - `deep_idle`: there was none for so long that it relies on wakeups; never while none can be expected.
 * - `saturated`: every slot is taken, so it does not look. That is not idleness: when one is free again it is `burst`.
 * - `held`: it may not claim, because the node leaves or its heartbeats are not acknowledged.
 */
export type PollState = 'burst' | 'idle' | 'deep_idle' | 'saturated' | 'held';

export interface Pace {
  readonly state: PollState;
  /** The longest wait for the next look; undefined while it does not look by itself. */
  readonly waitMs: number | undefined;
}

/** What the pace depends on beside time. */
export interface PollSituation {
  readonly claiming: boolean;
  readonly freeSlots: number;
  /** Other nodes' messages arrive, so that work need not be looked for. */
  readonly wakeupsExpected: boolean;
}

/** So many looks without a find before a burst is over. */
const BURST_LOOKS = 3;
/** The part of a wait that is random: nodes that were woken together do not look together for ever. */
const JITTER = 0.1;

/** The pace after `quietMs` without a sign of work. Never shorter than after a shorter quiet. */
export function paceOf(settings: PollSettings, quietMs: number, wakeupsExpected: boolean): Pace {
  const { burstMs, minMs, maxMs, deepIdleMs, deepIdleAfterMs } = settings;
  if (quietMs < BURST_LOOKS * burstMs && quietMs < deepIdleAfterMs)
    return { state: 'burst', waitMs: burstMs };
  if (quietMs >= deepIdleAfterMs && wakeupsExpected) {
    // As long again as it has been so quiet: the waits double.
    return { state: 'deep_idle', waitMs: clamp(maxMs, quietMs - deepIdleAfterMs, deepIdleMs) };
  }
  return { state: 'idle', waitMs: clamp(minMs, quietMs, maxMs) };
}

/**
 * When a bucket polls. Everything follows from two times, that of the last look and that of the last sign of work before it,
 * so there are no counters that could get out of step. Monotonic milliseconds; knows no clock and sets no timer.
 */
export class PollPace {
  #lastLookMs = Number.NEGATIVE_INFINITY;
  #lastSignMs = Number.NEGATIVE_INFINITY;
  /** Since the last look. Nobody knows what was before the first one. */
  #signed = true;
  #saturated = false;
  /** Of the wait that follows the last look. */
  #share = 1;

  /** @param random - from 0 to 1. */
  constructor(
    private readonly settings: PollSettings,
    private readonly random: () => number = Math.random,
  ) {}

  /** There is work, or somebody says so. */
  sign(): void {
    this.#signed = true;
  }

  /** A claim was answered. */
  looked(nowMs: number, found: boolean): void {
    if (found || this.#signed) this.#lastSignMs = nowMs;
    this.#signed = false;
    this.#lastLookMs = nowMs;
    this.#share = 1 - JITTER * this.random();
  }

  /** What it does now. Also notices that slots are taken, and free again. */
  now(situation: PollSituation): Pace {
    const saturated = situation.freeSlots === 0;
    if (this.#saturated && !saturated) this.sign();
    this.#saturated = saturated;
    return this.peek(situation);
  }

  /** Notices nothing: an onlooker may come while a claim has reserved all slots, which is no sign of work. */
  peek({ claiming, freeSlots, wakeupsExpected }: PollSituation): Pace {
    if (freeSlots === 0) return { state: 'saturated', waitMs: undefined };
    if (!claiming) return { state: 'held', waitMs: undefined };
    return paceOf(this.settings, this.#saturated ? 0 : this.#quietMs(), wakeupsExpected);
  }

  /** Milliseconds until the next look; undefined while it does not look by itself. */
  nextInMs(nowMs: number, situation: PollSituation): number | undefined {
    const { waitMs } = this.now(situation);
    return waitMs === undefined ? undefined : Math.max(0, this.#lastLookMs + waitMs * this.#share - nowMs);
  }

  /** As of the last look; a sign since then ends it. */
  #quietMs(): number {
    return this.#signed ? 0 : this.#lastLookMs - this.#lastSignMs;
  }
}

function clamp(least: number, value: number, most: number): number {
  return Math.min(most, Math.max(least, value));
}

/** What a claim has learnt. */
export interface Look {
  readonly found: boolean;
  /** It has left jobs that are due. Otherwise it knows when the next one is. */
  readonly more: boolean;
  readonly nextDueInMs: number | undefined;
}

/**
 * Whether a claim is worth it for a bucket: after a wakeup, after a claim that left work, when a job that it knows of is due, and at
 * its pace at the latest. What it is told while a claim is on its way outlives the answer, whose snapshot may be older. Relative
 * delays on the monotonic clock only: no clocks are compared.
 */
export class Poll {
  readonly #pace: PollPace;
  #mayHaveWork = true;
  #hasBacklog = false;
  #dueAtMs = Infinity;
  /** Since the last claim left. */
  #woken = false;
  #toldAtMs = Infinity;
  #lastPace: Pace | undefined;

  constructor(settings: PollSettings) {
    this.#pace = new PollPace(settings);
  }

  get mayHaveWork(): boolean {
    return this.#mayHaveWork;
  }

  /** The last claim left jobs that are due. */
  get hasBacklog(): boolean {
    return this.#hasBacklog;
  }

  wake(): void {
    this.#mayHaveWork = true;
    this.#woken = true;
    this.#pace.sign();
  }

  /** A job becomes due in so many milliseconds. */
  dueIn(nowMs: number, delayMs: number): void {
    this.#dueAtMs = Math.min(this.#dueAtMs, nowMs + delayMs);
    this.#toldAtMs = Math.min(this.#toldAtMs, nowMs + delayMs);
  }

  /** Infinity: it knows of none. */
  dueInMs(nowMs: number): number {
    return Math.max(0, this.#dueAtMs - nowMs);
  }

  /** Infinity: it does not look by itself. */
  nextInMs(nowMs: number, situation: PollSituation): number {
    const pollInMs = this.#pace.nextInMs(nowMs, situation);
    return pollInMs === undefined ? Infinity : Math.min(pollInMs, this.dueInMs(nowMs));
  }

  wakeIfDue(nowMs: number, situation: PollSituation): void {
    if (this.nextInMs(nowMs, situation) === 0) this.#mayHaveWork = true;
  }

  /** A claim leaves now. */
  looking(): void {
    this.#woken = false;
    this.#toldAtMs = Infinity;
  }

  looked(nowMs: number, { found, more, nextDueInMs = Infinity }: Look): void {
    this.#hasBacklog = more;
    this.#mayHaveWork = more || this.#woken;
    this.#pace.looked(nowMs, found);
    // One millisecond later rather than a claim that comes a fraction too early and finds nothing.
    if (!more) this.#dueAtMs = Math.min(nowMs + Math.max(0, nextDueInMs) + 1, this.#toldAtMs);
  }

  /** For snapshots: changes nothing. */
  pace(situation: PollSituation): Pace {
    return this.#pace.peek(situation);
  }

  /** The pace, unless it is what this returned last. */
  newPace(situation: PollSituation): Pace | undefined {
    const pace = this.#pace.now(situation);
    if (this.#lastPace?.state === pace.state && this.#lastPace.waitMs === pace.waitMs) return undefined;
    return (this.#lastPace = pace);
  }
}

/** The two loops that turn schedules into jobs: the runner fires what is due, and its promoter lets queued occurrences follow. */

import type { NodeRef } from '../store/membership.js';
import { RECURRING_LEASE } from '../store/schedule-store.js';
import { faultDelayMs } from '../support/timing/retry.js';
import { DueRound, LEASE_MS, type RoundResult } from './due-round.js';
import { FiringPlanner } from './occurrence-planner.js';
import { RECURRING_LANE, type RecurringParts, ScheduleTimer, tellSchedule } from './recurring-parts.js';
import { BrokenSchedules, OccurrenceReport } from './schedule-reports.js';
import type { RuleCache } from './time/recurrence-rule.js';

const WHERE = 'recurring schedules';
/** So many contended rounds in a row are repeated at once. Beyond that somebody locks a schedule for long, and the runner backs off. */
const CONTENDED_AT_ONCE = 5;

/**
 * When a node looks for schedules that are due. There is no poll: it knows how long it is until the next one, from its own last
 * look, from each heartbeat's answer, and from whoever changes a schedule; then it looks, and whichever node gets the lease fires.
 * The others stand by until the lease would have expired, so that a node that stops in between costs no more than that.
 *
 * - `waiting`: for its timer.
 * - `looking`: a round is under way; what wants a look meanwhile gets one more.
 * - `backing off`: after a failure only the timer looks.
 * - `held`: the node's own heartbeats are not acknowledged: others may fire, this one does not.
 *
 * Nothing here throws into its callers, and no guarantee depends on it: see `ScheduleStore.fire`.
 */
export class RecurringRunner {
  readonly #parts: RecurringParts;
  readonly #round: DueRound;
  readonly #promoter: OccurrencePromoter;
  readonly #timer: ScheduleTimer;
  readonly #stopping = new AbortController();
  #node: NodeRef;
  #unregister: (() => void)[] = [];
  #started = false;
  #startedMs = 0;
  #held = false;
  #looking: Promise<void> | undefined;
  #again = false;
  #failures = 0;
  /** Rounds in a row. */
  #contended = 0;
  #notBeforeMs = 0;
  /** Until then the lease may be ours. */
  #leadsUntilMs = 0;

  constructor(node: NodeRef, parts: RecurringParts & { readonly rules: RuleCache }) {
    this.#node = node;
    this.#parts = parts;
    const report = new OccurrenceReport(parts);
    const upMs = (): number => parts.clock.monotonicMs() - this.#startedMs;
    const planner = new FiringPlanner(parts.rules, upMs);
    this.#round = new DueRound({
      ...parts,
      planner,
      report,
      broken: new BrokenSchedules(parts),
      signal: this.#stopping.signal,
      lookAgain: () => this.dueIn(0),
    });
    this.#promoter = new OccurrencePromoter({ ...parts, report });
    this.#timer = new ScheduleTimer(parts.clock, () => this.#look());
  }

  /** @param yieldMs - leaves what is due to others for so long. */
  start(yieldMs = 0): void {
    if (this.#started || this.#stopped) return;
    this.#started = true;
    this.#startedMs = this.#parts.clock.monotonicMs();
    this.#notBeforeMs = this.#startedMs + yieldMs;
    const { messages, events } = this.#parts;
    this.#unregister = [
      messages.onWakeupOf(RECURRING_LANE, ({ dueInMs }) => this.dueIn(dueInMs ?? 0)),
      messages.onCatchUp(() => this.dueIn(0)),
      events.on('schedule_job_ended', () => this.#promoter.wake()),
      // Whose jobs they were is not told.
      events.on('rescued', ({ failed }) => {
        if (failed > 0) this.#promoter.wake();
      }),
    ];
    this.#promoter.start();
    this.dueIn(0);
  }

  /** Something may be due in so many milliseconds. */
  dueIn(ms: number): void {
    if (!this.#active) return;
    this.#timer.lower(Math.max(ms, this.#notBeforeMs - this.#parts.clock.monotonicMs()));
  }

  /** The node has another name or epoch from now on. */
  rename(node: NodeRef): void {
    this.#node = node;
    this.#leadsUntilMs = 0;
    this.dueIn(0);
  }

  /** True: fire nothing. */
  hold(held: boolean): void {
    if (held === this.#held) return;
    this.#held = held;
    if (held) {
      this.#timer.clear();
      void this.#promoter.stop();
    } else if (this.#started && !this.#stopped) {
      this.#promoter.start();
      this.dueIn(0);
    }
  }

  /** Leaves no timer and sends nothing more but the word to the others. Resolves when nothing is under way. */
  async stop(): Promise<void> {
    if (this.#stopped) {
      await Promise.all([this.#looking, this.#round.whenIdle()]);
      return;
    }
    this.#stopping.abort();
    for (const unregister of this.#unregister.splice(0)) unregister();
    const nextInMs = this.#timer.leftMs;
    this.#timer.clear();
    await Promise.all([this.#looking, this.#promoter.stop()]);
    await this.#round.whenIdle();
    await this.#handOver(nextInMs ?? 0);
  }

  get #stopped(): boolean {
    return this.#stopping.signal.aborted;
  }

  get #active(): boolean {
    return this.#started && !this.#stopped && !this.#held;
  }

  #look(): void {
    if (!this.#active) return;
    const leftMs = this.#notBeforeMs - this.#parts.clock.monotonicMs();
    if (leftMs > 0) {
      this.#timer.lower(leftMs);
      return;
    }
    this.#again = true;
    this.#looking ??= this.#rounds().finally(() => (this.#looking = undefined));
  }

  /** Never rejects. */
  async #rounds(): Promise<void> {
    while (this.#again && this.#active) {
      this.#again = false;
      try {
        this.#done(await this.#round.run(this.#node, this.#stopping.signal));
      } catch (error) {
        if (!this.#stopped) this.#failed(error);
      }
    }
  }

  #done({ leads, more, contended, promotable, nextInMs }: RoundResult): void {
    const { clock, faults } = this.#parts;
    this.#failures = 0;
    faults.worked(WHERE);
    if (leads) this.#leadsUntilMs = clock.monotonicMs() + LEASE_MS;
    if (promotable) this.#promoter.wake();
    if (!more) this.#contended = contended ? this.#contended + 1 : 0;
    if (nextInMs !== undefined) this.dueIn(nextInMs);
    if (!more && this.#contended > CONTENDED_AT_ONCE)
      this.dueIn(faultDelayMs(this.#contended - CONTENDED_AT_ONCE));
    else if (more || contended) this.#again = true;
  }

  #failed(error: unknown): void {
    const { faults, clock } = this.#parts;
    this.#failures += 1;
    const delayMs = faultDelayMs(this.#failures);
    faults.failed(WHERE, error, delayMs);
    this.#notBeforeMs = clock.monotonicMs() + delayMs;
    this.#again = false;
    this.dueIn(delayMs);
  }

  /** Whoever leads says so when it goes: the others need not wait for its lease to expire. */
  async #handOver(nextInMs: number): Promise<void> {
    const { locks, messages, clock } = this.#parts;
    if (clock.monotonicMs() >= this.#leadsUntilMs) return;
    // It expires anyway.
    await locks.release(RECURRING_LEASE, this.#node).catch(() => undefined);
    tellSchedule(messages, nextInMs);
  }
}

/** Occurrences that one request promotes. */
const MOST_PROMOTED = 500;
/** After an answer that found none: many jobs of schedules that never wait may be ending. */
const REST_MS = 20;

type PromoterParts = Pick<RecurringParts, 'store' | 'clock' | 'events' | 'faults'> & {
  readonly report: OccurrenceReport;
};

/**
 * Makes jobs of occurrences that waited for a job of their schedule to end (`overlap: 'queue'`). It is woken: by the end of such a
 * job on this node, and by the database, which says when one could be made. One request at a time; what comes meanwhile is
 * worth one more. After one in vain it rests for a moment, since most jobs of schedules have nobody who waits for their end.
 */
export class OccurrencePromoter {
  readonly #timer: ScheduleTimer;
  #running: Promise<void> | undefined;
  #again = false;
  #failures = 0;
  #restUntilMs = 0;
  #idle = true;

  constructor(private readonly parts: PromoterParts) {
    this.#timer = new ScheduleTimer(parts.clock, () => this.wake());
  }

  /** From now on it may be woken. */
  start(): void {
    this.#idle = false;
  }

  /** Nothing more is sent until the next start. Resolves when nothing is under way. */
  async stop(): Promise<void> {
    this.#idle = true;
    this.#timer.clear();
    await this.#running;
  }

  wake(): void {
    // While the database is away, or it rests, the timer alone looks.
    if (this.#idle || this.#timer.leftMs !== undefined) return;
    const restMs = this.#restUntilMs - this.parts.clock.monotonicMs();
    if (restMs > 0) {
      this.#timer.lower(restMs);
      return;
    }
    this.#again = true;
    this.#running ??= this.#run();
  }

  /** Never rejects. */
  async #run(): Promise<void> {
    try {
      while (this.#again && !this.#idle) {
        this.#again = false;
        await this.#once();
        this.#rest();
      }
    } finally {
      // Together with the last look at #again: who wakes it a moment later would find it running, and be lost.
      this.#running = undefined;
    }
  }

  #rest(): void {
    const restMs = this.#restUntilMs - this.parts.clock.monotonicMs();
    if (!this.#again || restMs <= 0) return;
    this.#again = false;
    this.#timer.lower(restMs);
  }

  async #once(): Promise<void> {
    const { store, clock, events, faults, report } = this.parts;
    try {
      const jobs = await store.promote(MOST_PROMOTED, (held) => report.held(held));
      this.#restUntilMs = jobs.length === 0 ? clock.monotonicMs() + REST_MS : 0;
      this.#failures = 0;
      faults.worked('promotion of occurrences');
      report.fired(jobs);
      events.emit('schedules_promoted', { jobs: jobs.length });
      if (jobs.length >= MOST_PROMOTED) this.#again = true;
    } catch (error) {
      this.#failures += 1;
      const delayMs = faultDelayMs(this.#failures);
      faults.failed('promotion of occurrences', error, delayMs);
      this.#again = false;
      // Also when the reply was lost: the jobs are there then, and polls find them.
      if (!this.#idle) this.#timer.lower(delayMs);
    }
  }
}

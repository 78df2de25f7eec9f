/**
 * The two loops that turn schedules into jobs, started by `NodeRecurring`. `RecurringRunner` creates the jobs of due
 * schedules. With `overlap: 'queue'`, a run may have to wait until the schedule's previous job has ended.
 * `OccurrencePromoter` then creates its job.
 */

import type { NodeRef } from '../store/nodes/membership.js';
import { RECURRING_LEASE } from '../store/schedules/schedule-store.js';
import { faultDelayMs } from '../support/timing/retry.js';
import { DueRound, type DueRoundParts, LEASE_MS, type RoundResult } from './due-round.js';
import { FiringPlanner } from './occurrence-planner.js';
import { RECURRING_LANE, type RecurringParts, ScheduleTimer, notifyScheduleDue } from './recurring-parts.js';
import { BrokenSchedules, OccurrenceReport } from './schedule-reports.js';
import type { RuleCache } from './time/recurrence-rule.js';

const WHERE = 'recurring schedules';
/**
 * If a schedule cannot be fired because another process has locked or changed it, the runner retries immediately, up to
 * this many times in a row. More conflicts suggest a long-held lock, so the runner then backs off.
 */
const MAX_IMMEDIATE_RETRIES = 5;

/**
 * Decides when this node runs a round, which reads the due schedules and fires them. The runner does not poll. It
 * learns the next due time from its own last round, from each heartbeat reply, and from the wakeup for a changed
 * schedule. At that time every node checks, and the node that gets the lease fires the schedules. The other nodes check
 * again when the lease expires, so a node that dies delays schedules by at most one lease.
 *
 * The runner is always in one of these states:
 * - Waiting: the timer is set for the next due time, if there is one.
 * - Checking: a round is running. Any requests that arrive meanwhile cause one more round.
 * - Backing off: a round has failed, and no round starts until the retry delay is over.
 * - Held: the database is not acknowledging this node's heartbeats, so the runner leaves firing to other nodes.
 *
 * No method throws. The runner is not responsible for preventing duplicate jobs: see `ScheduleStore.fire`.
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
  #checking: Promise<void> | undefined;
  #again = false;
  #failures = 0;
  /** The number of consecutive checks for due schedules that found a schedule locked or changed by another process. */
  #contended = 0;
  #notBeforeMs = 0;
  /**
   * Only the node that holds a lease fires schedules. This is the time until which this node may still hold that lease,
   * on the monotonic clock.
   */
  #leadsUntilMs = 0;

  constructor(
    node: NodeRef,
    parts: RecurringParts & Pick<DueRoundParts, 'beforeFiring'> & { readonly rules: RuleCache },
  ) {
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
      requestRound: () => this.dueIn(0),
    });
    this.#promoter = new OccurrencePromoter({ ...parts, report });
    this.#timer = new ScheduleTimer(parts.clock, () => this.#check());
  }

  /** @param yieldMs - How long to wait before the first check, so that other nodes can fire the due schedules first. */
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
      // A rescue may have failed a job that belongs to a schedule. If that schedule has a queued run, the run can start
      // now. The event does not name the schedule, so always check for queued runs.
      events.on('rescued', ({ failed }) => {
        if (failed > 0) this.#promoter.wake();
      }),
    ];
    this.#promoter.start();
    this.dueIn(0);
  }

  /** Requests a check for due schedules in `ms` milliseconds, because a schedule may be due then. */
  dueIn(ms: number): void {
    if (!this.#active) return;
    this.#timer.lower(Math.max(ms, this.#notBeforeMs - this.#parts.clock.monotonicMs()));
  }

  /** Switches the runner to the node's new id or epoch. */
  rename(node: NodeRef): void {
    this.#node = node;
    this.#leadsUntilMs = 0;
    this.dueIn(0);
  }

  /** Suspends firing while `held` is true. */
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

  /**
   * Stops the runner and clears its timers. If this node holds the lease, releases the lease and wakes the other nodes.
   * Resolves when no database request is in flight and no occurrences are being counted.
   */
  async stop(): Promise<void> {
    if (this.#stopped) {
      await Promise.all([this.#checking, this.#round.whenIdle()]);
      return;
    }
    this.#stopping.abort();
    for (const unregister of this.#unregister.splice(0)) unregister();
    const nextInMs = this.#timer.leftMs;
    this.#timer.clear();
    await Promise.all([this.#checking, this.#promoter.stop()]);
    await this.#round.whenIdle();
    await this.#handOver(nextInMs ?? 0);
  }

  get #stopped(): boolean {
    return this.#stopping.signal.aborted;
  }

  get #active(): boolean {
    return this.#started && !this.#stopped && !this.#held;
  }

  #check(): void {
    if (!this.#active) return;
    const leftMs = this.#notBeforeMs - this.#parts.clock.monotonicMs();
    if (leftMs > 0) {
      this.#timer.lower(leftMs);
      return;
    }
    this.#again = true;
    this.#checking ??= this.#rounds().finally(() => (this.#checking = undefined));
  }

  /** Checks for due schedules and fires them, repeating until no further check is requested. Never rejects. */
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
    if (!more && this.#contended > MAX_IMMEDIATE_RETRIES)
      this.dueIn(faultDelayMs(this.#contended - MAX_IMMEDIATE_RETRIES));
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

  /**
   * If this node may still hold the lease for firing schedules, releases the lease and wakes the other nodes. They then
   * need not wait for the lease to expire.
   */
  async #handOver(nextInMs: number): Promise<void> {
    const { locks, messages, clock } = this.#parts;
    if (clock.monotonicMs() >= this.#leadsUntilMs) return;
    // A failed release can be ignored, because the lease expires by itself.
    await locks.release(RECURRING_LEASE, this.#node).catch(() => undefined);
    notifyScheduleDue(messages, nextInMs);
  }
}

/** The maximum number of queued schedule runs (`overlap: 'queue'`) that one database request turns into jobs. */
const MAX_PROMOTED = 500;
/**
 * How long to pause after a check for queued schedule runs has created no job. Without a pause, a database request
 * would follow every time a scheduled job ends, although most schedules never queue a run.
 */
const REST_MS = 20;

type PromoterParts = Pick<RecurringParts, 'store' | 'clock' | 'events' | 'faults'> & {
  readonly report: OccurrenceReport;
};

/**
 * Promotes queued occurrences (`overlap: 'queue'`), which means creating their jobs once the schedule has no live job.
 * The promoter is woken when a job of a schedule ends on this node, or when a check for due schedules finds an
 * occurrence that can be promoted.
 *
 * Only one request is in flight at a time, and any wakeups that arrive meanwhile cause one more request.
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

  /** Enables the promoter, so that `wake` sends requests. */
  start(): void {
    this.#idle = false;
  }

  /** Disables the promoter until the next `start`. Resolves when no request is in flight. */
  async stop(): Promise<void> {
    this.#idle = true;
    this.#timer.clear();
    await this.#running;
  }

  wake(): void {
    // A set timer means that the promoter is pausing or waiting to retry. Only that timer may start the next request.
    if (this.#idle || this.#timer.leftMs !== undefined) return;
    const restMs = this.#restUntilMs - this.parts.clock.monotonicMs();
    if (restMs > 0) {
      this.#timer.lower(restMs);
      return;
    }
    this.#again = true;
    this.#running ??= this.#run();
  }

  /** Sends requests until no further request is needed. Never rejects. */
  async #run(): Promise<void> {
    try {
      while (this.#again && !this.#idle) {
        this.#again = false;
        await this.#promoteOnce();
        this.#rest();
      }
    } finally {
      // Clear `#running` in the same tick as the last check of `#again`. Otherwise a `wake` in between would see a loop
      // that seems to be running, and would be lost.
      this.#running = undefined;
    }
  }

  #rest(): void {
    const restMs = this.#restUntilMs - this.parts.clock.monotonicMs();
    if (!this.#again || restMs <= 0) return;
    this.#again = false;
    this.#timer.lower(restMs);
  }

  async #promoteOnce(): Promise<void> {
    const { store, clock, events, faults, report } = this.parts;
    try {
      const jobs = await store.promote(MAX_PROMOTED, (held) => report.held(held));
      this.#restUntilMs = jobs.length === 0 ? clock.monotonicMs() + REST_MS : 0;
      this.#failures = 0;
      faults.worked('promotion of occurrences');
      report.fired(jobs);
      events.emit('schedules_promoted', { jobs: jobs.length });
      if (jobs.length >= MAX_PROMOTED) this.#again = true;
    } catch (error) {
      this.#failures += 1;
      const delayMs = faultDelayMs(this.#failures);
      faults.failed('promotion of occurrences', error, delayMs);
      this.#again = false;
      // Retry after any failure. If only the reply was lost, the jobs were already created. No wakeup was sent for
      // them, but nodes find them by polling.
      if (!this.#idle) this.#timer.lower(delayMs);
    }
  }
}

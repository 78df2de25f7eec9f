/**
 * Decides when the schedules with the scope `node` are due, and starts their runs. `NodeRecurring` owns it. These
 * schedules must keep running while the database is unreachable.
 */
import { showValue } from '../errors/wording.js';
import type { AnnotatedSchedule } from '../jobs/definition/recurrence.js';
import type { ClaimedJob } from '../store/queue/exchange.js';
import { Waiters, within } from '../support/timing/clock.js';
import { faultDelayMs } from '../support/timing/retry.js';
import { type NodeRun, NodeSchedule } from './node-schedule.js';
import { jitterOf, maxJitterMs } from './occurrence-planner.js';
import { type RecurringParts, ScheduleTimer } from './recurring-parts.js';
import { occurrencesUntil } from './time/occurrences.js';
import { anchorFor, type RuleCache } from './time/recurrence-rule.js';

const WHERE = 'schedules of scope node';
/**
 * How long the database's time and the paused state of the schedules are cached. After this time, both are read again
 * before the next run.
 */
const REFRESH_EVERY_MS = 60_000;
/** The delay before a retry, after reading from the database or planning a schedule has failed. */
const RETRY_MS = 10_000;
/** The maximum time that a run waits for the database to reply. */
const REFRESH_TIMEOUT_MS = 500;
/** The delay between a schedule change and the next check, so that one query covers several changes. */
const CHANGED_MS = 1_000;

export interface NodeScopeParts extends Pick<
  RecurringParts,
  'store' | 'clock' | 'events' | 'logger' | 'faults'
> {
  readonly rules: RuleCache;
  /** Seeds the jitter, so that each node gets a different delay. */
  readonly nodeId: string;
  readonly run: (job: ClaimedJob) => NodeRun;
}

/** A schedule with its paused state and its next due time. */
interface Entry {
  readonly schedule: NodeSchedule;
  anchor?: Date | undefined;
  paused: boolean;
  next?: Date | undefined;
}

/**
 * Runs the schedules with the scope `node`. Every node that has the method runs it in memory, timed by the database's
 * clock. There are no stored jobs and no retries. There is no misfire handling either, so a node does not catch up on
 * the time when it was down.
 */
export class NodeScopeRunner {
  readonly #parts: NodeScopeParts;
  readonly #entries: readonly Entry[];
  readonly #timer: ScheduleTimer;
  /** Each function cancels the timer of a due run that is being delayed by jitter. */
  readonly #delays = new Set<() => void>();
  readonly #idle = new Waiters();
  #started = false;
  #stopped = false;
  #checking = false;
  #refreshing = false;
  #refreshAtMs = Number.NEGATIVE_INFINITY;
  #failures = 0;
  /** The database's time minus the time of the monotonic clock. Undefined until the database has replied once. */
  #offsetMs: number | undefined;

  constructor(annotated: readonly AnnotatedSchedule[], parts: NodeScopeParts) {
    this.#parts = parts;
    this.#entries = annotated
      .filter(({ spec }) => spec.scope === 'node' && spec.enabled)
      .map((each) => this.#entry(each));
    this.#timer = new ScheduleTimer(parts.clock, () => void this.#check());
  }

  /** The number of handlers that are still running. */
  get running(): number {
    return this.#entries.reduce((sum, { schedule }) => sum + schedule.running, 0);
  }

  start(): void {
    if (this.#started || this.#entries.length === 0) return;
    this.#started = true;
    this.#wake(0);
  }

  /** Called when any schedule has changed, because one of this runner's schedules may have been paused or resumed. */
  changed(): void {
    if (this.#failures === 0) this.#refreshAtMs = Number.NEGATIVE_INFINITY;
    if (this.#started && this.#entries.some(({ paused }) => paused)) this.#wake(CHANGED_MS);
  }

  /** Stops starting new runs. Runs that have already started continue. */
  stop(): void {
    this.#stopped = true;
    this.#timer.clear();
    for (const cancel of this.#delays) cancel();
    this.#delays.clear();
    for (const { schedule } of this.#entries) schedule.clearQueue();
  }

  whenIdle(): Promise<void> {
    return this.#idle.wait(this.running === 0);
  }

  abort(): void {
    for (const { schedule } of this.#entries) schedule.abort();
  }

  #entry(annotated: AnnotatedSchedule): Entry {
    const onEnded = (): void => {
      if (this.running === 0) this.#idle.notify();
    };
    return { schedule: new NodeSchedule(annotated, { ...this.#parts, onEnded }), paused: false };
  }

  /**
   * Estimates the database's current time from its last reply and the monotonic clock. This machine's wall clock is not
   * used.
   */
  #now(): Date | undefined {
    if (this.#offsetMs === undefined) return undefined;
    return new Date(Math.floor(this.#parts.clock.monotonicMs() + this.#offsetMs));
  }

  #wake(ms: number): void {
    if (!this.#stopped) this.#timer.lower(ms);
  }

  /**
   * Starts the runs that are due. Never rejects, and always sets the next timer, because nothing else would wake the
   * runner.
   */
  async #check(): Promise<void> {
    // Ignore a timer that fires during a check. The running check, or the timer that it sets, handles whatever is due.
    if (this.#stopped || this.#checking) return;
    this.#checking = true;
    try {
      await this.#fireDue();
    } catch (error) {
      this.#parts.faults.failed(WHERE, error);
      this.#wake(RETRY_MS);
    } finally {
      this.#checking = false;
    }
  }

  async #fireDue(): Promise<void> {
    const { clock } = this.#parts;
    if (clock.monotonicMs() >= this.#refreshAtMs) await within(clock, REFRESH_TIMEOUT_MS, this.#refresh());
    if (this.#stopped) return;
    const now = this.#now();
    if (!now) {
      this.#wake(faultDelayMs(this.#failures));
      return;
    }
    for (const entry of this.#entries) {
      try {
        await this.#fireIfDue(entry, now);
      } catch (error) {
        // A schedule that cannot be planned must not block the other schedules. Compute its due time again after a
        // delay.
        if (entry.next && entry.next <= now) entry.next = undefined;
        this.#parts.faults.failed(`${showValue(entry.schedule.annotated.spec.id)} of the ${WHERE}`, error);
        this.#wake(RETRY_MS);
      }
    }
    this.#arm();
  }

  async #fireIfDue(entry: Entry, now: Date): Promise<void> {
    const { spec } = entry.schedule.annotated;
    if (entry.paused) return;
    const rule = this.#parts.rules.of(spec);
    entry.anchor = anchorFor(rule, spec) ?? entry.anchor ?? now;
    if (!entry.next) entry.next = rule.next(now, entry.anchor);
    if (!entry.next || entry.next > now) return;
    const due = await occurrencesUntil(rule, entry.next, now, entry.anchor, 1);
    entry.next = due.next;
    const [at] = due.newest;
    if (at && !this.#stopped) this.#fire(entry.schedule, at, due.count - 1);
  }

  #fire(schedule: NodeSchedule, at: Date, missed: number): void {
    const { clock, nodeId } = this.#parts;
    const { spec } = schedule.annotated;
    const delayMs = jitterOf(`${spec.id} ${nodeId}`, at, maxJitterMs(spec, at));
    if (delayMs === 0) {
      schedule.fire({ at, missed });
      return;
    }
    const cancel = clock.timer(delayMs, () => {
      this.#delays.delete(cancel);
      schedule.fire({ at, missed });
    });
    this.#delays.add(cancel);
  }

  #arm(): void {
    const now = this.#now()?.getTime() ?? 0;
    for (const { next, paused } of this.#entries) if (next && !paused) this.#wake(next.getTime() - now);
    // The wakeup for a resumed schedule may never arrive, so check paused schedules regularly.
    const mayResume = ({ paused, schedule }: Entry): boolean =>
      paused && now <= (schedule.annotated.spec.until?.getTime() ?? Infinity);
    if (this.#entries.some(mayResume)) this.#wake(REFRESH_EVERY_MS);
  }

  /**
   * Reads the database's time and which schedules are paused. Never rejects: after a failure, the runner keeps using
   * the last known values.
   */
  async #refresh(): Promise<void> {
    const { store, clock, faults } = this.#parts;
    if (this.#refreshing) return;
    this.#refreshing = true;
    const sentAtMs = clock.monotonicMs();
    this.#refreshAtMs = sentAtMs + REFRESH_EVERY_MS;
    try {
      const ids = this.#entries.map(({ schedule }) => schedule.annotated.spec.id);
      const { now, schedules } = await store.byIds(ids);
      this.#failures = 0;
      faults.worked(WHERE);
      // The database read its clock between the request and the reply, so assume the midpoint.
      this.#offsetMs = now.getTime() - (sentAtMs + clock.monotonicMs()) / 2;
      const rows = new Map(schedules.map((row) => [row.id, row]));
      for (const entry of this.#entries) {
        const row = rows.get(entry.schedule.annotated.spec.id);
        entry.anchor ??= row?.anchor;
        entry.paused = row?.paused ?? false;
        // Compute a new due time after the resume, because occurrences during a pause do not count as missed.
        if (entry.paused) entry.next = undefined;
      }
    } catch (error) {
      this.#failures += 1;
      const delayMs = this.#now() ? RETRY_MS : faultDelayMs(this.#failures);
      this.#refreshAtMs = clock.monotonicMs() + delayMs;
      faults.failed(WHERE, error, delayMs);
    } finally {
      this.#refreshing = false;
    }
  }
}

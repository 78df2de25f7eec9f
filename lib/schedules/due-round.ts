/**
 * Runs one round of the recurring schedules: reads the due schedules, plans their occurrences, and fires them, which
 * creates their jobs. `RecurringRunner` decides when to run a round. A slow or broken schedule must never hold up the
 * others.
 */
import { setImmediate as nextTick } from 'node:timers/promises';
import { describeError } from '../errors/describe-error.js';
import { showValue } from '../errors/wording.js';
import type { JobTemplate } from '../jobs/definition/recurrence.js';
import type { NodeRef } from '../store/nodes/membership.js';
import type {
  BrokenSchedule,
  DueAnswer,
  DueSchedule,
  Firing,
  FiringOutcome,
} from '../store/schedules/schedule-store.js';
import { faultKindOf, mayBeOneRow } from '../store/faults/store-fault.js';
import { LongCounts } from './long-counts.js';
import type { FiringPlanner } from './occurrence-planner.js';
import type { RecurringParts } from './recurring-parts.js';
import {
  type BrokenSchedules,
  missedCount,
  createMissedCounter,
  type OccurrenceReport,
  type OccurrenceCounter,
  createRefusedCounter,
} from './schedule-reports.js';
import { splitBySize } from '../support/collections/split-by-size.js';

/**
 * The duration of the lease for firing schedules. If the node with the lease dies, other nodes wait at most this long.
 */
export const LEASE_MS = 3_000;
/** A node without the lease checks again this long after the lease is due to expire. */
const STAND_BY_MS = 50;
/**
 * The maximum number of due schedules that are read and fired together, in one round. Both reading and firing them
 * block the event loop.
 */
const MAX_SCHEDULES = 250;
/**
 * The maximum number of schedule runs to create in one request to the store. After an outage, a single schedule may
 * have 1,000 runs to catch up on.
 */
const MAX_RUNS = 1_000;
/**
 * The time limit for computing the runs of the due schedules. After this time, the schedules that are done are fired,
 * and the rest wait for the next check. Otherwise many moderately slow schedules could add up to a long delay.
 */
const PLAN_MS = 500;
/**
 * The code that computes the runs of due schedules yields to the event loop after this time. The loop may be blocked
 * for at most 10 ms, and counting the runs missed in a long outage can take 8 ms of that.
 */
const SLICE_MS = 2;
/**
 * The maximum time between two checks for due schedules, while a schedule's missed runs are being counted in the
 * background. Each check extends this node's lease for firing schedules, so that no other node repeats the count. A
 * check also notices if the schedule was paused, even if the notification about the pause was lost.
 */
const COUNTING_CHECK_MS = 2_000;
/**
 * If another process has locked or changed a schedule, that schedule is skipped so that other due schedules can fire.
 * It is tried again once no more schedules are due, or after this many checks in a row have found no new conflict.
 */
const SKIP_ROUNDS = 10;

export interface RoundResult {
  /** True if this node holds the lease for firing schedules. */
  readonly leads: boolean;
  /**
   * True if some due schedules have not been fired yet, so the next check for due schedules should follow immediately.
   */
  readonly more: boolean;
  /**
   * True if some schedules may still be due, because another process changed or locked them while this node tried to
   * fire them.
   */
  readonly contended: boolean;
  /** True if a queued occurrence (`overlap: 'queue'`) can now become a job. */
  readonly promotable: boolean;
  /**
   * The time until the next check for due schedules. If undefined, no check is needed until a wakeup or a heartbeat
   * reports a due schedule.
   */
  readonly nextInMs: number | undefined;
}

export interface DueRoundParts extends Pick<
  RecurringParts,
  'store' | 'clock' | 'events' | 'debug' | 'logger' | 'faults'
> {
  readonly planner: FiringPlanner;
  readonly report: OccurrenceReport;
  readonly broken: BrokenSchedules;
  /** Aborts the background tasks that count the missed runs of schedules. */
  readonly signal: AbortSignal;
  /**
   * Requests another check for due schedules. It is called when a schedule's overdue occurrences have been counted in
   * the background, so that the schedule can be fired.
   */
  readonly requestRound: () => void;
  /** May change the due schedules in the store, which keeps them from firing. Never rejects. */
  readonly beforeFiring?: (due: readonly DueSchedule[]) => Promise<void>;
}

/** The problems and unfinished work that are collected during one round of reading and firing due schedules. */
interface Findings {
  readonly broken: BrokenSchedule[];
  /** The ids of the schedules that could not be fired and may still be due, for example because of a lock. */
  readonly contended: string[];
  /**
   * True if the missed runs of a due schedule are being counted in the background, or if that count has yet to start.
   */
  counting: boolean;
  /** True if planning the occurrences took too long, so the remaining schedules must wait for the next check. */
  ranOutOfTime: boolean;
}

/**
 * Reads the due schedules and fires them. The read also takes a lease, but only to avoid duplicate work. The store
 * fires a schedule only if its due time has not changed since the read. So each occurrence is created once, even if two
 * nodes fire at the same time, or if a request is repeated after a lost reply.
 *
 * A schedule that cannot be planned or fired is marked as broken, and does not hold up the other schedules. Neither
 * does a schedule with many missed occurrences to count.
 */
export class DueRound {
  readonly #parts: DueRoundParts;
  readonly #missed: OccurrenceCounter;
  readonly #refused: OccurrenceCounter;
  readonly #counts: LongCounts;
  /**
   * The ids of the schedules that another process had locked or changed. The query for due schedules leaves them out
   * until the other due schedules have fired. Otherwise, schedules locked by an open transaction could fill every
   * result.
   */
  readonly #skipped = new Set<string>();
  #uncontendedRounds = 0;

  constructor(parts: DueRoundParts) {
    this.#parts = parts;
    this.#missed = createMissedCounter(parts.logger);
    this.#refused = createRefusedCounter(parts.clock, parts.logger);
    this.#counts = new LongCounts({ ...parts, onEnded: parts.requestRound });
  }

  /**
   * Reads the due schedules once and fires them. Rejects if a database request fails, but still reports the occurrences
   * that were fired before the failure. `signal` stops the work between two requests.
   */
  async run(node: NodeRef, signal: AbortSignal): Promise<RoundResult> {
    const { store, clock, events, broken } = this.#parts;
    const answer = await store.due({
      node,
      leaseMs: LEASE_MS,
      limit: MAX_SCHEDULES,
      ...(this.#skipped.size > 0 && { except: [...this.#skipped] }),
    });
    const answeredMs = clock.monotonicMs();
    const { due, heldForMs, promotable } = answer;
    if (heldForMs !== undefined) {
      const nextInMs = heldForMs + STAND_BY_MS;
      events.emit('schedules_looked', { due: 0, held: true, nextInMs });
      return { leads: false, more: false, contended: false, promotable, nextInMs };
    }
    if (due.length > 0 && this.#parts.beforeFiring) await this.#parts.beforeFiring(due);
    this.#counts.begin(answer);
    const findings: Findings = {
      broken: [...answer.broken],
      contended: [],
      counting: false,
      ranOutOfTime: false,
    };
    const firings = await this.#plan(answer, findings, signal);
    const templates = new Map(due.map(({ id, template }) => [id, template]));
    // The schedules are fired in groups, so that each request to the store stays small.
    for (const batch of splitBySize(firings, ({ runs, missed }) => runs.length + missed.length, MAX_RUNS)) {
      signal.throwIfAborted();
      await this.#fire(batch, templates, findings);
    }
    this.#missed.flush();
    this.#refused.flush();
    const allMarked = await broken.mark(findings.broken);
    const ownNextInMs = untilNext(answer, firings, clock.monotonicMs() - answeredMs);
    const nextInMs = findings.counting ? Math.min(ownNextInMs ?? Infinity, COUNTING_CHECK_MS) : ownNextInMs;
    events.emit('schedules_looked', { due: due.length, held: false, nextInMs });
    if (!allMarked) findings.contended.push(...findings.broken.map(({ id }) => id));
    // Do not query again immediately if all returned schedules are still waiting for their missed runs to be counted.
    // The query would only return the same schedules.
    const more = findings.ranOutOfTime || (answer.more && firings.length + findings.broken.length > 0);
    const leads = due.length + answer.broken.length > 0;
    return { leads, ...this.#skipContended(findings.contended, more), promotable, nextInMs };
  }

  #skipContended(ids: readonly string[], more: boolean): Pick<RoundResult, 'more' | 'contended'> {
    for (const id of ids) this.#skipped.add(id);
    const contended = this.#skipped.size > 0;
    this.#uncontendedRounds = ids.length > 0 ? 0 : this.#uncontendedRounds + 1;
    if (!more || this.#uncontendedRounds >= SKIP_ROUNDS) this.#skipped.clear();
    return { more, contended };
  }

  /** Resolves when no occurrences are being counted in the background. Call this after aborting `signal`. */
  whenIdle(): Promise<void> {
    return this.#counts.whenIdle();
  }

  /** Plans the firing of each due schedule, and regularly yields to the event loop. */
  async #plan({ due, now }: DueAnswer, findings: Findings, signal: AbortSignal): Promise<readonly Firing[]> {
    const { clock } = this.#parts;
    let sliceStartedMs = clock.monotonicMs();
    const untilMs = clock.monotonicMs() + PLAN_MS;
    const firings: Firing[] = [];
    for (const schedule of due) {
      signal.throwIfAborted();
      if (clock.monotonicMs() >= untilMs) {
        findings.ranOutOfTime = true;
        break;
      }
      const firing = await this.#planOne(schedule, now, findings, signal);
      if (firing) firings.push(firing);
      if (clock.monotonicMs() - sliceStartedMs < SLICE_MS) continue;
      await nextTick();
      sliceStartedMs = clock.monotonicMs();
    }
    return firings;
  }

  async #planOne(
    schedule: DueSchedule,
    now: Date,
    findings: Findings,
    signal: AbortSignal,
  ): Promise<Firing | undefined> {
    try {
      const times = await this.#counts.times(schedule, now);
      if (times) return this.#parts.planner.plan(schedule, times, now);
      findings.counting = true;
      return undefined;
    } catch (error) {
      signal.throwIfAborted();
      const { id, revision } = schedule;
      findings.broken.push({ id, revision, fault: describeError(error).message });
      return undefined;
    }
  }

  async #fire(
    firings: readonly Firing[],
    templates: ReadonlyMap<string, JobTemplate>,
    findings: Findings,
  ): Promise<void> {
    const { store, debug, report } = this.#parts;
    const byId = new Map(firings.map((firing) => [firing.id, firing]));
    await debug.reach('recurring.firing', firings[0]?.id ?? '');
    try {
      const outcomes = await store.fire(firings);
      await debug.reach('recurring.fired', firings[0]?.id ?? '');
      for (const outcome of outcomes) {
        const firing = byId.get(outcome.id);
        if (firing) this.#handleOutcome(firing, outcome, findings, templates.get(firing.id));
      }
    } catch (error) {
      if (faultKindOf(error) === 'unknown')
        report.replyLost([...templates].flatMap(([id, template]) => (byId.has(id) ? [template] : [])));
      throw error;
    }
  }

  #handleOutcome(firing: Firing, outcome: FiringOutcome, findings: Findings, template?: JobTemplate): void {
    const { id, revision } = firing;
    switch (outcome.outcome) {
      case 'fired':
        this.#parts.report.decided(firing, outcome, template);
        this.#missed.note(id, missedCount(firing));
        this.#refused.note(id, outcome.refused?.length ?? 0);
        break;
      case 'superseded':
        findings.contended.push(id);
        break;
      case 'failed':
        if (isOwnFault(outcome.error)) {
          findings.broken.push({ id, revision, fault: describeError(outcome.error).message });
        } else {
          this.#parts.faults.failed(`recurring schedule ${showValue(id)}`, outcome.error);
          findings.contended.push(id);
        }
    }
  }
}

/**
 * True if the error is caused by the schedule itself, so only changing the schedule can fix it. Returns false if, for
 * example, a database trigger has rejected a row, because the database may accept the same row later.
 */
function isOwnFault(error: unknown): boolean {
  const kind = faultKindOf(error);
  return kind === 'bad_row' || (kind === 'fatal' && !mayBeOneRow(error));
}

/**
 * Returns the milliseconds until the next schedule is due, or `undefined` if there is none. All times come from the
 * database's clock, except `passedMs`, which is the local time that has passed since the reply.
 */
function untilNext(
  { now, nextInMs = Infinity }: DueAnswer,
  firings: readonly Firing[],
  passedMs: number,
): number | undefined {
  const advanced = firings.flatMap(({ advanceTo }) => (advanceTo ? [advanceTo.getTime()] : []));
  const next = advanced.reduce((earliest, at) => Math.min(earliest, at - now.getTime()), nextInMs);
  return next === Infinity ? undefined : Math.max(0, next - passedMs);
}

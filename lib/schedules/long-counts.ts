/**
 * Counts how many runs of each schedule are due, for `DueRound`. Counting can be slow, for example if a schedule is due
 * every second and has not fired for years. Slow counting continues in the background, because it must never delay
 * other schedules.
 */
import { setImmediate as nextTick } from 'node:timers/promises';
import type { DueAnswer, DueSchedule } from '../store/schedules/schedule-store.js';
import { within } from '../support/timing/clock.js';
import type { DueTimes, FiringPlanner } from './occurrence-planner.js';
import type { RecurringParts } from './recurring-parts.js';

/**
 * Each check for due schedules waits up to `WAIT_MS` for one schedule's occurrences to be counted, and up to
 * `TOTAL_WAIT_MS` for all schedules together. Waiting longer would delay the other schedules.
 */
const WAIT_MS = 50;
const TOTAL_WAIT_MS = 250;
/**
 * The maximum number of schedules whose occurrences are counted in the background at the same time. Each count uses all
 * the event loop time that it can get.
 */
const MAX_BACKGROUND_COUNTS = 2;
/** A warning is logged if counting the occurrences of one schedule takes longer than this. */
const WARN_AFTER_MS = 5_000;

export interface LongCountsParts extends Pick<RecurringParts, 'clock' | 'logger'> {
  readonly planner: Pick<FiringPlanner, 'count'>;
  /** Stops counting the due runs of all schedules. */
  readonly signal: AbortSignal;
  /**
   * Asks the node to check for due schedules again. It is called when the due runs of a schedule have been counted in
   * the background, or when counting can start for a schedule that had to wait.
   */
  readonly onEnded: () => void;
}

/** A count of a schedule's due occurrences that was too slow to wait for, and is therefore done in the background. */
interface LongCount {
  readonly key: string;
  readonly nextAt: Date;
  /**
   * The task that is counting the schedule's due runs. Undefined if the task has ended, or is still waiting for other
   * schedules to be counted.
   */
  run?: Run | undefined;
  /**
   * The due times that were found. They are kept until the schedule has fired, because the firing may fail and be
   * repeated.
   */
  counted?: DueTimes | undefined;
  failure?: { readonly error: unknown } | undefined;
}

interface Run {
  readonly controller: AbortController;
  readonly sinceMs: number;
  readonly ended: Promise<void>;
  outcome: { readonly times: DueTimes } | { readonly error: unknown } | undefined;
}

/**
 * Counts the due occurrences of schedules. A slow count continues in the background while other schedules fire, with at
 * most two such counts at a time. After the count ends, the next check for due schedules adds the occurrences that
 * became due meanwhile, and fires the schedule.
 *
 * A count is valid for only one revision and one due time of its schedule. Changing, pausing or firing the schedule
 * aborts the count. While a schedule waits for its count to start, the node must not query the database in a busy loop.
 */
export class LongCounts {
  readonly #parts: LongCountsParts;
  readonly #long = new Map<string, LongCount>();
  /**
   * All running tasks that count the due runs of a schedule, including tasks that were aborted but have not ended yet.
   */
  readonly #runs = new Set<Run>();
  readonly #inBackground = new Set<Run>();
  #waitMs = 0;

  constructor(parts: LongCountsParts) {
    this.#parts = parts;
    const end = (): void => {
      for (const { controller } of this.#runs) controller.abort();
    };
    parts.signal.addEventListener('abort', end, { once: true });
  }

  /**
   * Call this after each query for due schedules. Stops counting the occurrences of each schedule that is no longer
   * due, or whose revision or due time has changed.
   */
  begin({ due, more }: Pick<DueAnswer, 'due' | 'more'>): void {
    this.#waitMs = TOTAL_WAIT_MS;
    const keys = new Map(due.map((schedule) => [schedule.id, keyOf(schedule)]));
    // If `more` is true, the store returned only the oldest due schedules. A schedule with a later due time may be
    // missing from that list and still be due, so keep counting its runs.
    const completeUntil = more ? Math.max(...due.map(({ nextAt }) => nextAt.getTime())) : Infinity;
    for (const [id, long] of this.#long) {
      const key = keys.get(id);
      if (key === long.key || (key === undefined && long.nextAt.getTime() >= completeUntil)) continue;
      this.#long.delete(id);
      long.run?.controller.abort();
    }
  }

  /**
   * Returns the occurrences of the schedule that are due until `now`. Returns `undefined` if the count has not
   * finished. {@link LongCountsParts.onEnded} is then called when it is time to try again.
   *
   * @throws The error of the schedule's rule, if the rule is invalid.
   */
  async times(schedule: DueSchedule, now: Date): Promise<DueTimes | undefined> {
    const { id, nextAt } = schedule;
    const known = this.#long.get(id);
    if (known?.failure) {
      this.#long.delete(id);
      throw known.failure.error;
    }
    if (known?.run) return undefined;
    const waits = known !== undefined && known.counted === undefined;
    if (waits && this.#isFull) return undefined;
    const run = this.#start(schedule, now, known?.counted);
    // If an earlier call has already waited for this schedule's runs to be counted, the counting is known to be slow.
    // Do not wait for it again.
    await this.#wait(run.ended, waits ? 0 : WAIT_MS);
    if (run.outcome) {
      if ('error' in run.outcome) throw run.outcome.error;
      if (known) known.counted = run.outcome.times;
      return run.outcome.times;
    }
    const long: LongCount = known ?? { key: keyOf(schedule), nextAt };
    this.#long.set(id, long);
    if (this.#isFull) run.controller.abort();
    else void this.#continueInBackground(id, long, run);
    return undefined;
  }

  /** Resolves when the counting of due runs has stopped for all schedules. Call this after aborting `signal`. */
  async whenIdle(): Promise<void> {
    await Promise.all([...this.#runs].map(({ ended }) => ended));
  }

  get #isFull(): boolean {
    return this.#inBackground.size >= MAX_BACKGROUND_COUNTS;
  }

  #start(schedule: DueSchedule, now: Date, counted: DueTimes | undefined): Run {
    const { planner, clock, signal } = this.#parts;
    const controller = new AbortController();
    if (signal.aborted) controller.abort();
    const sinceMs = clock.monotonicMs();
    const ended = planner.count(schedule, now, controller.signal, counted).then(
      (times) => this.#ended(run, { times }),
      (error: unknown) => this.#ended(run, { error }),
    );
    const run: Run = { controller, sinceMs, ended, outcome: undefined };
    this.#runs.add(run);
    return run;
  }

  #ended(run: Run, outcome: Run['outcome']): void {
    run.outcome = outcome;
    this.#runs.delete(run);
  }

  /**
   * Waits until a schedule's due runs are counted, but no longer than what is left of `TOTAL_WAIT_MS`. If no time is
   * left, this still waits for one tick of the event loop, which is enough for most schedules.
   */
  async #wait(ended: Promise<void>, maxMs: number): Promise<void> {
    const { clock } = this.#parts;
    const ms = Math.min(maxMs, this.#waitMs);
    if (ms <= 0) {
      await Promise.race([ended, nextTick()]);
      return;
    }
    const sinceMs = clock.monotonicMs();
    await within(clock, ms, ended);
    this.#waitMs -= clock.monotonicMs() - sinceMs;
  }

  /**
   * Continues counting a schedule's due runs in the background, and stores the result for a later call of `times`.
   * Never rejects.
   */
  async #continueInBackground(id: string, long: LongCount, run: Run): Promise<void> {
    const { clock, onEnded } = this.#parts;
    long.run = run;
    this.#inBackground.add(run);
    const leftMs = WARN_AFTER_MS - (clock.monotonicMs() - run.sinceMs);
    const cancel = clock.timer(Math.max(0, leftMs), () => this.#warnSlow(id, long, run), true);
    await run.ended;
    cancel();
    this.#inBackground.delete(run);
    long.run = undefined;
    if (run.outcome && 'times' in run.outcome) long.counted = run.outcome.times;
    else if (run.outcome) long.failure = run.outcome;
    const isWanted = this.#long.get(id) === long;
    const othersWait = [...this.#long.values()].some((each) => !each.run && !each.counted);
    if (isWanted || othersWait) onEnded();
  }

  #warnSlow(id: string, { nextAt }: LongCount, { controller }: Run): void {
    if (controller.signal.aborted) return;
    this.#parts.logger.warn('SCHEDULE_COUNT_SLOW', {
      schedule: id,
      since: nextAt.toISOString(),
      seconds: WARN_AFTER_MS / 1_000,
    });
  }
}

function keyOf({ revision, nextAt }: DueSchedule): string {
  return `${revision} ${nextAt.getTime()}`;
}

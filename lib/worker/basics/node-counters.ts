/**
 * Counts this node's executions in memory, and adds the counts to the cluster's statistics every `STEP_MS`.
 * `RunningJobs` and `Recorder` report to this class. Counting is cheap, and an idle node runs no timer. Counts that
 * cannot be written are dropped, because statistics must never delay a job or a shutdown.
 */
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import { Throttle } from '../../support/logging/throttle.js';
import type { EngineEvents } from '../../events/engine-events.js';
import { type LaneTally, TALLY_STEPS_MS, type TallyStore } from '../../store/operations/statistics-store.js';
import { isLockTimeout, isUnanswered } from '../../store/faults/store-fault.js';
import { Alarm, type Clock, within } from '../../support/timing/clock.js';

const [STEP_MS] = TALLY_STEPS_MS;
const HOUR_MS = 3_600_000;
const CLOSE_MS = 250;

/**
 * The statistics counters of one node. Starts and outcomes are reported by direct calls, because events would allocate
 * two objects for each job.
 */
export class NodeCounters {
  readonly #logger: EngineLogger;
  readonly #lanes = new Map<string, LaneTally>();
  readonly #alarm: Alarm;
  readonly #hourly: Throttle;
  /**
   * The counts are written at this time plus whole multiples of `STEP_MS`. If the writes drifted, some intervals would
   * get no write, and charts would show false dips.
   */
  #firstMs: number | undefined;
  /**
   * True if the last measurement of the backlog found due jobs. The node then measures once more when it becomes idle.
   */
  #sawBacklog = false;
  #leaving = false;
  #writing = Promise.resolve();

  constructor(
    private readonly store: TallyStore,
    private readonly clock: Clock,
    events: EngineEvents,
  ) {
    this.#alarm = new Alarm(clock, { background: true });
    this.#logger = events.logger.named('RatchetStatistics', clock);
    this.#hourly = new Throttle({ clock, gapMs: HOUR_MS });
    events.on('job_failed_in_rescue', ({ lane }) => this.settled(lane, 'failed', undefined));
    events.on('drain', ({ step }) => {
      if (step === 'deregister') void this.close();
    });
  }

  started(lane: string, waitedMs: number): void {
    const tally = this.#lanes.get(lane) ?? this.#open(lane);
    tally.started += 1;
    tally.waitMs += waitedMs;
    if (waitedMs > tally.maxWaitMs) tally.maxWaitMs = waitedMs;
  }

  /** Counts an outcome. Called after the outcome has been committed. */
  settled(lane: string, outcome: string, tookMs: number | undefined): void {
    const tally = this.#lanes.get(lane) ?? this.#open(lane);
    if (outcome === 'succeeded' || outcome === 'failed' || outcome === 'retried') tally[outcome] += 1;
    if (tookMs === undefined) return;
    tally.timed += 1;
    tally.durationMs += tookMs;
  }

  /** Writes the current counts, after any write that is already in flight. Never rejects. */
  flush(): Promise<void> {
    this.#alarm.clear();
    this.#writing = this.#writing
      .then(() => this.#write())
      .catch((error: unknown) => this.#logFailure(error));
    return this.#writing;
  }

  async close(): Promise<void> {
    this.#leaving = true;
    await within(this.clock, CLOSE_MS, this.flush());
  }

  #open(lane: string): LaneTally {
    const tally = {
      lane,
      succeeded: 0,
      failed: 0,
      retried: 0,
      started: 0,
      waitMs: 0,
      maxWaitMs: 0,
      timed: 0,
      durationMs: 0,
    };
    this.#lanes.set(lane, tally);
    this.#arm();
    return tally;
  }

  #arm(): void {
    if (this.#alarm.isSet || this.#leaving) return;
    const nowMs = this.clock.monotonicMs();
    this.#firstMs ??= nowMs;
    this.#alarm.set(STEP_MS - ((nowMs - this.#firstMs) % STEP_MS), () => void this.flush());
  }

  async #write(): Promise<void> {
    const tallies = [...this.#lanes.values()];
    this.#lanes.clear();
    const isBusy = tallies.length > 0;
    const needsSample = isBusy ? !(await this.store.add(tallies)).sampled : this.#sawBacklog;
    if (this.#leaving) return;
    if (needsSample) this.#sawBacklog = (await this.store.sample()) && isBusy;
    if (this.#sawBacklog) this.#arm();
    if (isBusy && this.#hourly.allows()) await this.store.forget();
  }

  /**
   * Logs a failed write, at most once an hour. An unreachable database is not logged here, because the worker's loops
   * already log that.
   */
  #logFailure(error: unknown): void {
    const isLocked = isLockTimeout(error);
    const isUnreachable = !isLocked && isUnanswered(error);
    if (this.#leaving || isUnreachable) return;
    const fix = isLocked
      ? 'End the transaction that locks Ratchet\'s "tally" or "job" data.'
      : 'Apply the migrations, and give the database role the same privileges on "tally" as on "job".';
    this.#logger.warn('STATISTICS_NOT_SAVED', { fix, error });
  }
}

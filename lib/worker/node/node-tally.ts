/**
 * Counts in memory what this node's executions do, and adds it to the cluster's tallies once in each step. A job costs a few additions,
 * and an idle node has no timer. Counts that cannot be written are dropped: they must never hold up a job or a shutdown.
 */
import { loggerOf } from '../../support/logging/line-logger.js';
import { redactedMessage } from '../../support/logging/redact-error.js';
import { Throttle } from '../../support/logging/throttle.js';
import type { EngineEvents } from '../../events/engine-events.js';
import { type LaneTally, TALLY_STEPS_MS, type TallyStore } from '../../store/statistics-store.js';
import { isLockTimeout, isUnanswered } from '../../store/store-fault.js';
import { Alarm, type Clock, within } from '../../support/timing/clock.js';

const [STEP_MS] = TALLY_STEPS_MS;
const HOUR_MS = 3_600_000;
const CLOSE_MS = 250;

/** It is called directly, since events would cost each job two objects. */
export class NodeTally {
  readonly #logger = loggerOf('RatchetStatistics');
  readonly #lanes = new Map<string, LaneTally>();
  readonly #alarm: Alarm;
  readonly #hourly: Throttle;
  /** Writes keep to whole steps from here. If they drifted, a step would now and then get none, and charts would dip. */
  #firstMs: number | undefined;
  /** Its last sample had due jobs, so it takes another when the work ends. */
  #sawBacklog = false;
  #leaving = false;
  #writing = Promise.resolve();

  constructor(
    private readonly store: TallyStore,
    private readonly clock: Clock,
    events: EngineEvents,
  ) {
    this.#alarm = new Alarm(clock, { background: true });
    this.#hourly = new Throttle({ clock, gapMs: HOUR_MS });
    events.on('buried', ({ lane }) => this.settled(lane, 'failed', undefined));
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

  /** Is called once the outcome is durable. */
  settled(lane: string, outcome: string, tookMs: number | undefined): void {
    const tally = this.#lanes.get(lane) ?? this.#open(lane);
    if (outcome === 'succeeded' || outcome === 'failed' || outcome === 'retried') tally[outcome] += 1;
    if (tookMs === undefined) return;
    tally.timed += 1;
    tally.durationMs += tookMs;
  }

  /** Writes what is counted, after any write that is under way. Never rejects. */
  flush(): Promise<void> {
    this.#alarm.clear();
    this.#writing = this.#writing.then(() => this.#write()).catch((error: unknown) => this.#tell(error));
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
    if (isBusy && this.#hourly.allows('forget')) await this.store.forget();
  }

  /** The worker's loops already tell of a database that is away. */
  #tell(error: unknown): void {
    const isLocked = isLockTimeout(error);
    const isAway = !isLocked && isUnanswered(error);
    if (this.#leaving || isAway || !this.#hourly.allows('warn')) return;
    const mend = isLocked
      ? 'End the transaction that locks the table "tally" or "job"'
      : 'Apply the migrations, and give the role the same rights on the table "tally" as on "job"';
    this.#logger.warn(`Jobs run, but charts lack this node's counts: ${redactedMessage(error)}. ${mend}`);
  }
}

/**
 * Tracks whether a node must look for reserved jobs, which only nodes with certain features may run (jobs/rules/features.ts).
 * Such jobs wait like jobs with limits, so a node without limits would never claim them. `NodeLimits` owns this class.
 * Looking for reserved jobs makes each claim a little slower, so a node does so only while such jobs are likely.
 */
import type { NodeRegistry } from '../../store/nodes/node-registry.js';
import { Alarm } from '../../support/timing/clock.js';
import { PeriodicTask } from '../../support/timing/periodic-task.js';
import type { NodeBasics } from '../basics/node-basics.js';

/** The interval of the check while wakeups arrive. The check then only makes up for a lost wakeup. */
const CHECK_INTERVAL_MS = 30_000;
/** The interval of the check while no wakeups arrive, and the minimum time between checks that wakeups cause. */
const SHORT_INTERVAL_MS = 5_000;
/** A node keeps looking this long after the last sign of reserved jobs, because a transaction may still commit some. */
const LINGER_MS = 60_000;

export interface ReservedJobsParts extends Pick<NodeBasics, 'clock' | 'faults' | 'messages'> {
  readonly nodes: Pick<NodeRegistry, 'reservations'>;
  /** Returns the job names whose handlers on this node have no limits. */
  readonly names: () => readonly string[];
  /** True if the node sets the option `context`. A node without that option may then have reserved jobs for this node. */
  readonly hasContext: boolean;
  /** Called when `areExpected` has changed. */
  readonly onChange: () => void;
}

export class ReservedJobs {
  areExpected = false;
  readonly #task: PeriodicTask;
  readonly #nextCheck: Alarm;
  #isStarted = false;
  #usesFeatures = false;
  #seenAtMs = -Infinity;
  #checkedAtMs = -Infinity;

  constructor(private readonly parts: ReservedJobsParts) {
    const { clock, faults, messages } = parts;
    this.#nextCheck = new Alarm(clock, { background: true });
    this.#task = new PeriodicTask({
      clock,
      everyMs: () => (messages.connected ? CHECK_INTERVAL_MS : SHORT_INTERVAL_MS),
      run: () => this.check(),
      onError: (error) => void faults.failed('check for reserved jobs', error),
      background: true,
    });
  }

  start(): void {
    this.#isStarted = true;
    this.#task.startNow();
  }

  stop(): Promise<void> {
    this.#isStarted = false;
    this.#nextCheck.clear();
    return this.#task.stop();
  }

  /** Notes that some process is reserving jobs right now. */
  expect(): void {
    if (this.parts.names().length === 0) return;
    this.#seenAtMs = this.parts.clock.monotonicMs();
    this.#set(true);
  }

  /** Notes that older jobs have become due, as after a redrive. Some of them may have been reserved long ago. */
  checkSoon(): void {
    if (!this.#usesFeatures || !this.#isStarted || this.#nextCheck.isSet) return;
    const inMs = this.#checkedAtMs + SHORT_INTERVAL_MS - this.parts.clock.monotonicMs();
    this.#nextCheck.set(Math.max(0, inMs), () => {
      this.#checkedAtMs = this.parts.clock.monotonicMs();
      void this.#task.runOnce();
    });
  }

  /** Updates `areExpected` from the store. */
  async check(): Promise<void> {
    const { nodes, names, clock } = this.parts;
    const found = names().length > 0 ? await nodes.reservations(names()) : undefined;
    this.#usesFeatures = found !== undefined && (found !== 'unused' || this.parts.hasContext);
    if (found === 'likely') this.expect();
    else if (clock.monotonicMs() - this.#seenAtMs >= LINGER_MS) this.#set(false);
  }

  #set(areExpected: boolean): void {
    if (areExpected === this.areExpected) return;
    this.areExpected = areExpected;
    this.parts.onChange();
  }
}

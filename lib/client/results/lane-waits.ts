/**
 * Warns about a deadlock: handlers that call `result()` can occupy all the slots that the awaited jobs need, or hold
 * back a signal that those jobs need.
 * `ResultWaiter` reports each such wait here. This file never rejects or delays a wait.
 */
import type { JobContext } from '../../jobs/definition/job-context.js';
import { OwnTransaction } from '../../jobs/own-transaction.js';
import { type ResultWait, resultWaits } from '../../jobs/result-waits.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import { Throttle } from '../../support/logging/throttle.js';
import { laneSettings } from '../../settings/lanes.js';
import type { WorkerSettings } from '../../settings/worker-settings.js';
import type { Clock } from '../../support/timing/clock.js';

/** The name and lane of an awaited job, if they are known without a database query. */
export interface KnownJob {
  readonly name: string;
  readonly lane: string;
  /** True if the caller's definition of the job has `history: 'drop'`. */
  readonly dropsHistory?: boolean | undefined;
}

type Runner = Pick<JobContext, 'name' | 'lane'>;

/** The minimum time between two log lines about the deadlock in which waiting handlers hold all slots. */
const MIN_LOG_GAP_MS = 60_000;
/**
 * The map key for the node-wide count of handlers that wait for a result. All other keys are lane names. The node needs
 * its own count, because all lanes share the node's slots.
 */
const NODE = Symbol('node');

/**
 * Tracks handlers that hold a slot while they wait for the result of another job. If such handlers fill their lane or
 * the whole node, no slot is left to run the awaited jobs.
 *
 * - A warning is logged when a handler waits for a job in its own lane, once for each pair of job names.
 * - An error is logged when waiting handlers do hold all slots.
 * - A handler that waits for a job in another lane is ignored if that lane has reserved slots.
 */
export class LaneWaits {
  /**
   * The waiting executions of each lane and of the whole node, with the number of results that each execution awaits.
   */
  readonly #waiting = new Map<string | typeof NODE, Map<Runner, number>>();
  readonly #fullThrottle: Throttle;

  constructor(
    private readonly settings: Pick<WorkerSettings, 'lanes' | 'serveLanes' | 'concurrency'>,
    private readonly clock: Pick<Clock, 'monotonicMs'>,
    private readonly logger: EngineLogger,
  ) {
    this.#fullThrottle = new Throttle({ clock, gapMs: MIN_LOG_GAP_MS });
  }

  /**
   * Records that `running` starts to wait for `awaited`. Returns the function to call when the wait ends, if the wait
   * is tracked.
   */
  enter(running: Runner, awaited: KnownJob | undefined): (() => void) | undefined {
    this.#warnOfUnsentSignal(running);
    if (!awaited || this.settings.serveLanes?.includes(awaited.lane) === false) return undefined;
    const own = awaited.lane === running.lane;
    if (!own && laneSettings(this.settings, awaited.lane).reserved > 0) return undefined;
    const leaveNode = this.#enter(NODE, running);
    const leaveLane = own ? this.#enter(running.lane, running) : undefined;
    if (own) this.#warn(running, awaited);
    this.#warnIfFull(own ? running.lane : NODE, running, awaited);
    const wait = { name: awaited.name, lane: awaited.lane, beganMs: this.clock.monotonicMs() };
    const waits = resultWaits.get(running) ?? new Set<ResultWait>();
    resultWaits.set(running, waits.add(wait));
    return () => {
      waits.delete(wait);
      leaveLane?.();
      leaveNode();
    };
  }

  #warnOfUnsentSignal({ name }: Runner): void {
    const own = OwnTransaction.current();
    if (own?.isOpen && own.hasSignal) this.logger.warn('RESULT_BEFORE_SIGNAL', { jobName: name });
  }

  #enter(where: string | typeof NODE, running: Runner): () => void {
    const waiting = this.#waiting.get(where) ?? new Map<Runner, number>();
    this.#waiting.set(where, waiting);
    waiting.set(running, (waiting.get(running) ?? 0) + 1);
    return () => {
      const left = (waiting.get(running) ?? 0) - 1;
      if (left > 0) waiting.set(running, left);
      else waiting.delete(running);
    };
  }

  #slotsOf(where: string | typeof NODE): number {
    return where === NODE ? this.settings.concurrency : laneSettings(this.settings, where).concurrency;
  }

  #warn({ name, lane }: Runner, awaited: KnownJob): void {
    const [slots, advice] = [this.#slotsOf(lane), ownLaneAdvice(awaited)];
    this.logger.warn('RESULT_IN_SAME_LANE', { jobName: name, awaitedJob: awaited.name, lane, slots, advice });
  }

  #warnIfFull(where: string | typeof NODE, running: Runner, awaited: KnownJob): void {
    const slots = this.#slotsOf(where);
    if ((this.#waiting.get(where)?.size ?? 0) < slots) return;
    const whose = where === NODE ? 'this node' : `lane "${where}"`;
    if (!this.#fullThrottle.allows(whose)) return;
    const what = where === NODE ? 'jobs that have no reserved slots' : 'jobs of the same lane';
    const fix = where === NODE ? reserveAdvice(awaited.lane) : ownLaneAdvice(awaited);
    this.logger.error(
      `Every slot of ${whose} (concurrency ${slots}) is held by a handler that is waiting for ${what}, so this node ` +
        `cannot run those jobs. The latest is job "${running.name}", which is waiting for job "${awaited.name}". ` +
        `For now, start another node or cancel one of the waiting jobs. ${fix}`,
    );
  }
}

function ownLaneAdvice({ name }: KnownJob): string {
  return (
    `To prevent this, give job "${name}" its own lane with reserved slots, ` +
    `using defineJob('${name}', { lane: '…' }) and lanes: { '…': { reserved: 1 } }.`
  );
}

function reserveAdvice(lane: string): string {
  return `To prevent this, reserve slots for the awaited jobs with lanes: { '${lane}': { reserved: 1 } }.`;
}

import { type LaneSettings, type WorkerSettings } from '../../../lib/settings/worker-settings.js';
import { type NewJob } from '../../../lib/store/jobs/new-job.js';
import { SystemClock } from '../../../lib/support/timing/clock.js';
import { laneOf } from '../../support/engine-node.js';

/**
 * Its time stands until a test moves it or lets it go; timers ring as ever. However busy the machine is, every handler counts as
 * quick meanwhile, and nothing has waited.
 */
export class StoppedClock extends SystemClock {
  #nowMs = super.monotonicMs();
  #goesSinceMs: number | undefined;

  override monotonicMs(): number {
    return this.#nowMs + (this.#goesSinceMs === undefined ? 0 : super.monotonicMs() - this.#goesSinceMs);
  }

  /** Time goes by and no timer rings, as under a blocked event loop. */
  block(ms: number): void {
    this.#nowMs += ms;
  }

  go(): void {
    this.#goesSinceMs ??= super.monotonicMs();
  }
}

/** Of a node whose lanes may each use all its slots. */
export function claimingAhead(
  lane: Pick<LaneSettings, 'concurrency' | 'bufferSize'>,
  names = ['default'],
): Partial<WorkerSettings> {
  return { concurrency: lane.concurrency, lanes: new Map(names.map((name) => [name, laneOf(lane)])) };
}

export function many(count: number, job: Partial<NewJob> = {}): Partial<NewJob>[] {
  return Array.from({ length: count }, () => job);
}

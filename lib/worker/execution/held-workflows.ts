/**
 * Remembers which workflows this node has held because its code does not fit their recorded steps. `SettlementMaker` reports
 * each hold, and the node's snapshot shows them to health checks and metrics. `diagnose` asks the store instead.
 */
import type { ChangedSteps } from '../../events/ratchet-monitor.js';
import type { Clock } from '../../support/timing/clock.js';

/** A hold is reported a little longer than it lasts, so that an alert stays on while the job is replayed again. */
const REPLAY_MS = 60_000;

export class HeldWorkflows {
  /** Has one entry for each job name, because the names of steps are unbounded and become labels of a metric. */
  readonly #byName = new Map<
    string,
    { readonly held: ChangedSteps; readonly sinceMs: number; readonly untilMs: number }
  >();

  constructor(private readonly clock: Clock) {}

  add(held: ChangedSteps, delayMs: number): void {
    const nowMs = this.clock.monotonicMs();
    const known = this.#byName.get(held.name);
    // Jobs that are held together share one example, so that an alert does not change its labels with each job.
    const example = known && nowMs < known.sinceMs + REPLAY_MS ? known : { held, sinceMs: nowMs };
    const untilMs = Math.max(known?.untilMs ?? 0, nowMs + delayMs + REPLAY_MS);
    this.#byName.set(held.name, { ...example, untilMs });
  }

  report(): ChangedSteps[] {
    const nowMs = this.clock.monotonicMs();
    return [...this.#byName.values()].flatMap(({ held, untilMs }) => (nowMs < untilMs ? held : []));
  }
}

/**
 * Remembers which workflows this node has held because its code does not fit their recorded steps. `Execution` reports
 * each hold, and the node's snapshot shows them to health checks and metrics. `diagnose` asks the store instead.
 */
import type { ChangedSteps } from '../../events/ratchet-monitor.js';
import type { Clock } from '../../support/timing/clock.js';

/** A hold is reported a little longer than it lasts, so that an alert stays on while the job is replayed again. */
const REPLAY_MS = 60_000;

export class HeldWorkflows {
  /** Has one entry for each job name, because the names of steps are unbounded and become labels of a metric. */
  readonly #byName = new Map<string, { readonly first: ChangedSteps; readonly untilMs: number }>();

  constructor(private readonly clock: Clock) {}

  add(held: ChangedSteps, delayMs: number): void {
    this.#forgetExpired();
    const { first = held, untilMs = 0 } = this.#byName.get(held.name) ?? {};
    const endMs = this.clock.monotonicMs() + delayMs + REPLAY_MS;
    this.#byName.set(held.name, { first, untilMs: Math.max(untilMs, endMs) });
  }

  report(): ChangedSteps[] {
    this.#forgetExpired();
    return [...this.#byName.values()].map(({ first }) => first);
  }

  #forgetExpired(): void {
    for (const [name, { untilMs }] of this.#byName)
      if (untilMs <= this.clock.monotonicMs()) this.#byName.delete(name);
  }
}

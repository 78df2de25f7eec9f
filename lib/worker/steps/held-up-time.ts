/** Adds up the time for which the engine itself has held an execution up. The timeout of the job is extended by that time. */
import { realTime } from '../../support/timing/clock.js';

export class HeldUpTime {
  #totalMs = 0;
  #sinceMs: number | undefined;

  set(isHeldUp: boolean): void {
    if (isHeldUp) this.#sinceMs ??= realTime.monotonicMs();
    else if (this.#sinceMs !== undefined) {
      this.#totalMs += realTime.monotonicMs() - this.#sinceMs;
      this.#sinceMs = undefined;
    }
  }

  /** Returns the whole milliseconds that were added since the last call. */
  take(): number {
    const isHeldUp = this.#sinceMs !== undefined;
    this.set(false);
    const ms = isHeldUp ? Math.ceil(this.#totalMs) : Math.floor(this.#totalMs);
    this.#totalMs = 0;
    this.set(isHeldUp);
    return ms;
  }
}

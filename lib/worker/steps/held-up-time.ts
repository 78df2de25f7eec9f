/**
 * Measures how long Ratchet itself has delayed an execution, for example by holding back a step's result in a replay.
 * `Replay`, `Undo` and `RecordLoader` report the delays, and the execution extends the job's timeout by the total.
 */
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

  /**
   * Returns how many whole milliseconds Ratchet has delayed the execution since the previous call, and resets that
   * total.
   */
  take(): number {
    const isHeldUp = this.#sinceMs !== undefined;
    this.set(false);
    const ms = isHeldUp ? Math.ceil(this.#totalMs) : Math.floor(this.#totalMs);
    this.#totalMs = 0;
    this.set(isHeldUp);
    return ms;
  }
}

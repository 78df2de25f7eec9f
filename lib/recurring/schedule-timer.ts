import { Alarm } from '../timing/alarm.js';
import { type Clock } from '../timing/clock.js';

/** Timers of Node may ring up to a millisecond early, and a look that comes too early is a statement for nothing. */
const LATE_MS = 1;

/**
 * Rings once at the earliest of the times that it was told, however far ahead. It is only ever lowered: what is told are times
 * until something is due, and whoever finds nothing when it rings is told the next one by the database.
 */
export class ScheduleTimer {
  /** As it was told: the alarm is set a little later. */
  #atMs = 0;
  readonly #alarm: Alarm;

  constructor(
    private readonly clock: Clock,
    private readonly ring: () => void,
  ) {
    this.#alarm = new Alarm(clock);
  }

  /** Milliseconds until it rings; undefined while it does not. */
  get leftMs(): number | undefined {
    return this.#alarm.isSet ? Math.max(0, this.#atMs - this.clock.monotonicMs()) : undefined;
  }

  /** Rings in so many milliseconds, unless it does so earlier. */
  lower(ms: number): void {
    const atMs = this.clock.monotonicMs() + Math.max(0, ms);
    if (this.#alarm.isSet && this.#atMs <= atMs) return;
    this.#atMs = atMs;
    this.#alarm.set(ms > 0 ? Math.ceil(ms) + LATE_MS : 0, this.ring);
  }

  clear(): void {
    this.#alarm.clear();
  }
}

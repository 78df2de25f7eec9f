/** The `Clock` of an application under test. `manualProviders` installs it, and `RatchetTester` moves it. */
import { Clock } from '../support/timing/clock.js';

interface Timer {
  readonly atMs: number;
  readonly callback: () => void;
}

/** A clock whose timers fire only when the tester moves it. Timers fire in order, each at its own due time. */
export class VirtualClock extends Clock {
  /** Rises whenever a timer is set or canceled, as when a step with a timeout starts or ends. */
  changeCount = 0;
  #movedMs = 0;
  readonly #timers = new Set<Timer>();

  /**
   * @param base - Returns the time to which the test's clock advances are added. This is either a fixed time or the
   * real time.
   */
  constructor(private readonly base: () => number) {
    super();
  }

  override monotonicMs(): number {
    return this.base() + this.#movedMs;
  }

  override now(): Date {
    return new Date(this.base() + this.#movedMs);
  }

  override timer(ms: number, callback: () => void): () => void {
    const timer = { atMs: this.#movedMs + Math.max(0, ms), callback };
    this.#timers.add(timer);
    this.changeCount += 1;
    return () => {
      if (this.#timers.delete(timer)) this.changeCount += 1;
    };
  }

  advance(ms: number): void {
    const untilMs = this.#movedMs + ms;
    for (let next = this.#next(untilMs); next; next = this.#next(untilMs)) {
      this.#timers.delete(next);
      this.#movedMs = Math.max(this.#movedMs, next.atMs);
      next.callback();
    }
    this.#movedMs = untilMs;
  }

  #next(untilMs: number): Timer | undefined {
    let next: Timer | undefined;
    for (const timer of this.#timers) {
      if (timer.atMs <= untilMs && timer.atMs < (next?.atMs ?? Infinity)) next = timer;
    }
    return next;
  }
}

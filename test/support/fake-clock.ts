import { VirtualClock } from '../../lib/testing/virtual-clock.js';

/**
 * The clock of the test kit, for a spec that passes a clock to one class and moves the time by hand. The monotonic time starts at 0.
 * A spec that runs whole nodes uses `useVirtualTime` of `time.ts` instead.
 */
export class FakeClock extends VirtualClock {
  #blockedUntilMs = 0;
  readonly #pending = new Set<object>();

  constructor(private readonly startMs = Date.UTC(2030, 0, 1)) {
    super(() => 0);
  }

  override monotonicMs(): number {
    return Math.max(super.monotonicMs(), this.#blockedUntilMs);
  }

  override now(): Date {
    return new Date(this.startMs + this.monotonicMs());
  }

  override timer(ms: number, callback: () => void): () => void {
    const cancel = super.timer(this.#timersBehindMs() + Math.max(0, ms), () => {
      this.#pending.delete(cancel);
      callback();
    });
    this.#pending.add(cancel);
    return () => {
      this.#pending.delete(cancel);
      cancel();
    };
  }

  /** The number of timers that have neither run nor been canceled. */
  get pending(): number {
    return this.#pending.size;
  }

  /** Moves the time by `ms`, and runs the timers that become due. */
  override advance(ms: number): void {
    super.advance(this.#timersBehindMs() + ms);
  }

  /** Moves the time by `ms` and runs no timer, as a blocked event loop does. */
  block(ms: number): void {
    this.#blockedUntilMs = this.monotonicMs() + ms;
  }

  #timersBehindMs(): number {
    return this.monotonicMs() - super.monotonicMs();
  }
}

/** Lets promises that are already settled reach those who wait for them. */
export function settled(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}

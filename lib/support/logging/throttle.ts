import type { Clock } from '../timing/clock.js';

/** Keys that are made up of ids must not fill the memory. */
const MOST_KEYS = 10_000;

/** Limits how often something is said: each key once in `gapMs`, or once for good. */
export class Throttle {
  readonly #saidMs = new Map<string, number>();
  #heldBack = 0;

  constructor(
    private readonly rate?: { readonly clock: Pick<Clock, 'monotonicMs'>; readonly gapMs: number },
  ) {}

  /** Whether it may be said now. If so, it counts as said. */
  allows(key = ''): boolean {
    const nowMs = this.rate?.clock.monotonicMs() ?? 0;
    const saidMs = this.#saidMs.get(key);
    if (saidMs !== undefined && nowMs - saidMs < (this.rate?.gapMs ?? Infinity)) {
      this.#heldBack += 1;
      return false;
    }
    if (this.#saidMs.size >= MOST_KEYS) this.#saidMs.clear();
    this.#saidMs.set(key, nowMs);
    return true;
  }

  /** It is news again. True if it had been said. */
  forget(key = ''): boolean {
    return this.#saidMs.delete(key);
  }

  /** How often it said no since this was last asked. */
  takeHeldBack(): number {
    const count = this.#heldBack;
    this.#heldBack = 0;
    return count;
  }
}

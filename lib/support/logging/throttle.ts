/**
 * Keeps repeated work and repeated error lines from flooding the database or the log. Warnings have their frequency in
 * the catalogue instead.
 */
import type { Clock } from '../timing/clock.js';

/** The throttle forgets all keys when it has this many, so that keys that contain ids cannot fill the memory. */
const MAX_KEYS = 10_000;

/** Limits how often a message is logged. Each key is allowed once every `gapMs`, or only once if no `rate` is given. */
export class Throttle {
  readonly #loggedAtMs = new Map<string, number>();
  #heldBack = 0;

  constructor(
    private readonly rate?: { readonly clock: Pick<Clock, 'monotonicMs'>; readonly gapMs: number },
  ) {}

  /** True if the message for `key` may be logged now. The throttle then counts the message as logged. */
  allows(key = ''): boolean {
    const nowMs = this.rate?.clock.monotonicMs() ?? 0;
    const loggedAtMs = this.#loggedAtMs.get(key);
    if (loggedAtMs !== undefined && nowMs - loggedAtMs < (this.rate?.gapMs ?? Infinity)) {
      this.#heldBack += 1;
      return false;
    }
    if (this.#loggedAtMs.size >= MAX_KEYS) this.#loggedAtMs.clear();
    this.#loggedAtMs.set(key, nowMs);
    return true;
  }

  /** Allows the next message for `key` at once. Returns true if a message for that key had been logged. */
  forget(key = ''): boolean {
    return this.#loggedAtMs.delete(key);
  }

  /** Returns the number of messages that were suppressed since the last call, and resets the count. */
  takeHeldBack(): number {
    const count = this.#heldBack;
    this.#heldBack = 0;
    return count;
  }
}

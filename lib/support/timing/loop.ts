/**
 * The base class of the loops that work on demand, such as the worker's loops that claim jobs and record outcomes. A
 * loop runs one iteration (a round) at a time, and an error in a round must never end the loop.
 */
import { setImmediate } from 'node:timers';
import { Alarm, type Clock, inOwnContext } from './clock.js';

/**
 * The pause after an iteration of the loop has thrown. The loop continues after an error, and the pause keeps it from
 * spinning.
 */
const PAUSE_AFTER_ERROR_MS = 1_000;

/**
 * The state of a `Loop`. A round is one iteration of the loop, and `trigger` wakes the loop.
 * - `resting`: the loop waits for `trigger`, or for the delay that its last round returned.
 * - `due`: a round starts at the end of this tick of the event loop, so that one round handles all triggers of the tick.
 * - `busy`: a round is running. Another round always follows, so `trigger` does nothing.
 * - `stopped`: no further round starts.
 */
export type LoopState = 'resting' | 'due' | 'busy' | 'stopped';

/**
 * Calls `round` again and again for as long as there is work. Each call runs in an empty async context (see
 * `inOwnContext`).
 */
export abstract class Loop {
  #state: LoopState = 'resting';
  readonly #alarm: Alarm;

  /** @param onError - Receives any error from `round`. Must not throw. */
  constructor(
    clock: Clock,
    private readonly onError: (error: unknown) => void,
  ) {
    this.#alarm = new Alarm(clock);
  }

  get state(): LoopState {
    return this.#state;
  }

  /** Wakes the loop, because there may be work. Does nothing unless the loop is resting. */
  readonly trigger = (): void => {
    if (this.#state !== 'resting') return;
    this.#state = 'due';
    setImmediate(() => void inOwnContext(() => this.#run()));
  };

  /** Wakes the loop after `ms` at the latest. This costs less than `trigger` if it happens often. */
  triggerIn(ms: number): void {
    if (this.#state === 'resting') this.#alarm.setIfSooner(ms, this.trigger);
  }

  stop(): void {
    this.#state = 'stopped';
    this.#alarm.clear();
  }

  /**
   * Starts one iteration of the loop, and returns the promise of its work. If there is no work, returns the number of
   * milliseconds to wait.
   */
  protected abstract round(): Promise<unknown> | number;

  async #run(): Promise<void> {
    // The state is `resting` during the call of `round()`, so that a `trigger` from inside that call is not lost.
    if (!this.#move('due', 'resting')) return;
    try {
      const work = this.round();
      if (typeof work === 'number') return this.#rest(work);
      if (this.#state !== 'stopped') this.#state = 'busy';
      // Do not delay the next iteration once the work has resolved, so that its database request goes out before the
      // results of this iteration are handled. `setImmediate` only keeps two iterations from starting in the same tick.
      await Promise.all([work, new Promise(setImmediate)]);
      if (this.#move('busy', 'due')) void this.#run();
    } catch (error) {
      if (this.#state !== 'stopped') this.#state = 'resting';
      this.#rest(PAUSE_AFTER_ERROR_MS);
      this.onError(error);
    }
  }

  #rest(ms: number): void {
    if (this.#state === 'resting') this.#alarm.set(ms, this.trigger);
  }

  #move(from: LoopState, to: LoopState): boolean {
    if (this.#state !== from) return false;
    this.#state = to;
    return true;
  }
}

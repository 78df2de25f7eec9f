import { setImmediate } from 'node:timers';
import { Alarm, type Clock, inOwnContext } from './clock.js';

/** After a round that broke: it must neither end the loop nor spin. */
const BROKEN_ROUND_MS = 1_000;

/**
 * - `resting`: until it is poked, or until the time that its last round named.
 * - `due`: a round follows at the end of this turn of the event loop, so that what happens together is served together.
 * - `busy`: a round is under way. Another follows it, so a poke has nothing to add.
 */
export type LoopState = 'resting' | 'due' | 'busy' | 'stopped';

/** Works in rounds, one at a time, for as long as there is something to do. Rounds run in nobody's async context. */
export abstract class Loop {
  #state: LoopState = 'resting';
  readonly #alarm: Alarm;

  /** @param onError - hears what a round threw. Must not throw. */
  constructor(
    clock: Clock,
    private readonly onError: (error: unknown) => void,
  ) {
    this.#alarm = new Alarm(clock);
  }

  get state(): LoopState {
    return this.#state;
  }

  /** There may be something to do. */
  readonly poke = (): void => {
    if (this.#state !== 'resting') return;
    this.#state = 'due';
    setImmediate(() => void inOwnContext(() => this.#run()));
  };

  stop(): void {
    this.#state = 'stopped';
    this.#alarm.clear();
  }

  /** Returns the work that it has begun or, when there is none, for how many milliseconds to rest. */
  protected abstract round(): Promise<unknown> | number;

  async #run(): Promise<void> {
    // Resting while it looks: what it sets off on the way may poke it.
    if (!this.#move('due', 'resting')) return;
    try {
      const work = this.round();
      if (typeof work === 'number') return this.#rest(work);
      if (this.#state !== 'stopped') this.#state = 'busy';
      // The next round leaves before the process turns to what this one has brought, but never within the same turn of the event loop.
      await Promise.all([work, new Promise(setImmediate)]);
      if (this.#move('busy', 'due')) void this.#run();
    } catch (error) {
      if (this.#state !== 'stopped') this.#state = 'resting';
      this.#rest(BROKEN_ROUND_MS);
      this.onError(error);
    }
  }

  #rest(ms: number): void {
    if (this.#state === 'resting') this.#alarm.set(ms, this.poke);
  }

  #move(from: LoopState, to: LoopState): boolean {
    if (this.#state !== from) return false;
    this.#state = to;
    return true;
  }
}

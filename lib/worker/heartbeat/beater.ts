/** What sends the heartbeats of a node: the interface, and the plain implementation in the main thread. */

import type { BeatAnswer, BeatRequest } from '../../store/membership.js';
import { Alarm, type Clock, inOwnContext } from '../../support/timing/clock.js';

/** How a node is just now, for its next beat. Cheap to make: it is asked every second. */
export interface BeatState extends BeatRequest {
  /** How long to wait after a beat. */
  readonly intervalMs: number;
}

/** Hears what became of the beats. Called in the main thread, never twice at once. */
export interface BeatListener {
  answered(answer: BeatAnswer): void;
  failed(error: unknown): void;
  /** The main thread showed no sign of life for so long that the heartbeat was stopped on purpose. Told when it is back. */
  silenced(aliveAgoMs: number): void;
  /** It goes on in another way, and says what that means. */
  changed(message: string): void;
}

/**
 * Sends the heartbeats of a node until it is stopped. It knows nothing of what they mean.
 */
export interface Beater {
  start(listener: BeatListener): void;
  /** The state for the beats to come; also the sign that the main thread is alive. */
  update(state: BeatState): void;
  /**
   * When the last beat that the database acknowledged was sent, on the clock's monotonic time: what the database noted is not
   * earlier. Only of the node of the last {@link Beater.update}, and only beats that found it alive. Up to date although the main
   * thread may have been blocked.
   */
  readonly acknowledgedAtMs: number | undefined;
  /** Beats at once: a node that has just learned something should not wait. */
  beatNow(): void;
  stop(): Promise<void>;
}

/** Ends each line that says why the thread does not beat. */
export const MAIN_THREAD_BEATS =
  'heartbeats are sent by the main thread, so a handler that blocks the event loop for longer than the grace makes this node look dead';

/** After a beat that failed the next one comes sooner, so that a short outage costs one beat and not the lease. */
const RETRY_MS = 1_000;

/**
 * Beats in the main thread, by the store: for stores that have no program for a worker thread, and for connections whose settings
 * cannot be given to one. A handler that blocks the event loop blocks it too.
 */
export class MainThreadBeater implements Beater {
  acknowledgedAtMs: number | undefined;
  #listener: BeatListener | undefined;
  #state: BeatState | undefined;
  readonly #nextBeat: Alarm;
  #beating: Promise<void> = Promise.resolve();
  #busy = false;
  #again = false;
  #stopped = false;

  constructor(
    private readonly store: { beat(request: BeatRequest): Promise<BeatAnswer> },
    private readonly clock: Clock,
  ) {
    this.#nextBeat = new Alarm(clock);
  }

  start(listener: BeatListener): void {
    this.#listener = listener;
  }

  update(state: BeatState): void {
    const before = this.#state;
    this.#state = state;
    if (before && before.node.epoch !== state.node.epoch) this.acknowledgedAtMs = undefined;
    if (!before) this.beatNow();
  }

  beatNow(): void {
    if (this.#stopped || !this.#state) return;
    if (this.#busy) {
      this.#again = true;
      return;
    }
    this.#nextBeat.clear();
    this.#busy = true;
    this.#beating = inOwnContext(() => this.#beat(this.#state as BeatState));
  }

  async stop(): Promise<void> {
    this.#stopped = true;
    this.#nextBeat.clear();
    await this.#beating;
  }

  async #beat(state: BeatState): Promise<void> {
    const sentAtMs = this.clock.monotonicMs();
    let waitMs = state.intervalMs;
    try {
      const answer = await this.store.beat(state);
      this.#busy = false;
      // The answer to a beat under an epoch that this process has left says nothing of it.
      if (state.node.epoch === this.#state?.node.epoch) {
        if (answer.alive) this.acknowledgedAtMs = sentAtMs;
        if (!this.#stopped) this.#listener?.answered(answer);
      }
    } catch (error) {
      this.#busy = false;
      waitMs = Math.min(RETRY_MS, waitMs);
      if (!this.#stopped) this.#listener?.failed(error);
    }
    if (this.#stopped) return;
    if (this.#again) waitMs = 0;
    this.#again = false;
    this.#nextBeat.set(waitMs, () => this.beatNow());
  }
}

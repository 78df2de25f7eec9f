/**
 * Declares the `Beater`, which sends the heartbeats of a node, and implements it for the main thread. `Heartbeat` gives
 * a beater the data to send, and interprets the replies.
 */

import type { BeatAnswer, BeatRequest } from '../../store/nodes/membership.js';
import { Alarm, type Clock, inOwnContext } from '../../support/timing/clock.js';

/**
 * The current state of a node, for its next heartbeat. This must be cheap to build, because it is built every second.
 */
export interface BeatState extends BeatRequest {
  /** The time to wait between two heartbeats. */
  readonly intervalMs: number;
}

/** Receives the results of heartbeats. The methods are called in the main thread, one at a time. */
export interface BeatListener {
  answered(answer: BeatAnswer): void;
  failed(error: unknown): void;
  /**
   * Reports that heartbeats were stopped on purpose, because the main thread was blocked for too long. Called when the
   * main thread runs again.
   */
  silenced(aliveAgoMs: number): void;
  /**
   * Reports a change in how heartbeats are sent, such as a fallback to the main thread. The arguments complete a warning.
   */
  changed(problem: string, advice: string): void;
}

/** Sends the heartbeats of a node until it is stopped. A beater does not interpret the replies. */
export interface Beater {
  start(listener: BeatListener): void;
  /** Sets the state for the next heartbeats. The call also proves that the main thread is not blocked. */
  update(state: BeatState): void;
  /**
   * The time at which the last acknowledged heartbeat was sent, on the monotonic clock. The database cannot have stored
   * that heartbeat any earlier. A heartbeat counts only if it was sent for the node of the last `update`, and the
   * database found that node alive. The value is current even right after the main thread was blocked.
   */
  readonly acknowledgedAtMs: number | undefined;
  /** Sends a heartbeat immediately, for when the node has a change to report or needs a fresh reply. */
  beatNow(): void;
  stop(): Promise<void>;
}

/** The maximum wait after a failed heartbeat. A quick retry keeps a short outage from costing the node its lease. */
const RETRY_MS = 1_000;

/**
 * Sends heartbeats through the store, from the main thread. This is used if the store has no script for a worker
 * thread, or if the connection settings cannot be passed to a thread. A handler that blocks the event loop also blocks
 * these heartbeats.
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
      // Ignore the reply if the node has registered again since the heartbeat was sent. The reply is about the old
      // epoch.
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

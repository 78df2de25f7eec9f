/**
 * Decides when the messages of this process are sent to the other nodes. `BroadcastCoordinator` owns one publisher.
 * At everyday rates a message must leave at once, but a flood of messages must not overload the transport.
 */
import { Alarm, type Clock, inOwnContext } from '../../support/timing/clock.js';
import { retryDelayMs, type RetryPace } from '../../support/timing/retry.js';
import { type CoordinatorMessage, PendingMessages } from './coordinator-message.js';

export interface PublisherParts {
  /** Sends messages to the other processes. Rejects if the messages may not have been delivered. */
  readonly send: (messages: readonly CoordinatorMessage[]) => Promise<void>;
  readonly clock: Clock;
  /** A fixed minimum time from one send to the next, in milliseconds. By default, the time depends on the load. */
  readonly intervalMs?: number | undefined;
  /** Called at the first of several consecutive failures. `onRecovered` is called when a send succeeds again. */
  readonly onFault: (error: unknown) => void;
  readonly onRecovered: () => void;
}

/** Up to this many messages per second, each message is sent without waiting for others. */
const UNBATCHED_PER_SECOND = 500;
/** Above `UNBATCHED_PER_SECOND`, the interval between sends grows by 1 ms each time the rate rises by this much. */
const RATE_STEP = 75;
const MAX_INTERVAL_MS = 20;
/** The rate of messages is averaged over about this period. */
const RATE_WINDOW_MS = 100;

const RETRIES: RetryPace = { firstMs: 200, maxMs: 10_000, jitter: 0.5 };

/**
 * Sends a message at the end of the current tick, or as soon as the previous send has ended. Under heavy load, it
 * collects messages for up to 20 ms. Sends never overlap, and a failed send is retried with a growing delay.
 *
 * The states are:
 * - `idle`: nothing is pending.
 * - `soon`: a send is scheduled for the end of the tick.
 * - `sending`: a send is in flight.
 * - `resting`: the publisher waits for the end of the interval or of the retry delay.
 * - `closed`: new messages are ignored.
 */
export class Publisher {
  readonly #parts: PublisherParts;
  readonly #pending = new PendingMessages();
  #state: 'idle' | 'soon' | 'sending' | 'resting' | 'closed' = 'idle';
  #sending: Promise<void> = Promise.resolve();
  #failures = 0;
  /** The number of recent messages at the time `atMs`. Each message counts less as it gets older. */
  readonly #recent = { count: 0, atMs: 0 };
  readonly #restEnd: Alarm;

  constructor(parts: PublisherParts) {
    this.#parts = parts;
    this.#restEnd = new Alarm(parts.clock);
  }

  /** Queues a message for the next send. Never throws and never waits. */
  add(message: CoordinatorMessage): void {
    if (this.#state === 'closed') return;
    const nowMs = this.#parts.clock.monotonicMs();
    this.#pending.add(message, nowMs);
    this.#recent.count = 1 + this.#recent.count * Math.exp((this.#recent.atMs - nowMs) / RATE_WINDOW_MS);
    this.#recent.atMs = nowMs;
    if (this.#state !== 'idle') return;
    this.#state = 'soon';
    // Wait for the end of the tick, so that other messages of this tick join the batch. For example, one `enqueueMany`
    // can wake several lanes.
    void Promise.resolve().then(() => inOwnContext(() => this.#send()));
  }

  /**
   * Makes a last attempt to send the pending messages, and resolves when that attempt ends. Never rejects, but has no
   * timeout of its own.
   */
  async close(): Promise<void> {
    if (this.#state === 'closed') return this.#sending;
    this.#restEnd.clear();
    const inFlight = this.#sending;
    this.#state = 'closed';
    this.#sending = inFlight.then(() => this.#attempt()).then(() => undefined);
    await this.#sending;
  }

  #send(): void {
    if (this.#state === 'closed') return;
    this.#state = 'sending';
    const { clock, intervalMs = this.#intervalForLoad() } = this.#parts;
    const startedMs = clock.monotonicMs();
    this.#sending = this.#attempt().then((retryInMs) => {
      if (this.#state === 'closed') return;
      const restMs = retryInMs ?? intervalMs - (clock.monotonicMs() - startedMs);
      if (restMs > 0) this.#rest(restMs, retryInMs !== undefined);
      else this.#rested();
    });
  }

  #intervalForLoad(): number {
    const perSecond = (this.#recent.count * 1_000) / RATE_WINDOW_MS;
    return Math.min(MAX_INTERVAL_MS, (perSecond - UNBATCHED_PER_SECOND) / RATE_STEP);
  }

  /**
   * Sends the pending messages once. Returns the retry delay in milliseconds if the send failed, and otherwise
   * `undefined`.
   */
  async #attempt(): Promise<number | undefined> {
    const { clock, send, onFault, onRecovered } = this.#parts;
    const messages = this.#pending.take(clock.monotonicMs());
    if (messages.length === 0) return undefined;
    try {
      await send(messages);
      if (this.#failures > 0) onRecovered();
      this.#failures = 0;
      return undefined;
    } catch (error) {
      this.#pending.putBack(messages, clock.monotonicMs());
      if (this.#failures === 0) onFault(error);
      this.#failures += 1;
      return retryDelayMs(RETRIES, this.#failures);
    }
  }

  #rest(ms: number, failed: boolean): void {
    this.#state = 'resting';
    // A retry timer must not keep the process alive while the transport is unreachable.
    this.#restEnd.set(ms, () => this.#rested(), { background: failed });
  }

  #rested(): void {
    this.#state = 'idle';
    if (this.#pending.size > 0) this.#send();
  }
}

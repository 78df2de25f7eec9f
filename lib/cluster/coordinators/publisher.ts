import { Alarm } from '../../timing/alarm.js';
import { type Clock } from '../../timing/clock.js';
import { inOwnContext } from '../../timing/own-context.js';
import { retryDelayMs, type RetryPace } from '../../timing/retry.js';
import { type CoordinatorMessage } from './coordinator-message.js';
import { PendingMessages } from './pending-messages.js';

export interface PublisherParts {
  /** Tells the others. A rejection means that nobody may have heard. */
  readonly send: (messages: readonly CoordinatorMessage[]) => Promise<void>;
  readonly clock: Clock;
  /** The least time from one send to the next, in milliseconds. */
  readonly intervalMs: number;
  /** The same after a send that carried a single message: where nothing is gathered, waiting saves nothing. Default: `intervalMs`. */
  readonly loneIntervalMs?: number;
  /** Called at the first failure, and with nothing when it works again. */
  readonly onFault: (error: unknown) => void;
  readonly onMended: () => void;
}

const RETRIES: RetryPace = { firstMs: 200, mostMs: 10_000, jitter: 0.5 };

/**
 * Sends what is pending: the first at the end of the tick in which it was asked for, then at most one batch an interval, never
 * two at a time. After a failure it tries again, ever more slowly. States: `idle`, `soon` (the tick's end), `sending`, `resting`
 * (until the interval, or the wait after a failure, is over), `closed`.
 */
export class Publisher {
  readonly #parts: PublisherParts;
  readonly #pending = new PendingMessages();
  #state: 'idle' | 'soon' | 'sending' | 'resting' | 'closed' = 'idle';
  #sending: Promise<void> = Promise.resolve();
  #failures = 0;
  /** Since the last send. */
  #added = 0;
  readonly #restEnd: Alarm;

  constructor(parts: PublisherParts) {
    this.#parts = parts;
    this.#restEnd = new Alarm(parts.clock);
  }

  /** Never throws, never waits. */
  add(message: CoordinatorMessage): void {
    if (this.#state === 'closed') return;
    this.#pending.add(message, this.#parts.clock.monotonicMs());
    this.#added += 1;
    if (this.#state !== 'idle') return;
    this.#state = 'soon';
    // Whatever the same tick asks for besides, such as the streams of one enqueueMany, goes along.
    void Promise.resolve().then(() => inOwnContext(() => this.#send()));
  }

  /** Sends what is pending one last time, and is over when that is. Never rejects, but may take as long as a send does. */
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
    const { clock, intervalMs: usualMs, loneIntervalMs = usualMs } = this.#parts;
    const intervalMs = this.#added > 1 ? usualMs : loneIntervalMs;
    this.#added = 0;
    const beganMs = clock.monotonicMs();
    this.#sending = this.#attempt().then((waitMs) => {
      if (this.#state === 'closed') return;
      this.#rest(waitMs ?? Math.max(0, intervalMs - (clock.monotonicMs() - beganMs)), waitMs !== undefined);
    });
  }

  /** Returns how long to wait after a failure. */
  async #attempt(): Promise<number | undefined> {
    const { clock, send, onFault, onMended } = this.#parts;
    const messages = this.#pending.take(clock.monotonicMs());
    if (messages.length === 0) return undefined;
    try {
      await send(messages);
      if (this.#failures > 0) onMended();
      this.#failures = 0;
      return undefined;
    } catch (error) {
      this.#pending.giveBack(messages, clock.monotonicMs());
      if (this.#failures === 0) onFault(error);
      this.#failures += 1;
      return retryDelayMs(RETRIES, this.#failures);
    }
  }

  #rest(ms: number, failed: boolean): void {
    this.#state = 'resting';
    // A process that is done need not stay for a database that is away.
    this.#restEnd.set(ms, () => this.#rested(), { background: failed });
  }

  #rested(): void {
    this.#state = 'idle';
    if (this.#pending.size > 0) this.#send();
  }
}

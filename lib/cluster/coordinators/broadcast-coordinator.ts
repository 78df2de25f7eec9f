/**
 * The base class of the PostgreSQL, memory and broker coordinators, which apps can extend too. It handles everything
 * that does not depend on the transport: listeners, batching, retries and log lines.
 */
import { randomBytes } from 'node:crypto';
import { defined } from '../../support/collections/defined.js';
import type { PriorityRank } from '../../jobs/priority.js';
import { loggerOf } from '../../support/logging/line-logger.js';
import { redactedMessage } from '../../support/logging/redact-error.js';
import { Throttle } from '../../support/logging/throttle.js';
import { Alarm, type Clock, inOwnContext, realTime, within } from '../../support/timing/clock.js';
import { retryDelayMs, type RetryPace } from '../../support/timing/retry.js';
import {
  ClusterCoordinator,
  type ClusterSignal,
  type CoordinatorHealth,
  type Wakeup,
  type WakeupHint,
} from '../../store/cluster-coordinator.js';
import { Listeners } from '../cluster-messages.js';
import {
  type CoordinatorMessage,
  decode,
  encode,
  PendingMessages,
  readMessage,
} from './coordinator-message.js';

/** Describes the limits of the transport that a {@link BroadcastCoordinator} uses. */
export interface BroadcastOptions {
  /**
   * The size of the largest string that the transport can carry, in bytes.
   *
   * @defaultValue `64_000`
   */
  readonly maxBytes?: number;
  /**
   * The minimum time between two calls of `broadcast`, in milliseconds.
   *
   * @defaultValue `20`, or `2` if the previous call carried only a single message
   */
  readonly intervalMs?: number;
}

const MAX_BYTES = 64_000;
const INTERVAL_MS = 20;
const SINGLE_MESSAGE_INTERVAL_MS = 2;
/**
 * How long `close` waits for pending messages to be sent. The wait is short, because the transport may be unreachable
 * and no job is lost if the messages are dropped.
 */
const FINAL_SEND_MS = 300;
const DISCONNECT_MS = 1_000;

/**
 * A base class for a coordinator over any transport that can send a string to all other processes, such as a broker
 * channel, a socket or a topic. Your subclass implements `connect`, `broadcast` and `disconnect`. This class does the
 * rest:
 *
 * - It batches messages. The first message is sent immediately, and under load one batch follows every 20 ms.
 * - It splits batches to fit `maxBytes`.
 * - It retries while the transport is down, and keeps only a limited number of messages meanwhile.
 * - It validates incoming messages, and catches the errors of listeners.
 * - It ignores this process's own messages. They are recognized by a random token, because node ids can repeat or
 *   change.
 *
 * @example
 * ```ts
 * class BusCoordinator extends BroadcastCoordinator {
 *   constructor(private readonly bus: Bus) {
 *     super();
 *   }
 *   protected connect() {
 *     this.bus.on('text', (text) => this.receive(text));
 *     this.bus.on('connected', () => this.caughtUp());
 *   }
 *   protected async broadcast(texts: readonly string[]) {
 *     for (const text of texts) await this.bus.send(text);
 *   }
 *   protected disconnect() {
 *     return this.bus.close();
 *   }
 * }
 * ```
 */
export abstract class BroadcastCoordinator extends ClusterCoordinator {
  readonly #log = new TransportLog();
  readonly #maxBytes: number;
  readonly #token = randomBytes(8).toString('hex');
  readonly #wakeups = new Listeners<Wakeup>();
  readonly #signals = new Listeners<ClusterSignal>();
  readonly #catchUps = new Listeners<undefined>();
  readonly #publisher: Publisher;
  #connected = false;
  #sawUnrecognized = false;
  #closing: Promise<void> | undefined;

  constructor({ maxBytes = MAX_BYTES, intervalMs }: BroadcastOptions = {}) {
    super();
    this.#maxBytes = maxBytes;
    this.#publisher = new Publisher({
      clock: realTime,
      intervalMs: intervalMs ?? INTERVAL_MS,
      loneIntervalMs: intervalMs ?? SINGLE_MESSAGE_INTERVAL_MS,
      send: (messages) => this.#send(messages),
      onFault: (error) =>
        this.#log.warn(
          'send',
          'Could not send wakeups to other nodes. They find new jobs by polling while Ratchet tries again. ' +
            `Cause: ${redactedMessage(error)}`,
        ),
      onRecovered: () => this.#log.log('sent', 'Sending wakeups to other nodes works again.'),
    });
  }

  /**
   * Starts listening for messages from other processes. Pass each incoming string to {@link receive}.
   *
   * Ratchet calls this method once, when the first listener is registered, and so never in a process that only
   * enqueues. Your implementation must return immediately, must not throw, and must reconnect by itself.
   */
  protected abstract connect(): void;

  /**
   * Sends each string to all other processes. The strings may also be delivered to this process. Calls never overlap,
   * and can happen even if `connect` was never called.
   *
   * Reject if the strings may not have been delivered. The messages are then sent again, unless too many are waiting,
   * in which case the oldest are dropped.
   */
  protected abstract broadcast(texts: readonly string[]): Promise<void>;

  /**
   * Closes everything that `connect` and `broadcast` opened. Ratchet calls this once, and waits for at most one second.
   */
  protected abstract disconnect(): Promise<void>;

  override notifyNewWork(priority: PriorityRank, source: string, lane: string, hint: WakeupHint = {}): void {
    this.#publish({ kind: 'wakeup', ...hint, priority, source, lane });
  }

  override publish(signal: ClusterSignal): void {
    this.#publish(signal);
  }

  override registerWakeupListener(listener: (wakeup: Wakeup) => void): () => void {
    return this.#register(this.#wakeups, listener);
  }

  override registerSignalListener(listener: (signal: ClusterSignal) => void): () => void {
    return this.#register(this.#signals, listener);
  }

  override registerCatchUpListener(listener: () => void): () => void {
    return this.#register(this.#catchUps, listener);
  }

  override health(): CoordinatorHealth {
    return { state: 'none' };
  }

  override close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  /** Call this with each string that arrives from the transport. It never throws, even for a malformed string. */
  protected receive(text: string): void {
    if (this.#closing) return;
    const envelope = text.length > MAX_BYTES ? undefined : decode(text);
    if (!envelope) {
      this.#warnUnrecognized();
      return;
    }
    if (envelope.from === this.#token) return;
    inOwnContext(() => {
      for (const message of envelope.messages) this.#emit(message);
    });
  }

  /**
   * Call this whenever the transport starts to deliver messages, both on the first connection and after a reconnect.
   * Ratchet then checks the database for jobs whose wakeups it missed.
   */
  protected caughtUp(): void {
    if (!this.#closing) inOwnContext(() => this.#catchUps.emit(undefined));
  }

  /**
   * Warns about an unrecognized message. The warning is logged only once, because more such messages usually follow.
   */
  #warnUnrecognized(): void {
    if (this.#sawUnrecognized) return;
    this.#sawUnrecognized = true;
    this.#log.warn(
      'foreign',
      'The coordinator received a message that this version of Ratchet does not recognize. ' +
        'Such messages are ignored, and this warning is logged only once.',
    );
  }

  #publish(message: CoordinatorMessage): void {
    const checked = readMessage(message);
    if (checked) this.#publisher.add(checked);
  }

  #emit(message: CoordinatorMessage): void {
    if (message.kind === 'wakeup') {
      const { lane, priority, source, dueInMs, behind } = message;
      this.#wakeups.emit(defined({ lane, priority, source, dueInMs, behind }));
    } else {
      this.#signals.emit(message);
    }
  }

  #register<Message>(listeners: Listeners<Message>, listener: (message: Message) => void): () => void {
    const unregister = listeners.add(listener);
    if (!this.#connected && !this.#closing) {
      this.#connected = true;
      inOwnContext(() => this.connect());
    }
    return unregister;
  }

  async #send(messages: readonly CoordinatorMessage[]): Promise<void> {
    await this.broadcast(encode({ from: this.#token, messages }, this.#maxBytes));
  }

  async #close(): Promise<void> {
    await within(realTime, FINAL_SEND_MS, this.#publisher.close());
    await within(
      realTime,
      DISCONNECT_MS,
      Promise.resolve().then(() => this.disconnect()),
    );
  }
}

export interface PublisherParts {
  /** Sends messages to the other processes. Rejects if the messages may not have been delivered. */
  readonly send: (messages: readonly CoordinatorMessage[]) => Promise<void>;
  readonly clock: Clock;
  /** The minimum time from one send to the next, in milliseconds. */
  readonly intervalMs: number;
  /**
   * Replaces `intervalMs` after a send that carried a single message. With so little traffic, a longer wait would not
   * produce larger batches. Defaults to `intervalMs`.
   */
  readonly loneIntervalMs?: number;
  /** Called at the first of several consecutive failures. `onRecovered` is called when a send succeeds again. */
  readonly onFault: (error: unknown) => void;
  readonly onRecovered: () => void;
}

const RETRIES: RetryPace = { firstMs: 200, maxMs: 10_000, jitter: 0.5 };

/**
 * Sends pending messages in batches. The first message is sent at the end of the current tick, and after that at most
 * one batch per interval. Sends never overlap, and a failed send is retried with a growing delay.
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
  /** The number of messages that were added since the last send. */
  #added = 0;
  readonly #restEnd: Alarm;

  constructor(parts: PublisherParts) {
    this.#parts = parts;
    this.#restEnd = new Alarm(parts.clock);
  }

  /** Queues a message for the next send. Never throws and never waits. */
  add(message: CoordinatorMessage): void {
    if (this.#state === 'closed') return;
    this.#pending.add(message, this.#parts.clock.monotonicMs());
    this.#added += 1;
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
    const { clock, intervalMs: usualMs, loneIntervalMs = usualMs } = this.#parts;
    const intervalMs = this.#added > 1 ? usualMs : loneIntervalMs;
    this.#added = 0;
    const startedMs = clock.monotonicMs();
    this.#sending = this.#attempt().then((waitMs) => {
      if (this.#state === 'closed') return;
      this.#rest(waitMs ?? Math.max(0, intervalMs - (clock.monotonicMs() - startedMs)), waitMs !== undefined);
    });
  }

  /**
   * Sends the pending messages once. Returns the retry delay in milliseconds if the send failed, and otherwise
   * `undefined`.
   */
  async #attempt(): Promise<number | undefined> {
    const { clock, send, onFault, onRecovered: onMended } = this.#parts;
    const messages = this.#pending.take(clock.monotonicMs());
    if (messages.length === 0) return undefined;
    try {
      await send(messages);
      if (this.#failures > 0) onMended();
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

const LOG_EVERY_MS = 1_000;

/**
 * Logs the state of a transport, with at most one line per second of each kind. Errors thrown by the logger are
 * ignored.
 */
export class TransportLog {
  readonly #logger = loggerOf('RatchetCoordinator');
  readonly #lines = new Throttle({ clock: realTime, gapMs: LOG_EVERY_MS });

  log(kind: string, line: string): void {
    if (this.#lines.allows(kind)) this.#logger.log(line);
  }

  warn(kind: string, line: string): void {
    if (this.#lines.allows(kind)) this.#logger.warn(line);
  }
}

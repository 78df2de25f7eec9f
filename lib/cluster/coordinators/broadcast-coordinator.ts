/**
 * The base class of the PostgreSQL, memory and broker coordinators, which apps can extend too. It handles everything
 * that does not depend on the transport: listeners, validation and log lines. The class `Publisher` batches the
 * messages and retries failed sends.
 */
import { randomBytes } from 'node:crypto';
import { defined } from '../../support/collections/defined.js';
import { EngineLogger } from '../../support/logging/engine-logger.js';
import type { PriorityRank } from '../../jobs/definition/priority.js';
import { Throttle } from '../../support/logging/throttle.js';
import { inOwnContext, realTime, within } from '../../support/timing/clock.js';
import {
  type Availability,
  ClusterCoordinator,
  type ClusterSignal,
  type CoordinatorHealth,
  type Wakeup,
  type WakeupHint,
} from '../../store/nodes/cluster-coordinator.js';
import { Listeners } from '../cluster-messages.js';
import { type CoordinatorMessage, decode, encode, readMessage } from './coordinator-message.js';
import { Publisher } from './publisher.js';

/** This key is a symbol, so that it cannot collide with a member of an app's subclass. */
export const TRANSPORT_LOG = Symbol('transportLog');

/** Describes the limits of the transport that a {@link BroadcastCoordinator} uses. */
export interface BroadcastOptions {
  /**
   * The size of the largest string that the transport can carry, in bytes. Ratchet never sends more than the default.
   *
   * @defaultValue `64_000`
   */
  readonly maxBytes?: number;
  /**
   * The minimum time between two calls of `broadcast`, in milliseconds.
   *
   * @defaultValue `0` for up to 500 messages per second. Under heavier load, the time grows to at most `20`.
   */
  readonly intervalMs?: number;
}

const MAX_BYTES = 64_000;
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
 * - It sends each message immediately. Under heavy load, it collects messages for up to 20 ms.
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
  /** @internal `RatchetModule` sets the logger, because an app creates its coordinator without knowing the instance. */
  readonly [TRANSPORT_LOG] = new TransportLog();
  readonly #maxBytes: number;
  readonly #token = randomBytes(8).toString('hex');
  readonly #wakeups = new Listeners<Wakeup>();
  readonly #signals = new Listeners<ClusterSignal>();
  readonly #availabilities = new Listeners<Availability>();
  readonly #catchUps = new Listeners<undefined>();
  readonly #publisher: Publisher;
  #connected = false;
  #closing: Promise<void> | undefined;

  constructor({ maxBytes = MAX_BYTES, intervalMs }: BroadcastOptions = {}) {
    super();
    // `receive` ignores longer strings, so a transport with a higher limit must not get them.
    this.#maxBytes = Math.min(maxBytes, MAX_BYTES);
    this.#publisher = new Publisher({
      clock: realTime,
      intervalMs,
      send: (messages) => this.#send(messages),
      onFault: (error) => void this[TRANSPORT_LOG].logger.warn('WAKEUPS_NOT_SENT', { error }),
      onRecovered: () => this[TRANSPORT_LOG].log('sent', 'Sending wakeups to other nodes works again.'),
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

  override announceAvailability(availability: Availability): void {
    this.#publish({ kind: 'availability', ...availability });
  }

  override registerAvailabilityListener(listener: (availability: Availability) => void): () => void {
    return this.#register(this.#availabilities, listener);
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
      this[TRANSPORT_LOG].logger.warn('WAKEUP_UNRECOGNIZED');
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
   * Encodes a message that the subclass sends by itself. Returns `undefined` if the message is too large.
   *
   * @internal
   */
  protected encodeAlone(message: CoordinatorMessage): string | undefined {
    return encode({ from: this.#token, messages: [message] }, this.#maxBytes)[0];
  }

  #publish(message: CoordinatorMessage): void {
    const checked = readMessage(message);
    if (checked) this.#publisher.add(checked);
  }

  #emit(message: CoordinatorMessage): void {
    if (message.kind === 'wakeup') {
      const { lane, priority, source, dueInMs, behind, ticket, hasLimits } = message;
      this.#wakeups.emit(defined({ lane, priority, source, dueInMs, behind, ticket, hasLimits }));
    } else if (message.kind === 'availability') {
      this.#availabilities.emit(message);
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

const LOG_EVERY_MS = 1_000;

/**
 * Logs the state of a transport, with at most one line per second of each kind. Errors thrown by the logger are
 * ignored.
 */
export class TransportLog {
  logger = new EngineLogger().named('RatchetCoordinator');
  readonly #lines = new Throttle({ clock: realTime, gapMs: LOG_EVERY_MS });

  log(kind: string, line: string): void {
    if (this.#lines.allows(kind)) this.logger.log(line);
  }
}

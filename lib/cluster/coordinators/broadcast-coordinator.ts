/** What all coordinators share, whatever carries their texts: listeners, the pace of sending, and lines about the transport. */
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

/** What a {@link BroadcastCoordinator} must know of its transport. */
export interface BroadcastOptions {
  /** The longest text that the transport carries, in bytes. @defaultValue `64_000` */
  readonly maxBytes?: number;
  /** The least time between two calls of `broadcast`, in milliseconds. @defaultValue `20`, and `2` after a message that came alone */
  readonly intervalMs?: number;
}

const MAX_BYTES = 64_000;
const INTERVAL_MS = 20;
const LONE_INTERVAL_MS = 2;
/** For what is still pending at the end: the database may be away, and nobody loses work by it. */
const LAST_WORD_MS = 300;
const DISCONNECT_MS = 1_000;

/**
 * A coordinator over anything that can carry a text to all other processes: a channel of a broker, a socket, a topic. A subclass
 * says how to connect, to send and to close; the rest is done here: messages are gathered (the first goes at once, then one batch
 * every 20 ms while many come), split to the size that the transport takes, tried again while it is away, bounded, checked on receipt, and told to
 * guarded listeners. A process never hears itself: each has a random word, because node ids can repeat and change.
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
  #sawForeign = false;
  #closing: Promise<void> | undefined;

  constructor({ maxBytes = MAX_BYTES, intervalMs }: BroadcastOptions = {}) {
    super();
    this.#maxBytes = maxBytes;
    this.#publisher = new Publisher({
      clock: realTime,
      intervalMs: intervalMs ?? INTERVAL_MS,
      loneIntervalMs: intervalMs ?? LONE_INTERVAL_MS,
      send: (messages) => this.#send(messages),
      onFault: (error) =>
        this.#log.warn(
          'send',
          `could not tell other nodes of work, so they find it when they poll: ${redactedMessage(error)}; trying again`,
        ),
      onMended: () => this.#log.log('sent', 'other nodes are told of work again'),
    });
  }

  /**
   * Begins to hear the others: each text that arrives goes to {@link receive}. Called once, when the first listener registers:
   * never in a process that only enqueues. Must return at once, not throw, and reconnect by itself.
   */
  protected abstract connect(): void;

  /**
   * Sends each text to all other processes; this one may get it too. Called whether or not `connect` was. One call at a time.
   * A rejection means that nobody may have heard: the messages are sent again, or forgotten when there are too many.
   */
  protected abstract broadcast(texts: readonly string[]): Promise<void>;

  /** Closes what `connect` and `broadcast` opened. Called once; after a second nobody waits for it. */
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

  /** To be called with each text that arrives. Never throws, whatever the text is. */
  protected receive(text: string): void {
    if (this.#closing) return;
    const envelope = text.length > MAX_BYTES ? undefined : decode(text);
    if (!envelope) {
      this.#ignoreForeign();
      return;
    }
    if (envelope.from === this.#token) return;
    inOwnContext(() => {
      for (const message of envelope.messages) this.#tell(message);
    });
  }

  /** To be called each time that texts begin to arrive, the first time too: what was sent before then was missed. */
  protected caughtUp(): void {
    if (!this.#closing) inOwnContext(() => this.#catchUps.tell(undefined));
  }

  /** Said once: whoever sends such things sends many. */
  #ignoreForeign(): void {
    if (this.#sawForeign) return;
    this.#sawForeign = true;
    this.#log.warn('foreign', 'something arrived that is no message of this version of Ratchet: ignored');
  }

  #publish(message: CoordinatorMessage): void {
    const checked = readMessage(message);
    if (checked) this.#publisher.add(checked);
  }

  #tell(message: CoordinatorMessage): void {
    if (message.kind === 'wakeup') {
      const { lane, priority, source, dueInMs, behind } = message;
      this.#wakeups.tell(defined({ lane, priority, source, dueInMs, behind }));
    } else {
      this.#signals.tell(message);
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
    await within(realTime, LAST_WORD_MS, this.#publisher.close());
    await within(
      realTime,
      DISCONNECT_MS,
      Promise.resolve().then(() => this.disconnect()),
    );
  }
}

export interface PublisherParts {
  /** Tells the others. A rejection means that nobody may have heard. */
  readonly send: (messages: readonly CoordinatorMessage[]) => Promise<void>;
  readonly clock: Clock;
  /** The least time from one send to the next, in milliseconds. */
  readonly intervalMs: number;
  /** The same after a send that carried a single message: where nothing is gathered, waiting saves nothing. Default: `intervalMs`. */
  readonly loneIntervalMs?: number;
  /** Called at the first failure of a series; `onMended` when it works again. */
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

const LINE_EVERY_MS = 1_000;

/** Lines about a transport, each kind at most once a second, whatever happens to it. A logger that throws stops nothing. */
export class TransportLog {
  readonly #logger = loggerOf('RatchetCoordinator');
  readonly #lines = new Throttle({ clock: realTime, gapMs: LINE_EVERY_MS });

  log(kind: string, line: string): void {
    if (this.#lines.allows(kind)) this.#logger.log(line);
  }

  warn(kind: string, line: string): void {
    if (this.#lines.allows(kind)) this.#logger.warn(line);
  }
}

/**
 * The base class of the broker coordinators, which apps can extend too. It opens a `Link` (one connection to the
 * broker), and replaces each lost link until the coordinator is closed. `RatchetModule` imports this file, so it must
 * not load a client package.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { asSentence, wrongValue } from '../../errors/wording.js';
import type { CoordinatorHealth } from '../../store/nodes/cluster-coordinator.js';
import {
  BroadcastCoordinator,
  type BroadcastOptions,
  TRANSPORT_LOG,
} from '../coordinators/broadcast-coordinator.js';
import {
  ConnectionHealth,
  LISTEN_TIMING,
  type ListenTiming,
  reasonOf,
  reconnectPace,
} from '../coordinators/connection-health.js';
import { OptionSection } from '../../support/input/option-section.js';
import type { Duration } from '../../support/input/values.js';
import type { WithStrings } from '../../support/input/with-strings.js';
import { Throttle } from '../../support/logging/throttle.js';
import { inOwnContext, realTime, sleep, Waiters } from '../../support/timing/clock.js';
import { type Broker, ENDED_DURING_LOGIN } from './broker.js';
import { PermanentlyClosed, Link } from './link.js';
import { withoutSecrets } from './source.js';

/**
 * The options of every {@link BrokerCoordinator}, such as `RedisCoordinator`.
 *
 * The connection to the broker keeps the process alive, so end a script with `app.close()`.
 */
export interface BrokerOptions {
  /**
   * The Redis channel, NATS subject, RabbitMQ exchange or JMS topic. If apps with different databases share a broker,
   * give each its own name, or they wake and delay each other.
   *
   * @defaultValue `ratchet.<schema>`, or `ratchet.<schema>.<name>` for a named instance (docs/scaling.md#named-instances)
   */
  readonly channel?: string | undefined;
  /**
   * How often Ratchet tests the connection with a message (100ms–1h).
   *
   * Ratchet notices a silent connection after about this time plus `timeout`, and then keeps trying to reconnect.
   *
   * @defaultValue `'15s'`
   */
  readonly pingInterval?: Duration | undefined;
  /** The longest wait for a connection or a reply (100ms–1h). @defaultValue `'10s'` */
  readonly timeout?: Duration | undefined;
}

/** The settings that `RatchetModule` passes to a broker coordinator, so that your app does not have to repeat them. */
export interface BrokerHost {
  /** The database schema of Ratchet. The default channel name is derived from it. */
  readonly schema: string;
  /** The name of a named instance, which is added to the default channel name. */
  readonly instance?: string | undefined;
  /** True if this process runs jobs. A process that does not run jobs only sends messages, and never subscribes. */
  readonly worker: boolean;
  /** Called when the state of the connection changes. */
  readonly onHealth?: (health: CoordinatorHealth) => void;
}

/**
 * Matches the channel names that all brokers treat as a plain name. NATS has wildcard characters, and RabbitMQ reserves
 * the prefix `amq.`.
 */
const CHANNEL = /^(?!amq\.)(?=.{1,200}$)[\w:-]+(\.[\w:-]+)*$/;
const ALLOWED_CHANNEL =
  'a name of up to 200 letters, digits, "_", "-", ":" and dots. ' +
  'The name cannot start with "amq.", start or end with a dot, or have two dots in a row.';
/** Matches the errors with which brokers reject a login or deny a permission. */
const ACCESS_DENIED =
  /WRONGPASS|NOAUTH|NOPERM|\bAUTH\b|authori[sz](?:ation|ed)|authentication|password|permission|ACCESS.REFUSED|ConnectionOpenOk/i;
/** Matches the errors with which Node.js rejects a certificate or fails a TLS handshake. */
const TLS_FAILED = /certificate|ERR_TLS_|ERR_SSL_/i;
/** The smallest `maxBytes` that a broker may have. A message that does not fit would be dropped. */
const MIN_MESSAGE_BYTES = 1_000;

/**
 * The base class of the coordinators that use a message broker. Extend it to use a broker that Ratchet has no
 * coordinator for. You pass a {@link Broker}, which opens one connection, and this class does the rest:
 *
 * - It connects in the background, so an unreachable broker delays neither the start of the app nor an enqueue.
 * - It tests the connection with messages to itself, and reconnects after a failure.
 * - It reports outages in the log and in the health check, and keeps a limited number of messages meanwhile.
 * - It batches outgoing messages, and validates incoming messages.
 *
 * If your transport cannot deliver a message to its own sender, extend {@link BroadcastCoordinator} instead.
 *
 * @example
 * ```ts
 * class BusCoordinator extends BrokerCoordinator {
 *   constructor(url: string, options?: BrokerOptions) {
 *     const open = async (link: BrokerLink) => {
 *       const bus = await connectToBus(url, { reconnect: false });
 *       bus.on('error', link.lose).on('close', link.lose);
 *       link.onClose(() => bus.close());
 *       if (link.listens) await bus.subscribe(link.channel, link.receive);
 *       return (text: string) => bus.publish(link.channel, text);
 *     };
 *     super({ name: 'Bus', open }, options);
 *   }
 * }
 * ```
 */
export abstract class BrokerCoordinator extends BroadcastCoordinator {
  readonly #once = new Throttle();
  readonly #broker: Broker;
  readonly #brokerName: string;
  readonly #channel: string | undefined;
  readonly #timing: ListenTiming;
  readonly #connectionHealth = new ConnectionHealth(this[TRANSPORT_LOG], (health) =>
    this.#host.onHealth?.(health),
  );
  readonly #closed = new AbortController();
  readonly #nextLink = new Waiters();
  #host: BrokerHost = { schema: 'ratchet', worker: true };
  #link: Link | undefined;
  #running: Promise<void> | undefined;

  /**
   * Checks the arguments. The first connection opens later, when the app starts.
   *
   * @throws `INVALID_OPTION` if `broker` or an option is invalid.
   */
  protected constructor(broker: Broker, options?: WithStrings<BrokerOptions>) {
    super(limitsOf(broker));
    const { channel, timing } = readOptions(options);
    this.#broker = broker;
    this.#brokerName = withoutSecrets(broker.name);
    this.#channel = channel;
    this.#timing = timing;
  }

  /** Gives the coordinator the module's settings. `RatchetModule` calls this method, so your app does not need to. */
  serve(host: BrokerHost): void {
    this.#host = host;
    if (!this.#link || !this.#isOpen()) return;
    // A provider of the app has already registered a listener, which opened a connection before the schema was known.
    // The default channel name depends on the schema, so drop that connection and let a new one open.
    this.#connectionHealth.setHealth({ state: 'connecting' });
    this.#link.lose();
  }

  /**
   * Connects when Nest starts the app. This way, a process that only enqueues also reports a wrong password at startup,
   * and its first wakeup does not wait for a connection.
   */
  onApplicationBootstrap(): void {
    this.connect();
  }

  override health(): CoordinatorHealth {
    return { ...this.#connectionHealth.health, broker: this.#brokerName };
  }

  protected override connect(): void {
    if (this.#isOpen()) this.#running ??= inOwnContext(() => this.#run());
  }

  /**
   * Sends the strings to the broker. During an outage, this method waits for the next connection instead of rejecting,
   * because the outage is logged elsewhere. Later messages are meanwhile merged in a buffer of limited size.
   */
  protected override async broadcast(texts: readonly string[]): Promise<void> {
    this.connect();
    await this.#nextLink.wait(this.#connectionHealth.health.state === 'connected' || !this.#isOpen());
    while (this.#isOpen()) {
      try {
        return await this.#link?.send(texts);
      } catch {
        await this.#nextLink.wait(!this.#isOpen());
      }
    }
  }

  protected override async disconnect(): Promise<void> {
    this.#closed.abort();
    this.#link?.lose();
    this.#nextLink.notify();
    this.#connectionHealth.setHealth({ state: 'none', detail: 'closed' });
    await this.#running;
  }

  #isOpen(): boolean {
    return !this.#closed.signal.aborted;
  }

  async #run(): Promise<void> {
    const waitAfter = reconnectPace(this.#timing);
    this.#connectionHealth.setHealth({ state: 'connecting' });
    while (this.#isOpen()) {
      const startedMs = realTime.monotonicMs();
      await this.#keepLink();
      await sleep(realTime, waitAfter(realTime.monotonicMs() - startedMs), this.#closed.signal, {
        background: true,
      });
    }
  }

  /** Opens a connection to the broker and pings it regularly. Returns after the connection has been lost and closed. */
  async #keepLink(): Promise<void> {
    const host = this.#host;
    const { schema, instance, worker } = host;
    const isWanted = (): boolean => this.#isOpen() && host === this.#host;
    const link = new Link({
      channel: this.#channel ?? channelOf(schema) + (instance === undefined ? '' : `.${instance}`),
      timeoutMs: this.#timing.replyMs,
      onText: worker ? (text) => this.receive(text) : undefined,
    });
    this.#link = link;
    const activity = `${worker ? 'listening' : 'sending'} on channel ${link.channel} of ${this.#brokerName}`;
    try {
      await link.open(this.#broker);
      await link.ping();
      if (isWanted()) this.#up(activity);
      for (;;) {
        await link.wait(this.#timing.probeEveryMs);
        await link.ping();
      }
    } catch (error) {
      if (isWanted()) this.#down(activity, error);
    }
    await link.close();
  }

  #up(activity: string): void {
    if (this.#connectionHealth.health.state === 'connecting')
      this[TRANSPORT_LOG].logger.log(asSentence(activity));
    this.#connectionHealth.up(activity);
    this.#nextLink.notify();
    this.caughtUp();
  }

  #down(activity: string, error: unknown): void {
    const reason = withoutSecrets(reasonOf(error));
    this.#connectionHealth.down(
      `${this.#brokerName}: ${reason}`,
      `Not ${activity} (${reason}). ` +
        `Nodes find new jobs by polling while Ratchet tries to reconnect. ${fixFor(reason)}`,
    );
    if (error instanceof PermanentlyClosed && this.#once.allows())
      this[TRANSPORT_LOG].logger.error(`${this.#brokerName}: ${reason}`);
  }
}

/** Chooses the advice by the text of the error, because most brokers and client packages give no code for these causes. */
function fixFor(reason: string): string {
  if (TLS_FAILED.test(reason))
    return "Check the broker's certificate, the CA that this process trusts, and that the port uses TLS.";
  if (ACCESS_DENIED.test(reason)) return "Check the user name, the password and the user's permissions.";
  if (reason.includes(ENDED_DURING_LOGIN))
    return 'Check the user name, the password, and that the broker is running.';
  return 'Check that the broker is running and reachable.';
}

/** Validates a broker, and returns its limits. The error does not show the value, which may be a URL with a password. */
function limitsOf(broker: unknown): BroadcastOptions {
  const { name, open, maxBytes } = Object(broker) as Partial<Record<keyof Broker, unknown>>;
  const refuse = (problem: string): never => {
    throw ratchetError('INVALID_OPTION', [{ option: 'coordinator', problem }]);
  };
  if (typeof name !== 'string' || name.trim() === '' || typeof open !== 'function')
    refuse('must pass a broker to super(): an object with the string name and the method open.');
  if (maxBytes === undefined) return {};
  if (typeof maxBytes === 'number' && maxBytes >= MIN_MESSAGE_BYTES) return { maxBytes };
  return refuse(
    `has a broker whose maxBytes ${wrongValue(maxBytes, `a number of at least ${MIN_MESSAGE_BYTES}`)}`,
  );
}

function readOptions(coordinator: unknown): { channel: string | undefined; timing: ListenTiming } {
  return OptionSection.collect({ coordinator }, (all) =>
    all.section('coordinator', (options) => {
      const probeEveryMs = options.duration('pingInterval', LISTEN_TIMING.probeEveryMs, '100ms', '1h');
      const replyMs = options.duration('timeout', LISTEN_TIMING.replyMs, '100ms', '1h');
      const lastRetryMs = Math.min(LISTEN_TIMING.lastRetryMs, probeEveryMs);
      return {
        channel: options.text('channel', (text) => CHANNEL.test(text.trim()), ALLOWED_CHANNEL)?.trim(),
        timing: { ...LISTEN_TIMING, probeEveryMs, replyMs, lastRetryMs },
      };
    }),
  );
}

function channelOf(schema: string): string {
  return `ratchet.${schema.replace(/[^\w-]/gu, (odd) => `:${Buffer.from(odd).toString('hex')}`)}`;
}

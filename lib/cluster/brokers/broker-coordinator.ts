/** What the coordinators over Redis, NATS and AMQP share: one link after the other, until the close. It loads no client. */
import type { CoordinatorHealth } from '../../store/cluster-coordinator.js';
import { BroadcastCoordinator } from '../coordinators/broadcast-coordinator.js';
import {
  Hearing,
  LISTEN_TIMING,
  type ListenTiming,
  reasonOf,
  reconnectPace,
} from '../coordinators/hearing.js';
import { OptionSection } from '../../support/input/option-section.js';
import type { Duration } from '../../support/input/values.js';
import type { WithStrings } from '../../support/input/with-strings.js';
import { loggerOf } from '../../support/logging/line-logger.js';
import { redactSecrets } from '../../support/logging/redact-secrets.js';
import { Throttle } from '../../support/logging/throttle.js';
import { inOwnContext, realTime, sleep, Waiters } from '../../support/timing/clock.js';
import { type Broker, ClosedForGood, Link } from './link.js';
import { withoutSecrets } from './source.js';

/** The same for all brokers. */
export interface BrokerOptions {
  /**
   * The channel, subject or exchange. Set it where apps with different databases share a broker.
   *
   * @defaultValue `ratchet.<schema>`
   */
  readonly channel?: string | undefined;
  /** How often the connection is tested with a message. @defaultValue `'15s'` */
  readonly pingInterval?: Duration | undefined;
  /** The longest wait for a connection, or for an answer. @defaultValue `'10s'` */
  readonly timeout?: Duration | undefined;
}

/** What the module knows, and the app that made the coordinator need not repeat. */
export interface BrokerHost {
  readonly schema: string;
  /** A process without a worker tells, but never listens. */
  readonly worker: boolean;
  readonly onHealth?: (health: CoordinatorHealth) => void;
}

/** What every broker takes as one plain name: NATS has wildcards, and RabbitMQ keeps `amq.` for itself. */
const CHANNEL = /^(?!amq\.)(?=.{1,200}$)[\w:-]+(\.[\w:-]+)*$/;
const CHANNEL_WORDS =
  'up to 200 letters, digits, _, - and :, with single dots between them, not beginning with amq.';
/** How the three brokers say that they will not let us in. */
const REFUSED =
  /WRONGPASS|NOAUTH|NOPERM|\bAUTH\b|authori[sz]ation|authentication|permission|ACCESS.REFUSED|ConnectionOpenOk/i;

/** Connects in the background, so a broker that is away delays neither the boot nor an enqueue. */
export abstract class BrokerCoordinator extends BroadcastCoordinator {
  readonly #logger = loggerOf('RatchetCoordinator');
  readonly #once = new Throttle();
  readonly #broker: Broker;
  readonly #channel: string | undefined;
  readonly #timing: ListenTiming;
  readonly #hearing = new Hearing((health) => this.#host.onHealth?.(health));
  readonly #closed = new AbortController();
  readonly #nextLink = new Waiters();
  #host: BrokerHost = { schema: 'ratchet', worker: true };
  #link: Link | undefined;
  #running: Promise<void> | undefined;

  /** @internal */
  protected constructor(broker: Broker, options: WithStrings<BrokerOptions> | undefined) {
    super();
    const { channel, timing } = readOptions(options);
    this.#broker = broker;
    this.#channel = channel;
    this.#timing = timing;
  }

  /** Called by `RatchetModule`. */
  serve(host: BrokerHost): void {
    this.#host = host;
    if (!this.#link || !this.#isOpen()) return;
    // A provider of the app has registered a listener already, and that link knew no schema.
    this.#hearing.turn({ state: 'connecting' });
    this.#link.lose();
  }

  /** Called by Nest. So a process that only enqueues hears of a wrong password at boot too, and its first wakeup does not wait. */
  onApplicationBootstrap(): void {
    this.connect();
  }

  override health(): CoordinatorHealth {
    return { ...this.#hearing.health, broker: this.#broker.name };
  }

  protected override connect(): void {
    if (this.#isOpen()) this.#running ??= inOwnContext(() => this.#run());
  }

  /** Waits out an outage, which has been told already. Only these texts wait here: later messages are merged, and bounded. */
  protected override async broadcast(texts: readonly string[]): Promise<void> {
    this.connect();
    await this.#nextLink.wait(this.#hearing.health.state === 'connected' || !this.#isOpen());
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
    this.#nextLink.tell();
    this.#hearing.turn({ state: 'none', detail: 'closed' });
    await this.#running;
  }

  #isOpen(): boolean {
    return !this.#closed.signal.aborted;
  }

  async #run(): Promise<void> {
    const waitAfter = reconnectPace(this.#timing);
    this.#hearing.turn({ state: 'connecting' });
    while (this.#isOpen()) {
      const beganMs = realTime.monotonicMs();
      await this.#keepLink();
      await sleep(realTime, waitAfter(realTime.monotonicMs() - beganMs), this.#closed.signal, {
        background: true,
      });
    }
  }

  /** Makes a link, and returns when that is lost and closed. */
  async #keepLink(): Promise<void> {
    const host = this.#host;
    const { schema, worker } = host;
    const isWanted = (): boolean => this.#isOpen() && host === this.#host;
    const link = new Link({
      channel: this.#channel ?? channelOf(schema),
      replyMs: this.#timing.replyMs,
      onText: worker ? (text) => this.receive(text) : undefined,
    });
    this.#link = link;
    const doing = `${worker ? 'listening' : 'sending'} on channel ${link.channel} of ${this.#broker.name}`;
    try {
      await link.open(this.#broker);
      await link.ping();
      if (isWanted()) this.#up(doing);
      for (;;) {
        await link.rest(this.#timing.probeEveryMs);
        await link.ping();
      }
    } catch (error) {
      if (isWanted()) this.#down(doing, error);
    }
    await link.close();
  }

  #up(doing: string): void {
    if (this.#hearing.health.state === 'connecting') this.#logger.log(doing);
    this.#hearing.up(doing);
    this.#nextLink.tell();
    this.caughtUp();
  }

  #down(doing: string, error: unknown): void {
    const reason = withoutSecrets(reasonOf(error));
    const mend = REFUSED.test(reason)
      ? 'check the user, the password and their permissions'
      : 'check that the broker runs and can be reached';
    this.#hearing.down(
      `${this.#broker.name}: ${reason}`,
      `not ${doing} (${redactSecrets(reason)}): work is found by polling; ${mend}; trying again`,
    );
    if (error instanceof ClosedForGood && this.#once.allows())
      this.#logger.error(`${this.#broker.name}: ${redactSecrets(reason)}`);
  }
}

function readOptions(coordinator: unknown): { channel: string | undefined; timing: ListenTiming } {
  return OptionSection.collect({ coordinator }, (all) =>
    all.section('coordinator', (options) => {
      const probeEveryMs = options.duration('pingInterval', LISTEN_TIMING.probeEveryMs, '100ms', '1h');
      const replyMs = options.duration('timeout', LISTEN_TIMING.replyMs, '100ms', '1h');
      const lastRetryMs = Math.min(LISTEN_TIMING.lastRetryMs, probeEveryMs);
      return {
        channel: options.text('channel', (text) => CHANNEL.test(text.trim()), CHANNEL_WORDS)?.trim(),
        timing: { ...LISTEN_TIMING, probeEveryMs, replyMs, lastRetryMs },
      };
    }),
  );
}

function channelOf(schema: string): string {
  return `ratchet.${schema.replace(/[^\w-]/gu, (odd) => `:${Buffer.from(odd).toString('hex')}`)}`;
}

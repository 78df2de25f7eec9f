/**
 * The entry point `nestjs-ratchet/amqp`. It sends wakeups through a fanout exchange of RabbitMQ. Each node has its own
 * queue, which the broker deletes when the node disconnects.
 *
 * @module nestjs-ratchet/amqp
 */
import { randomUUID } from 'node:crypto';
import { promisify } from 'node:util';
import type * as Amqp from 'amqplib';
import { hasMethods } from '../../support/input/shapes.js';
import { describeError } from '../../errors/describe-error.js';
import type { WithStrings } from '../../support/input/with-strings.js';
import { realTime, sleep } from '../../support/timing/clock.js';
import { BrokerCoordinator, type BrokerOptions } from './broker-coordinator.js';
import type { Broker, BrokerLink, BrokerSend } from './broker.js';
import { PermanentlyClosed } from './link.js';
import { brokerName, type BrokerSource, type ClientOptions, SourceReader } from './source.js';

export type { BrokerOptions, BrokerSource };

/**
 * Carries wakeups and other notices between nodes over AMQP 0-9-1, for example through RabbitMQ. It declares one fanout
 * exchange, and an exclusive queue for each node. To use certificates, pass `{ url, socketOptions }`.
 *
 * If you pass your own connection, set `noDelay: true` on it. Do not pass the connection of your consumers, because
 * RabbitMQ blocks every connection that publishes while it is low on memory or disk space.
 *
 * @example
 * ```ts
 * RatchetModule.forRoot({ dataSource: 'default', coordinator: { useFactory: () => new AmqpCoordinator(process.env.AMQP_URL) } });
 * ```
 */
export class AmqpCoordinator extends BrokerCoordinator {
  /**
   * @param source - A URL, connection options of `amqplib`, or an existing connection of `amqplib` or
   * `amqp-connection-manager`. In the options, `socketOptions` is passed as the second argument of amqplib's `connect`.
   * Ratchet opens one channel on an existing connection, and never closes that connection. An `amqplib` connection only
   * reconnects after an outage if it was created with `recovery`.
   * @throws `INVALID_OPTION` if `source` or an option is invalid.
   * @throws `BROKER_PACKAGE_MISSING` if `amqplib` is needed but not installed.
   */
  constructor(source: BrokerSource, options?: WithStrings<BrokerOptions>);
  /**
   * This overload does not accept strings for numbers or booleans. It comes last, so that `Parameters<>` gives the
   * exact option types.
   */
  constructor(source: BrokerSource, options?: BrokerOptions);
  constructor(source: BrokerSource, options?: WithStrings<BrokerOptions>) {
    super(brokerOf(source), options);
  }
}

interface Manager {
  /** The current connection. It is undefined before the manager first connects, and while the manager reconnects. */
  readonly connection: Amqp.ChannelModel | undefined;
}

/** The maximum number of messages that the broker keeps for a node that has stopped reading its queue. */
const QUEUE_LENGTH = 1_000;
/** How often to check whether a channel can be requested from the app's connection. */
const POLL_MS = 50;
const CLOSED_MESSAGE =
  "The app's connection is closed, and a plain amqplib connection never reconnects. Restart the process. " +
  'To avoid this, pass a URL, a connection with the recovery option, or a connection of amqp-connection-manager.';

const reader = new SourceReader({
  coordinator: 'AmqpCoordinator',
  schemes: ['amqp', 'amqps'],
  addressKeys: ['hostname'],
  clients: 'a connection (not a channel) of amqplib or amqp-connection-manager',
});

function brokerOf(source: unknown): Broker {
  if (hasMethods(source, 'createConfirmChannel')) return fromConnection(source as Amqp.ChannelModel);
  if (hasMethods(source, 'createChannel', 'isConnected')) return fromManager(source as Manager);
  return fromOptions(reader.options(source));
}

function fromConnection(connection: Amqp.ChannelModel): Broker {
  const nextChannel = createChannelOpener({ connection });
  return {
    name: 'AMQP',
    async open(link) {
      const channel = await nextChannel(link).catch((error: unknown) => {
        throw describeError(error).name === 'IllegalOperationError'
          ? new PermanentlyClosed(CLOSED_MESSAGE)
          : error;
      });
      return join(channel, link);
    },
  };
}

/**
 * Opens plain channels on the manager's current connection. The manager's own channel wrappers are not used, because
 * they buffer messages without a limit during an outage.
 */
function fromManager(manager: Manager): Broker {
  const nextChannel = createChannelOpener(manager);
  return { name: 'AMQP', open: async (link) => join(await nextChannel(link), link) };
}

/**
 * Returns a function that opens a channel, with at most one request in flight. A connection that the broker has blocked
 * does not reply, and each further request would use up one of the app's channel numbers.
 */
function createChannelOpener(holder: Manager): (link: BrokerLink) => Promise<Amqp.ConfirmChannel> {
  let isOpening = false;
  return async (link) => {
    const closed = link.closeSignal();
    while (isOpening || !holder.connection) {
      await sleep(realTime, POLL_MS, closed, { background: true });
      closed.throwIfAborted();
    }
    isOpening = true;
    try {
      return await holder.connection.createConfirmChannel();
    } finally {
      isOpening = false;
    }
  };
}

function fromOptions({ url: given, socketOptions, ...options }: ClientOptions): Broker {
  const url = given === undefined ? undefined : reader.url(given);
  const [ignored] = Object.keys(options);
  if (url && ignored)
    reader.refuse(
      `the option ${ignored} together with url, so amqplib would ignore that option. ` +
        'Move it into the URL or into socketOptions.',
    );
  const { connect } = reader.load('amqplib').exported as typeof Amqp;
  return {
    name: brokerName('AMQP', url?.host ?? options['hostname'], options['port']),
    async open(link) {
      const settings = {
        noDelay: true,
        clientProperties: { connection_name: 'ratchet' },
        ...(socketOptions as object | undefined),
        recovery: undefined,
        // On close, amqplib waits for a reply from the broker. If no reply comes, this abort signal is the only way to
        // destroy the socket.
        signal: link.closeSignal(),
      };
      const connection = await connect(url?.href ?? options, settings);
      connection.on('error', link.lose);
      connection.on('blocked', (why) => link.lose(new Error(`the broker has blocked publishing: ${why}`)));
      link.onClose(() => connection.close());
      return join(await connection.createConfirmChannel(), link);
    },
  };
}

async function join(channel: Amqp.ConfirmChannel, link: BrokerLink): Promise<BrokerSend> {
  const exchange = link.channel;
  channel.on('error', link.lose).on('close', link.lose);
  link.onClose(() => channel.close());
  // The exchange must not be deleted together with its last queue. Publishing to a missing exchange would close the
  // channel of a process that only sends.
  await channel.assertExchange(exchange, 'fanout', { durable: false });
  if (link.listens) {
    const queue = `${exchange}.${randomUUID()}`;
    await channel.assertQueue(queue, {
      exclusive: true,
      autoDelete: true,
      durable: false,
      maxLength: QUEUE_LENGTH,
    });
    // Start the consumer before binding the queue, because the broker may reject the binding. A queue is only deleted
    // automatically if it has had a consumer.
    await channel.consume(
      queue,
      (message) =>
        message ? link.receive(message.content) : link.lose(new Error("this node's queue was deleted")),
      { noAck: true },
    );
    await channel.bindQueue(queue, exchange, '');
  }
  return promisify((text: string, confirmed: (error: unknown) => void) => {
    channel.publish(exchange, '', Buffer.from(text), {}, confirmed);
  });
}

/** `nestjs-ratchet/amqp`: wakeups through a fanout exchange of RabbitMQ, with one queue for each node, which goes with it. */
import { randomUUID } from 'node:crypto';
import { promisify } from 'node:util';
import type * as Amqp from 'amqplib';
import { hasMethods } from '../../support/input/shapes.js';
import { describeError } from '../../errors/describe-error.js';
import type { WithStrings } from '../../support/input/with-strings.js';
import { BrokerCoordinator, type BrokerOptions } from './broker-coordinator.js';
import { type Broker, ClosedForGood, type Link, type Send } from './link.js';
import { brokerName, type BrokerSource, type ClientOptions, SourceReader } from './source.js';

export type { BrokerOptions, BrokerSource };

/**
 * Carries wakeups and signals over AMQP 0-9-1.
 *
 * @example
 * ```ts
 * RatchetModule.forRoot({ dataSource: 'default', coordinator: { useFactory: () => new AmqpCoordinator(process.env.AMQP_URL) } });
 * ```
 */
export class AmqpCoordinator extends BrokerCoordinator {
  /**
   * @param source - a URL, options of `amqplib` (its second argument as `socketOptions`), or a connection of `amqplib` or
   * `amqp-connection-manager`. A connection gets one channel more, and is never closed. One of `amqplib` comes back after an outage
   * only if it was made with `recovery`.
   * @throws InvalidOptionError, BrokerPackageMissingError
   */
  constructor(source: BrokerSource, options?: WithStrings<BrokerOptions>);
  /** This overload takes no strings for numbers or booleans. It comes last, so that `Parameters<>` gives the exact option types. */
  constructor(source: BrokerSource, options?: BrokerOptions);
  constructor(source: BrokerSource, options?: WithStrings<BrokerOptions>) {
    super(brokerOf(source), options);
  }
}

interface Manager {
  /** Undefined until it has connected, and while it reconnects. */
  readonly connection: Amqp.ChannelModel | undefined;
}

/** The broker keeps no more for a node that has stopped reading. */
const QUEUE_LENGTH = 1_000;
const LOOK_MS = 50;
const CLOSED_FOR_GOOD =
  "the app's connection is closed, and a plain one of amqplib never reconnects: restart the process, and give a URL, " +
  'a connection with recovery, or one of amqp-connection-manager';

const reader = new SourceReader({
  coordinator: 'AmqpCoordinator',
  schemes: ['amqp', 'amqps'],
  addressKeys: ['hostname'],
  clients: 'a connection (not a channel) of amqplib or amqp-connection-manager',
});

function brokerOf(source: unknown): Broker {
  if (hasMethods(source, 'createConfirmChannel')) return ofConnection(source as Amqp.ChannelModel);
  if (hasMethods(source, 'createChannel', 'isConnected')) return ofManager(source as Manager);
  return ofOptions(reader.options(source));
}

function ofConnection(connection: Amqp.ChannelModel): Broker {
  const nextChannel = channelsOf({ connection });
  return {
    name: 'AMQP',
    async open(link) {
      const channel = await nextChannel(link).catch((error: unknown) => {
        throw describeError(error).name === 'IllegalOperationError'
          ? new ClosedForGood(CLOSED_FOR_GOOD)
          : error;
      });
      return join(channel, link);
    },
  };
}

/** Not by the manager's own channels: they queue without bound while it is away. */
function ofManager(manager: Manager): Broker {
  const nextChannel = channelsOf(manager);
  return { name: 'AMQP', open: async (link) => join(await nextChannel(link), link) };
}

/** Asks for one at a time: a blocked connection answers nothing, and each request would use up one of the app's channel numbers. */
function channelsOf(holder: Manager): (link: Link) => Promise<Amqp.ConfirmChannel> {
  let asking = false;
  return async (link) => {
    while (asking || !holder.connection) await link.rest(LOOK_MS);
    asking = true;
    try {
      return await holder.connection.createConfirmChannel();
    } finally {
      asking = false;
    }
  };
}

function ofOptions({ url: given, socketOptions, ...options }: ClientOptions): Broker {
  const url = given === undefined ? undefined : reader.url(given);
  const [ignored] = Object.keys(options);
  if (url && ignored)
    reader.refuse(
      `${ignored} beside url, where amqplib ignores it; put it into the URL, or into socketOptions`,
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
        // amqplib waits for the answer to its goodbye, and has no other way to give a socket up.
        signal: link.closeSignal(),
      };
      const connection = await connect(url?.href ?? options, settings);
      connection.on('error', link.lose);
      connection.on('blocked', (why) => link.lose(new Error(`the broker blocks publishers: ${why}`)));
      link.onClose(() => connection.close());
      return join(await connection.createConfirmChannel(), link);
    },
  };
}

async function join(channel: Amqp.ConfirmChannel, link: Link): Promise<Send> {
  const exchange = link.channel;
  channel.on('error', link.lose).on('close', link.lose);
  link.onClose(() => channel.close());
  // It outlasts its queues: to publish to an exchange that is gone would close the channel of a process that only sends.
  await channel.assertExchange(exchange, 'fanout', { durable: false });
  if (link.listens) {
    const queue = `${exchange}.${randomUUID()}`;
    await channel.assertQueue(queue, {
      exclusive: true,
      autoDelete: true,
      durable: false,
      maxLength: QUEUE_LENGTH,
    });
    // Before the binding, which may be refused: only a queue that has had a consumer deletes itself.
    await channel.consume(
      queue,
      (message) =>
        message ? link.hear(message.content.toString()) : link.lose(new Error('its queue was deleted')),
      { noAck: true },
    );
    await channel.bindQueue(queue, exchange, '');
  }
  return promisify((text: string, confirmed: (error: unknown) => void) => {
    channel.publish(exchange, '', Buffer.from(text), {}, confirmed);
  });
}

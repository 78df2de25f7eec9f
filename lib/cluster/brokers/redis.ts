/**
 * The entry point `nestjs-ratchet/redis`. It sends wakeups over Redis Pub/Sub, through the package `ioredis` or
 * `redis`. It never writes a key.
 *
 * Every connection uses version 2 of the Redis protocol, which is enough for Pub/Sub. Version 6 of both packages would
 * choose version 3, in which a client does not recognize the messages of some compatible servers, such as Infinispan.
 *
 * @module nestjs-ratchet/redis
 */
import type * as IoRedis from 'ioredis';
import { hasMethods } from '../../support/input/shapes.js';
import type { WithStrings } from '../../support/input/with-strings.js';
import { BrokerCoordinator, type BrokerOptions } from './broker-coordinator.js';
import type { Broker, BrokerLink } from './broker.js';
import { brokerName, type BrokerSource, type ClientOptions, SourceReader } from './source.js';

export type { BrokerOptions, BrokerSource };

/**
 * Carries wakeups and other notices between nodes over Redis Pub/Sub. It opens two connections, or one with `worker: false`.
 *
 * - A database number or a `keyPrefix` does not separate the messages of two apps, so set the option `channel`.
 * - For Sentinel, use `ioredis`. For Redis Cluster, pass the URL of the cluster or of any of its nodes.
 * - Version 4 of `ioredis` ignores the user name in a URL.
 *
 * @example
 * ```ts
 * RatchetModule.forRoot({ dataSource: 'default', coordinator: { useFactory: () => new RedisCoordinator(process.env.REDIS_URL) } });
 * ```
 */
export class RedisCoordinator extends BrokerCoordinator {
  /**
   * @param source - A URL, or the options or an existing client of `ioredis` or `redis`. Ratchet only duplicates an
   * existing client. It never sends commands on that client, and never closes it.
   * @throws `INVALID_OPTION` if `source` or an option is invalid.
   * @throws `BROKER_PACKAGE_MISSING` if a Redis package is needed but not installed.
   */
  constructor(source: BrokerSource, options?: WithStrings<BrokerOptions>);
  /**
   * This overload does not accept strings for numbers or booleans. It comes last, so that `Parameters<>` gives the
   * exact option types.
   */
  constructor(source: BrokerSource, options?: BrokerOptions);
  constructor(source: BrokerSource, options?: WithStrings<BrokerOptions>) {
    super(
      hasMethods(source, 'publish') ? fromClient(source as object) : fromOptions(reader.options(source)),
      options,
    );
  }
}

/** The members of a client that the supported versions of the `redis` package have in common. */
interface NodeRedis {
  readonly options?: { readonly socket?: ClientOptions };
  duplicate(options: object): NodeRedis;
  on(event: string, listener: (error?: unknown) => void): unknown;
  connect(): Promise<unknown>;
  publish(channel: string, text: string): Promise<unknown>;
  subscribe(channel: string, listener: (text: string) => void): Promise<unknown>;
  /** Replaces `disconnect` in version 5 and later of the `redis` package. */
  destroy?(): void;
  disconnect(): Promise<unknown>;
}

const IOREDIS_ADDRESS = ['host', 'path', 'sentinels'];

const reader = new SourceReader({
  coordinator: 'RedisCoordinator',
  schemes: ['redis', 'rediss'],
  addressKeys: [...IOREDIS_ADDRESS, 'socket'],
  clients: 'a client of ioredis or redis',
});

function fromClient(client: object): Broker {
  if ('slots' in client) {
    reader.refuse(
      'a cluster client, which is not supported. Pass the URL of the cluster or of any one Redis node. ' +
        'Redis forwards messages to all of its nodes.',
    );
  }
  if (hasMethods(client, 'defineCommand')) return fromIoRedis(client as IoRedis.Redis);
  if ('isPubSubActive' in client) return fromNodeRedis(client as unknown as NodeRedis);
  return reader.refuse(
    'a sentinel client, a pool or an unknown kind of client, which is not supported. ' +
      'Pass a client from createClient() of the redis package, or an ioredis client, which may use sentinels.',
  );
}

/**
 * Creates a client that never connects. It serves as a template for `duplicate`, like a client that the app passes in.
 */
function fromOptions({ url: given, ...options }: ClientOptions): Broker {
  const url = given === undefined ? undefined : reader.url(given).href;
  const { name, exported } = reader.load(...packagesFor(options));
  if (name === 'redis') {
    const { createClient } = exported as { createClient: (options: object) => NodeRedis };
    return fromNodeRedis(reader.client(() => createClient({ ...options, url })));
  }
  const Redis = exported as typeof IoRedis.Redis;
  const lazy = { ...options, lazyConnect: true };
  return fromIoRedis(reader.client(() => (url === undefined ? new Redis(lazy) : new Redis(url, lazy))));
}

/**
 * Returns the client packages that understand these options. `ioredis` and `redis` use different keys for the address,
 * and each would ignore the keys of the other.
 */
function packagesFor(options: ClientOptions): string[] {
  if (options['socket']) return ['redis'];
  return IOREDIS_ADDRESS.some((key) => options[key]) ? ['ioredis'] : ['ioredis', 'redis'];
}

function fromIoRedis(template: IoRedis.Redis): Broker {
  const connect = async (link: BrokerLink) => {
    const client = template.duplicate({
      lazyConnect: true,
      retryStrategy: () => null,
      sentinelRetryStrategy: () => null,
      // Skip the ready check of ioredis. Pub/Sub already works while Redis is loading its data. The check also runs
      // INFO, which the Redis user may not be allowed to run.
      enableReadyCheck: false,
      connectTimeout: link.timeoutMs,
      disconnectTimeout: 0,
      // Publish on the master, because a message published on a replica does not reach other servers.
      role: 'master',
      // Pub/Sub channels are shared by all Redis databases, so use database 0. Any other database would need a SELECT
      // command, and ioredis leaves a failed SELECT unhandled.
      db: 0,
      protocol: 2,
      replyMapping: 'legacy',
    });
    client.on('error', link.lose).on('end', link.lose);
    link.onClose(() => client.disconnect());
    await client.connect();
    return client;
  };
  const { host, port, path, sentinels } = template.options;
  return {
    name: sentinels
      ? 'Redis by Sentinel'
      : path
        ? brokerName('Redis', path)
        : brokerName('Redis', host, port),
    async open(link) {
      const sender = await connect(link);
      if (link.listens) {
        const listener = await connect(link);
        await listener.on('message', (_channel, text) => link.receive(text)).subscribe(link.channel);
      }
      return (text) => sender.publish(link.channel, text);
    },
  };
}

function fromNodeRedis(template: NodeRedis): Broker {
  const socket = template.options?.socket ?? {};
  const connect = async (link: BrokerLink): Promise<NodeRedis> => {
    const client = template.duplicate({
      // Without the `signal`, a client that is closed before it has created its socket would still connect.
      socket: {
        ...socket,
        reconnectStrategy: false,
        connectTimeout: link.timeoutMs,
        signal: link.closeSignal(),
      },
      // The client has already parsed the URL into its other options. Passing the URL again would select its database.
      url: undefined,
      database: undefined,
      // Do not share the cache of the app's client, because each new connection of Ratchet would clear that cache.
      clientSideCache: undefined,
      // In the legacy mode of version 4, commands take callbacks and `subscribe` does not accept a listener.
      legacyMode: false,
      RESP: 2,
      // These features need version 3 of the protocol.
      emitInvalidate: undefined,
      maintNotifications: 'disabled',
    });
    client.on('error', link.lose);
    link.onClose(() => (client.destroy ? client.destroy() : client.disconnect()));
    await client.connect();
    return client;
  };
  return {
    name: brokerName('Redis', socket['path'] ?? socket['host'], socket['port']),
    async open(link) {
      const sender = await connect(link);
      if (link.listens) await (await connect(link)).subscribe(link.channel, link.receive);
      return (text) => sender.publish(link.channel, text);
    },
  };
}

/** `nestjs-ratchet/redis`: wakeups by Pub/Sub, through `ioredis` or `redis`. It writes no key. */
import type * as IoRedis from 'ioredis';
import { hasMethods } from '../../support/input/shapes.js';
import type { WithStrings } from '../../support/input/with-strings.js';
import { BrokerCoordinator, type BrokerOptions } from './broker-coordinator.js';
import type { Broker, Link } from './link.js';
import { brokerName, type BrokerSource, type ClientOptions, SourceReader } from './source.js';

export type { BrokerOptions, BrokerSource };

/**
 * Carries wakeups and signals over Redis.
 *
 * @example
 * ```ts
 * RatchetModule.forRoot({ dataSource: 'default', coordinator: { useFactory: () => new RedisCoordinator(process.env.REDIS_URL) } });
 * ```
 */
export class RedisCoordinator extends BrokerCoordinator {
  /**
   * @param source - a URL, or options or a client of `ioredis` or `redis`. A client is only duplicated: never used, never closed.
   * @throws InvalidOptionError, BrokerPackageMissingError
   */
  constructor(source: BrokerSource, options?: WithStrings<BrokerOptions>);
  /** This overload takes no strings for numbers or booleans. It comes last, so that `Parameters<>` gives the exact option types. */
  constructor(source: BrokerSource, options?: BrokerOptions);
  constructor(source: BrokerSource, options?: WithStrings<BrokerOptions>) {
    super(
      hasMethods(source, 'publish') ? ofClient(source as object) : ofOptions(reader.options(source)),
      options,
    );
  }
}

/** What the versions of the package `redis` have in common. */
interface NodeRedis {
  readonly options?: { readonly socket?: ClientOptions };
  duplicate(options: object): NodeRedis;
  on(event: string, listener: (error?: unknown) => void): unknown;
  connect(): Promise<unknown>;
  publish(channel: string, text: string): Promise<unknown>;
  subscribe(channel: string, listener: (text: string) => void): Promise<unknown>;
  /** From version 5 on, in place of `disconnect`. */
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

function ofClient(client: object): Broker {
  if ('slots' in client) {
    reader.refuse(
      'a cluster client; give the URL of the cluster or of any one node, which passes messages to all others',
    );
  }
  if (hasMethods(client, 'defineCommand')) return overIoRedis(client as IoRedis.Redis);
  if ('isPubSubActive' in client) return overNodeRedis(client as unknown as NodeRedis);
  return reader.refuse(
    'a sentinel client, a pool or an unknown client; give one of createClient(), or one of ioredis, which may have sentinels',
  );
}

/** Makes a client that never connects, and is duplicated as the app's would be. */
function ofOptions({ url: given, ...options }: ClientOptions): Broker {
  const url = given === undefined ? undefined : reader.url(given).href;
  const { name, exported } = reader.load(...packagesFor(options));
  if (name === 'redis') {
    const { createClient } = exported as { createClient: (options: object) => NodeRedis };
    return overNodeRedis(reader.client(() => createClient({ ...options, url })));
  }
  const Redis = exported as typeof IoRedis.Redis;
  const lazy = { ...options, lazyConnect: true };
  return overIoRedis(reader.client(() => (url === undefined ? new Redis(lazy) : new Redis(url, lazy))));
}

/** Each package would ignore the other's address. */
function packagesFor(options: ClientOptions): string[] {
  if (options['socket']) return ['redis'];
  return IOREDIS_ADDRESS.some((key) => options[key]) ? ['ioredis'] : ['ioredis', 'redis'];
}

function overIoRedis(model: IoRedis.Redis): Broker {
  const connect = async (link: Link) => {
    const client = model.duplicate({
      lazyConnect: true,
      retryStrategy: () => null,
      sentinelRetryStrategy: () => null,
      // Pub/Sub works while data is loading, and for a user who may not ask for INFO.
      enableReadyCheck: false,
      connectTimeout: link.replyMs,
      disconnectTimeout: 0,
      // What a replica is told reaches no other server.
      role: 'master',
      // Channels belong to no database, and ioredis leaves a refused SELECT unhandled.
      db: 0,
    });
    client.on('error', link.lose).on('end', link.lose);
    link.onClose(() => client.disconnect());
    await client.connect();
    return client;
  };
  const { host, port, path, sentinels } = model.options;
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
        await listener.on('message', (_channel, text) => link.hear(text)).subscribe(link.channel);
      }
      return (text) => sender.publish(link.channel, text);
    },
  };
}

function overNodeRedis(model: NodeRedis): Broker {
  const socket = model.options?.socket ?? {};
  const connect = async (link: Link): Promise<NodeRedis> => {
    const client = model.duplicate({
      // Closed before it has its socket, a client would go on to connect.
      socket: {
        ...socket,
        reconnectStrategy: false,
        connectTimeout: link.replyMs,
        signal: link.closeSignal(),
      },
      // It has been read into the other options, and would select its database again.
      url: undefined,
      database: undefined,
      // A cache that is shared with the app's client would be emptied with each link.
      clientSideCache: undefined,
      // In this mode of version 4, commands take callbacks and `subscribe` takes no listener.
      legacyMode: false,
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
      if (link.listens) await (await connect(link)).subscribe(link.channel, link.hear);
      return (text) => sender.publish(link.channel, text);
    },
  };
}

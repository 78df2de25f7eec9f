/** `nestjs-ratchet/nats`: wakeups on a subject of core NATS, through `@nats-io/transport-node` or `nats`. It needs no JetStream. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import type { Socket } from 'node:net';
import { setImmediate } from 'node:timers/promises';
import { hasMethods } from '../../support/input/shapes.js';
import type { WithStrings } from '../../support/input/with-strings.js';
import { BrokerCoordinator, type BrokerOptions } from './broker-coordinator.js';
import { type Broker, ClosedForGood, type Link, type Send } from './link.js';
import { brokerName, type BrokerSource, type ClientOptions, SourceReader } from './source.js';

export type { BrokerOptions, BrokerSource };

/**
 * Carries wakeups and signals over NATS.
 *
 * @example
 * ```ts
 * RatchetModule.forRoot({ dataSource: 'default', coordinator: { useFactory: () => new NatsCoordinator(process.env.NATS_URL) } });
 * ```
 */
export class NatsCoordinator extends BrokerCoordinator {
  /**
   * @param source - URLs with commas between them, or options or a connection of `@nats-io/transport-node` or `nats`. A connection
   * is shared and never closed; make it with `maxReconnectAttempts: -1`.
   * @throws InvalidOptionError, BrokerPackageMissingError
   */
  constructor(source: BrokerSource, options?: WithStrings<BrokerOptions>);
  /** This overload takes no strings for numbers or booleans. It comes last, so that `Parameters<>` gives the exact option types. */
  constructor(source: BrokerSource, options?: BrokerOptions);
  constructor(source: BrokerSource, options?: WithStrings<BrokerOptions>) {
    super(
      hasMethods(source, 'getServer')
        ? ofConnection(source as Connection)
        : ofOptions(reader.options(source)),
      options,
    );
  }
}

/** What both packages have in common. */
interface Connection {
  readonly options?: { readonly noEcho?: boolean };
  getServer(): string;
  publish(subject: string, data: Uint8Array): void;
  subscribe(
    subject: string,
    options: { callback(error: unknown, message: { data: Uint8Array }): void },
  ): { unsubscribe(): void };
  flush(): Promise<void>;
  status(): AsyncIterable<Status>;
  isClosed(): boolean;
  closed(): Promise<unknown>;
  close(): Promise<void>;
}

/** Each package names a forbidden subject in a place of its own. */
interface Status {
  readonly type: string;
  readonly error?: { readonly subject?: string };
  readonly permissionContext?: { readonly subject?: string };
}

const NEW_SOCKETS = 'net.client.socket';
const CLOSED_FOR_GOOD =
  "the app's connection is closed for good: restart the process, and make it with maxReconnectAttempts: -1, or give a URL";

const reader = new SourceReader({
  coordinator: 'NatsCoordinator',
  schemes: ['nats', 'tls'],
  addressKeys: ['servers'],
  clients: 'a connection of @nats-io/transport-node or nats',
});

function ofConnection(connection: Connection): Broker {
  if (connection.options?.noEcho) {
    reader.refuse(
      'a connection with noEcho, on which it cannot test that messages arrive; give another one, or a URL',
    );
  }
  let current: Link | undefined;
  return {
    name: brokerName('NATS', connection.getServer() || undefined),
    open(link) {
      if (connection.isClosed()) throw new ClosedForGood(CLOSED_FOR_GOOD);
      // Once for all links: a connection never forgets who has asked for its status.
      if (!current) watch(connection, () => current ?? link);
      current = link;
      return Promise.resolve(join(connection, link));
    },
  };
}

function ofOptions({ url, servers, ...options }: ClientOptions): Broker {
  const urls = (url === undefined ? listOf(servers).map(withScheme) : listOf(url)).map((one) =>
    reader.url(one),
  );
  const [first = reader.refuse('no server; name at least one')] = urls;
  const secure = urls.some(({ protocol }) => protocol === 'tls:');
  const hosts = urls.map(({ host }) => host);
  const { connect } = reader.load('@nats-io/transport-node', 'nats').exported as {
    connect: (options: object) => Promise<Connection>;
  };
  const settings = {
    name: 'ratchet',
    ...loginOf(first),
    ...options,
    ...(secure && !options['tls'] && { tls: {} }),
    servers: hosts,
  };
  return {
    name: brokerName('NATS', hosts.join()),
    async open(link) {
      const connection = await closingSockets(link, () =>
        connect({
          ...settings,
          // A server that is silent must leave time for the others.
          timeout: link.replyMs / hosts.length,
          reconnect: false,
          waitOnFirstConnect: false,
          noEcho: false,
        }),
      );
      link.onClose(() => connection.close());
      watch(connection, () => link);
      return join(connection, link);
    },
  };
}

/**
 * The clients never close the socket of a server that does not greet, and do not hand it out: each attempt would leave one, and the
 * process could not end. Node tells of all new sockets, and the async context says which are of this attempt.
 */
async function closingSockets(link: Link, connect: () => Promise<Connection>): Promise<Connection> {
  const attempt = new AsyncLocalStorage<Socket[]>();
  const sockets: Socket[] = [];
  const note = (made: unknown): void => void attempt.getStore()?.push((made as { socket: Socket }).socket);
  const destroy = (): void => sockets.forEach((socket) => socket.destroy());
  link.onClose(destroy);
  subscribe(NEW_SOCKETS, note);
  try {
    return await attempt.run(sockets, connect);
  } catch (error) {
    // The client goes on to the next server also after the link has closed.
    destroy();
    throw error;
  } finally {
    unsubscribe(NEW_SOCKETS, note);
    attempt.disable();
  }
}

/** A comma inside a password separates nothing. */
function listOf(given: unknown): unknown[] {
  return typeof given === 'string' ? given.split(/,(?=\s*\w+:\/\/|[^@]+$)/) : [given].flat();
}

/** The option `servers` is usually written as `host:port`. */
function withScheme(server: unknown): unknown {
  return typeof server === 'string' && !server.includes('://') ? `nats://${server.trim()}` : server;
}

/** The clients read nothing from a URL but host and port. */
function loginOf({ username, password }: URL): ClientOptions {
  const [user, pass] = [username, password].map(decodeURIComponent);
  return pass ? { user, pass } : { ...(user && { token: user }) };
}

function join(connection: Connection, link: Link): Send {
  if (link.listens) {
    const subscription = connection.subscribe(link.channel, {
      callback: (error, message) =>
        error ? link.lose(error) : link.hear(Buffer.from(message.data).toString()),
    });
    link.onClose(() => subscription.unsubscribe());
  }
  return async (text) => {
    connection.publish(link.channel, Buffer.from(text));
    await connection.flush();
    // A refusal has arrived by now, but comes by way of `watch`.
    await setImmediate();
  };
}

/** Loses the link also where the connection mends itself: what was sent meanwhile is missed, and the node must look for itself. */
function watch(connection: Connection, link: () => Link): void {
  const lose = (reason?: unknown): void => link().lose(reason);
  const follow = async (): Promise<void> => {
    for await (const { type, error, permissionContext } of connection.status()) {
      if (type === 'disconnect') lose();
      if ((permissionContext ?? error)?.subject === link().channel)
        lose(new Error('no permission for the subject'));
    }
  };
  follow().catch(lose);
  connection.closed().then(lose, lose);
}

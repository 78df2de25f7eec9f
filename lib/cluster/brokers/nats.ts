/**
 * The entry point `nestjs-ratchet/nats`. It sends wakeups on a subject of core NATS, through the package
 * `@nats-io/transport-node` or `nats`. JetStream is not needed.
 *
 * @module nestjs-ratchet/nats
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import type { Socket } from 'node:net';
import { setImmediate } from 'node:timers/promises';
import { hasMethods } from '../../support/input/shapes.js';
import type { WithStrings } from '../../support/input/with-strings.js';
import { BrokerCoordinator, type BrokerOptions } from './broker-coordinator.js';
import type { Broker, BrokerLink, BrokerSend } from './broker.js';
import { PermanentlyClosed } from './link.js';
import { brokerName, type BrokerSource, type ClientOptions, SourceReader, splitServers } from './source.js';

export type { BrokerOptions, BrokerSource };

/**
 * Carries wakeups and other notices between nodes over NATS, without JetStream.
 *
 * - Of several URLs, only the first can give `user:password@` or `token@`.
 * - With the NATS option `tls.handshakeFirst`, the socket to a server that has stopped responding can stay open after the
 *   shutdown. A script must then call `process.exit()` to end.
 *
 * @example
 * ```ts
 * RatchetModule.forRoot({ dataSource: 'default', coordinator: { useFactory: () => new NatsCoordinator(process.env.NATS_URL) } });
 * ```
 */
export class NatsCoordinator extends BrokerCoordinator {
  /**
   * @param source - One or more comma-separated URLs, or the connection options or an existing connection of
   * `@nats-io/transport-node` or `nats`. Ratchet shares an existing connection with your app, and never closes it.
   * Create such a connection without `noEcho`, and with `maxReconnectAttempts: -1`, so that it always reconnects.
   * @throws `INVALID_OPTION` if `source` or an option is invalid.
   * @throws `BROKER_PACKAGE_MISSING` if a NATS package is needed but not installed.
   */
  constructor(source: BrokerSource, options?: WithStrings<BrokerOptions>);
  /**
   * This overload does not accept strings for numbers or booleans. It comes last, so that `Parameters<>` gives the
   * exact option types.
   */
  constructor(source: BrokerSource, options?: BrokerOptions);
  constructor(source: BrokerSource, options?: WithStrings<BrokerOptions>) {
    super(
      hasMethods(source, 'getServer')
        ? fromConnection(source as Connection)
        : fromOptions(reader.options(source)),
      options,
    );
  }
}

/** The members of a connection that exist in both `@nats-io/transport-node` and `nats`. */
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

/** A status event of a connection. The two NATS packages report a forbidden subject in different fields. */
interface Status {
  readonly type: string;
  readonly error?: { readonly subject?: string };
  readonly permissionContext?: { readonly subject?: string };
}

const NEW_SOCKETS = 'net.client.socket';
const CLOSED_MESSAGE =
  "The app's connection is permanently closed. Restart the process. " +
  'To avoid this, create the connection with maxReconnectAttempts: -1, or pass a URL.';

const reader = new SourceReader({
  coordinator: 'NatsCoordinator',
  schemes: ['nats', 'tls'],
  addressKeys: ['servers'],
  clients: 'a connection of @nats-io/transport-node or nats',
});

function fromConnection(connection: Connection): Broker {
  if (connection.options?.noEcho) {
    reader.refuse(
      'a connection with noEcho, so Ratchet cannot test that its messages arrive. ' +
        'Pass a connection without noEcho, or a URL.',
    );
  }
  let current: BrokerLink | undefined;
  return {
    name: brokerName('NATS', connection.getServer() || undefined),
    open(link) {
      if (connection.isClosed()) throw new PermanentlyClosed(CLOSED_MESSAGE);
      // Add only one status listener to the app's connection, although a new link is opened after each outage. A NATS
      // connection never removes its status listeners, so one listener per link would leak.
      if (!current) watchStatus(connection, () => current ?? link);
      current = link;
      return Promise.resolve(join(connection, link));
    },
  };
}

function fromOptions({ url, servers, ...options }: ClientOptions): Broker {
  const urls = (url === undefined ? splitServers(servers).map(withScheme) : splitServers(url)).map(
    (address) => reader.url(address),
  );
  const [first = reader.refuse('an empty list of servers. Name at least one server.')] = urls;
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
      const connection = await connectWithSocketCleanup(link, () =>
        connect({
          ...settings,
          // Divide the timeout among the servers, so that a server that does not reply leaves time to try the others.
          timeout: link.timeoutMs / hosts.length,
          reconnect: false,
          waitOnFirstConnect: false,
          noEcho: false,
        }),
      );
      link.onClose(() => connection.close());
      watchStatus(connection, () => link);
      return join(connection, link);
    },
  };
}

/**
 * Calls `connect`, and destroys the sockets that it created when the attempt fails or the link closes.
 *
 * The NATS clients neither close nor expose the socket of a server that never sends its greeting. Each attempt would
 * leak a socket, and the process could not exit. Node.js reports every new socket on a diagnostics channel, and the
 * async context shows which sockets belong to this attempt.
 */
async function connectWithSocketCleanup(
  link: BrokerLink,
  connect: () => Promise<Connection>,
): Promise<Connection> {
  const attempt = new AsyncLocalStorage<Socket[]>();
  const sockets: Socket[] = [];
  const note = (made: unknown): void => void attempt.getStore()?.push((made as { socket: Socket }).socket);
  const destroy = (): void => sockets.forEach((socket) => socket.destroy());
  link.onClose(destroy);
  subscribe(NEW_SOCKETS, note);
  try {
    return await attempt.run(sockets, connect);
  } catch (error) {
    // The client keeps trying further servers even after the link has closed, so there may be new sockets to destroy.
    destroy();
    throw error;
  } finally {
    unsubscribe(NEW_SOCKETS, note);
    attempt.disable();
  }
}

/** Adds `nats://` to a server without a scheme, because the `servers` option is usually written as `host:port`. */
function withScheme(server: unknown): unknown {
  return typeof server === 'string' && !server.includes('://') ? `nats://${server.trim()}` : server;
}

/** Converts the credentials in a URL to client options. The NATS clients read only the host and the port from a URL. */
function loginOf({ username, password }: URL): ClientOptions {
  const [user, pass] = [username, password].map(decodeURIComponent);
  return pass ? { user, pass } : { ...(user && { token: user }) };
}

function join(connection: Connection, link: BrokerLink): BrokerSend {
  if (link.listens) {
    const subscription = connection.subscribe(link.channel, {
      callback: (error, message) => (error ? link.lose(error) : link.receive(message.data)),
    });
    link.onClose(() => subscription.unsubscribe());
  }
  return async (text) => {
    connection.publish(link.channel, Buffer.from(text));
    await connection.flush();
    // After the flush, a permission error from the server has arrived, but `watchStatus` receives it asynchronously.
    // Wait one tick, so that such an error fails this send.
    await setImmediate();
  };
}

/**
 * Marks the current link as lost when the connection disconnects or closes, or when access to the subject is denied.
 * The link is lost even if the client reconnects by itself, because the node has missed messages and must check the
 * database for new jobs.
 */
function watchStatus(connection: Connection, link: () => BrokerLink): void {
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

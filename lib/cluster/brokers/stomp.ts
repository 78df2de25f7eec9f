/**
 * The entry point `nestjs-ratchet/stomp`. It sends wakeups through a JMS topic, over STOMP. No client package is
 * needed.
 *
 * @module nestjs-ratchet/stomp
 */
import type { WithStrings } from '../../support/input/with-strings.js';
import { inTime, realTime } from '../../support/timing/clock.js';
import { reasonOf } from '../coordinators/connection-health.js';
import { BrokerCoordinator, type BrokerOptions } from './broker-coordinator.js';
import type { Broker, BrokerLink, BrokerSend } from './broker.js';
import { StompConnection } from './stomp-connection.js';
import { readServers, type StompConnectionOptions, type StompServer } from './stomp-source.js';

export type { BrokerOptions, StompConnectionOptions };

/**
 * Carries wakeups and other notices between nodes over a JMS topic of a broker that speaks STOMP 1.1 or 1.2. It is tested
 * with ActiveMQ Classic 5.17, but not with Artemis. {@link StompConnectionOptions} explains URLs, standbys and TLS.
 *
 * @example
 * ```ts
 * RatchetModule.forRoot({ dataSource: 'default', coordinator: { useFactory: () => new StompCoordinator(process.env.STOMP_URL) } });
 * ```
 */
export class StompCoordinator extends BrokerCoordinator {
  /**
   * @param source - A URL such as `stomp://user:password@broker:61613`, or connection options. The type includes
   * `undefined` so that you can pass an environment variable directly.
   * @throws `INVALID_OPTION` if `source` is undefined or invalid, or if an option is invalid.
   */
  constructor(
    source: string | URL | StompConnectionOptions | undefined,
    options?: WithStrings<BrokerOptions>,
  );
  /**
   * This overload does not accept strings for numbers or booleans. It comes last, so that `Parameters<>` gives the
   * exact option types.
   */
  constructor(source: string | URL | StompConnectionOptions | undefined, options?: BrokerOptions);
  constructor(source: unknown, options?: WithStrings<BrokerOptions>) {
    super(brokerOf(readServers(source)), options);
  }
}

/** The maximum number of messages that ActiveMQ keeps for a node that has stopped reading. */
const MAX_PENDING_MESSAGES = 1_000;

function brokerOf(servers: readonly StompServer[]): Broker {
  return {
    name: `STOMP at ${servers.map(addressOf).join()}`,
    open: async (link) => subscribeToTopic(await connectToFirst(servers, link), link),
  };
}

function addressOf({ host, port }: StompServer): string {
  return `${host.includes(':') ? `[${host}]` : host}:${port}`;
}

/** Tries the servers in order, so that all nodes choose the same server. */
async function connectToFirst(servers: readonly StompServer[], link: BrokerLink): Promise<StompConnection> {
  // Divide the timeout among the servers, so that a server that does not reply leaves time to try the others.
  const timeoutMs = Math.ceil(link.timeoutMs / servers.length);
  const failures: string[] = [];
  for (const server of servers) {
    // This throws if the link is lost, so that no further server is tried after a shutdown.
    const closed = link.closeSignal();
    const connection = new StompConnection(server);
    closed.addEventListener('abort', () => connection.destroy());
    try {
      await inTime(
        realTime,
        timeoutMs,
        connection.logIn(),
        () =>
          new Error(
            connection.isInTlsHandshake
              ? `TLS failed: no reply to the handshake within ${timeoutMs} ms, so the port may have no TLS`
              : `no login within ${timeoutMs} ms`,
          ),
      );
      return connection;
    } catch (error) {
      connection.destroy();
      if (servers.length === 1) throw error;
      failures.push(`${addressOf(server)}: ${reasonOf(error)}`);
    }
  }
  throw new Error(failures.join('; '));
}

async function subscribeToTopic(connection: StompConnection, link: BrokerLink): Promise<BrokerSend> {
  const destination = `/topic/${link.channel}`;
  connection.onMessage = link.receive;
  void connection.ended.then(link.lose);
  // A broker logs a warning for each client that leaves without this frame.
  link.onClose(() => connection.request('DISCONNECT'));
  // ActiveMQ Artemis ignores the prefix `/topic/` by default. The two MULTICAST headers ask it for a topic.
  if (link.listens) {
    await connection.request('SUBSCRIBE', {
      id: 'ratchet',
      destination,
      ack: 'auto',
      'subscription-type': 'MULTICAST',
      'activemq.maximumPendingMessageLimit': String(MAX_PENDING_MESSAGES),
    });
  }
  return (text) => connection.request('SEND', { destination, 'destination-type': 'MULTICAST' }, text);
}

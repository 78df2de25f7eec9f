/**
 * Finds the `MongoClient` of a connection: the app's own, or a new client for the URL. Only this file and the
 * heartbeat's worker thread load the driver. An app on Mongoose has the driver only as a dependency of Mongoose, so
 * other files import only its types.
 */
import type { MongoClient } from 'mongodb';
import { ratchetError, type RatchetErrorOf } from '../../errors/catalogue.js';
import { errorMessage } from '../../errors/describe-error.js';
import type { StoreContext } from '../../store/store.js';
import { at, hasMethods } from '../../support/input/shapes.js';
import { realTime, within } from '../../support/timing/clock.js';
import { chooseDatabase, type FormerDatabase } from './database-name.js';
import type { MongoStoreOptions } from './options.js';
import { withUrlDefault } from './url.js';

/** How long a request of Ratchet's own client waits for a primary, unless the URL says otherwise. An election is shorter. */
const SERVER_SELECTION_MS = 15_000;
/** When a client closes, the driver ends its sessions on the server, and would wait long for a server that is unreachable. */
const DISCONNECT_MS = 2_000;

export interface ClientLink {
  readonly client: MongoClient;
  /** True if the client belongs to the app, so that the app's sessions work with it. */
  readonly isApps: boolean;
  /** Undefined for the client's default database. */
  readonly databaseName: string | undefined;
  readonly former?: FormerDatabase;
  readonly url: string | undefined;
}

interface MongooseConnection {
  getClient(): MongoClient | undefined;
  asPromise(): Promise<unknown>;
}

export async function linkClient(
  options: MongoStoreOptions,
  { nodeId, events }: StoreContext,
): Promise<ClientLink> {
  const { url } = options;
  const client = await (options.client ? clientOfApp(options.client) : createClient(url ?? '', nodeId));
  const logger = events.logger.named('RatchetStore');
  return { client, isApps: options.client !== undefined, url, ...chooseDatabase(options, client, logger) };
}

async function clientOfApp(client: object): Promise<MongoClient> {
  const connection = hasMethods(client, 'getClient') ? (client as MongooseConnection) : undefined;
  if (connection && !connection.getClient()) await connection.asPromise();
  const inner = connection ? connection.getClient() : (client as MongoClient);
  if (!inner)
    throw invalid('client', 'is a Mongoose Connection that was never opened. Call connect or openUri first.');
  // The driver adds the flag to every command of the client. A URL cannot set the flag.
  if (at(inner, 'options', 'serverApi', 'strict'))
    throw invalid(
      'client',
      'has the option serverApi.strict, which forbids commands that Ratchet needs, such as distinct. ' +
        'Remove "strict: true" from serverApi. The other settings of serverApi can stay.',
    );
  return inner;
}

async function createClient(url: string, nodeId: string): Promise<MongoClient> {
  const { MongoClient } = await import('mongodb').catch((cause: unknown) => {
    throw invalid(
      'url',
      'needs the package mongodb. Run "npm install mongodb", or pass the option client.',
      cause,
    );
  });
  try {
    const named = withUrlDefault(url, 'appName', `ratchet:${nodeId}`);
    // The driver cannot cancel a handshake, so a silent server keeps the process alive for this long after the shutdown.
    const bounded = withUrlDefault(named, 'connectTimeoutMS', SERVER_SELECTION_MS);
    // `connect` waits for a server that fits the read preference. Ratchet needs no secondary, whatever the URL says.
    const options = { readPreference: 'primaryPreferred' } as const;
    return new MongoClient(withUrlDefault(bounded, 'serverSelectionTimeoutMS', SERVER_SELECTION_MS), options);
  } catch (error) {
    throw invalid('url', `is not a valid MongoDB URL: ${errorMessage(error)}`);
  }
}

/** Closes a client of Ratchet's own, also if its server does not reply. */
export async function closeClient(client: MongoClient): Promise<void> {
  if (await within(realTime, DISCONNECT_MS, client.close())) return;
  // The driver would close its connections only after the server's reply, and has no public way to skip that wait.
  const topology = at(client, 'topology');
  for (const method of ['closeCheckedOutConnections', 'close'])
    (at(topology, method) as (() => void) | undefined)?.call(topology);
}

function invalid(option: string, problem: string, cause?: unknown): RatchetErrorOf<'INVALID_OPTION'> {
  return ratchetError('INVALID_OPTION', [{ option, problem }], cause ? { cause } : undefined, 'mongoStore');
}

import pg, { type ClientConfig } from 'pg';
import { type BeatAnswer, type BeatRequest } from '../membership.js';
import { type Row, type Statement } from '../sql-client.js';
import { type DriverError, toConnectError, toStoreError } from './connections/classify-fault.js';
import { PINNED, pinnedOptions } from './connections/pinned-settings.js';
import { type PostgresSession } from './postgres-session.js';
import { beat, beatParameters, decodeBeat } from './statements/heartbeat.js';

/** What a worker thread needs to beat on a connection of its own. */
export interface BeatProgram {
  readonly statement: Statement;
  /** The server's settings under which it runs. */
  readonly pinned: Readonly<Record<string, string>>;
  readonly offsetMs: number;
  readonly applicationName: string;
  /** The settings for one connect, without functions in them. `givenOptions` are the start-up options without ours. */
  settings(): Promise<object>;
  decode(row: Row | undefined): BeatAnswer;
  fault(error: DriverError & { readonly sent?: boolean }): Error;
  standIn(request: BeatRequest): Promise<BeatAnswer>;
}

/** Where to connect and as whom: what `pg` gathers from the settings, their URL, the environment and `pg.defaults`. */
const RESOLVED = ['host', 'port', 'user', 'database', 'sslnegotiation', 'client_encoding'] as const;

/** What a client has, though its typings do not say so. */
interface ResolvedClient {
  readonly connectionParameters: Readonly<Record<(typeof RESOLVED)[number], unknown>>;
  readonly ssl: boolean | string | { readonly key?: unknown };
  readonly password: string | null | ((parameters: object) => string | Promise<string>);
}

/** The program of a session's heartbeats; undefined when its connection settings have functions that only this thread can call. */
export async function beatProgram(session: PostgresSession): Promise<BeatProgram | undefined> {
  const config = await session.engineConfig();
  if (config.stream || !isCloneable(resolve(config).settings)) return undefined;
  return {
    statement: session.statement(beat),
    pinned: PINNED,
    offsetMs: session.offsetMs,
    applicationName: `${session.engine.applicationName}/heartbeat`.slice(0, 63),
    settings: async () => settingsOf(await session.engineConfig()),
    decode: decodeBeat,
    fault: (error) => (error.sent === false ? toConnectError(error) : toStoreError(error)),
    standIn: (request) => standIn(session, request),
  };
}

async function settingsOf(config: ClientConfig): Promise<object> {
  const { client, settings } = resolve(config);
  // A password function is called here, for each connect, and as `pg` calls it.
  const password =
    typeof client.password === 'function'
      ? await client.password(client.connectionParameters)
      : client.password;
  return { ...settings, password, options: pinnedOptions(config.options), givenOptions: config.options };
}

/** A thread has a `pg` of its own, which knows nothing of this one's defaults: a client that never connects works them in. */
function resolve(config: ClientConfig): { client: ResolvedClient; settings: object } {
  const client = new pg.Client(config) as unknown as ResolvedClient;
  const { ssl, connectionParameters } = client;
  const settings = {
    ...config,
    ...Object.fromEntries(RESOLVED.map((name) => [name, connectionParameters[name]])),
    // `pg` hides the key from logs, and so from copies.
    ssl: typeof ssl === 'object' ? { ...ssl, key: ssl.key } : ssl,
    connectionString: undefined,
    password: undefined,
  };
  return { client, settings };
}

/** On the service connection, which is open even if the server takes no more; on one of its own rather than wait there. */
async function standIn(session: PostgresSession, request: BeatRequest): Promise<BeatAnswer> {
  const parameters = beatParameters(request, session.offsetMs);
  const onService = (): Promise<Row[]> => session.service(beat, parameters);
  const [row] = await (session.engine.service.load === 0
    ? onService()
    : session.beat(beat, parameters).catch(onService));
  return decodeBeat(row);
}

function isCloneable(settings: object): boolean {
  try {
    structuredClone(settings);
    return true;
  } catch {
    return false;
  }
}

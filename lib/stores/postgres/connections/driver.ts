/**
 * How we use `pg`: rows as the server sent them, whatever the application has patched; a time limit on replies; pinned server
 * settings; cancel requests.
 */
import { connect, type Socket } from 'node:net';
import pg, { type Client } from 'pg';
import { StoreError } from '../../../store/store-fault.js';
import { inTime, realTime, within } from '../../../support/timing/clock.js';
import type { Row } from '../sql.js';

const number = (text: string): number => Number(text);

/** A PostgreSQL `text[]` literal as strings. */
function textArray(text: string): string[] {
  const parser = pg.types.arrayParser as unknown as {
    create(source: string, transform: (item: string) => string): { parse(): string[] };
  };
  return parser.create(text, (item) => item).parse();
}

const PARSERS: Readonly<Record<number, (text: string) => unknown>> = {
  16: (text) => text === 't',
  21: number,
  23: number,
  26: number,
  700: number,
  701: number,
  1009: textArray,
  2951: textArray,
};

const JSON_TYPES = new Set([114, 3802]);

/**
 * The type parsers of our own connections: an application may have changed pg's global ones (int8 as number, timestamps
 * as text), which must not change what the engine reads. bigint, uuid and timestamps stay text, and JSON until {@link plainRows}.
 */
export const plainTypes = {
  getTypeParser(oid: number) {
    return PARSERS[oid] ?? String;
  },
};

/** The rows of one of our own connections. JSON is parsed only here, out of the reach of a patch that renames keys at every depth. */
export function plainRows(result: pg.QueryResult<Row>): Row[] {
  // A text of several statements (a migration) is answered with a list of results, which nobody reads.
  if (Array.isArray(result)) return [];
  const rows = withPlainNames(result.rows);
  for (const field of result.fields) {
    if (!JSON_TYPES.has(field.dataTypeID)) continue;
    const name = plainName(field.name);
    for (const row of rows) {
      const text = row[name];
      if (typeof text === 'string') row[name] = JSON.parse(text);
    }
  }
  return rows;
}

/** Applications patch `pg` to answer `claimSeq` for `claim_seq`. No column of ours has a capital, so that can be undone. */
export function withPlainNames(rows: Row[]): Row[] {
  const given = Object.keys(rows[0] ?? {});
  if (!given.some((name) => /[A-Z]/.test(name))) return rows;
  const names = given.map((name) => [name, plainName(name)] as const);
  return rows.map((row) => Object.fromEntries(names.map(([name, plain]) => [plain, row[name]])));
}

function plainName(name: string): string {
  return name.replace(/(?<=[a-z\d])(?=[A-Z])/g, '_').toLowerCase();
}

/** Cuts a connection off: pg's own `end()` waits for a server that may be gone. */
export function destroySocket(client: object | undefined): void {
  const { connection } = (client ?? {}) as Partial<Client> & {
    connection?: { stream: { destroy(): void } };
  };
  connection?.stream.destroy();
}

/** The reply to what was sent on a connection. After `ms` of silence its socket is destroyed and the outcome is unknown. */
export function guarded<T>(client: object, ms: number, reply: Promise<T>): Promise<T> {
  return inTime(realTime, ms, reply, () => {
    destroySocket(client);
    return new StoreError('unknown', `STORE_FAULT: no reply within ${String(ms)} ms`, 'ETIMEDOUT');
  });
}

/**
 * Set at connect on the engine's own connections, so that every hot statement has one shape from the first row to the
 * millionth: a plan made on a young table otherwise costs 50 to 800 ms a claim until somebody analyzes.
 */
export const PLAN_SETTINGS: Readonly<Record<string, string>> = {
  plan_cache_mode: 'force_generic_plan',
  enable_seqscan: 'off',
  enable_hashjoin: 'off',
  enable_mergejoin: 'off',
  enable_bitmapscan: 'off',
  enable_material: 'off',
  enable_memoize: 'off',
  enable_incremental_sort: 'off',
  jit: 'off',
};

/**
 * What the engine's connections pin besides plans. The server gives up before the client does (`statement_timeout` is
 * below the client's guard), so that a slow statement is known to be rolled back.
 */
export const PINNED: Readonly<Record<string, string>> = {
  ...PLAN_SETTINGS,
  max_parallel_workers_per_gather: '0',
  lock_timeout: '5s',
  statement_timeout: '25s',
  idle_in_transaction_session_timeout: '30s',
  // A frozen process reads no reply, and a server that cannot finish sending one would keep the claim's locks for ever.
  tcp_user_timeout: '20s',
  default_transaction_isolation: 'read committed',
  datestyle: 'ISO',
  timezone: 'UTC',
};

/** The client's own limit for one statement: a socket that answers nothing (no FIN either) is destroyed after it. */
export const STATEMENT_GUARD_MS = 30_000;

/** A connection to a read-only server is replaced at this age, because its address may lead to a new primary by then. */
export const READ_ONLY_LIFETIME_MS = 1_000;

/** As the `options` start-up parameter: no round trip, and a reconnect cannot forget it. */
export function pinnedOptions(given: string | undefined): string {
  const pinned = Object.entries(PINNED).map(([name, value]) => `-c ${name}=${value.replaceAll(' ', '\\ ')}`);
  return [...(given ? [given] : []), ...pinned].join(' ');
}

const CANCEL_REQUEST = 80_877_102;
const CANCEL_MS = 1_000;

/** What pg's client knows of its session. */
interface Session {
  readonly host?: string;
  readonly port?: number;
  readonly processID?: number | null;
  readonly secretKey?: number | null;
}

/**
 * Asks the server to end the statement that runs on a connection: a closed socket is noticed only when the statement is over.
 * As a request of the protocol, since a pooler between us and the server passes that on, and no second connection of the pool is
 * needed. Best effort, bounded in time, never rejects. The request may strike late: the connection must not be used for other work.
 */
export async function cancelStatement(client: object): Promise<void> {
  const { host = 'localhost', port = 5432, processID, secretKey } = client as Session;
  if (typeof processID !== 'number' || typeof secretKey !== 'number') return;
  const request = Buffer.alloc(16);
  [16, CANCEL_REQUEST, processID, secretKey].forEach((word, index) => request.writeInt32BE(word, index * 4));
  const socket = host.startsWith('/') ? connect(`${host}/.s.PGSQL.${String(port)}`) : connect(port, host);
  await within(realTime, CANCEL_MS, handled(socket, request));
  socket.destroy();
}

/** The server closes the connection once it has passed the request on. */
function handled(socket: Socket, request: Buffer): Promise<void> {
  return new Promise((resolve) => {
    socket.on('error', () => resolve());
    socket.on('close', () => resolve());
    socket.on('connect', () => socket.write(request));
    // Else the end of the stream is never noticed.
    socket.resume();
  });
}

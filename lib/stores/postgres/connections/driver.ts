/**
 * Low-level helpers for `pg` that all connections of the store share: type parsers, a time limit for replies, fixed
 * server settings, and cancel requests. Rows must come out the same, even if the app has patched `pg` or changed its
 * global type parsers.
 */
import { connect, type Socket } from 'node:net';
import pg, { type Client } from 'pg';
import { StoreError } from '../../../store/faults/store-fault.js';
import { inTime, realTime, within } from '../../../support/timing/clock.js';
import type { Row } from '../sql/statements.js';

const number = (text: string): number => Number(text);

/** Parses a PostgreSQL `text[]` literal into an array of strings. */
function textArray(text: string): string[] {
  const parser = pg.types.arrayParser as unknown as {
    create(source: string, transform: (item: string) => string): { parse(): string[] };
  };
  return parser.create(text, (item) => item).parse();
}

/** The parsers by type id: boolean, int2, int4, oid, float4, float8, text[] and uuid[]. */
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
 * The type parsers for Ratchet's own connections. The app may have changed pg's global parsers, for example to read
 * int8 as a number, and that must not affect Ratchet. bigint, uuid and timestamp values stay strings. JSON stays a
 * string until {@link plainRows} parses it.
 */
export const plainTypes = {
  getTypeParser(oid: number) {
    return PARSERS[oid] ?? String;
  },
};

/**
 * Returns the rows of a result from one of Ratchet's own connections. JSON is parsed this late, because some apps patch
 * `pg` to rename keys at every depth, which would also change the keys inside payloads.
 */
export function plainRows(result: pg.QueryResult<Row>): Row[] {
  // A script with several statements, such as a migration, returns an array of results. No caller needs those rows.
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

/**
 * Restores snake_case column names, because some apps patch `pg` to return `claimSeq` for `claim_seq`. This is safe,
 * because none of Ratchet's columns has a capital letter.
 */
export function withPlainNames(rows: Row[]): Row[] {
  const given = Object.keys(rows[0] ?? {});
  if (!given.some((name) => /[A-Z]/.test(name))) return rows;
  const names = given.map((name) => [name, plainName(name)] as const);
  return rows.map((row) => Object.fromEntries(names.map(([name, plain]) => [plain, row[name]])));
}

function plainName(name: string): string {
  return name.replace(/(?<=[a-z\d])(?=[A-Z])/g, '_').toLowerCase();
}

/** Closes a connection immediately. pg's own `end()` would wait for the server, which may be unreachable. */
export function destroySocket(client: object | undefined): void {
  const { connection } = (client ?? {}) as Partial<Client> & {
    connection?: { stream: { destroy(): void } };
  };
  connection?.stream.destroy();
}

/**
 * Waits for the reply to a statement. If the reply takes longer than `guardMs`, the function destroys the socket and
 * rejects with a `StoreError` of kind `unknown`.
 *
 * @param parameters - The time limit grows by `guardMs` for every 8 MB of parameters. A call sends all its keyed jobs in
 * one statement, which can take long.
 */
export function guarded<T>(
  client: object,
  guardMs: number,
  reply: Promise<T>,
  parameters: readonly unknown[] = [],
): Promise<T> {
  let bytes = 0;
  for (const value of parameters) if (typeof value === 'string') bytes += value.length;
  const ms = guardMs * (1 + Math.floor(bytes / BYTES_PER_GUARD));
  return inTime(realTime, ms, reply, () => {
    destroySocket(client);
    return new StoreError(
      'unknown',
      `STORE_FAULT: The database did not reply within ${String(ms)} ms.`,
      'ETIMEDOUT',
    );
  });
}

/**
 * Planner settings for the engine's own connections. They make each frequent statement use the same plan, whether a
 * table has one row or a million. Otherwise, a plan that was made for an almost empty table costs 50 to 800 ms per
 * claim until the table is analyzed.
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
 * This is shorter than the client's `STATEMENT_GUARD_MS`, so the server cancels a slow statement first, and Ratchet knows
 * that the statement was rolled back.
 */
const STATEMENT_TIMEOUT = '25s';

/**
 * Returns select items that make the server end each statement of this transaction after `timeout`, or when the client is
 * gone. A shorter timeout of the app stays. Other platforms than those named reject the check of the connection.
 */
export const timeLimitSql = (timeout = STATEMENT_TIMEOUT): string => `
  case when current_setting('statement_timeout')::interval not between '1ms' and '${timeout}'
       then set_config('statement_timeout', '${timeout}', true) end as timeout,
  case when version() ~ 'linux|darwin|freebsd' then set_config('client_connection_check_interval', '500', true) end as checks`;

/** All server settings of the engine's own connections. */
export const PINNED: Readonly<Record<string, string>> = {
  ...PLAN_SETTINGS,
  max_parallel_workers_per_gather: '0',
  lock_timeout: '5s',
  statement_timeout: STATEMENT_TIMEOUT,
  idle_in_transaction_session_timeout: '30s',
  // A frozen process does not read its replies. Without this timeout, the server would block while sending a reply, and
  // would keep the locks of the claim forever.
  tcp_user_timeout: '20s',
  default_transaction_isolation: 'read committed',
  datestyle: 'ISO',
  timezone: 'UTC',
};

/**
 * Turns off `transaction_timeout`, which exists only from PostgreSQL 17 on. The change ends with the transaction if `$1`
 * is true, and otherwise with the session.
 */
export const NO_TRANSACTION_TIMEOUT = `select set_config(name, '0', $1::boolean) from pg_settings where name = 'transaction_timeout'`;

/**
 * The client-side time limit for one statement. After this time the socket is destroyed, which catches a connection
 * that has died without being closed.
 */
export const STATEMENT_GUARD_MS = 30_000;
const BYTES_PER_GUARD = 8_000_000;

/**
 * A connection to a read-only server is replaced at this age, because the same address may lead to a new primary by
 * then.
 */
export const READ_ONLY_LIFETIME_MS = 1_000;

/**
 * Appends Ratchet's fixed server settings (`PINNED`) to the startup parameter `options`. Sending them at connect needs
 * no extra round trip, and also applies them after every reconnect.
 */
export function pinnedOptions(given: string | undefined): string {
  const pinned = Object.entries(PINNED).map(([name, value]) => `-c ${name}=${value.replaceAll(' ', '\\ ')}`);
  return [...(given ? [given] : []), ...pinned].join(' ');
}

const CANCEL_REQUEST = 80_877_102;
const CANCEL_MS = 1_000;

/** The fields of a pg client that a cancel request needs. */
interface Session {
  readonly host?: string;
  readonly port?: number;
  readonly processID?: number | null;
  readonly secretKey?: number | null;
}

/**
 * Asks the server to cancel the statement that is running on a connection. Closing the socket is not enough, because
 * the server only notices that when the statement has finished. This uses the protocol's cancel request, which poolers
 * forward and which needs no second connection from the pool.
 *
 * The cancel may fail silently. This function takes a limited time and never rejects. The request may arrive late and
 * cancel a later statement, so the connection must not be used for other work afterwards.
 */
export async function cancelStatement(client: object): Promise<void> {
  const { host = 'localhost', port = 5432, processID, secretKey } = client as Session;
  if (typeof processID !== 'number' || typeof secretKey !== 'number') return;
  const request = Buffer.alloc(16);
  [16, CANCEL_REQUEST, processID, secretKey].forEach((word, index) => request.writeInt32BE(word, index * 4));
  const socket = host.startsWith('/') ? connect(`${host}/.s.PGSQL.${String(port)}`) : connect(port, host);
  await within(realTime, CANCEL_MS, sendCancelRequest(socket, request));
  socket.destroy();
}

/**
 * Sends a cancel request, and resolves when the socket closes. The server closes the socket once it has processed the
 * request.
 */
function sendCancelRequest(socket: Socket, request: Buffer): Promise<void> {
  return new Promise((resolve) => {
    socket.on('error', () => resolve());
    socket.on('close', () => resolve());
    socket.on('connect', () => socket.write(request));
    // A socket that is not being read would never notice that the server has closed it.
    socket.resume();
  });
}

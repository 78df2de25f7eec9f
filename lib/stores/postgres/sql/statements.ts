/**
 * Contains the basics that all SQL of the PostgreSQL store shares: the types of statements and clients, quoting, and
 * small SQL fragments. Many statements take a clock offset as a parameter, which is 0 unless a test uses time travel.
 */
import { hash } from 'node:crypto';
import { ratchetError } from '../../../errors/catalogue.js';
import { JOB_PRIORITIES, type PriorityRank } from '../../../jobs/definition/priority.js';
import { HASHED_KEYS_MARK, MAX_STEPS_VERSION, STEPS_MARK } from '../../../jobs/definition/steps.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import type { PoolLoad } from '../../../store/nodes/node-vitals.js';
import { isInHashedRange } from './version-marks.js';

/**
 * A SQL statement. If it has a name, it is prepared once for each connection, provided that the client supports this.
 */
export interface Statement {
  readonly name?: string;
  readonly text: string;
}

/** Says how a statement, or each statement of a transaction, is sent. */
export interface SetUp {
  /** Applies the settings that the work depends on. The work then runs with READ COMMITTED, whatever the app's default is. */
  readonly settings?: { readonly text: string; readonly values: string[] };
  /**
   * What a connection without a pooler keeps for the next call. Both values need SQL texts from a limited set. `statement` only saves
   * the parsing. `plan` is for statements that find their few rows by an index, whatever their parameters are.
   */
  readonly keeps?: 'statement' | 'plan' | undefined;
}

const namesByText = new Map<string, string>();

/** Returns a name for a statement on a connection of the app, which several schemas or versions of Ratchet may use. */
export function preparedNameOf(text: string): string {
  return namesByText.getOrInsertComputed(text, () => `ratchet-${hash('sha256', text).slice(0, 16)}`);
}

/** Builds a statement for a schema. The schema name is already quoted. */
export type MakeStatement = (schema: string) => Statement;

/**
 * Two forms of one SQL write that can run in a caller's transaction. The form `marked` takes an extra parameter: a
 * unique value that identifies the transaction. If that transaction has already ended, the `marked` form writes nothing
 * (see callers-transaction.ts).
 */
export interface MarkableStatement {
  readonly plain: MakeStatement;
  readonly marked: MakeStatement;
}

export type Row = Record<string, unknown>;

/** Returns the column `id` of each row whose column `tag` is one of `tags`. */
export function idsTagged(rows: readonly Row[], ...tags: string[]): string[] {
  return rows.filter(({ tag }) => tags.includes(tag as string)).map(({ id }) => id as string);
}

/** Parses the JSON string in the column `row` of each row. */
export function parseRows<T>(rows: readonly Row[], reviver?: typeof reviveTimes): T[] {
  return rows.map(({ row }) => JSON.parse(row as string, reviver) as T);
}

/**
 * A reviver for `JSON.parse` that turns properties whose names end in `At` or `Until`, and `until`, into dates. It is only safe for
 * results in which users choose none of the property names.
 */
export function reviveTimes(key: string, value: unknown): unknown {
  return typeof value === 'string' && /(At|Until|^until)$/.test(key) ? new Date(value) : value;
}

/** A reviver like `reviveTimes` that also leaves out the properties that are null. */
export const reviveView: typeof reviveTimes = (key, value) => reviveTimes(key, value) ?? undefined;

export type TransactionOptions =
  | { readonly setUp?: SetUp | undefined; readonly patient?: never }
  /** The statements may take any amount of time, as in a migration. A slow reply is then not treated as a lost connection. */
  | { readonly patient: true; readonly setUp?: never };

/**
 * Runs the statements for the app's own calls, such as enqueues, queries and migrations. It never uses the worker's
 * dedicated connections, so an enqueue that waits for a locked key cannot block claims or outcomes.
 *
 * The app may have changed the type parsers of `pg`, so statements should only return text columns, which may contain
 * JSON. A failed statement rejects with the driver's error. A failure to connect rejects with a `StoreError`.
 */
export interface SqlClient {
  /** True once any of the client's connections has detected a pooler. */
  readonly isPooled?: boolean;
  query(statement: Statement, parameters?: readonly unknown[], setUp?: SetUp): Promise<Row[]>;
  /** Runs `work` in a transaction on one connection. Commits if `work` resolves, and rolls back if it rejects. */
  transaction<T>(
    work: (transaction: StoreTransaction) => Promise<T>,
    options?: TransactionOptions,
  ): Promise<T>;
  /** Returns the current load of the connection pool, or `undefined` if the pool does not expose it. */
  load?(): PoolLoad | undefined;
  /** Closes the connections that the client opened itself. Safe to call twice. */
  close(): Promise<void>;
}

/**
 * The SQL column `readonly`, which is `on` if the server is a standby or is configured as read-only. A transaction that
 * made itself READ ONLY does not count.
 */
export const READ_ONLY_COLUMN = `case when pg_is_in_recovery() then 'on'
  when current_setting('default_transaction_read_only') = 'on' then current_setting('transaction_read_only') end as readonly`;

const MAX_SCHEMA_NAME_BYTES = 63;

/**
 * Validates a schema name, and returns it quoted for use in SQL. Throws the error `SCHEMA_NAME` if the name is invalid.
 */
export function quoteSchema(name: string): string {
  if (name === '') throw ratchetError('SCHEMA_NAME', name, 'is empty');
  if (Buffer.byteLength(name) > MAX_SCHEMA_NAME_BYTES)
    throw ratchetError('SCHEMA_NAME', name, 'is longer than 63 bytes');
  if (name.includes('\0')) throw ratchetError('SCHEMA_NAME', name, 'contains a NUL character');
  if (name.startsWith('pg_'))
    throw ratchetError(
      'SCHEMA_NAME',
      name,
      'starts with "pg_", which PostgreSQL reserves for its own schemas',
    );
  return `"${name.replaceAll('"', '""')}"`;
}

/** Quotes a string as a SQL literal, for places where a parameter cannot be used, such as a DO block or printed SQL. */
export function quoteLiteral(value: string): string {
  const quoted = `'${value.replaceAll("'", "''")}'`;
  return value.includes('\\') ? ` E${quoted.replaceAll('\\', '\\\\')}` : quoted;
}

/**
 * Returns the SQL for the store's current time: the database's clock plus the offset from `JobRecords.travel`.
 * `parameter` is the placeholder for that offset in milliseconds. `now()` is avoided, because it returns the start time
 * of the transaction, and a caller's transaction may be long.
 */
export const storeClock = (parameter: string): string =>
  `(clock_timestamp() + ${parameter}::float8 * interval '1 millisecond')`;

/** Selects the store's time in milliseconds since 1970. `$1` is the clock offset. */
export const selectNow: MakeStatement = () => ({
  text: `select (extract(epoch from ${storeClock('$1')}) * 1000)::text as ms`,
});

/**
 * Prefixes each column in a list from job-columns.ts with a table alias. For example, `id, name` becomes
 * `j.id, j.name`.
 */
export const columnsOf = (row: string, columns: string): string => columns.replaceAll(/\w+/g, `${row}.$&`);

/**
 * Returns a SQL condition that is true if the CTE has a row with this id. PostgreSQL evaluates it with a hash table. A join would compare
 * every row with every other row if the planner expects few rows, as it does for a table without statistics.
 */
export const isAmong = (id: string, cte: string): string => `(${id} in (select id from ${cte})) is true`;

/**
 * Returns a SQL condition that is true if the node has a handler for the job's name and version. `names` and `versions`
 * are parallel SQL arrays. For a name without a handler the condition is null, not false.
 */
export function runnable(row: string, names: string, versions: string): string {
  const known = `(${versions}::int[])[array_position(${names}::text[], ${row}.name)]`;
  return `case when ${isInHashedRange(`${row}.version`)} and ${known} <= ${MAX_STEPS_VERSION}
               then ${row}.version - ${HASHED_KEYS_MARK} else ${row}.version % ${STEPS_MARK} end <= ${known}`;
}

/**
 * The assumed compression ratio of a value that the server has compressed. Finding the real size would require
 * decompressing the value.
 */
const COMPRESSION = 10;

/**
 * Returns the SQL that estimates how many bytes a column's value adds to a reply. The estimate uses the stored size,
 * which is known without reading the value.
 */
export const estimatedBytes = (column: string): string =>
  `coalesce(pg_column_size(${column}) * case when pg_column_compression(${column}) is null then 1 else ${COMPRESSION} end, 0)`;

/** The maximum time that Ratchet's own transactions wait for a lock that another transaction holds. */
export const KEY_LOCK_TIMEOUT = '2s';

/**
 * Builds a statement that fails after 100 ms if another transaction has locked the table. Send it before an unimportant
 * write that should not block its connection. The write cannot set this timeout itself, because a statement locks its
 * tables before it can change any setting.
 */
export const requireUnlocked =
  (table: string): MakeStatement =>
  (schema) => ({
    text: `do ${quoteLiteral(`begin set local lock_timeout = '100ms'; lock table ${schema}.${table} in row exclusive mode; end`)}`,
  });

/** The lowest possible UUID, which sorts before every real id. */
export const FIRST_ID = '00000000-0000-0000-0000-000000000000';

/** All possible values of the column `priority`. */
export const ALL_RANKS = JOB_PRIORITIES.map((_, rank) => rank as PriorityRank);

/**
 * A payload whose JSON is larger than this is written once to the table `job_payload`. It is not copied when the job
 * moves between tables.
 */
export const INLINE_PAYLOAD_BYTES = 1_000;

/**
 * Returns the server's `max_connections`. The startup log shows this value next to the number of connections that the
 * node opens.
 */
export async function maxConnections(client: SqlClient): Promise<number | undefined> {
  const [row] = await client.query({ text: `select current_setting('max_connections') as max` });
  return row ? Number(row['max']) : undefined;
}

/** The SQLSTATE of a duplicate in a primary key or unique index. */
export const UNIQUE_VIOLATION = '23505';

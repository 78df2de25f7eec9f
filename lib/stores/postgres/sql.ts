/** What all statements share: their types, the client that sends them, quoting, and small pieces of SQL. */
import { SchemaNameError } from '../../errors/store-errors.js';
import { JOB_PRIORITIES, type PriorityRank } from '../../jobs/priority.js';
import { HASHED_KEYS_MARK, MOST_STEPS_VERSION, STEPS_MARK } from '../../jobs/steps.js';
import type { StoreTransaction } from '../../store/sql-transaction.js';
import type { PoolLoad } from '../../store/node-vitals.js';
import { isInHashedRange } from './version-marks.js';

/** A statement by name (named ones are prepared once per connection, where the client can). */
export interface Statement {
  readonly name?: string;
  readonly text: string;
}

/** Makes a statement for a quoted schema. */
export type MakeStatement = (schema: string) => Statement;

/** A statement that writes for a caller. `marked` takes the transaction's mark as one parameter more, and minds it. */
export interface MarkableStatement {
  readonly plain: MakeStatement;
  readonly marked: MakeStatement;
}

export type Row = Record<string, unknown>;

/** Reads the column `id` of the rows whose column `tag` is one of `tags`. */
export function idsTagged(rows: readonly Row[], ...tags: string[]): string[] {
  return rows.filter(({ tag }) => tags.includes(tag as string)).map(({ id }) => id as string);
}

/** Parses the JSON text in the column `row` of each row. */
export function parseRows<T>(rows: readonly Row[]): T[] {
  return rows.map(({ row }) => JSON.parse(row as string) as T);
}

export interface TransactionOptions {
  /** Its statements may take as long as they need (a migration): silence is no sign that the server is gone. */
  readonly patient?: boolean;
}

/**
 * Where statements of the application's side run: enqueues, questions, migrations. Never the engine's own connections, so
 * that an enqueue that waits for a key cannot stop an exchange. The caller's pg type parsers may have been changed, so
 * statements return text and JSON text only. Errors of statements come as the driver throws them, those of a connect as
 * `StoreError`.
 */
export interface SqlClient {
  query(statement: Statement, parameters?: readonly unknown[]): Promise<Row[]>;
  /** Runs `work` in a transaction on one connection: commits when it resolves, rolls back when it rejects. */
  transaction<T>(
    work: (transaction: StoreTransaction) => Promise<T>,
    options?: TransactionOptions,
  ): Promise<T>;
  /** How busy its pool is now, where that can be seen. */
  load?(): PoolLoad | undefined;
  /** Closes what the client opened itself. Idempotent. */
  close(): Promise<void>;
}

/** `on` if the server is a standby or is set to read-only. A transaction that is READ ONLY by its own choice does not count. */
export const READ_ONLY_COLUMN = `case when pg_is_in_recovery() then 'on'
  when current_setting('default_transaction_read_only') = 'on' then current_setting('transaction_read_only') end as readonly`;

const LONGEST_BYTES = 63;

/** A schema's name as statements need it: checked once, always quoted. */
export function quoteSchema(name: string): string {
  if (name === '') throw new SchemaNameError(name, 'is empty');
  if (Buffer.byteLength(name) > LONGEST_BYTES) throw new SchemaNameError(name, 'is longer than 63 bytes');
  if (name.includes('\0')) throw new SchemaNameError(name, 'contains a NUL character');
  if (name.startsWith('pg_'))
    throw new SchemaNameError(name, 'begins with "pg_", which PostgreSQL keeps for itself');
  return `"${name.replaceAll('"', '""')}"`;
}

/** A string as a literal of SQL text that is printed for people. */
export function quoteLiteral(value: string): string {
  const quoted = `'${value.replaceAll("'", "''")}'`;
  return value.includes('\\') ? ` E${quoted.replaceAll('\\', '\\\\')}` : quoted;
}

/**
 * The store's time in SQL: the database's clock plus the offset of {@link JobStore.travel}, a parameter in milliseconds.
 * Not `now()`: in a long transaction of the caller that would be its beginning.
 */
export const storeClock = (parameter: string): string =>
  `(clock_timestamp() + ${parameter}::float8 * interval '1 millisecond')`;

/** `$1` offset: the store's time in milliseconds since 1970. */
export const selectNow: MakeStatement = () => ({
  text: `select (extract(epoch from ${storeClock('$1')}) * 1000)::text as ms`,
});

/** A list of job-columns.ts as columns of one row: `j.id, j.name`. */
export const columnsOf = (row: string, columns: string): string => columns.replaceAll(/\w+/g, `${row}.$&`);

/** True for rows whose name and version a node can run; a null (no such handler) is no truth. */
export function runnable(row: string, names: string, versions: string): string {
  const known = `(${versions}::int[])[array_position(${names}::text[], ${row}.name)]`;
  return `case when ${isInHashedRange(`${row}.version`)} and ${known} <= ${MOST_STEPS_VERSION}
               then ${row}.version - ${HASHED_KEYS_MARK} else ${row}.version % ${STEPS_MARK} end <= ${known}`;
}

/** What the server compressed is taken for so many times its stored size: to see its true one it would have to unpack it. */
const COMPRESSION = 10;

/** How many bytes a value of a column adds to an answer, about: by its stored size, which is known without fetching it. */
export const storedWeight = (column: string): string =>
  `coalesce(pg_column_size(${column}) * case when pg_column_compression(${column}) is null then 1 else ${COMPRESSION} end, 0)`;

/** How long a call of our own waits for somebody's open transaction. */
export const KEY_LOCK_TIMEOUT = '2s';

/**
 * Fails soon while somebody has the table locked. Sent ahead of a write that is not worth holding up its connection: a statement
 * takes the locks of its tables before it can set a timeout of its own.
 */
export const requireUnlocked =
  (table: string): MakeStatement =>
  (schema) => ({
    text: `do ${quoteLiteral(`begin set local lock_timeout = '100ms'; lock table ${schema}.${table} in row exclusive mode; end`)}`,
  });

/** Sorts before every id. */
export const FIRST_ID = '00000000-0000-0000-0000-000000000000';

/** The values of the column `priority`. */
export const ALL_RANKS = JOB_PRIORITIES.map((_, rank) => rank as PriorityRank);

/** Payloads of more bytes of JSON are written once, to a table of their own, and never move. */
export const INLINE_PAYLOAD_BYTES = 1_000;

/** How many connections the server allows in all: shown at boot beside what a node opens. */
export async function maxConnections(client: SqlClient): Promise<number | undefined> {
  const [row] = await client.query({ text: `select current_setting('max_connections') as max` });
  return row ? Number(row['max']) : undefined;
}

import { randomBytes } from 'node:crypto';
import pg from 'pg';
import { until } from './until.js';

/** A database of its own for a test file, on the run's server. */
export interface TestDatabase {
  readonly name: string;
  readonly url: string;
  /** Runs SQL on a connection of the test's own. */
  query<Row extends object = Record<string, unknown>>(text: string, parameters?: unknown[]): Promise<Row[]>;
  /** A further connection, for held transactions. Closed by `drop`. */
  connect(): Promise<pg.Client>;
  /** Ends every other session of the database, as a failover or an administrator would. */
  terminateBackends(applicationLike?: string): Promise<number>;
  /** Resolves when a session of this database waits for a lock. */
  somebodyWaits(): Promise<void>;
  drop(): Promise<void>;
}

/** The run's server. */
export function serverUrl(): string {
  const url = process.env['RATCHET_TEST_DATABASE_URL'];
  if (!url) throw new Error('This spec needs PostgreSQL, so it belongs in test/postgres.');
  return url;
}

function urlOf(database: string): string {
  const url = new URL(serverUrl());
  url.pathname = `/${database}`;
  return url.href;
}

/** Works on a connection to the server. By default, that connection is outside of any test's database. */
export async function admin<T>(work: (client: pg.Client) => Promise<T>, database?: string): Promise<T> {
  const client = new pg.Client({ connectionString: database ? urlOf(database) : serverUrl() });
  await client.connect();
  try {
    return await work(client);
  } finally {
    await client.end();
  }
}

/** Creates an empty database. */
export async function createTestDatabase(encoding?: string): Promise<TestDatabase> {
  const name = newDatabaseName();
  const how = encoding === undefined ? '' : `encoding '${encoding}' locale 'C' template template0`;
  await admin((client) => client.query(`create database ${name} ${how}`));
  return openTestDatabase(name, () => admin((client) => dropDatabase(client, name)));
}

export function newDatabaseName(): string {
  return `t_${randomBytes(6).toString('hex')}`;
}

export async function dropDatabase(client: pg.Client, name: string): Promise<void> {
  await client.query(`drop database if exists ${name} with (force)`);
}

/** `drop` calls `remove` after it has closed the test's own connections. */
export function openTestDatabase(name: string, remove: () => Promise<void>): TestDatabase {
  const url = urlOf(name);
  // A server with JIT would compile the tests' queries of views for seconds. The library's own connections are not changed.
  const pool = new pg.Pool({
    connectionString: url,
    max: 2,
    application_name: 'ratchet-test',
    options: '-c jit=off',
  });
  pool.on('error', () => {});
  const clients: pg.Client[] = [];
  return {
    name,
    url,
    async query<Row extends object>(text: string, parameters: unknown[] = []) {
      return (await pool.query<Row>(text, parameters)).rows;
    },
    async connect() {
      const client = new pg.Client({ connectionString: url, application_name: 'ratchet-test' });
      client.on('error', () => {});
      await client.connect();
      clients.push(client);
      return client;
    },
    terminateBackends(applicationLike = '%') {
      return admin(async (client) => {
        const { rowCount } = await client.query(
          `select pg_terminate_backend(pid) from pg_stat_activity
            where datname = $1 and application_name like $2 and application_name <> 'ratchet-test' and pid <> pg_backend_pid()`,
          [name, applicationLike],
        );
        return rowCount ?? 0;
      });
    },
    somebodyWaits() {
      const waiting = `select from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'`;
      return until(async () => (await pool.query(waiting)).rows.length > 0);
    },
    async drop() {
      await Promise.all(clients.map((client) => client.end().catch(() => {})));
      await pool.end();
      await remove();
    },
  };
}

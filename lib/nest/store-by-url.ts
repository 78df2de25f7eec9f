/**
 * Gives the command line access to a store, because the command line has only a URL and no module options. The URL's
 * scheme chooses between MongoDB and PostgreSQL. To support another store, add its scheme here.
 */
import type { Migrations } from '../store/upkeep/migrations.js';
import { standaloneContext } from '../store/standalone-context.js';
import type { Store } from '../store/store.js';
import { mongoStore } from '../stores/mongodb/index.js';
import { isMongoUrl, withUrlDefault } from '../stores/mongodb/url.js';
import { explainMongoRefusal } from '../stores/mongodb/faults.js';
import { PostgresStore } from '../stores/postgres/lazy-store.js';
import { explainRefusal as explainPostgresRefusal } from '../stores/postgres/refusals.js';

export { SCHEMA_VERSION as SQL_VERSION } from '../stores/postgres/migrations/index.js';
export { migrationSql } from '../stores/postgres/migrations/migration-sql.js';
export { databaseInUrl, INVALID_URL as INVALID_MONGO_URL, isMongoUrl } from '../stores/mongodb/url.js';

/** Returns the module options that connect to the database at a URL. */
export function optionsFor(url: string): { connection: string } | { store: Store } {
  return isMongoUrl(url) ? { store: mongoStore({ url }) } : { connection: url };
}

/**
 * Returns the migrations of the store at a URL. The migrations use a single connection, which is opened on first use.
 */
export async function migrationsAt(
  url: string,
  schema: string,
  timeoutMs: number,
): Promise<{ readonly migrations: Migrations; close(): Promise<void> }> {
  // The driver of MongoDB only says why it has found no server when it gives up, so it must give up before the command does.
  // The timeout of `pg` says less than the command's own message, so it comes a little later.
  const store = isMongoUrl(url)
    ? mongoStore({ url: withUrlDefault(url, 'serverSelectionTimeoutMS', Math.round(timeoutMs * 0.8)) })
    : new PostgresStore({ kind: 'connection', settings: { url, connectTimeoutMS: timeoutMs + 100 } });
  const connection = await store.connect(
    standaloneContext({ schema, worker: false, pool: { exchange: 1, client: 1 } }),
  );
  return { migrations: connection.migrations as Migrations, close: async () => connection.disconnect?.() };
}

/** Returns the lines to print for a missing privilege or a read-only connection, or `undefined` for any other error. */
export function explainRefusal(error: unknown): string[] | undefined {
  return explainPostgresRefusal(error) ?? explainMongoRefusal(error);
}

/**
 * Gives the command line access to a store, because the command line has only a URL and no module options. So far, the
 * store is always PostgreSQL. To support another store, add its URL scheme here.
 */
import type { Migrations } from '../store/migrations.js';
import { standaloneContext } from '../store/standalone-context.js';
import { PostgresStore } from '../stores/postgres/lazy-store.js';

export { SCHEMA_VERSION as SQL_VERSION } from '../stores/postgres/migrations/index.js';
export { migrationSql } from '../stores/postgres/migrations/migration-sql.js';
export { explainRefusal } from '../stores/postgres/refusals.js';

/**
 * Returns the migrations of the store at a URL. The migrations use a single connection, which is opened on first use.
 */
export async function migrationsAt(
  url: string,
  schema: string,
  connectTimeoutMs: number,
): Promise<{ readonly migrations: Migrations; close(): Promise<void> }> {
  const store = new PostgresStore({
    kind: 'connection',
    settings: { url, connectTimeoutMS: connectTimeoutMs },
  });
  const connection = await store.connect(
    standaloneContext({ schema, worker: false, pool: { exchange: 1, client: 1 } }),
  );
  return { migrations: connection.migrations as Migrations, close: async () => connection.disconnect?.() };
}

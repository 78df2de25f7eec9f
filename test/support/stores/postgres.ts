/** The entry for PostgreSQL: a new database for each store. */
import { fromPg } from 'nestjs-ratchet';
import { postgresStore } from 'nestjs-ratchet/postgres';
import pg from 'pg';
import { type TestDatabase } from '../database.js';
import { createMigratedDatabase } from '../migrated-database.js';
import { type AppData, type CreatedStore, type StoreEntry } from './store-entry.js';

export const postgresEntry: StoreEntry = { hasTransactions: true, create: createPostgresStore };

export async function createPostgresStore(): Promise<CreatedStore & { readonly database: TestDatabase }> {
  const database = await createMigratedDatabase();
  let pool: pg.Pool | undefined;
  return {
    database,
    store: postgresStore({ connection: database.url }),
    appData({ connections = 10 } = {}) {
      pool = new pg.Pool({ connectionString: database.url, max: connections });
      pool.on('error', () => undefined);
      return createAppData(database, pool);
    },
    async drop() {
      await pool?.end();
      await database.drop();
    },
  };
}

async function createAppData(database: TestDatabase, pool: pg.Pool): Promise<AppData> {
  await database.query('create table app_data (no serial, what text)');
  return {
    handlerTransactions: fromPg(pool),
    async begin() {
      const client = await database.connect();
      await client.query('begin');
      return {
        handle: client,
        commit: async () => void (await client.query('commit')),
        rollback: async () => void (await client.query('rollback')),
      };
    },
    async write(transaction, what) {
      await (transaction as pg.ClientBase).query('insert into app_data (what) values ($1)', [what]);
    },
    async committed() {
      const rows = await database.query<{ what: string }>('select what from app_data order by no');
      return rows.map(({ what }) => what);
    },
  };
}

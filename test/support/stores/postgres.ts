/** The entry for PostgreSQL: a new database for each store. */
import { fromPg } from 'nestjs-ratchet';
import { postgresStore } from 'nestjs-ratchet/postgres';
import pg from 'pg';
import { CONTROL_CHUNK } from '../../../lib/stores/postgres/control/many-jobs.js';
import { type TestDatabase } from '../database.js';
import { createMigratedDatabase } from '../migrated-database.js';
import { createTcpProxy } from '../tcp-proxy.js';
import { type AppData, type AppDataOptions, type CreatedStore, type StoreEntry } from './store-entry.js';

export const postgresEntry: StoreEntry = {
  name: 'PostgreSQL',
  hasTransactions: true,
  controlPageSize: CONTROL_CHUNK,
  create: createPostgresStore,
};

/** Registers what `drop` must end before it drops the database. */
export type OnDrop = (end: () => Promise<unknown>) => void;

export async function createPostgresStore(): Promise<CreatedStore & { readonly database: TestDatabase }> {
  const database = await createMigratedDatabase();
  const toEnd: Parameters<OnDrop>[0][] = [];
  const onDrop: OnDrop = (end) => toEnd.unshift(end);
  return {
    database,
    store: postgresStore({ connection: database.url }),
    appData: (options = {}) => createAppData(database, options, onDrop),
    // TypeORM is slow to load, and few specs need it.
    appOrm: async () => (await import('./postgres-orm.js')).createAppOrm(database, onDrop),
    async orderedJobIds(limit) {
      const rows = await database.query<{ id: string }>(
        `select id from ratchet.job where line_order > 0 and starts_with(turns[1], $1) order by created_at, id`,
        [`${limit}\t`],
      );
      return rows.map(({ id }) => id);
    },
    async clear() {
      await database.query(
        `truncate ratchet.job, ratchet.job_history, ratchet.dead_letter, ratchet.idempotency_key, ratchet.schedule, ratchet.occurrence,
                  ratchet.limit_rule, ratchet.line, ratchet.line_change`,
      );
    },
    async drop() {
      for (const end of toEnd.splice(0)) await end();
      await database.drop();
    },
  };
}

async function createAppData(
  database: TestDatabase,
  { connections = 10, connectTimeoutMs = 0, canBeCutOff = false }: AppDataOptions,
  onDrop: OnDrop,
): Promise<AppData> {
  await database.query('create table app_data (no serial, what text)');
  const proxy = canBeCutOff ? await createTcpProxy(database.url) : undefined;
  if (proxy) onDrop(() => proxy.close());
  const pool = new pg.Pool({
    connectionString: (proxy ?? database).url,
    max: connections,
    connectionTimeoutMillis: connectTimeoutMs,
  });
  pool.on('error', () => undefined);
  onDrop(() => pool.end());
  return {
    handlerTransactions: fromPg(pool),
    async exhaustPool() {
      const taken = await Promise.all(Array.from({ length: connections }, () => pool.connect()));
      return () => taken.forEach((client) => client.release());
    },
    cutOff() {
      if (!proxy) throw new Error('cutOff needs the option canBeCutOff.');
      proxy.refuse(true);
      proxy.cut();
      return () => proxy.refuse(false);
    },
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

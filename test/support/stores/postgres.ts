/** The entry for PostgreSQL: an empty database for each store. */
import { fromPg } from 'nestjs-ratchet';
import { postgresStore } from 'nestjs-ratchet/postgres';
import pg from 'pg';
import { CONTROL_CHUNK } from '../../../lib/stores/postgres/control/many-jobs.js';
import { STATUS } from '../../../lib/stores/postgres/sql/job-codes.js';
import { type TestDatabase } from '../database.js';
import { createFlakyNetwork } from '../flaky-network.js';
import { createMigratedDatabase } from '../migrated-database.js';
import { createTcpProxy } from '../tcp-proxy.js';
import { dump, keepEveryWrite } from './postgres-dump.js';
import {
  type AppData,
  type AppDataOptions,
  type CreatedStore,
  type OnDrop,
  type StoreEntry,
} from './store-entry.js';

export const postgresEntry: StoreEntry = {
  name: 'PostgreSQL',
  hasTransactions: true,
  hasProbe: true,
  boundsPayloads: true,
  appClients: ['TypeORM 1.x', 'TypeORM 0.3'],
  controlPageSize: CONTROL_CHUNK,
  create: createPostgresStore,
};

/**
 * Empties a database that still has open connections. Most tables have few rows after a test, and to delete those is much quicker than
 * `truncate`. The migrations fill the three tables that are kept. The replica role switches off the triggers, which would write new rows.
 */
const CLEAR = `do $$ begin
  set local session_replication_role = replica;
  drop table if exists app_data, entry;
  truncate ratchet.job;
  execute coalesce((
    select string_agg('delete from ' || oid::regclass::text, '; ') from pg_class
     where relkind = 'r' and relnamespace = 'ratchet'::regnamespace and pg_relation_size(oid) > 0
       and relname not in ('migration', 'generation', 'live_generation')), '');
end $$`;

export async function createPostgresStore(): Promise<CreatedStore & { readonly database: TestDatabase }> {
  const database = await createMigratedDatabase();
  const toEnd: Parameters<OnDrop>[0][] = [];
  const onDrop: OnDrop = (end) => toEnd.unshift(end);
  const endClients = async (): Promise<void> => {
    for (const end of toEnd.splice(0)) await end();
  };
  return {
    database,
    store: postgresStore({ connection: database.url }),
    appData: (options = {}) => createAppData(database, options, onDrop),
    // TypeORM is slow to load, and few specs need it.
    appOrm: async (options = {}) =>
      (await import('./postgres-orm.js')).createAppOrm(database, options, onDrop),
    async orderedJobIds(limit) {
      const rows = await database.query<{ id: string }>(
        `select id from ratchet.job where line_order > 0 and starts_with(turns[1], $1) order by created_at, id`,
        [`${limit}\t`],
      );
      return rows.map(({ id }) => id);
    },
    async loseBuckets(ids) {
      await database.query(
        `update ratchet.bucket set status = 'lost', epoch = epoch + 1 where id = any ($1)`,
        [ids],
      );
    },
    async removeLostBuckets() {
      await database.query(
        `update ratchet.job j set status = ${STATUS.pending}, bucket = null, begun_at = null, claim_seq = claim_seq + 1
           from ratchet.bucket b where b.id = j.bucket and b.status = 'lost' and j.status = ${STATUS.running}`,
      );
      await database.query(`delete from ratchet.bucket where status = 'lost'`);
    },
    async listLogMessages() {
      const rows = await database.query<{ message: string }>('select message from ratchet.job_log');
      return rows.map(({ message }) => message);
    },
    async listConnections(exceptNodeId) {
      const rows = await database.query<{ name: string }>(
        `select application_name as name from pg_stat_activity
          where datname = current_database() and application_name like 'ratchet/%' and application_name not like $1`,
        [`ratchet/${exceptNodeId}%`],
      );
      return rows.map(({ name }) => name);
    },
    dump: () => dump(database),
    async recordWrites() {
      await keepEveryWrite(database);
      return () => dump(database);
    },
    async createNetwork() {
      const network = await createFlakyNetwork(database.url);
      return { ...network, store: postgresStore({ connection: network.url }) };
    },
    async clear() {
      await endClients();
      await database.query(CLEAR);
    },
    async drop() {
      await endClients();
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
        commit: async () => {
          await client.query('commit');
        },
        rollback: async () => {
          await client.query('rollback');
        },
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

/** The PostgreSQL store as a subject of `describeStoreContract`. A new database for each case would take most of the suite's time. */
import { afterAll, beforeAll } from '@jest/globals';
import { fromPg } from 'nestjs-ratchet';
import { postgresStore } from 'nestjs-ratchet/postgres';
import { type StoreSubject } from 'nestjs-ratchet/testing';
import pg from 'pg';
import { type TestDatabase } from '../support/database.js';
import { createMigratedDatabase } from '../support/migrated-database.js';

/** Migrations fill these tables, and no case changes them. */
const KEPT_TABLES = ['migration', 'generation'];

/** Creates one database for the calling file, and returns a factory that empties it. */
export function usePostgresSubject(): () => Promise<StoreSubject> {
  let database: TestDatabase;
  let pool: pg.Pool;
  let reset: string;
  beforeAll(async () => {
    database = await createMigratedDatabase();
    await database.query(`alter database ${database.name} set synchronous_commit = off`);
    pool = new pg.Pool({ connectionString: database.url, max: 2 });
    pool.on('error', () => undefined);
    const tables = await database.query<{ name: string }>(
      `select relname as name from pg_class
        where relnamespace = 'ratchet'::regnamespace and relkind in ('r', 'p') and not relispartition and relname <> all ($1)`,
      [KEPT_TABLES],
    );
    // The replica role switches off the triggers, which would write to tables that are already empty. Retention drops partitions.
    reset = `do $$ begin
      set local session_replication_role = replica;
      set local synchronous_commit = off;
      ${tables.map(({ name }) => `delete from ratchet.${name};`).join(' ')}
      perform ratchet.ensure_partitions(7, null);
    end $$`;
  });
  afterAll(async () => {
    await pool.end();
    await database.drop();
  });

  return async () => {
    await database.query(reset);
    return {
      store: postgresStore({ connection: database.url }),
      handlerTransactions: fromPg(pool),
      transaction: (work) => inTransaction(pool, work),
      deleteBucket: async (id) => {
        await database.query('delete from ratchet.bucket where id = $1', [id]);
      },
    };
  };
}

async function inTransaction<T>(pool: pg.Pool, work: (client: pg.PoolClient) => Promise<T>): Promise<T> {
  const client = await pool.connect();
  try {
    await client.query('begin');
    const result = await work(client);
    await client.query('commit');
    return result;
  } catch (error) {
    await client.query('rollback');
    throw error;
  } finally {
    client.release();
  }
}

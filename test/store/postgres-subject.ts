/** The PostgreSQL store as a subject of `describeStoreContract`. A new database for each case would take most of the suite's time. */
import { afterAll, beforeAll } from '@jest/globals';
import { postgresStore } from 'nestjs-ratchet/postgres';
import { type StoreSubject } from 'nestjs-ratchet/testing';
import { type TestDatabase } from '../support/database.js';
import { createMigratedDatabase } from '../support/migrated-database.js';

/** Migrations fill these tables, and no case changes them. */
const KEPT_TABLES = ['migration', 'generation'];

/** Creates one database for the calling file, and returns a factory that empties it. */
export function usePostgresSubject(): () => Promise<StoreSubject> {
  let database: TestDatabase;
  let emptyAll: string;
  beforeAll(async () => {
    database = await createMigratedDatabase();
    await database.query(`alter database ${database.name} set synchronous_commit = off`);
    const tables = await database.query<{ name: string }>(
      `select relname as name from pg_class
        where relnamespace = 'ratchet'::regnamespace and relkind in ('r', 'p') and not relispartition and relname <> all ($1)`,
      [KEPT_TABLES],
    );
    // The replica role switches the triggers off, which would fill tables that are already empty.
    const deletes = tables.map(({ name }) => `delete from ratchet.${name};`).join(' ');
    emptyAll = `do $$ begin set local session_replication_role = replica; ${deletes} end $$`;
  });
  afterAll(() => database.drop());

  return async () => {
    await database.query(emptyAll);
    return {
      store: postgresStore({ connection: database.url }),
      deleteBucket: async (id) =>
        void (await database.query('delete from ratchet.bucket where id = $1', [id])),
    };
  };
}

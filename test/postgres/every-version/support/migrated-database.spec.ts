/** The specs rely on `createMigratedDatabase` to give them a database in which no earlier test has left anything. */
import { describe, expect, it } from '@jest/globals';
import pg from 'pg';
import { admin, type TestDatabase } from '../../../support/database.js';
import { createMigratedDatabase } from '../../../support/migrated-database.js';
import { createStore, newJob, registerTestNode } from '../../../support/store.js';
import { until } from '../../../support/until.js';

/** Lets `work` use a database, and returns its result with the database's identity, which a rename does not change. */
async function borrow<T>(work: (database: TestDatabase) => Promise<T>): Promise<{ oid: number; result: T }> {
  const database = await createMigratedDatabase();
  try {
    const [row] = await database.query<{ oid: number }>(
      'select oid from pg_database where datname = current_database()',
    );
    return { oid: row!.oid, result: await work(database) };
  } finally {
    await database.drop();
  }
}

async function readEverything(database: TestDatabase): Promise<Record<string, unknown>> {
  const relations = await database.query<{ name: string }>(
    `select oid::regclass::text as name from pg_class
      where relkind in ('r', 'S') and relnamespace in ('ratchet'::regnamespace, 'public'::regnamespace)`,
  );
  const contents: Record<string, unknown> = {};
  for (const { name } of relations) contents[name] = await database.query(`select * from ${name}`);
  return contents;
}

describe('a migrated test database', () => {
  it('is used again, with the rows and sequences of the template and without the tables of the app', async () => {
    const useAndBorrowAgain = async (): Promise<boolean> => {
      await borrow((database) => database.query('create schema forces_a_new_copy'));
      const first = await borrow(async (database) => {
        const before = await readEverything(database);
        const store = createStore(database.url);
        await store.open();
        await registerTestNode(store);
        await store.insert([newJob()]);
        await store.close();
        await database.query('delete from ratchet.migration; create table app_data (no serial, what text)');
        expect(await readEverything(database)).not.toEqual(before);
        return before;
      });
      const second = await borrow(readEverything);
      expect(second.result).toEqual(first.result);
      return second.oid === first.oid;
    };
    // Autovacuum can visit the database at any moment. Its statistics are a change too, after which the database is rightly dropped.
    await until(useAndBorrowAgain);
  });

  it('cannot be reached by the clients of the test before', async () => {
    const { result: left } = await borrow(async ({ url }) => {
      const client = new pg.Client(url).on('error', () => undefined);
      await client.connect();
      return { url, client };
    });
    await borrow(async () => {
      await expect(left.client.query('select')).rejects.toThrow();
      await expect(new pg.Client(left.url).connect()).rejects.toThrow('does not exist');
    });
  });

  it.each([
    'drop view ratchet.jobs cascade',
    'create index on ratchet.node (host)',
    'alter table ratchet.node alter host set default 1',
    'alter table ratchet.node set (autovacuum_enabled = off)',
    'alter table ratchet.job disable trigger all',
    'alter sequence ratchet.node_epoch increment 2',
    'create function one() returns int return 1',
    'grant select on ratchet.node to public',
    'grant usage on schema ratchet to public',
    'analyze ratchet.node',
    'alter database $name set work_mem = 64',
    'alter role current_user in database $name set work_mem = 64',
    'alter database $name connection limit 50',
    'revoke connect on database $name from public',
  ])('is dropped after "%s"', async (statement) => {
    const { oid } = await borrow((database) => database.query(statement.replace('$name', database.name)));
    const found = await admin((client) => client.query('select from pg_database where oid = $1', [oid]));
    expect(found.rowCount).toBe(0);
  });

  it('is never lent twice at the same time', async () => {
    await borrow(() => Promise.resolve());
    const outer = await borrow(() => borrow(() => Promise.resolve()));
    expect(outer.result.oid).not.toBe(outer.oid);
  });
});

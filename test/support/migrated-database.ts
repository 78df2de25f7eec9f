/**
 * Creates databases for fixtures that need a new one for each test. Copying a migrated template is much faster than
 * migrating.
 */
import { admin, copyTestDatabase, createTestDatabase, type TestDatabase } from './database.js';
import { createStore } from './store.js';

/** A database in which the library has migrated the schema `ratchet`, and done nothing else. */
export async function createMigratedDatabase(): Promise<TestDatabase> {
  // The runner chooses the name. The first test that needs the template on a server creates it.
  const template = process.env['RATCHET_TEST_TEMPLATE']!;
  await admin(async (client) => {
    await client.query('select pg_advisory_lock(hashtext($1))', [template]);
    if ((await client.query('select from pg_database where datname = $1', [template])).rowCount) return;
    const { name, url } = await createTestDatabase();
    const store = createStore(url);
    await store.open();
    await store.close();
    await client.query(`alter database ${name} rename to ${template}`);
  });
  return copyTestDatabase(template);
}

/**
 * An upgrade must not wait for autovacuum. This spec needs a server of its own, because a server on which other specs keep
 * creating databases may not vacuum this one for minutes.
 */
import { afterEach, beforeEach, expect, it } from '@jest/globals';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { createStore } from '../../support/store.js';
import { until } from '../../support/until.js';
import { migrateToVersion, watchedClientOf } from '../../upgrade/older-schema.js';

let database: TestDatabase;

beforeEach(async () => {
  database = await createTestDatabase();
  await database.query(`alter system set autovacuum_naptime = '1s'`);
  await database.query('select pg_reload_conf()');
});
afterEach(async () => {
  await database.query('alter system reset autovacuum_naptime');
  await database.query('select pg_reload_conf()');
  await database.drop();
});

it('an upgrade makes autovacuum give way, without a longer wait for a lock that blocks enqueues', async () => {
  await migrateToVersion(database, 20);
  await database.query(`
    alter table ratchet.debounce_failure set (autovacuum_vacuum_cost_delay = 100, autovacuum_vacuum_cost_limit = 1);
    insert into ratchet.debounce_failure (job_id, line, created_at)
    select gen_random_uuid(), gen_random_uuid(), now() from generate_series(1, 50000)`);
  const isVacuumed = `select from pg_locks where relation = 'ratchet.debounce_failure'::regclass and mode = 'ShareUpdateExclusiveLock'
    and database = (select oid from pg_database where datname = current_database())`;
  await until(async () => (await database.query(isVacuumed))[0], 150_000);
  const sent: string[] = [];
  const store = createStore(database.url, { client: watchedClientOf(database, sent) });
  await store.open().finally(() => store.close());
  expect(sent).not.toContain('set local lock_timeout = 1000');
}, 180_000);

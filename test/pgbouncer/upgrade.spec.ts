import { afterEach, beforeEach, expect, it } from '@jest/globals';
import { MIGRATIONS, SCHEMA_VERSION } from '../../lib/stores/postgres/migrations/index.js';
import { migrationTableSql, stepSql } from '../../lib/stores/postgres/migrations/migration-sql.js';
import { createTestDatabase, type TestDatabase } from '../support/database.js';
import { captureLogs } from '../support/engine-node.js';
import { createStore } from '../support/store.js';
import { until } from '../support/until.js';
import { startPgBouncer } from './pgbouncer.js';

let database: TestDatabase;

beforeEach(async () => {
  database = await createTestDatabase();
  const steps = MIGRATIONS.slice(0, 19).map((step) => stepSql('ratchet', step));
  await database.query(['create schema ratchet', migrationTableSql('ratchet'), ...steps].join(';'));
});
afterEach(() => database.drop());

it.each([
  ['transaction', 10, /session \d+ of "ratchet-test"/],
  ['session', 10, /session \d+ of "ratchet-test"/],
  ['transaction', 1, /cannot see/],
])(
  'behind PgBouncer in %s mode with a pool of %i, two nodes upgrade once a dump has ended',
  async (mode, places, holder) => {
    const logs = captureLogs();
    const pooler = await startPgBouncer(database.url, { pool_mode: mode, default_pool_size: places });
    const stores = [createStore(pooler.url), createStore(pooler.url)];
    try {
      const dump = await database.connect();
      await dump.query('begin; lock ratchet.operator_action, ratchet.job in access share mode');
      const opening = Promise.all(stores.map((store) => store.open()));
      await Promise.race([opening, until(() => logs.some(({ line }) => holder.test(line)))]);
      await dump.query('commit');
      await opening;
      expect(await database.query('select max(version) from ratchet.migration')).toEqual([
        { max: SCHEMA_VERSION },
      ]);
    } finally {
      await Promise.all(stores.map((store) => store.close()));
      await pooler.close();
    }
  },
  60_000,
);

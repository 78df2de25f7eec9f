/** An admission that waits for a migration's locks continues with the old text of `admit`, and calls the new steps. */
import { afterEach, beforeEach, expect, it } from '@jest/globals';
import { postgresStore } from 'nestjs-ratchet/postgres';
import { MIGRATIONS } from '../../lib/stores/postgres/migrations/index.js';
import { migrationTableSql, stepSql } from '../../lib/stores/postgres/migrations/migration-sql.js';
import { LIMIT, Limited, type LimitShape } from '../../lib/testing/contract/store/limits/helpers.js';
import { HOUR_MS, JOB_NAME, Scene } from '../../lib/testing/contract/store/scene.js';
import { OpenedSubject } from '../../lib/testing/contract/store/subject.js';
import { createTestDatabase, type TestDatabase } from '../support/database.js';

let database: TestDatabase;
let opened: OpenedSubject;

const sqlOf = (migrations: typeof MIGRATIONS): string =>
  migrations.map((migration) => stepSql('ratchet', migration)).join('\n');

beforeEach(async () => {
  database = await createTestDatabase();
  await database.query(
    `create schema ratchet; ${migrationTableSql('ratchet')}; ${sqlOf(MIGRATIONS.slice(0, 20))}`,
  );
  opened = new OpenedSubject({ store: postgresStore({ connection: database.url }) });
});
afterEach(async () => {
  await opened.close();
  await database.drop();
});

it.each<LimitShape>([
  { concurrency: 1, isKeyed: true, order: 'kept' },
  { rateLimit: { max: 5, durationMs: HOUR_MS }, isKeyed: true },
])('an admission that has waited for migration 21 works with the new steps: %j', async (shape) => {
  const cluster = { opened, connections: [], offsetMs: 0 };
  const scene = await Scene.begin(cluster, await opened.connect({ migrations: 'off' }), { graceMs: HOUR_MS });
  // Today's statement that declares limits needs tables that this schema lacks. An admission gets the limits as an argument.
  const limited = new Limited(scene, [shape]);
  const limits = {
    rules: [{ name: LIMIT, concurrency: shape.concurrency, max: shape.rateLimit?.max, ms: HOUR_MS }],
    uses: [{ job: JOB_NAME, no: 1, shared: false, shared_rate: false }],
  };
  const node = await database.connect();
  // The query only counts the jobs, because a statement cannot unpack rows of a table that has got columns since it began.
  const admit = async () => {
    const { rows } = await node.query<{ count: number }>(
      `select cardinality(a.jobs) as count
         from ratchet.admit(0, $1, $2, '{0,1,2,3,4}', '{}', 9, 9, $3, '{1}', $4, 0, true, false, null) a`,
      [scene.node.bucket.id, scene.node.bucket.epoch, [JOB_NAME], limits],
    );
    return rows[0]!.count;
  };
  await limited.insert(1, 'earlier');
  expect(await admit()).toBe(1);
  await limited.insert(1, 'a');

  const migrator = await database.connect();
  await migrator.query(`begin; ${sqlOf(MIGRATIONS.slice(20))}`);
  const admission = admit();
  await database.somebodyWaits();
  await migrator.query('commit');
  expect(await admission).toBe(1);
});

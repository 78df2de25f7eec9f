/** An enqueue that waits for a migration's locks is inside the functions of the old schema, and must survive the migration. */
import { randomUUID } from 'node:crypto';
import { afterEach, beforeEach, expect, it } from '@jest/globals';
import type pg from 'pg';
import { MIGRATIONS } from '../../lib/stores/postgres/migrations/index.js';
import { stepSql } from '../../lib/stores/postgres/migrations/migration-sql.js';
import { createTestDatabase, type TestDatabase } from '../support/database.js';
import { migrateToVersion } from './older-schema.js';

const OLD_VERSION = MIGRATIONS.length - 1;
let database: TestDatabase;

beforeEach(async () => {
  database = await createTestDatabase();
  await migrateToVersion(database, OLD_VERSION);
});
afterEach(() => database.drop());

/** Sends the statement of the last release's nodes. */
async function insertJob(app: pg.Client, key: string): Promise<string> {
  const job = { id: randomUUID(), name: 'mail', version: 1, lane: 'default', priority: 2, payload: {} };
  const metadata = { 'ratchet:extras': { tenant: 'acme' } };
  const given = JSON.stringify({ ...job, metadata, called_us: 0, key, key_ms: 86_400_000 });
  const { rows } = await app.query<{ reply: string }>('select ratchet.insert_job($1, 0, 0, false) as reply', [
    given,
  ]);
  return rows[0]!.reply;
}

async function enqueueFromSql(app: pg.Client, key: string): Promise<string> {
  const options = JSON.stringify({ idempotencyKey: key });
  const { rows } = await app.query<{ id: string }>(`select ratchet.enqueue('mail', '{}', $1) as id`, [
    options,
  ]);
  return rows[0]!.id;
}

it.each([
  ['a node on a new connection', insertJob, false],
  ['a node on a used connection', insertJob, true],
  ['SQL on a new connection', enqueueFromSql, false],
  ['SQL on a used connection', enqueueFromSql, true],
])('an enqueue from %s waits for the migration, and then takes its key', async (_name, enqueue, isUsed) => {
  const app = await database.connect();
  if (isUsed) await enqueue(app, 'earlier');

  const migrator = await database.connect();
  await migrator.query(`begin; ${stepSql('ratchet', MIGRATIONS[OLD_VERSION]!)}`);
  const waiting = enqueue(app, 'order:1');
  await database.somebodyWaits();
  await migrator.query('commit');
  await waiting;
  await enqueue(app, 'order:1');
  expect(await database.query(`select from ratchet.job where idempotency_key = 'order:1'`)).toHaveLength(1);
});

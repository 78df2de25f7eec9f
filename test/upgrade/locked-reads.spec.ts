/**
 * No migration may read a large table while it blocks enqueues. This file runs each migration from 21 on against filled tables, and
 * counts what the server reads once the migration holds a lock that blocks writes.
 */
import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import type pg from 'pg';
import { fillAgedDatabase } from '../../bench/aged-database.mjs';
import { type Migration, MIGRATIONS } from '../../lib/stores/postgres/migrations/index.js';
import { migrationTableSql, stepParts, stepSql } from '../../lib/stores/postgres/migrations/migration-sql.js';
import { createTestDatabase, type TestDatabase } from '../support/database.js';

/** The tables that do not grow with the number of jobs. Every other table counts as large, and so does each future table. */
const SMALL_TABLES = ['migration', 'node', 'bucket', 'feature', 'start_mark'];
const ROWS = 3_000;
const MAX_ROWS_READ = 100;

/** Building an index, checking a constraint and rewriting a table each count as a scan, even if the table is empty. */
const READS = `
select c.relname as name, pg_stat_get_xact_numscans(c.oid)::int as scans,
       (pg_stat_get_xact_tuples_returned(c.oid) +
        (select coalesce(sum(pg_stat_get_xact_tuples_returned(indexrelid)), 0) from pg_index where indrelid = c.oid))::int as rows,
       not c.relispartition and exists (select from pg_locks l where l.relation = c.oid and l.pid = pg_backend_pid()
         and l.mode in ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock'))
       or c.relname = 'job_history_' || to_char(now() at time zone 'UTC', 'YYYYMMDD')
         and exists (select from pg_locks l where l.relation = c.oid and l.pid = pg_backend_pid() and l.mode = 'ShareLock') as blocks
  from pg_class c where c.relnamespace = 'ratchet'::regnamespace and c.relkind in ('r', 'p')`;

interface Reads {
  name: string;
  scans: number;
  rows: number;
  blocks: boolean;
}

/** Returns the large tables that the migration reads while it blocks writes, and rolls the migration back. */
async function lockedReads(client: pg.Client, migration: Migration): Promise<string[]> {
  const found = new Set<string>();
  await client.query('begin');
  try {
    let before = (await client.query<Reads>(READS)).rows;
    // Nobody else can use a table that the migration creates.
    const existing = new Set(before.map(({ name }) => name));
    for (const part of stepParts('ratchet', migration)) {
      await client.query(part);
      const after = (await client.query<Reads>(READS)).rows.filter(({ name }) => existing.has(name));
      for (const { name, scans, rows } of after.some(({ blocks }) => blocks) ? after : []) {
        const earlier = before.find((one) => one.name === name)!;
        const hasRead = scans > earlier.scans || rows > earlier.rows + MAX_ROWS_READ;
        if (hasRead && !SMALL_TABLES.includes(name)) found.add(name);
      }
      before = after;
    }
  } finally {
    await client.query('rollback');
  }
  return [...found].sort();
}

function useFilledSchema(version: number): () => pg.Client {
  let database: TestDatabase;
  let client: pg.Client;
  beforeAll(async () => {
    database = await createTestDatabase();
    const steps = MIGRATIONS.slice(0, version).map((step) => stepSql('ratchet', step));
    await database.query(['create schema ratchet', migrationTableSql('ratchet'), ...steps].join(';'));
    await fillAgedDatabase(database.url, { finished: ROWS, keys: ROWS, live: ROWS, dead: ROWS, days: 2 });
    // Autovacuum never analyzes a table that stays nearly empty, so the planner has to guess its size.
    await database.query(`
      update pg_class set reltuples = -1 where relnamespace = 'ratchet'::regnamespace and relkind = 'r' and reltuples = 0;
      insert into ratchet.start_mark (bucket, no, ids, seqs, begun_at) select gen_random_uuid(), 1, array[id], '{1}', now() from ratchet.job limit 1`);
    client = await database.connect();
  }, 120_000);
  afterAll(() => database.drop());
  return () => client;
}

describe.each(MIGRATIONS.slice(20))('migration $version', (migration) => {
  const client = useFilledSchema(migration.version - 1);

  it('reads no large table while it blocks enqueues', async () => {
    expect(await lockedReads(client(), migration)).toEqual([]);
  });
});

describe('the check of a migration', () => {
  const client = useFilledSchema(19);
  const readsOf = (sql: string) => lockedReads(client(), { version: 20, name: 'test', oldestNode: 1, sql });
  const LOCK = 'alter table ratchet.job add column added text;';

  it('finds the tables that migration 20 reads, except for the past days, which it reads before it locks', async () => {
    const dayOf = (ms: number) =>
      `job_history_${new Date(ms).toISOString().slice(0, 10).replaceAll('-', '')}`;
    const tables = await lockedReads(client(), MIGRATIONS[19]!);
    expect(tables).toEqual(
      expect.arrayContaining(['job', 'dead_letter', 'idempotency_key', dayOf(Date.now())]),
    );
    expect(tables).not.toContain(dayOf(Date.now() - 2 * 86_400_000));
  });

  it.each([
    ['an index of a table that this test leaves empty', 'create index on ratchet.signal (key);', 'signal'],
    ['a new constraint', 'alter table ratchet.job add check (version > 0);', 'job'],
    ['a rewrite', 'alter table ratchet.job add column added float8 default random();', 'job'],
    [
      'a read through an index',
      `${LOCK} select id from ratchet.dead_letter order by id limit 500;`,
      'dead_letter',
    ],
  ])('finds %s', async (_, sql, table) => {
    expect(await readsOf(sql)).toEqual([table]);
  });

  it('accepts a new column, and a read that blocks nothing', async () => {
    expect(await readsOf(LOCK)).toEqual([]);
    expect(await readsOf('select count(*) from ratchet.job;')).toEqual([]);
  });
});

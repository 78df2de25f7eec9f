import { expect, it } from '@jest/globals';
import { PostgresReasonStore } from '../../../lib/stores/postgres/reasons/postgres-reason-store.js';
import { diagnose, explain } from '../../../lib/diagnosis/examiner.js';
import { STEPS_MARK } from '../../../lib/jobs/definition/steps.js';
import { realTime } from '../../../lib/support/timing/clock.js';
import { type TestDatabase } from '../../support/database.js';
import { createMigratedDatabase } from '../../support/migrated-database.js';
import { createStore, transactionOf } from '../../support/store.js';
import { clientInside } from '../counting-client.js';
import { expectFailureWithout } from '../missing-index.js';

/** Counting jobs would read a whole backlog, so only the spare of a spool may do it. */
const NO_COUNTS = { count: () => Promise.reject(new Error('diagnose has counted jobs.')) };

/** A store whose reads of rows are counted. */
async function countingStore(database: TestDatabase) {
  const inside = transactionOf(await database.connect());
  const client = clientInside(inside);
  const store = new PostgresReasonStore(createStore(database.url, { client }).session, realTime, 30_000);
  const readSoFar = async (): Promise<number> => {
    const [row] = await inside.query(
      `select sum(pg_stat_get_xact_tuples_returned(oid)) from pg_class where relnamespace = 'ratchet'::regnamespace`,
      [],
    );
    return Number(row!['sum']);
  };
  return { inside, store, readSoFar };
}

it('explain and diagnose read a bounded number of job rows, with and without planner statistics', async () => {
  const database = await createMigratedDatabase();
  try {
    const { inside, store, readSoFar } = await countingStore(database);
    await database.query(`
      insert into ratchet.job (id, name, version, lane, priority, scheduled_at, created_at)
      select md5(n::text)::uuid, 'work', 1, 'l' || n % 2, n % 5, now() - n * interval '1 ms', now() from generate_series(1, 15000) n`);
    const [last] = await database.query<{ id: string }>(`select md5('5')::uuid as id`);
    const expectBoundedReads = async (): Promise<void> => {
      const start = await readSoFar();
      expect(await explain(store, last!.id)).toMatchObject({ reason: 'no_node' });
      const explained = await readSoFar();
      expect(explained).toBeGreaterThan(start);
      expect(explained - start).toBeLessThan(1_100);
      expect((await diagnose(store, NO_COUNTS))[0]).toMatchObject({ code: 'no_node', severity: 'critical' });
      expect((await readSoFar()) - explained).toBeLessThan(5_100);
    };
    for (const before of ['begin', 'analyze ratchet.job']) {
      await inside.query(before, []);
      await expectBoundedReads();
    }
    // The negative control changes the rows of the catalog that ANALYZE has locked.
    await inside.query('commit', []);
    await inside.query('begin', []);
    await expectFailureWithout(database, 'job_claim', expectBoundedReads);
  } finally {
    await database.drop();
  }
}, 120_000);

it('explain and diagnose find a cycle through two large batches by reading a bounded number of rows', async () => {
  const database = await createMigratedDatabase();
  try {
    const { inside, store, readSoFar } = await countingStore(database);
    await database.query(`
      create table side as
      select md5('parent' || n)::uuid as parent, left(md5('batch' || n), 24) as stem, n::text as own, (1 - n)::text as other
        from generate_series(0, 1) n;
      insert into ratchet.limit_rule (name, declared, seen_at) values ('book', '{"concurrency": 1}', now());
      insert into ratchet.batch (id, name, parent_id, fails_fast, sent, sent_at, closed)
      select (stem || '00000000')::uuid, 'book', parent, false, 10000, now(), true from side;
      insert into ratchet.step_wait (job_id, step, branch, signal, key)
      select parent, '@end children', 'end', '@batch', (stem || '00000000')::uuid from side;
      insert into ratchet.job (id, name, version, lane, priority, status, line_order, line, turns, scheduled_at, created_at, executions, waits)
      select parent, 'book', 1, 'default', 2, 3, 1, md5(own)::uuid, array[E'book\\t' || own], '9999-01-01Z'::timestamptz, now() - interval '1 minute', 1, true
        from side
      union all
      select (stem || lpad(to_hex(n), 8, '0'))::uuid, 'book', 1, 'default', 2, 3, 1, md5(other)::uuid, array[E'book\\t' || other], now(), now(), 0, null
        from side, generate_series(1, 10000) n`);
    const [first] = await database.query<{ parent: string }>('select parent from side');
    const expectBoundedReads = async (): Promise<void> => {
      const start = await readSoFar();
      expect(await explain(store, first!.parent)).toMatchObject({ cycle: { length: 4 } });
      const explained = await readSoFar();
      expect(explained - start).toBeLessThan(2_000);
      expect((await diagnose(store, NO_COUNTS)).filter(({ code }) => code === 'line_blocked')).toHaveLength(
        1,
      );
      expect((await readSoFar()) - explained).toBeLessThan(6_000);
    };
    for (const before of ['begin', 'analyze ratchet.job']) {
      await inside.query(before, []);
      await expectBoundedReads();
    }
    // The negative control changes the rows of the catalog that ANALYZE has locked.
    await inside.query('commit', []);
    await inside.query('begin', []);
    await expectFailureWithout(database, 'job_line', expectBoundedReads);
  } finally {
    await database.drop();
  }
}, 120_000);

it('explain finds an early signal, and diagnose finds owed undos, by reading a bounded number of rows', async () => {
  const database = await createMigratedDatabase();
  try {
    const { inside, store, readSoFar } = await countingStore(database);
    const id = '00000000-0000-4000-8000-000000000001';
    await database.query(`
      insert into ratchet.dead_letter (id, name, version, lane, priority, scheduled_at, created_at, ended_at, executions, failures, crashes, claim_seq)
      select md5(n::text)::uuid, 'flow', ${STEPS_MARK + 1}, 'default', 2, now(), now(), now() - interval '1 day' - n * interval '1 ms', 1, 1, 0, 1
        from generate_series(1, 20000) n;
      insert into ratchet.step (job_id, name, no, kind, state, compensates, began_at)
      select id, 'charge', 1, 'step', 'succeeded', true, now() from ratchet.dead_letter;
      insert into ratchet.signal (name, key, id, payload, at)
      select 'paid', '7', n, 'null', now() - n * interval '1 ms' from generate_series(1, 10000) n;
      insert into ratchet.job (id, name, version, lane, priority, scheduled_at, created_at, waits)
      values ('${id}', 'flow', 1, 'default', 2, '9999-01-01Z', now(), true);
      insert into ratchet.step_wait (job_id, step, branch, signal, key, since) values ('${id}', 'pay', 'paid', 'paid', '7', now())`);
    for (const before of ['begin', 'analyze ratchet.dead_letter, ratchet.step, ratchet.signal']) {
      await inside.query(before, []);
      const start = await readSoFar();
      expect(await explain(store, id)).toMatchObject({ earlySignal: { signal: 'paid' } });
      expect((await readSoFar()) - start).toBeLessThan(100);
      expect((await diagnose(store, NO_COUNTS))[0]).toMatchObject({
        code: 'undo_owed',
        data: { count: 200 },
      });
      expect((await readSoFar()) - start).toBeLessThan(6_000);
    }
  } finally {
    await database.drop();
  }
}, 120_000);

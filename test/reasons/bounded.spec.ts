import { expect, it } from '@jest/globals';
import { PostgresReasonStore } from '../../lib/postgres/reasons/postgres-reason-store.js';
import { type SqlClient } from '../../lib/postgres/sql.js';
import { diagnose, explain } from '../../lib/reasons/examiner.js';
import { realTime } from '../../lib/timing/clock.js';
import { createMigratedDatabase } from '../support/migrated-database.js';
import { createStore, transactionOf } from '../support/store.js';

it('explain and diagnose read a bounded part of the jobs, with and without statistics', async () => {
  const database = await createMigratedDatabase();
  try {
    const inside = transactionOf(await database.connect());
    // All in one transaction, for which the server counts the rows.
    const client: SqlClient = {
      query: ({ text }, parameters = []) => inside.query(text, parameters),
      transaction: (work) => work(inside),
      close: () => Promise.resolve(),
    };
    const store = new PostgresReasonStore(
      createStore(database.url, { client }).session,
      client,
      realTime,
      30_000,
    );
    const readSoFar = async (): Promise<number> => {
      const [row] = await inside.query(
        `select sum(pg_stat_get_xact_tuples_returned(oid)) from pg_class where relnamespace = 'ratchet'::regnamespace`,
        [],
      );
      return Number(row!['sum']);
    };
    await database.query(`
      insert into ratchet.job (id, name, version, lane, priority, scheduled_at, created_at)
      select md5(n::text)::uuid, 'work', 1, 'l' || n % 2, n % 5, now() - n * interval '1 ms', now() from generate_series(1, 15000) n`);
    const [last] = await database.query<{ id: string }>(`select md5('5')::uuid as id`);
    for (const before of ['begin', 'analyze ratchet.job']) {
      await inside.query(before, []);
      const start = await readSoFar();
      expect(await explain(store, last!.id)).toMatchObject({ reason: 'no_node' });
      const explained = await readSoFar();
      expect(explained).toBeGreaterThan(start);
      expect(explained - start).toBeLessThan(1_100);
      expect((await diagnose(store))[0]).toMatchObject({ code: 'no_node', severity: 'critical' });
      expect((await readSoFar()) - explained).toBeLessThan(5_100);
    }
  } finally {
    await database.drop();
  }
});

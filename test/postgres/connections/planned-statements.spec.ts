/** Tests the statements that each of the app's connections plans only once. Each pool has one connection, which the tests inspect. */
import { afterEach, beforeEach, describe, expect, it } from '@jest/globals';
import { DataSource } from 'typeorm';
import { clientConfigOf } from '../../../lib/stores/postgres/connections/connection-config.js';
import { DataSourceSqlClient } from '../../../lib/stores/postgres/connections/data-source-sql-client.js';
import { PoolSqlClient } from '../../../lib/stores/postgres/connections/pool-sql-client.js';
import { type PostgresJobStore } from '../../../lib/stores/postgres/postgres-job-store.js';
import { type MakeStatement, type SqlClient } from '../../../lib/stores/postgres/sql/statements.js';
import { type TestDatabase } from '../../support/database.js';
import { createMigratedDatabase } from '../../support/migrated-database.js';
import { createStore, newJob } from '../../support/store.js';

const divide: MakeStatement = () => ({ text: 'select (6 / $1::int)::text as quotient' });

describe.each(["Ratchet's pool", 'a DataSource'])('a repeated statement on %s', (kind) => {
  let database: TestDatabase;
  let source: DataSource | undefined;
  let client: SqlClient;
  let store: PostgresJobStore;
  const ask = async (text: string) => (await client.query({ text }))[0];

  beforeEach(async () => {
    database = await createMigratedDatabase();
    if (kind === 'a DataSource')
      source = await new DataSource({ type: 'postgres', url: database.url, poolSize: 1 }).initialize();
    client = source ? new DataSourceSqlClient(source) : new PoolSqlClient(clientConfigOf(database.url), 1);
    store = createStore(database.url, { client });
  });

  afterEach(async () => {
    await store.close();
    await source?.destroy();
    await database.drop();
  });

  it('is planned once for get, cancel and the poll for results', async () => {
    for (let round = 0; round < 10; round += 1) {
      const job = newJob();
      await store.insert([job]);
      await store.cancel(job.id);
      expect(await store.get(job.id)).toMatchObject({ status: 'canceled' });
      expect((await store.ended([job.id])).ended).toHaveLength(1);
    }
    expect(
      await ask(`select sum(generic_plans)::text as reused, sum(custom_plans)::text as planned
                   from pg_prepared_statements where statement ~ 'job_history|"ratchet".jobs'`),
    ).toEqual({ reused: '30', planned: '0' });
  });

  it('finds a job by its index, although the plan was made for empty tables', async () => {
    const job = newJob();
    await database.query('vacuum analyze');
    await store.get(job.id);
    const { name } = (await ask(
      `select name from pg_prepared_statements where statement ~ '"ratchet".jobs'`,
    ))!;
    const plan = await client.transaction(async (inside) => {
      await inside.query('set local plan_cache_mode = force_generic_plan', []);
      return inside.query(`explain execute "${String(name)}" ('${job.id}', '-infinity', 0, 'infinity')`, []);
    });
    const lines = plan.map((row) => String(Object.values(row)[0])).join('\n');
    expect(lines).toMatch(/Index Scan using job_pkey/);
    expect(lines).not.toMatch(/Seq Scan on (job|dead_letter)/);
  });

  it('leaves no setting and no transaction in the session, also after an error', async () => {
    const state = `select current_setting('plan_cache_mode') || current_setting('enable_seqscan') || current_setting('lock_timeout') as settings`;
    const before = await ask(state);
    for (const send of ['planned', 'indexed'] as const) {
      await expect(store.session[send](divide, [0])).rejects.toMatchObject({ sourceCode: '22012' });
      expect(await ask(state)).toEqual(before);
      expect(await store.session[send](divide, [2])).toEqual([{ quotient: '3' }]);
      expect(await ask(state)).toEqual(before);
    }
  });

  it.each(['planned', 'indexed'] as const)(
    'is prepared again after DISCARD ALL, if it is %s',
    async (send) => {
      await store.session[send](divide, [1]);
      await ask('discard all');
      expect(await store.session[send](divide, [3])).toEqual([{ quotient: '2' }]);
    },
  );
});

/** Tests the statements that each of the app's connections plans only once. Each pool has one connection, which the tests inspect. */
import { afterEach, beforeEach, describe, expect, it } from '@jest/globals';
import { DataSource } from 'typeorm';
import { clientConfigOf } from '../../../lib/stores/postgres/connections/connection-config.js';
import { DataSourceSqlClient } from '../../../lib/stores/postgres/connections/data-source-sql-client.js';
import { PoolSqlClient } from '../../../lib/stores/postgres/connections/pool-sql-client.js';
import { type PostgresJobStore } from '../../../lib/stores/postgres/postgres-job-store.js';
import { PostgresReasonStore } from '../../../lib/stores/postgres/reasons/postgres-reason-store.js';
import { ownTransaction } from '../../../lib/stores/postgres/session.js';
import { type MakeStatement, type SqlClient } from '../../../lib/stores/postgres/sql/statements.js';
import { type ControlAction } from '../../../lib/store/jobs/job-control.js';
import { realTime } from '../../../lib/support/timing/clock.js';
import { type TestDatabase } from '../../support/database.js';
import { createMigratedDatabase } from '../../support/migrated-database.js';
import { createStore, newJob } from '../../support/store.js';

const divide: MakeStatement = () => ({ text: 'select (6 / $1::int)::text as quotient' });

const ACTIONS: readonly ControlAction[] = [
  { kind: 'reschedule', delayMs: 60_000 },
  { kind: 'move', priority: 4 },
  { kind: 'pause' },
  { kind: 'resume' },
  { kind: 'cancel' },
];
const ROWS_READ = `select sum(pg_stat_get_tuples_returned(oid))::text as count from pg_class where relnamespace = 'ratchet'::regnamespace`;
const COLUMNS =
  'id, name, version, lane, priority, scheduled_at, created_at, claim_seq, executions, failures, crashes';
const VALUES = `gen_random_uuid(), 'job', 1, 'other', 2, now(), now(), 0, 0, 0, 0`;
const FILL_TABLES = `
  insert into ratchet.job (${COLUMNS}, status) select ${VALUES}, n % 2 * 2 from generate_series(1, 4000) n;
  insert into ratchet.dead_letter (${COLUMNS}, ended_at) select ${VALUES}, now() from generate_series(1, 2000);
  insert into ratchet.job_history (${COLUMNS}, ended_at, outcome) select ${VALUES}, now(), 'succeeded' from generate_series(1, 2000)`;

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

  it('reads few rows for the actions on one job, although their plans were made for empty tables', async () => {
    const reasons = new PostgresReasonStore(store.session, realTime, 30_000);
    async function actOnOneJob(): Promise<void> {
      const job = newJob();
      const query = { ids: [job.id] };
      await store.insert([job]);
      for (const action of ACTIONS) {
        expect(await reasons.job(job.id)).toMatchObject({ job: { id: job.id } });
        expect((await store.control(action, query)).changed).toHaveLength(1);
      }
      expect(await store.count(query)).toBe(1);
      expect(await store.control({ kind: 'redrive' }, query)).toMatchObject({ matched: 0 });
      expect(await store.discard(query)).toMatchObject({ deleted: 1 });
    }
    async function countReadRows(): Promise<number> {
      await ask('select pg_stat_force_next_flush()');
      return Number((await ask(ROWS_READ))?.['count']);
    }
    await database.query('alter table ratchet.job set (autovacuum_enabled = off)');
    await database.query('vacuum analyze');
    await actOnOneJob();
    await database.query(FILL_TABLES);
    const before = await countReadRows();
    await actOnOneJob();
    const read = (await countReadRows()) - before;
    expect(read).toBeGreaterThan(0);
    expect(read).toBeLessThan(500);
    expect(
      await ask(`select count(*) filter (where custom_plans > 0)::text as planned, (count(*) >= 10)::text as are_kept
                   from pg_prepared_statements where statement ~ '^\\s*with '`),
    ).toEqual({ planned: '0', are_kept: 'true' });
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

  it('is prepared again after DISCARD ALL, if it is part of a transaction', async () => {
    const send = () =>
      ownTransaction(store.session, (inside) => store.session.app(divide, [3], inside), 'plan');
    await send();
    await ask('discard all');
    expect(await send()).toEqual([{ quotient: '2' }]);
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

/** PostgreSQL has no statistics for the tenant, so the same plan must suit a small tenant and a huge one. */
import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import type pg from 'pg';
import { CONTROL_CHUNK, controlStatement, matching } from '../../../lib/stores/postgres/control/many-jobs.js';
import { conditionOn, findJobs, Parameters, tableOf } from '../../../lib/stores/postgres/query/find-jobs.js';
import {
  type PostgresSession,
  type RunQuery,
  FORCE_INDEX_SCANS,
} from '../../../lib/stores/postgres/session.js';
import { FIRST_ID, type Row } from '../../../lib/stores/postgres/sql/statements.js';
import { estimateCount, searchJobs } from '../../../lib/stores/postgres/statistics/search.js';
import { createSchema, SCHEMA } from '../../postgres/exchange-fixture.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';

const ROWS = 30_000;
const COLUMNS =
  'id, name, version, lane, priority, scheduled_at, created_at, claim_seq, executions, failures, crashes, metadata';
/** In each table, the tenant "small" has 30 jobs. "huge" has the middle third, which a scan by id reaches late from either end. */
const rows = (table: number, more = ''): string => `
  select lpad(to_hex(3 * n + ${table}), 32, '0')::uuid, 'job', 1, 'default', 2, now(), now(), 1, 0, 0, 0,
         case when n % 1000 = 0 then '{"ratchet:extras":{"tenant":"small"}}' when 3 * n / ${ROWS} = 1 then '{"ratchet:extras":{"tenant":"huge"}}'
              when n % 2 = 0 then '{"tenant":"own","ratchet:extras":{"context":1}}' end::jsonb${more} from generate_series(1, ${ROWS}) n`;
const ROWS_READ = `select sum(pg_stat_get_xact_tuples_returned(oid)) as n from pg_class where relnamespace = 'ratchet'::regnamespace`;

const session = { schema: SCHEMA, offsetMs: 0 } as PostgresSession;
let database: TestDatabase;
let client: pg.Client;
const ask: RunQuery = async ({ text }, values) => (await client.query<Row>(text, [...values])).rows;

beforeAll(async () => {
  database = await createTestDatabase();
  await createSchema(database);
  client = await database.connect();
  await client.query(`
    insert into ratchet.job (${COLUMNS}) ${rows(0)};
    insert into ratchet.job_history (${COLUMNS}, outcome, ended_at) ${rows(1, `, 'succeeded', now() - n % 2 * interval '1 day'`)};
    insert into ratchet.dead_letter (${COLUMNS}, ended_at) ${rows(2, ', now()')}`);
}, 120_000);
afterAll(() => database.drop());

/** Returns the number of rows and index entries that `work` reads. */
async function readBy(work: () => Promise<unknown>, { forcesIndexes = true } = {}): Promise<number> {
  const read = async () => Number((await ask({ text: ROWS_READ }, []))[0]?.['n']);
  await client.query('begin');
  try {
    if (forcesIndexes) await ask({ text: FORCE_INDEX_SCANS }, ['2s']);
    const before = await read();
    await work();
    return (await read()) - before;
  } finally {
    await client.query('rollback');
  }
}

it('the indexes on the tenant have no entry for a job without a tenant', async () => {
  for (const table of ['job', 'job_history', 'dead_letter']) {
    const text = `select pg_get_expr(indpred, indrelid) as condition from pg_index where indexrelid = $1::regclass`;
    const [index] = await ask({ text }, [`ratchet.${table}_tenant`]);
    const entries = await client.query(
      `select count(*)::int from ratchet.${table} where ${index!['condition'] as string}`,
    );
    expect(entries.rows).toEqual([{ count: ROWS / 3 + 20 }]);
  }
});

describe.each(['without', 'with'])('%s statistics', (when) => {
  beforeAll(async () => {
    if (when === 'with') await client.query('analyze ratchet.job, ratchet.job_history, ratchet.dead_letter');
  });

  describe.each([
    { tenant: 'small', chunk: 30, searchRows: 500 },
    // A search first reads up to 5 000 entries of each table, to learn whether the tenant is small.
    { tenant: 'huge', chunk: CONTROL_CHUNK, searchRows: 16_000 },
  ])('for a $tenant tenant', ({ tenant, chunk, searchRows }) => {
    it.each([50, 1_000])('a page of up to %i jobs reads at most a page of each table', async (limit) => {
      const find = findJobs(SCHEMA, { tenant }, { limit })!;
      expect(await readBy(() => ask(find, find.parameters), { forcesIndexes: false })).toBeLessThan(
        4 * limit,
      );
    });

    it.each(['cancel', 'redrive'] as const)('a step of %s reads only its chunk', async (kind) => {
      const step = controlStatement(SCHEMA, {
        action: { kind },
        query: { tenant },
        source: { after: FIRST_ID },
        asOf: undefined,
        offsetMs: 0,
        locks: 'skip',
      });
      expect(await readBy(() => ask(step, step.parameters))).toBeLessThan(6 * chunk);
    });

    it('a step of discard reads only its chunk of the history', async () => {
      const parameters = new Parameters('ratchet');
      const condition = conditionOn('history', { tenant }, parameters);
      const { matched, last } = matching(
        'history',
        tableOf(SCHEMA, 'history'),
        { tenant },
        { after: FIRST_ID },
        condition,
        parameters,
      );
      const text = `with matched as materialized (${matched}) select ${last}`;
      expect(await readBy(() => ask({ text }, parameters.values))).toBeLessThan(4 * chunk);
    });

    it("the dashboard's search fills its first page", async () => {
      const search = async () =>
        expect((await searchJobs(ask, session, { tenant }, { limit: 50 })).jobs).toHaveLength(50);
      expect(await readBy(search)).toBeLessThan(searchRows);
    });
  });

  it('the dashboard counts the jobs of a small tenant exactly', async () => {
    const count = async () =>
      expect(await estimateCount(ask, session, { tenant: 'small' }, undefined)).toEqual({
        count: 90,
        estimated: false,
      });
    expect(await readBy(count)).toBeLessThan(300);
  });
});

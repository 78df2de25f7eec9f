import { randomUUID } from 'node:crypto';
import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import { type JobFilter } from '../../../lib/jobs/job-filter.js';
import { PLAN_SETTINGS } from '../../../lib/stores/postgres/connections/driver.js';
import { type PostgresJobStore } from '../../../lib/stores/postgres/postgres-job-store.js';
import { PostgresStatisticsStore } from '../../../lib/stores/postgres/statistics/postgres-statistics-store.js';
import { RatchetStatistics } from '../../../lib/admin/statistics/ratchet-statistics.js';
import { StatusCounts } from '../../../lib/admin/statistics/status-counts.js';
import { type TestDatabase } from '../../support/database.js';
import { FakeClock } from '../../support/fake-clock.js';
import { createMigratedDatabase } from '../../support/migrated-database.js';
import { createStore } from '../../support/store.js';
import { vacuumDeadRows } from '../../support/vacuum.js';
import { itNoticesMissingIndexes } from '../missing-index.js';

const START_MS = Date.UTC(2020, 0, 1);
const COLUMNS =
  'id, name, version, lane, priority, scheduled_at, created_at, payload, claim_seq, executions, failures, crashes';

/** One job a second. The oldest 30 have a lane of their own, and every 5 000th is `rare`: some stand right at a window's edge. */
const rows = (table: number, count: number, more: string): string => `
  select (lpad(to_hex(ms), 12, '0') || '7000800${table}000000000000')::uuid, case n % 5000 when 1 then 'rare' else 'usual' end, 1,
         case when n <= 30 then 'small' else 'huge' end, 2, at, at, to_jsonb(repeat('x', 400)), 0, 0, 0, case n when 1 then 2 else 0 end, ${more}
    from generate_series(1, ${count}) n, lateral (select ${START_MS} + n * 1000 as ms) m, to_timestamp(ms / 1000) at`;

/** From tables and indexes, by this connection. */
const ROWS_READ = `select sum(pg_stat_get_xact_tuples_returned(oid)) as n from pg_class where relnamespace = 'ratchet'::regnamespace`;

describe('statistics of 60 000 live, 60 000 finished and 20 000 failed jobs', () => {
  let database: TestDatabase;
  let store: PostgresJobStore;
  let statistics: RatchetStatistics;
  let rowsRead = 0;

  beforeAll(async () => {
    database = await createMigratedDatabase();
    await database.query(`
      alter table ratchet.job set (autovacuum_enabled = off);
      insert into ratchet.job (${COLUMNS}, status, bucket)
        ${rows(0, 60_000, 'case when n = 2 then 1 when n between 3 and 5 then 2 else 0 end, case n when 2 then gen_random_uuid() end')};
      insert into ratchet.job_history (${COLUMNS}, outcome, ended_at, business_key) ${rows(1, 60_000, `'succeeded', now(), case n when 9 then 'key' end`)};
      insert into ratchet.dead_letter (${COLUMNS}, error, ended_at)
        ${rows(2, 20_000, `case when n <= 15000 then 'old ' when n < 20000 then 'new ' else 'lone ' end || n, now()`)}`);
    store = createStore(database.url);
    const { session } = store;
    const transaction = session.transaction.bind(session);
    session.transaction = (work, setUp) =>
      transaction(async (inside) => {
        const read = async () => Number((await inside.query(ROWS_READ, []))[0]?.['n']);
        const before = await read();
        const answer = await work(inside);
        rowsRead += (await read()) - before;
        return answer;
      }, setUp);
    session.withSetUp = (setUp, make, parameters) =>
      session.transaction((inside) => session.app(make, parameters, inside), setUp);
    statistics = new RatchetStatistics(new PostgresStatisticsStore(session), new FakeClock());
  }, 120_000);

  afterAll(async () => {
    await store.close();
    await database.drop();
  });

  async function reading<T>(mostRows: number, ask: () => Promise<T>): Promise<T> {
    rowsRead = 0;
    const answer = await ask();
    expect(rowsRead).toBeGreaterThan(0);
    expect(rowsRead).toBeLessThan(mostRows);
    return answer;
  }

  /** To within 500. */
  const about = (count: number) => expect.closeTo(count, -3);

  describe.each(['before', 'after'])('%s the tables are analyzed', (when) => {
    beforeAll(async () => {
      if (when === 'after')
        await database.query(
          'set default_statistics_target = 10; analyze ratchet.job, ratchet.job_history, ratchet.dead_letter',
        );
    });

    it('estimates the huge lane and counts the small one', async () => {
      expect(await reading(20_000, () => statistics.backlog())).toMatchObject([
        { lane: 'huge', due: about(60_000), delayed: 0, estimated: true },
        { lane: 'small', due: 26, running: 1, paused: 3, estimated: false },
      ]);
    });

    it('finds both a large old error group and a new group with one job', async () => {
      const { total, estimated, groups } = await reading(7_000, () => statistics.deadLetter());
      expect({ total, estimated }).toEqual({ total: about(20_000), estimated: true });
      expect(groups.filter(({ name }) => name === 'usual').map(({ count }) => count)).toEqual([
        about(15_000),
        about(5_000),
        1,
      ]);
    });

    it.each<[JobFilter, number, number, boolean]>([
      [{}, 50, 500, false],
      [{ status: 'running' }, 1, 50, false],
      [{ status: 'paused' }, 3, 50, false],
      [{ status: 'pending', lane: 'small' }, 26, 200, false],
      [{ status: 'pending', lane: 'huge' }, 50, 6_000, false],
      [{ businessKey: ['key', 'other'] }, 1, 50, false],
      [{ status: 'succeeded', created: { until: new Date(START_MS + 100_000) } }, 50, 11_000, false],
      [{ status: 'succeeded', ended: { from: new Date(START_MS) } }, 50, 500, false],
      [{ tag: 'none' }, 0, 31_000, true],
      [{ errorGroup: 'a'.repeat(16) }, 0, 2_100, true],
    ])(
      'a search for %j finds %d jobs and reads fewer than %d rows',
      async (filter, found, mostRows, isPartial) => {
        const { jobs, partial } = await reading(mostRows, () => statistics.search(filter));
        expect([jobs.length, partial]).toEqual([found, isPartial]);
      },
    );

    it('counts the small statuses exactly, and marks the count of a huge status as an estimate', async () => {
      const counts = await new StatusCounts(statistics, new FakeClock()).of({});
      expect(counts).toMatchObject({
        running: { count: 1, estimated: false },
        paused: { count: 3, estimated: false },
        pending: { count: about(60_000), estimated: true },
        succeeded: { count: about(60_000), estimated: true },
      });
    });

    it('finds job names and payloads without reading the whole table', async () => {
      expect(await reading(45_000, () => statistics.jobNames())).toContain('usual');
      const ids = (await statistics.search()).jobs.map(({ id }) => id);
      expect(await reading(200, () => statistics.payloads(ids, 1_000))).toHaveLength(50);
    });

    it('counts the jobs of an action without reading the whole table', async () => {
      expect(await reading(200, () => statistics.count({ lane: 'small' }, 'cancel'))).toEqual({
        count: 30,
        estimated: false,
      });
      expect(await reading(36_000, () => statistics.count({ name: 'usual' }, 'cancel'))).toEqual({
        count: about(60_000),
        estimated: true,
      });
    });
  });

  const searchReads = (filter: JobFilter, mostRows: number) => () =>
    reading(mostRows, () => statistics.search(filter));
  itNoticesMissingIndexes(() => database, {
    job_claim: searchReads({ status: 'pending', lane: 'small' }, 200),
    job_bucket: searchReads({ status: 'running' }, 50),
    job_paused: searchReads({ status: 'paused' }, 50),
    job_history_id: searchReads({}, 500),
    job_history_key: searchReads({ businessKey: ['key', 'other'] }, 50),
    dead_letter_pkey: searchReads({}, 500),
  });

  describe('with 60 000 more jobs that have a limit', () => {
    beforeAll(async () => {
      await database.query(`
        insert into ratchet.job (${COLUMNS}, status, line, line_order, turns)
        select gen_random_uuid(), 'limited', 1, case when n <= 7 then 'few' else 'many' end, 2,
               now() + case when n between 6 and 10 then interval '1 hour' else interval '-1 hour' end, now(), to_jsonb(repeat('x', 400)),
               0, 0, 0, 0, 3, md5('line')::uuid, 0, array[E'api\\t'] from generate_series(1, 60000) n;
        insert into ratchet.limit_rule (name, declared, seen_at) values ('api', '{"concurrency": 1}', now())`);
      statistics.refresh();
    }, 120_000);
    afterAll(() => database.query(`delete from ratchet.job where name = 'limited'`));

    it('counts only one job as due under a limit of 1, even in an estimate', async () => {
      const backlog = await reading(55_000, () => statistics.backlog());
      expect(backlog).toMatchObject([
        { lane: 'few', delayed: 2, estimated: false },
        { lane: 'huge', due: expect.closeTo(60_000, -3.5), waiting: 0 },
        { lane: 'many', waiting: expect.closeTo(60_000, -3.5), delayed: 3, estimated: true },
        { lane: 'small', due: 26 },
      ]);
      expect(backlog[0]!.due + backlog[2]!.due).toBe(1);
    });

    it.each<[JobFilter, number]>([
      [{ status: 'waiting', lane: 'few' }, 5],
      [{ status: 'pending', lane: 'few' }, 2],
      [{ status: ['pending', 'waiting'], lane: 'few', limit: 'api' }, 7],
    ])('counts %j exactly', async (filter, count) => {
      expect(await reading(200, () => statistics.count(filter))).toEqual({ count, estimated: false });
    });
  });

  it('estimates the due jobs of 20 000 ordered keys behind 20 000 jobs of one key', async () => {
    await vacuumDeadRows(database, 'ratchet.job');
    await database.query(`
      insert into ratchet.job (${COLUMNS}, status, line, line_order, turns)
      select gen_random_uuid(), 'keyed', 1, 'keyed', 2, at, at, '1', 0, 0, 0, 0, 3, md5(key)::uuid, 1, array[E'keyed\\t' || key]
        from generate_series(1, 40000) n, lateral (select now() - interval '1 day' + n * interval '1 second' as at, greatest(n, 20000)::text as key) k`);
    statistics.refresh();
    const backlog = await reading(45_000, () => statistics.backlog());
    expect(backlog.find(({ lane }) => lane === 'keyed')).toMatchObject({
      due: expect.closeTo(20_000, -3.5),
      heldByLimit: expect.closeTo(20_000, -4),
      estimated: true,
    });
    await database.query(`delete from ratchet.job where name = 'keyed'`);
  }, 120_000);

  it('reads only the last 100 of 10 000 executions', async () => {
    const id = randomUUID();
    await database.query(
      `insert into ratchet.execution (job_id, claim_seq, number, outcome, ended_at)
       select $1, n, n, 'snoozed', now() from generate_series(1, 10000) n`,
      [id],
    );
    await database.query('analyze ratchet.execution');
    const { session } = store;
    // The rows that a statement has read can only be counted inside its transaction.
    session.planned = (make, parameters) =>
      session.transaction(async (inside) => {
        await inside.query('select set_config(key, value, true) from json_each_text($1)', [PLAN_SETTINGS]);
        return session.app(make, parameters, inside);
      });
    expect((await reading(500, () => store.executions(id, 100))).at(-100)?.number).toBe(9_901);
  });

  it.each([3, 50])('loses and repeats no job over partial pages of %d', async (limit) => {
    const ids: string[] = [];
    let cursor: string | undefined;
    do {
      const page = await statistics.search({ name: 'rare' }, { limit, cursor });
      ids.push(...page.jobs.map(({ id }) => id));
      cursor = page.cursor;
    } while (cursor);
    expect(ids).toHaveLength(28);
    expect(ids).toEqual((await store.find({ names: ['rare'] }, { limit: 50 })).jobs.map(({ id }) => id));
  });
});

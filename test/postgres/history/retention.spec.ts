// @heartbeat-thread: Some of these tests count or cut the server's connections.
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it, jest } from '@jest/globals';
import { STEPS_MARK } from '../../../lib/jobs/definition/steps.js';
import { clientConfigOf } from '../../../lib/stores/postgres/connections/connection-config.js';
import { EngineConnection } from '../../../lib/stores/postgres/connections/engine-connections.js';
import { PoolSqlClient } from '../../../lib/stores/postgres/connections/pool-sql-client.js';
import { deletePayloadPage } from '../../../lib/stores/postgres/history/retention.js';
import { type PostgresJobStore } from '../../../lib/stores/postgres/postgres-job-store.js';
import { PostgresStatisticsStore } from '../../../lib/stores/postgres/statistics/postgres-statistics-store.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { createStore, newJob, registerTestNode, turn } from '../../support/store.js';
import { until } from '../../support/until.js';

const DAY_MS = 86_400_000;
const AGES = { historyMs: 2 * DAY_MS, executionMs: 2 * DAY_MS, deadLetterMs: 2 * DAY_MS };

let database: TestDatabase;
let store: PostgresJobStore;
let role: string;

beforeAll(async () => {
  database = await createTestDatabase();
  role = database.name;
  store = createStore(database.url);
  await store.open();
});
afterEach(() => store.travel(0));
afterAll(async () => {
  await store.close();
  await database.query(`drop owned by ${role}; drop role ${role}`).catch(() => undefined);
  await database.drop();
});

const partitions = async (): Promise<string[]> =>
  (
    await database.query<{ name: string }>(
      `select relname as name from pg_class where relname ~ '^(job_history|execution)_\\d+$' and relkind = 'r' order by 1`,
    )
  ).map(({ name }) => name);

async function finishOne(): Promise<string> {
  const bucket = await store.openBucket(await registerTestNode(store), 'retention');
  const job = newJob({ lane: 'retention' });
  await store.insert([job]);
  await store.exchange(turn(bucket));
  await store.exchange(
    turn(bucket, { settle: [{ id: job.id, claimSeq: '1', outcome: 'succeeded' }], want: 0 }),
  );
  return job.id;
}

/** So many jobs of today in history, with payloads in their table, as ids. */
async function finishedWithPayloads(count: number): Promise<string[]> {
  const rows = await database.query<{ id: string }>(
    `with h as (insert into ratchet.job_history (id, name, version, lane, priority, outcome, scheduled_at, created_at, claim_seq,
            ended_at, executions, failures, crashes)
      select ratchet.uuid_at(now()), 'n', 1, 'l', 1, 'succeeded', now(), now(), 1, now(), 1, 0, 0 from generate_series(1, $1::int)
      returning id)
    insert into ratchet.job_payload select id, '"x"' from h returning job_id::text as id`,
    [count],
  );
  return rows.map(({ id }) => id);
}

const payloadsOf = async (ids: readonly string[]): Promise<number> =>
  (await database.query('select 1 from ratchet.job_payload where job_id = any ($1)', [ids])).length;

/** How many pages of days the work reads. */
async function deletedPages<T>(work: () => Promise<T>): Promise<{ reads: number; answer: T }> {
  const query = jest.spyOn(EngineConnection.prototype, 'query');
  try {
    const answer = await work();
    const [before] = deletePayloadPage('"ratchet"', '').text.split('from  where');
    return { answer, reads: query.mock.calls.filter(([{ text }]) => text.startsWith(before!)).length };
  } finally {
    query.mockRestore();
  }
}

describe('retention of data that is still needed', () => {
  it('frees the space of a day with one needed job, and deletes dead letters behind a full chunk of needed ones', async () => {
    const ids = await finishedWithPayloads(2_100);
    await database.query(`
      insert into ratchet.dead_letter (id, name, version, lane, priority, scheduled_at, created_at, ended_at, executions, failures, crashes, claim_seq, line_order)
      select md5(n::text)::uuid, 'flow', ${STEPS_MARK + 1}, 'l', 1, now(), now(), now() + n / 7 * interval '1 us', 1, 1, 0, 1, case when n <= 1050 then 2 end
        from generate_series(1, 1100) n;
      update ratchet.job_history set error = repeat('x', 900), parent_id = case when id = '${ids[0]}' then md5('1')::uuid end`);
    const [day] = await database.query<{ name: string }>(
      'select tableoid::regclass::text as name from ratchet.job_history limit 1',
    );
    const request = { ...AGES, historyMs: 9 * DAY_MS, historyBytes: 1_000_000 };
    store.travel(3 * DAY_MS);
    const report = await store.retain(request);
    expect(report.failed).toBeUndefined();
    expect(report.deadLettersDeleted).toBe(50);
    expect(report.droppedForSize).toContain(day!.name.replace('ratchet.', ''));
    expect(await store.get(ids[0]!)).toMatchObject({ payload: 'x' });
    expect(await payloadsOf(ids)).toBe(1);
    // A transaction in another database can delay the removal of dead rows, and a later run then frees the space.
    await until(async () => {
      await store.retain(request);
      return (
        (await database.query(`select where pg_total_relation_size('${day!.name}') < 200000`)).length > 0
      );
    });

    await database.query('delete from ratchet.dead_letter');
    await store.retain(AGES);
    expect(await partitions()).not.toContain(day!.name.replace('ratchet.', ''));
    store.travel(0);
    await store.ensurePartitions(14);
  });
});

describe('retention of partitions', () => {
  it('drops only the days that have fully expired', async () => {
    const before = await partitions();
    store.travel(5 * DAY_MS);
    const { partitionsDropped, refused } = await store.retain(AGES);
    expect(refused).toEqual([]);
    // Yesterday to the day before the oldest kept one, of both tables.
    expect(partitionsDropped).toHaveLength(8);
    expect(await partitions()).toEqual(before.filter((name) => !partitionsDropped.includes(name)));
    store.travel(0);
    await store.ensurePartitions(14);
  });

  it('does not block outcomes while a detach waits for a reader, and finishes an interrupted detach in a later round', async () => {
    const reader = await database.connect();
    await reader.query('begin isolation level repeatable read');
    await reader.query('select count(*) from ratchet.job_history');
    store.travel(5 * DAY_MS);
    const round = store.retain(AGES);
    // The retirement waits for the reader; meanwhile jobs are recorded.
    const waiting = (): Promise<object[]> =>
      database.query(
        `select query_start from pg_stat_activity where datname = $1 and application_name = 'ratchet/retention' and wait_event_type = 'Lock'`,
        [database.name],
      );
    await until(async () => (await waiting()).length > 0);
    const retirement = await waiting();
    store.travel(0);
    const id = await finishOne();
    expect((await store.get(id))?.status).toBe('succeeded');
    expect(await waiting()).toEqual(retirement);
    // The retirement is cut off half way, as by a crash of the node.
    await database.terminateBackends('ratchet/retention');
    expect((await round).partitionsDropped).toEqual([]);
    expect(await database.query('select 1 from pg_inherits where inhdetachpending')).toHaveLength(1);
    await reader.query('commit');
    store.travel(5 * DAY_MS);
    // Their payloads are gone since the first round.
    const { answer, reads } = await deletedPages(() => store.retain(AGES));
    expect(answer.partitionsDropped).toHaveLength(8);
    expect(reads).toBe(0);
    store.travel(0);
    await store.ensurePartitions(14);
  });

  describe('beside a dump, which locks each partition', () => {
    const waitsOfRetention = (event: string) => async () => {
      const waiting = await database.query(
        `select from pg_stat_activity where datname = $1 and application_name = 'ratchet/retention' and wait_event = $2`,
        [database.name, event],
      );
      return waiting.length > 0;
    };
    const oldestDay = async () =>
      `ratchet.${(await partitions()).find((name) => name.startsWith('job_history'))!}`;

    async function begin(statement: string) {
      const session = await database.connect();
      await session.query(`begin isolation level repeatable read; ${statement}`);
      return session;
    }

    /** Leaves the oldest day half detached, as a round does that has waited for a dump in vain. */
    async function interruptedRound(): Promise<void> {
      const round = store.retain(AGES);
      await until(waitsOfRetention('virtualxid'));
      await database.terminateBackends('ratchet/retention');
      await round;
    }

    beforeEach(() => store.travel(5 * DAY_MS));
    afterEach(async () => {
      store.travel(5 * DAY_MS);
      await store.retain(AGES);
      expect(await database.query('select from pg_inherits where inhdetachpending')).toEqual([]);
      store.travel(0);
      await store.ensurePartitions(14);
    });

    it('lets operators count jobs during a second round, which ends while the dump goes on', async () => {
      await database.query(`insert into ratchet.job_history (id, name, version, lane, priority, outcome, scheduled_at, created_at, claim_seq, ended_at, executions, failures, crashes)
        select ratchet.uuid_at(now()), 'n', 1, 'l', 1, 'succeeded', now(), now(), 1, now() + interval '5 days', 1, 0, 0 from generate_series(1, 10100)`);
      const dump = await begin('lock table ratchet.job_history in access share mode');
      try {
        await interruptedRound();
        let isOver = false;
        void store.retain(AGES).finally(() => (isOver = true));
        await until(async () => {
          const wasOver = isOver;
          expect(
            (await new PostgresStatisticsStore(store.session).count({ statuses: ['succeeded'] })).count,
          ).toBeGreaterThan(10_000);
          return wasOver;
        }, 20_000);
      } finally {
        await dump.query('commit');
      }
    });

    it.each([
      ['detach', false],
      ['drop', true],
    ])('does not keep waiting for the exclusive lock of a %s', async (_, isDetached) => {
      const day = await oldestDay();
      if (isDetached) await database.query(`alter table ratchet.job_history detach partition ${day}`);
      const dump = await begin(`lock table ${day} in access share mode`);
      try {
        let dropped: readonly string[] | undefined;
        void store.retain(AGES).then(({ partitionsDropped }) => (dropped = partitionsDropped));
        expect(await until(() => dropped, 20_000)).not.toContain(day.replace('ratchet.', ''));
      } finally {
        await dump.query('commit');
      }
    });

    it('gives a half detached day to a new dump, instead of holding it until an older transaction ends', async () => {
      const day = await oldestDay();
      const reader = await begin('lock table ratchet.job_history in access share mode');
      await interruptedRound();
      await reader.query('commit');
      const older = await begin('select 1');
      const round = store.retain(AGES);
      try {
        await until(waitsOfRetention('virtualxid'));
        await database.query(`set local lock_timeout = '10s'; select from ${day}`);
      } finally {
        await older.query('commit');
        await round;
      }
    });
  });

  it('reports the SQL to run if the role cannot drop partitions, and that role still creates partitions and records outcomes', async () => {
    await database.query(`create role ${role} login password 'x'; grant usage on schema ratchet to ${role};
      grant select, insert, update, delete on all tables in schema ratchet to ${role};
      grant usage on all sequences in schema ratchet to ${role}`);
    const url = new URL(database.url);
    url.username = role;
    url.password = 'x';
    const config = clientConfigOf(url.href);
    const poor = createStore(url.href, { engine: config, client: new PoolSqlClient(config, 1) });
    await poor.open();
    poor.travel(40 * DAY_MS);
    expect(await poor.ensurePartitions(3)).toBe(3);
    const bucket = await poor.openBucket(await registerTestNode(poor), 'poor');
    const job = newJob({ lane: 'poor' });
    await poor.insert([job]);
    await poor.exchange(turn(bucket));
    const { recorded } = await poor.exchange(
      turn(bucket, { settle: [{ id: job.id, claimSeq: '1', outcome: 'succeeded' }], want: 0 }),
    );
    expect(recorded).toEqual([job.id]);
    const large = await finishedWithPayloads(3);
    const report = await poor.retain(AGES);
    expect(report.partitionsDropped).toEqual([]);
    // Nobody else could tell later whose they were.
    expect(report.payloadsDeleted).toBe(3);
    expect(await payloadsOf(large)).toBe(0);
    // The next rounds do not read that day again.
    const { reads } = await deletedPages(() => poor.retain(AGES));
    expect(reads).toBe(0);
    expect(report.refused[0]).toMatch(
      /^alter table "ratchet"\.\w+ detach partition "ratchet"\.\w+_\d{8} concurrently; drop table "ratchet"\.\w+_\d{8};$/,
    );
    await poor.close();
    // What it prints works for the owner.
    for (const step of (report.refused[0] ?? '').split('; ')) await database.query(step);
  });

  it('deletes notices that have not been read for a day', async () => {
    await database.query(`insert into ratchet.notice values
      ('dead', 1, gen_random_uuid(), 1, 'canceled', now() - interval '25 hours'),
      ('slow', 2, gen_random_uuid(), 1, 'canceled', now() - interval '1 hour')`);
    await store.retain(AGES);
    expect(await database.query('select node_id from ratchet.notice')).toEqual([{ node_id: 'slow' }]);
  });

  it('stops when its signal is aborted', async () => {
    store.travel(5 * DAY_MS);
    const before = await partitions();
    await expect(store.retain(AGES, AbortSignal.abort(new Error('called off')))).rejects.toThrow(
      'called off',
    );
    expect(await partitions()).toEqual(before);
  });

  it('deletes large payloads with their history, in pages', async () => {
    const ids = await database.query<{ id: string }>(`
      with h as (insert into ratchet.job_history (id, name, version, lane, priority, outcome, scheduled_at, created_at, claim_seq,
              ended_at, executions, failures, crashes)
        select gen_random_uuid(), 'n', 1, 'l', 1, 'succeeded', now(), now(), 1, now(), 1, 0, 0 from generate_series(1, 2300)
        returning id)
      insert into ratchet.job_payload select id, '"x"' from h returning job_id as id`);
    expect(ids).toHaveLength(2_300);
    store.travel(5 * DAY_MS);
    expect((await store.retain(AGES)).payloadsDeleted).toBeGreaterThanOrEqual(2_300);
    store.travel(0);
    await store.ensurePartitions(14);
    expect(await database.query('select 1 from ratchet.job_payload')).toEqual([]);
  });
});

describe('orphaned payloads', () => {
  it('are deleted over several retention rounds, while the payloads of existing jobs stay', async () => {
    const old = `ratchet.uuid_at(now() - interval '5 days')`;
    const columns = 'id, name, version, lane, priority, scheduled_at, created_at';
    const values = `'n', 1, 'l', 1, now(), now()`;
    const kept = await database.query<{ id: string }>(`
      with live as (insert into ratchet.job (${columns}) values (${old}, ${values}) returning id),
      ended as (insert into ratchet.job_history (${columns}, outcome, claim_seq, ended_at, executions, failures, crashes)
                values (${old}, ${values}, 'succeeded', 1, now(), 1, 0, 0) returning id),
      dead as (insert into ratchet.dead_letter (${columns}, claim_seq, ended_at, executions, failures, crashes)
               values (${old}, ${values}, 1, now(), 1, 1, 0) returning id),
      young as (select ratchet.uuid_at(now()) as id)
      insert into ratchet.job_payload
      select id, '"x"'::jsonb from (
        select id from live union all select id from ended union all select id from dead union all select id from young) all_of_them
      returning job_id::text as id`);
    await database.query(
      `insert into ratchet.job_payload select ${old}, '"x"' from generate_series(1, 7000)`,
    );
    // A part of them in each round.
    expect((await store.retain(AGES)).payloadsDeleted).toBeGreaterThanOrEqual(4_990);
    expect((await store.retain(AGES)).payloadsDeleted).toBeGreaterThanOrEqual(1_990);
    const left = await database.query<{ id: string }>('select job_id::text as id from ratchet.job_payload');
    expect(left.map(({ id }) => id).sort()).toEqual(kept.map(({ id }) => id).sort());
    // From the beginning again: one that came to be behind the sweep is met as well.
    await database.query(`delete from ratchet.dead_letter`);
    expect((await store.retain(AGES)).payloadsDeleted).toBe(1);
    await database.query('truncate ratchet.job, ratchet.job_payload');
  });
});

describe('lookups by id', () => {
  it('read only the partitions that the id allows', async () => {
    const id = await finishOne();
    const plan = await database.query<{ 'QUERY PLAN': string }>(
      `explain select * from ratchet.jobs where id = '${id}' and (ended_at is null or ended_at >= now() + interval '12 days')`,
    );
    const today = new Date().toISOString().slice(0, 10).replaceAll('-', '');
    const text = plan.map((line) => line['QUERY PLAN']).join('\n');
    expect(text).toMatch(/job_history_\d/);
    expect(text).not.toContain(`job_history_${today}`);
  });
});

describe('travel()', () => {
  it('throws in production', () => {
    const before = process.env['NODE_ENV'];
    process.env['NODE_ENV'] = 'production';
    try {
      expect(() => store.travel(1)).toThrow(expect.objectContaining({ code: 'TRAVEL_REFUSED' }));
    } finally {
      process.env['NODE_ENV'] = before;
    }
  });
});

import { afterAll, afterEach, beforeAll, describe, expect, it, jest } from '@jest/globals';
import { Injectable, Logger } from '@nestjs/common';
import {
  defineJob,
  Job,
  JobScheduler,
  migrationSql,
  RatchetModule,
  RatchetRuntime,
  RatchetStatistics,
  type SeriesOptions,
} from '../../../lib/index.js';
import { EngineEvents } from '../../../lib/events/engine-events.js';
import { MIGRATIONS } from '../../../lib/stores/postgres/migrations/index.js';
import { migrationTableSql, stepSql } from '../../../lib/stores/postgres/migrations/migration-sql.js';
import { type PostgresJobStore } from '../../../lib/stores/postgres/postgres-job-store.js';
import { PostgresStatisticsStore } from '../../../lib/stores/postgres/statistics/postgres-statistics-store.js';
import { NodeCounters } from '../../../lib/worker/basics/node-counters.js';
import { Apps, ended } from '../../support/module/app.js';
import { admin, createTestDatabase, type TestDatabase } from '../../support/database.js';
import { FakeClock } from '../../support/fake-clock.js';
import { createStore, newJob } from '../../support/store.js';
import { until } from '../../support/until.js';

const Dropped = defineJob('dropped', { history: 'drop' });
const Broken = defineJob('broken', { lane: 'other', maxRetries: 2, backoff: { type: 'none' } });

@Injectable()
class Handlers {
  @Job(Dropped)
  dropped(): void {}

  @Job(Broken)
  broken(): void {
    throw new Error('broken');
  }
}

describe('time series, with a role that was granted its rights before the tally table existed', () => {
  const apps = new Apps();
  let database: TestDatabase;
  let url: string;
  let store: PostgresJobStore;
  let tallies: PostgresStatisticsStore;
  let statistics: RatchetStatistics;
  let role: string;

  beforeAll(async () => {
    database = await createTestDatabase();
    role = `"Role-${database.name}"`;
    await database.query(`
      create schema ratchet; ${migrationTableSql('ratchet')};
      ${MIGRATIONS.slice(0, 8)
        .map((step) => stepSql('ratchet', step))
        .join('\n')}
      create role ${role} login password 'test';
      grant usage on schema ratchet to ${role};
      grant usage on all sequences in schema ratchet to ${role};
      grant select, insert, update, delete on all tables in schema ratchet to ${role}`);
    await database.query(migrationSql('ratchet', 8));
    url = Object.assign(new URL(database.url), { username: role.slice(1, -1), password: 'test' }).href;
    store = createStore(url);
    tallies = new PostgresStatisticsStore(store.session);
    statistics = new RatchetStatistics(tallies, new FakeClock());
  });

  afterEach(async () => {
    jest.restoreAllMocks();
    await apps.closeAll();
    store.travel(0);
    await database.query(`truncate ratchet.tally, ratchet.job; grant insert on ratchet.tally to ${role}`);
  });

  afterAll(async () => {
    await store.close();
    await database.drop();
    await admin((client) => client.query(`drop role ${role}`));
  });

  async function totals(options?: SeriesOptions): Promise<number[]> {
    const { points } = await statistics.series(options);
    return (['succeeded', 'retried', 'failed'] as const).map((key) =>
      points.reduce((sum, point) => sum + point[key], 0),
    );
  }

  function node() {
    const clock = new FakeClock();
    const tally = new NodeCounters(tallies, clock, new EngineEvents());
    const run = (waitedMs = 0, tookMs = 0): void => {
      tally.started('default', waitedMs);
      tally.settled('default', 'succeeded', tookMs);
    };
    return { clock, tally, run };
  }

  /** Minutes from the start of a step of every length. */
  const travel = (minutes: number): void => store.travel(Date.UTC(2100, 0, 1, 0, minutes, 1) - Date.now());

  it('the role has the same four rights on every table', async () => {
    expect(
      await database.query(
        `select distinct array(select privilege_type from aclexplode(relacl) where grantee = $1::regrole order by 1) as rights
           from pg_class where relnamespace = 'ratchet'::regnamespace and relkind in ('r', 'p') and not relispartition`,
        [role],
      ),
    ).toEqual([{ rights: ['DELETE', 'INSERT', 'SELECT', 'UPDATE'] }]);
  });

  it('include all jobs that a node ran before its drain, even jobs without history', async () => {
    const app = await apps.boot({
      imports: [RatchetModule.forRoot({ connection: url, migrations: 'check' })],
      providers: [Handlers],
    });
    const settled = app.get(EngineEvents).next('settled');
    await app.get(JobScheduler).enqueue(Dropped, undefined);
    await settled;
    await ended(app, (await app.get(JobScheduler).enqueue(Broken, undefined)).id);
    await app.get(RatchetRuntime).drain();
    await until(async () => (await totals())[2] === 1);
    for (const window of ['5m', '15m', '17m', '3h', '24h'] as const) {
      expect(await totals({ window })).toEqual([1, 2, 1]);
      const { stepMs, points } = await statistics.series({ window });
      expect(points.length).toBeLessThanOrEqual(120);
      expect(points.map(({ at }) => +at - +points[0]!.at)).toEqual(points.map((_, n) => n * stepMs));
    }
    expect(await totals({ lane: 'other' })).toEqual([0, 2, 1]);
  });

  it('add up the counters of all nodes', async () => {
    travel(0);
    const [one, two] = [node(), node()];
    one.run(10, 1);
    one.run(70, 2);
    two.run(10, 6);
    await Promise.all([one.tally.flush(), two.tally.flush()]);
    expect((await statistics.series()).points.at(-1)).toMatchObject({
      succeeded: 3,
      waitMs: 30,
      maxWaitMs: 70,
      durationMs: 3,
    });
  });

  it('reuse the row of an old interval, and delete the rows of inactive lanes', async () => {
    const { tally, run, clock } = node();
    for (const minutes of [0, 200]) {
      travel(minutes);
      run();
      await tally.flush();
    }
    expect(await totals({ window: '1h' })).toEqual([1, 0, 0]);
    expect(await totals({ window: '24h' })).toEqual([2, 0, 0]);
    travel(3_000);
    clock.advance(3_600_000);
    tally.started('new', 0);
    await tally.flush();
    expect(await database.query(`select from ratchet.tally where lane = 'default'`)).toEqual([]);
  });

  it('sample the backlog while jobs run and once afterwards, and then stop sampling', async () => {
    const { tally, run, clock } = node();
    expect(clock.pending).toBe(0);
    const backlogs = async (lane?: string) =>
      (await statistics.series({ lane })).points.slice(-4).map(({ backlog }) => backlog);
    travel(0);
    await store.insert([newJob(), newJob()]);
    run();
    clock.advance(5_000);
    await until(() => clock.pending === 1);
    travel(3);
    await store.insert([newJob({ lane: 'late' })]);
    clock.advance(5_000);
    await until(async () => (await backlogs()).at(-1) !== undefined);
    expect(await backlogs()).toEqual([2, 2, undefined, 3]);
    expect(await backlogs('late')).toEqual([0, 0, undefined, 1]);
    await tally.flush();
    expect(clock.pending).toBe(0);
  });

  it('ask one of the nodes that write at the same time for a sample, and ask again if none was saved', async () => {
    const sample = jest.spyOn(tallies, 'sample').mockResolvedValue(false);
    const nodes = [node(), node(), node()];
    for (const minutes of [0, 1]) {
      travel(minutes);
      for (const { run } of nodes) run();
      await Promise.all(nodes.map(({ tally }) => tally.flush()));
      expect(sample).toHaveBeenCalledTimes(minutes + 1);
    }
  });

  it('store the result of a backlog() call as a sample', async () => {
    await store.insert([newJob()]);
    await statistics.backlog();
    expect((await statistics.series()).points.at(-1)?.backlog).toBe(1);
  });

  it.each(['lock table ratchet.tally', 'delete from ratchet.tally'])(
    'do not hang, and warn, while a transaction is open after "%s"',
    async (trouble) => {
      const warn = jest.spyOn(Logger.prototype, 'warn').mockImplementation(() => {});
      const { tally, run } = node();
      travel(0);
      await tallies.sample();
      const client = await database.connect();
      await client.query(`begin; ${trouble}`);
      run();
      await Promise.all([tallies.backlog(), tally.flush()]).finally(() => client.query('rollback'));
      expect(warn.mock.calls).toEqual([[expect.stringContaining(`locks Ratchet's "tally"`)]]);
    },
  );

  it('warn once when the role cannot write, and can still be read', async () => {
    const warn = jest.spyOn(Logger.prototype, 'warn').mockImplementation(() => {});
    await database.query(`revoke insert on ratchet.tally from ${role}`);
    const { tally, run } = node();
    for (let n = 0; n < 2; n += 1) {
      run();
      await tally.flush();
    }
    expect(warn.mock.calls).toEqual([[expect.stringMatching(/same privileges.*permission denied/)]]);
    expect(await statistics.backlog()).toEqual([]);
  });
});

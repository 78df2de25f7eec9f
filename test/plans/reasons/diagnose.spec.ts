import { beforeEach, describe, expect, it } from '@jest/globals';
import {
  type CoordinatorHealth,
  fromPg,
  Job,
  NoCoordinator,
  RatchetModule,
  RatchetMonitor,
  RecurringScheduler,
  defineJob,
} from 'nestjs-ratchet';
import pg from 'pg';
import { DataSource } from 'typeorm';
import { MIGRATIONS, SCHEMA_VERSION } from '../../../lib/stores/postgres/migrations/index.js';
import { migrationTableSql, stepSql } from '../../../lib/stores/postgres/migrations/migration-sql.js';
import { Apps, typeOrm } from '../../support/module/app.js';
import { admin } from '../../support/database.js';
import { createFakePooler } from '../../support/fake-pooler.js';
import { until } from '../../support/until.js';
import { vacuumDeadRows } from '../../support/vacuum.js';
import { HastyClock, saying, Scene } from '../../postgres/reasons/scene.js';

class Jobs {
  @Job('book', { transactional: true })
  book(): void {}
}

const coordinatorSaying = (health: object) => ({
  useValue: Object.assign(new NoCoordinator(), { health: () => health as CoordinatorHealth }),
});

describe('diagnose', () => {
  const scene = new Scene();
  const work = (): void => {};
  const OFTEN = { heartbeat: { grace: '3s' } } as const;
  const codes = async (): Promise<string[]> => (await scene.findings()).map(({ code }) => code);
  const withSetting = (setting: string): string =>
    `${scene.apps.database.url}?options=${encodeURIComponent(`-c ${setting}`)}`;
  beforeEach(() => scene.observe());

  it('finds a schema that is missing, behind or ahead', async () => {
    await scene.sql(`insert into ratchet.migration values (99, 'future', 99)`);
    expect(await codes()).toEqual(['schema_ahead']);
    await scene.observe({ schema: 'other' });
    expect(await scene.findings()).toMatchObject([
      { code: 'schema_missing', fix: expect.stringContaining(`migrate --schema=other`) },
    ]);
    await scene.sql(
      `create schema other; ${migrationTableSql('other')}; ${stepSql('other', MIGRATIONS[0]!)}`,
    );
    expect(await scene.findings()).toMatchObject([
      { code: 'schema_behind', data: { found: 1, needed: SCHEMA_VERSION } },
    ]);
  });

  it('reports a check that could not run, and still runs the other checks', async () => {
    await (await scene.apps.database.connect()).query('begin; lock table ratchet.dead_letter');
    await scene.sql('alter table ratchet.job set (autovacuum_enabled = off)');
    expect(await scene.findings()).toMatchObject([
      { code: 'autovacuum_off' },
      { code: 'check_failed', data: { check: 'jobs' } },
    ]);
  });

  it('works with a read-only database role', async () => {
    await scene.observe({
      connection: withSetting('role=pg_read_all_data -c default_transaction_read_only=on'),
    });
    expect(await codes()).toEqual(['database_read_only', 'no_node']);
  });

  it('finds a database that is running out of connections', async () => {
    await scene.sql(`alter database ${scene.apps.database.name} connection limit 2`);
    await scene.found('connections_low', { data: { of: 'database', max: 2 } });
  });

  it('finds a pooler between a node and the database, and an unreachable database', async () => {
    const pooler = await createFakePooler(scene.apps.database.url, { ownPid: true });
    const { app } = await scene.worker({ work }, { ...OFTEN, connection: pooler.url });
    try {
      await scene.found('pooler', { severity: 'info', data: { node: 'w1' } });
      await scene.observe({ connection: pooler.url });
    } finally {
      await app.close();
      await pooler.close();
    }
    expect(await codes()).toEqual(['database_unreachable']);
  });

  it('finds a node that gets no wakeups', async () => {
    const { app } = await scene.worker({ work }, OFTEN);
    await until(() => app.get(RatchetMonitor).snapshot().coordinator.state === 'connected');
    await until(
      async () => (await scene.sql('select from ratchet.node where vitals is not null')).length > 0,
    );
    await scene.findings();
    const allow = (yes: boolean): Promise<unknown> =>
      admin((client) => client.query(`alter database ${scene.apps.database.name} allow_connections ${yes}`));
    await allow(false);
    await scene.apps.database.terminateBackends('ratchet/w1');
    await scene.found('coordinator_down', { data: { node: 'w1' } }).finally(() => allow(true));
  });

  it('does not blame the pooler when the broker is unreachable', async () => {
    const pooler = await createFakePooler(scene.apps.database.url, { ownPid: true });
    const coordinator = coordinatorSaying({ state: 'down', broker: 'Redis at cache:6379' });
    const { app } = await scene.worker({ work }, { connection: pooler.url, coordinator });
    try {
      await scene.found('coordinator_down', { fix: expect.stringContaining('Redis at cache:6379') });
      await scene.found('pooler', { severity: 'info' });
    } finally {
      await app.close();
      await pooler.close();
    }
  });

  it('reports a coordinator that is down when its health detail is an Error with invalid characters', async () => {
    const coordinator = coordinatorSaying({ state: 'down', detail: new Error('gone \0\ud800😀') });
    await scene.worker({ work }, { coordinator });
    await scene.found('coordinator_down', saying(/gone/));
  });

  it('finds a node without shutdown hooks, until the hooks are enabled', async () => {
    const { app } = await scene.worker({ work }, { ...OFTEN, shutdownSignals: false });
    await scene.found('shutdown_unsafe', { data: { node: 'w1' } });
    app.enableShutdownHooks();
    await until(async () => (await codes()).length === 0);
  });

  it('finds clock skew on a node and in the calling process', async () => {
    const clock = Object.assign(new HastyClock(), { skewMs: -600_000 });
    await scene.worker({ work }, { clock: { useValue: clock } });
    await scene.found('clock_skew', saying(/^Node "w1" .* 10 minutes behind/));
    await scene.observe({ clock: { useValue: Object.assign(new HastyClock(), { skewMs: 7_300_000 }) } });
    await scene.found('clock_skew', saying(/^This process .* 2 hours ahead/));
  });

  it("finds an app's pool that is too small for its handlers, or exhausted", async () => {
    const apps = new Apps();
    const clock = new HastyClock();
    const options = {
      dataSource: 'default',
      concurrency: 40,
      clock: { useValue: clock },
      heartbeat: { grace: '1h' },
    } as const;
    const app = await apps.boot({
      imports: [typeOrm(scene.apps.database), RatchetModule.forRoot(options)],
      providers: [Jobs],
    });
    try {
      await scene.found('pool_too_small', { severity: 'info', data: { size: 10, atOnce: 8, slots: 40 } });
      const all = Array.from({ length: 12 }, () => app.get(DataSource).transaction(scene.hang));
      await scene.hanging(10);
      clock.leapMs = 3_000;
      await scene.found('pool_too_small', { severity: 'warning', data: { size: 10 } });
      scene.release();
      await Promise.all(all);
    } finally {
      scene.release();
      await apps.closeAll();
    }
  });

  it('finds handlers that wait for the pool of handlerTransactions', async () => {
    const pool = new pg.Pool({ connectionString: scene.apps.database.url, max: 3 }).on('error', work);
    const held = await Promise.all([pool.connect(), pool.connect(), pool.connect()]);
    const { app } = await scene.worker({}, { handlerTransactions: fromPg(pool) }, { providers: [Jobs] });
    try {
      await scene.explained(
        await scene.enqueue('book'),
        'running',
        saying(/waiting .* to get a database connection/),
      );
      await scene.found('pool_too_small', { severity: 'warning', data: { size: 3, waiting: 1 } });
    } finally {
      for (const client of held) client.release();
      await app.close();
      await pool.end();
    }
  });

  it("finds that Ratchet's own pool is exhausted", async () => {
    const { scheduler, clock } = await scene.worker({ work }, { pool: { client: 1 } });
    const client = await scene.apps.database.connect();
    await client.query('begin; lock table ratchet.job_payload');
    const calls = Promise.allSettled([scheduler.find(), scheduler.find()]);
    await scene.apps.database.somebodyWaits();
    clock.leapMs = 3_000;
    await scene.found('pool_too_small', { data: { size: 1 } }).finally(() => client.query('rollback'));
    await calls;
  });

  it('finds a node whose claims the database rejects', async () => {
    await scene.sql('alter table ratchet.job add check (status <> 1)');
    const id = await scene.enqueue('work');
    await scene.worker({ work }, OFTEN);
    await scene.found('node_failing', { severity: 'critical' });
    await scene.explained(id, 'node_stalled', saying(/requests that claim jobs .* keep failing/));
  });

  it('finds a node whose app does not finish booting', async () => {
    const clock = new HastyClock();
    const providers = [{ provide: 'slow', useValue: { onApplicationBootstrap: scene.hang } }];
    const booting = scene.worker({ work }, { clock: { useValue: clock } }, { providers });
    await scene.hanging(1);
    clock.leapMs = 10_000;
    await scene.found('node_stalled', saying(/booting/));
    scene.release();
    await booting;
  });

  it('finds a lane that only a fallback bucket serves', async () => {
    await scene.enqueue('hang', { lane: 'nobody' });
    await scene.worker({ hang: scene.hang }, { fallbackAfter: '1s' });
    await scene.found('lane_fallback', { data: { lane: 'nobody', node: 'w1' } });
  });

  it('finds a long transaction that blocks vacuum, and the dead rows that pile up', async () => {
    const client = await scene.apps.database.connect();
    await client.query('begin isolation level repeatable read');
    const query = `select pg_backend_pid() as pid,\n 'postgres://a:hunter2@db'`;
    const { pid } = (await client.query(query)).rows[0];
    expect(await codes()).toEqual(['no_node']);
    scene.store.travel(600_000);
    const finding = await scene.found('long_transaction', {
      ...saying(/10 minutes.*last query was: select pg_backend_pid/),
      fix: expect.stringContaining(`pg_terminate_backend(${String(pid)})`),
      data: { pid, state: 'idle in transaction', ageMs: expect.any(Number), query: expect.any(String) },
    });
    expect(JSON.stringify(finding)).not.toContain('hunter2');

    await scene.sql(`
      insert into ratchet.job (id, name, version, lane, priority, status, scheduled_at, created_at)
      select gen_random_uuid(), 'work', 1, 'default', 2, 2, now(), now() from generate_series(1, 50000);
      delete from ratchet.job; select pg_stat_force_next_flush()`);
    await scene.found('autovacuum_lagging', { data: { liveRows: 0 } });
    await client.query('rollback');
    scene.store.travel(0);
    await vacuumDeadRows(scene.apps.database, 'ratchet.job');
    expect(await codes()).toEqual(['no_node']);
  }, 120_000);

  it('reports the old transaction of another role, but not a newer transaction', async () => {
    const [old, young] = [await scene.apps.database.connect(), await scene.apps.database.connect()];
    await old.query('begin');
    const { pid } = (await old.query('select pg_backend_pid() as pid, pg_current_xact_id()')).rows[0];
    await scene.sql(
      'do $$ begin for n in 1..50000 loop perform pg_current_xact_id(); commit; end loop; end $$',
    );
    await young.query('begin isolation level repeatable read; select');
    await scene.observe({ connection: withSetting('role=pg_read_all_data') });
    expect((await scene.findings()).filter(({ code }) => code === 'long_transaction')).toMatchObject([
      { data: { pid }, ...saying(/pg_read_all_stats/) },
    ]);
  });

  it.each(['begin; lock table ratchet.departure', 'drop table ratchet.departure'])(
    'does not keep a node from deregistering at shutdown after "%s"',
    async (trouble) => {
      const { app } = await scene.worker({ work });
      await (await scene.apps.database.connect()).query(trouble);
      await app.close();
      await until(async () => (await scene.sql('select from ratchet.node')).length === 0);
    },
  );

  it('finds a schedule that cannot be read, and partitions that run out', async () => {
    const { app } = await scene.apps.boot({}, { worker: false });
    await app
      .get(RecurringScheduler)
      .create({ job: defineJob('work'), id: 'nightly', expression: '0 3 * * *' });
    await scene.sql(`update ratchet.schedule set time_zone = 'Mars/Olympus', next_at = now()`);
    await scene.worker({ work });
    await scene.found('schedule_broken', { data: { schedule: 'nightly' }, ...saying(/Mars/) });
    scene.store.travel(13 * 86_400_000);
    await scene.found('partitions_missing');
  });

  it('reports how many findings it omitted, and after which lane it stopped scanning', async () => {
    await scene.worker({ work });
    await scene.sql(`
      insert into ratchet.job (id, name, version, lane, priority, scheduled_at, created_at)
      select gen_random_uuid(), 'work', 1, 'l' || n, 2, now(), now() from generate_series(101, 601) n`);
    expect((await scene.findings()).slice(9)).toMatchObject([
      { code: 'lane_unserved', data: { more: 490 } },
      { code: 'check_failed', data: { cutAfterLane: 'l600' } },
    ]);
  });
});

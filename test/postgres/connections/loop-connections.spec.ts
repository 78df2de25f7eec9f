// @heartbeat-thread: Some of these tests count or cut the server's connections.
import { afterAll, describe, expect, it } from '@jest/globals';
import { type JobScheduler, type RatchetModuleOptions } from 'nestjs-ratchet';
import { clientConfigOf } from '../../../lib/stores/postgres/connections/connection-config.js';
import { EngineConnections } from '../../../lib/stores/postgres/connections/engine-connections.js';
import { PostgresApps } from '../../support/postgres-apps.js';
import { testLogger } from '../../support/test-logger.js';
import { createTcpProxy } from '../../support/tcp-proxy.js';
import { until } from '../../support/until.js';

/** Claimer, service, heartbeat and LISTEN. The pool for the application's calls is apart. */
const QUIET = 4;

const apps = new PostgresApps();
const ends: (() => Promise<void>)[] = [];
afterAll(() => Promise.all(ends.map((end) => end())));

async function held(): Promise<number> {
  const rows = await apps.database.query(
    `select from pg_stat_activity where datname = current_database() and application_name like 'ratchet/counted%'`,
  );
  return rows.length;
}

async function quietNode(
  options: Pick<RatchetModuleOptions, 'connection' | 'pool'> = {},
): Promise<JobScheduler> {
  const { scheduler } = await apps.boot(
    { work: () => 1 },
    { nodeId: 'counted', lanes: { default: { buckets: 2, bufferSize: 10 } }, ...options },
  );
  await (await scheduler.enqueueNamed('work', {})).result();
  await until(async () => (await held()) >= QUIET);
  return scheduler;
}

/** Works off a backlog. Returns the most connections that the node held meanwhile. */
async function burst(scheduler: JobScheduler): Promise<number> {
  await Promise.all(Array.from({ length: 500 }, () => scheduler.enqueueNamed('work', {})));
  let most = 0;
  await until(async () => {
    most = Math.max(most, await held());
    return (await apps.database.query('select from ratchet.job limit 1')).length === 0;
  });
  return most;
}

describe('a node', () => {
  it('holds four connections while idle, five under load, and four again afterwards', async () => {
    const scheduler = await quietNode();
    await until(async () => (await held()) === QUIET);
    for (let n = 0; n < 5; n++) await (await scheduler.enqueueNamed('work', {})).result();
    expect(await held()).toBe(QUIET);
    await until(async () => (await burst(scheduler)) > QUIET);
    expect(await burst(scheduler)).toBe(QUIET + 1);
    await until(async () => (await held()) === QUIET);
    expect(await (await scheduler.enqueueNamed('work', {})).result()).toBe(1);
  }, 60_000);

  it('opens as many extra connections under load as pool.exchange allows', async () => {
    const scheduler = await quietNode({ pool: { exchange: 2 } });
    await until(async () => (await burst(scheduler)) > QUIET + 1);
    expect(await burst(scheduler)).toBe(QUIET + 2);
  }, 60_000);

  it('logs one warning and still runs each job once when an extra connection is refused', async () => {
    const proxy = await createTcpProxy(apps.database.url);
    ends.push(() => proxy.close());
    const scheduler = await quietNode({ connection: proxy.url, pool: { client: 1 } });
    await until(async () => (await held()) === QUIET);
    const before = apps.lines(/./).length;
    proxy.refuse(true);
    await until(
      async () => (await burst(scheduler)) === QUIET && apps.lines(/extra database connection/).length > 0,
    );
    expect(await burst(scheduler)).toBe(QUIET);
    expect(apps.lines(/./).slice(before)).toEqual([
      expect.stringMatching(/Could not open an extra database connection for job outcomes/),
    ]);
    expect(await apps.database.query('select distinct status, executions::int from ratchet.jobs')).toEqual([
      { status: 'succeeded', executions: 1 },
    ]);
  }, 60_000);

  it('creates no multixacts under load', async () => {
    const scheduler = await quietNode();
    await until(async () => (await burst(scheduler)) > QUIET);
    const next = async (): Promise<number> =>
      (await apps.database.query<{ age: number }>(`select mxid_age('1') as age`))[0]!.age;
    const madeBy = async (work: () => Promise<unknown>): Promise<number> => {
      const before = await next();
      await work();
      return (await next()) - before;
    };
    // The counter is the whole server's, where other tests make some: one burst without any is the proof.
    await until(async () => (await madeBy(() => burst(scheduler))) === 0);

    // The control: a second sharer of the rows.
    const sharer = await apps.database.connect();
    await sharer.query('begin; select from ratchet.bucket for share');
    const made = await madeBy(() => burst(scheduler));
    await sharer.query('rollback');
    expect(made).toBeGreaterThan(5);
  }, 60_000);
});

describe('recording outcomes', () => {
  const pid = () => [{ statement: { text: 'select pg_backend_pid()' }, parameters: [] }];

  it('does not block claims when it hangs on the connection that it shares with them', async () => {
    const engine = new EngineConnections(clientConfigOf(apps.database.url), 1, 'slow', testLogger());
    ends.push(() => engine.close());
    const { loops } = engine;
    const claimer = await loops.claim(pid);
    expect(await loops.record(pid)).toEqual(claimer);
    const holder = await apps.database.connect();
    await holder.query('begin; select pg_advisory_xact_lock(12)');
    const hanging = loops.record(() => [
      { statement: { text: 'select pg_advisory_xact_lock(12)' }, parameters: [] },
    ]);
    const other = await loops.claim(pid);
    expect(other).not.toEqual(claimer);
    await holder.query('commit');
    await hanging;
    expect(await loops.claim(pid)).toEqual(other);
  });

  it('uses the connection for claims while an extra connection hangs at connect', async () => {
    const config = clientConfigOf(apps.database.url);
    const silent = await createTcpProxy(apps.database.url);
    silent.freeze();
    let connects = 0;
    const engine = new EngineConnections(
      () => ((connects += 1) === 1 ? config : clientConfigOf(silent.url))(),
      3,
      'counted',
      testLogger(),
    );
    ends.push(() => engine.close().then(() => silent.close()));
    for (let round = 0; round < 100; round++) {
      const [claimer, recorder] = await Promise.all([engine.loops.claim(pid), engine.loops.record(pid)]);
      expect(recorder).toEqual(claimer);
    }
    expect(connects).toBe(2);
    expect(apps.lines(/./)).toEqual([]);
  });
});

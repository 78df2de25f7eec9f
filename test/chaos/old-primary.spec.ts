/** After a switchover the old primary stays open, and the connections of a node stay with it until the node leaves them. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { afterEach, beforeEach, describe, expect, it } from '@jest/globals';
import { Test, type TestingModule } from '@nestjs/testing';
import {
  fromPg,
  Job,
  JobContext,
  JobScheduler,
  RatchetModule,
  type RatchetModuleOptions,
  RatchetMonitor,
} from 'nestjs-ratchet';
import pg from 'pg';
import { DataSource } from 'typeorm';
import { until } from '../support/until.js';
import { FailoverRig } from './failover-rig.js';

const POOL_SIZE = 6;

const ambient = new AsyncLocalStorage<pg.Client>();

class Jobs {
  @Job('report', { maxRetries: 0 })
  async report(_: unknown, ctx: JobContext): Promise<unknown> {
    const replica = new pg.Client(rig.newPrimaryUrl);
    await replica.connect();
    try {
      await replica.query('begin');
      return await ambient.run(replica, () =>
        ctx.step('read', async () => (await replica.query('select')).rowCount),
      );
    } finally {
      await replica.end();
    }
  }

  @Job('handler', { transactional: true, maxRetries: 0 })
  handler(): string {
    return 'done';
  }

  @Job('step', { maxRetries: 0 })
  step(_: unknown, ctx: JobContext): Promise<string> {
    return ctx.step('one', () => 'done', { transactional: true });
  }
}

let rig: FailoverRig;
const closers: (() => Promise<unknown>)[] = [];

beforeEach(async () => {
  rig = await FailoverRig.start();
}, 120_000);
afterEach(async () => {
  for (const close of closers.splice(0).reverse()) await close();
  await rig.close();
}, 120_000);

async function boot(options: RatchetModuleOptions): Promise<TestingModule> {
  const app = await Test.createTestingModule({ imports: [RatchetModule.forRoot(options)], providers: [Jobs] })
    .setLogger({ log: () => undefined, warn: () => undefined, error: () => undefined })
    .compile();
  closers.push(() => app.close());
  return app.init();
}

const fill = (query: (text: string) => Promise<unknown>): Promise<unknown> =>
  Promise.all(Array.from({ length: POOL_SIZE }, () => query('select pg_sleep(0.1)')));

/** Pools that are full, and that never close an idle connection. */
const POOLS: Record<string, () => Promise<RatchetModuleOptions>> = {
  async dataSource() {
    const extra = { idleTimeoutMillis: 0 };
    const dataSource = await new DataSource({
      type: 'postgres',
      url: rig.url,
      poolSize: POOL_SIZE,
      extra,
    }).initialize();
    closers.push(() => dataSource.destroy());
    await fill((text) => dataSource.query(text));
    return { dataSource };
  },
  async connection() {
    const pool = new pg.Pool({ connectionString: rig.url, max: POOL_SIZE, idleTimeoutMillis: 0 });
    closers.push(() => pool.end());
    await fill((text) => pool.query(text));
    return { connection: rig.url, handlerTransactions: fromPg(pool) };
  },
};

const producerOnNewPrimary = async (): Promise<JobScheduler> =>
  (await boot({ connection: rig.newPrimaryUrl, worker: false })).get(JobScheduler);

async function listensOnNewPrimary(limitMs: number): Promise<void> {
  const listening = `select from pg_stat_activity where pid <> pg_backend_pid() and query ~ 'listen "ratchet:|pg_listening_channels'`;
  await until(async () => (await rig.query(listening)).length > 0, limitMs);
}

describe.each(Object.entries(POOLS))('with %s, and an old primary that stays open read-only', (_, open) => {
  it('transactional handlers and steps succeed in their first execution', async () => {
    await boot({ ...(await open()), poll: { min: 500, max: 500 } });
    await rig.caughtUp();
    await rig.failOver({ oldPrimary: 'read-only' });
    const producer = await producerOnNewPrimary();
    for (const name of ['handler', 'step']) {
      const job = await producer.enqueueNamed(name);
      expect(await job.result({ timeout: '20s' })).toBe('done');
      expect(await producer.get(job.id)).toMatchObject({ executions: 1, failures: 0 });
    }
    // Sooner than its regular check would.
    await listensOnNewPrimary(3_000);
  }, 120_000);

  it.each(['get', 'enqueue'])(
    'the first call of %s reaches the new primary',
    async (call) => {
      const scheduler = (await boot({ ...(await open()), worker: false })).get(JobScheduler);
      await Promise.all(Array.from({ length: POOL_SIZE }, () => scheduler.count({})));
      await rig.caughtUp();
      await rig.failOver({ oldPrimary: 'read-only' });
      const producer = await producerOnNewPrimary();
      const [writer, reader] = call === 'get' ? [producer, scheduler] : [scheduler, producer];
      const { id } = await writer.enqueueNamed('handler');
      expect(await reader.get(id)).toMatchObject({ status: 'pending' });
    },
    120_000,
  );
});

it('a step succeeds inside a transaction that the app has opened on a replica', async () => {
  const app = await boot({
    ...(await POOLS['connection']!()),
    transaction: () => ambient.getStore() as never,
  });
  await rig.caughtUp();
  const job = await app.get(JobScheduler).enqueueNamed('report');
  expect(await job.result({ timeout: '20s' })).toBe(1);
}, 120_000);

it('LISTEN leaves an old primary that can still write, once the other connections have moved', async () => {
  const app = await boot({ ...(await POOLS['connection']!()), poll: { min: 500, max: 500 } });
  await until(() => app.get(RatchetMonitor).snapshot().coordinator.state === 'connected');
  await rig.caughtUp();
  await rig.failOver({ oldPrimary: 'writable' });
  const old = new pg.Client(rig.oldPrimaryUrl);
  await old.connect();
  await old.query(`select pg_terminate_backend(pid) from pg_stat_activity
    where application_name like 'ratchet/%' and query !~ 'listen "ratchet:|pg_listening_channels'`);
  await old.end();
  await listensOnNewPrimary(10_000);
}, 120_000);

import { afterEach, beforeEach, describe, expect, it } from '@jest/globals';
import { setTimeout } from 'node:timers/promises';
import { Injectable, type Type } from '@nestjs/common';
import { type TestingModule } from '@nestjs/testing';
import {
  defineJob,
  defineLimit,
  defineSignal,
  Job,
  type JobContext,
  JobScheduler,
  RatchetModule,
  RatchetMonitor,
  type TransactionalJobContext,
} from 'nestjs-ratchet';
import pg from 'pg';
import { EngineEvents } from '../../lib/events/engine-events.js';
import { openDatabase } from '../../sample/database.js';
import { readOptions } from '../../sample/sample-options.js';
import { allEnded, byKey, Witness, type Work, work } from '../behaviour/limits/support.js';
import { Apps, ended, typeOrm } from '../support/module/app.js';
import { createTestDatabase, type TestDatabase } from '../support/database.js';
import { pollOption } from '../support/poll.js';
import { createStore, newJob, registerTestNode, turn } from '../support/store.js';
import { createTcpProxy, type TcpProxy } from '../support/tcp-proxy.js';
import { hasLeft } from '../behaviour/steps/support.js';
import { startPgBouncer } from './pgbouncer.js';

const DAY_MS = 86_400_000;
const Mail = defineJob('mail');
const Book = defineJob('book');
const Hang = defineJob('hang', { timeout: 500, maxRetries: 0 });

@Injectable()
class Mails {
  @Job(Mail)
  send(): void {}
}

@Injectable()
class Books {
  @Job(Book, { transactional: true })
  async book(_: unknown, ctx: TransactionalJobContext): Promise<string> {
    return (await ctx.enqueue(Mail)).id;
  }

  @Job(Hang, { transactional: true })
  async hang(_: unknown, ctx: TransactionalJobContext): Promise<void> {
    await ctx.manager.query('select pg_sleep(600)');
  }
}

const apps = new Apps();
const opened: { close(): Promise<void> }[] = [];
let database: TestDatabase;
/** Between PgBouncer and the server. */
let network: TcpProxy;
let warnings: string[];
let onWarning: () => void;

beforeEach(async () => {
  database = await createTestDatabase();
  network = closedAfter(await createTcpProxy(database.url));
  warnings = [];
  onWarning = () => {};
});
afterEach(async () => {
  await apps.closeAll();
  for (const each of opened.splice(0).reverse()) await each.close();
  await database.drop();
});

function closedAfter<T extends { close(): Promise<void> }>(thing: T): T {
  opened.push(thing);
  return thing;
}

async function pooler(settings: Partial<Record<string, string | number>>): Promise<string> {
  return closedAfter(await startPgBouncer(network.url, settings)).url;
}

function boot(connection: string, options: object = {}, providers: Type[] = [Mails]): Promise<TestingModule> {
  const warn = (line: unknown): void => {
    warnings.push(String(line));
    onWarning();
  };
  const imports = [RatchetModule.forRoot({ connection, ...options })];
  return apps.boot({ imports, providers }, (builder) =>
    builder.setLogger({ log: () => {}, warn, error: warn }),
  );
}

async function coordinatorOf(app: TestingModule): Promise<string> {
  const state = (): string => app.get(RatchetMonitor).snapshot().coordinator.state;
  if (['none', 'connecting'].includes(state()))
    await app.get(EngineEvents, { strict: false }).next('coordinator');
  return state();
}

async function runTwenty(from: TestingModule, on: TestingModule): Promise<void> {
  const jobs = await Promise.all(Array.from({ length: 20 }, () => from.get(JobScheduler).enqueue(Mail)));
  for (const { id } of jobs)
    expect(await ended(on, id)).toMatchObject({ status: 'succeeded', executions: 1 });
}

/** What another application finds in the pool's sessions, all of which it takes at once. PgBouncer itself sets the name. */
async function leftIn(connectionString: string, sessions: number): Promise<unknown[]> {
  const left: unknown[] = [];
  for (let n = 0; n < sessions; n += 1) {
    const client = new pg.Client({ connectionString });
    closedAfter({ close: () => client.end() });
    await client.connect();
    await client.query('begin');
    const { rows } = await client.query<{ name: string }>(
      `select name from pg_settings where source = 'session' and name !~ '^(application_name|client_encoding|transaction_)'
       union all select name from pg_prepared_statements
       union all select pg_listening_channels()
       union all select 'advisory lock' from pg_locks where locktype = 'advisory' and pid = pg_backend_pid()`,
    );
    left.push(...rows.map(({ name }) => name));
  }
  return left;
}

describe('behind PgBouncer in transaction mode', () => {
  it.each([
    { default_pool_size: 1 },
    { default_pool_size: 4, ignore_startup_parameters: 'options' },
    { default_pool_size: 2, server_round_robin: 1 },
  ])('runs jobs by polling, warns once, and leaves nothing in the sessions: %j', async (settings) => {
    const url = await pooler({ pool_mode: 'transaction', ...settings });
    const [node, web] = await Promise.all([
      boot(url, { poll: pollOption(100) }),
      boot(url, { worker: false }),
    ]);
    const coordinator = await coordinatorOf(node);
    await runTwenty(web, node);
    while ((await database.query('select from ratchet.node where heartbeat_at > started_at')).length === 0);
    await apps.closeAll();
    expect(await leftIn(url, settings.default_pool_size)).toEqual([]);
    expect(coordinator).toBe('down');
    expect(warnings).toEqual([expect.stringMatching(/pooler.*direct URL/)]);
  });

  it('limits a query by filter on the server, and leaves no setting in the session', async () => {
    const url = await pooler({ pool_mode: 'transaction', default_pool_size: 1 });
    const scheduler = (await boot(url, { worker: false })).get(JobScheduler);
    await database.query(`
      alter table ratchet.dead_letter rename to probed;
      create view ratchet.dead_letter as select * from ratchet.probed
        union all select d.* from (select) one left join ratchet.probed d on false where current_setting('statement_timeout') = '25s'`);
    expect(await scheduler.count({ status: 'failed' })).toBe(1);
    await apps.closeAll();
    expect(await leftIn(url, 1)).toEqual([]);
  });

  it('enforces limits and their order across nodes, and leaves no lock in the sessions', async () => {
    const Limited = defineJob<Work>('limited', {
      concurrency: { limit: 1, key: byKey },
      limits: [defineLimit('api', { concurrency: 2, rateLimit: { max: 10, duration: 200 } })],
    });
    const witness = new Witness();
    const run = witness.handler(() => setTimeout(5));
    @Injectable()
    class Limits {
      @Job(Limited)
      run(payload: Work, context: JobContext): Promise<void> {
        return run(payload, context);
      }
    }
    const connection = await pooler({
      pool_mode: 'transaction',
      default_pool_size: 3,
      server_round_robin: 1,
    });
    const nodes = ['a', 'b', 'c'].map((nodeId) =>
      boot(connection, { nodeId, poll: pollOption(20) }, [Limits]),
    );
    const [node] = await Promise.all(nodes);
    const keys = ['a', 'b', 'c', 'd'];
    await allEnded(
      await node!.get(JobScheduler).enqueueMany(
        Limited,
        keys.flatMap((key) => work(key, 10)),
      ),
    );
    expect(witness.most).toEqual({ '*': 2, a: 1, b: 1, c: 1, d: 1 });
    for (const key of keys) expect(witness.of(key)).toEqual(work(key, 10).map((_, no) => `${key}${no}`));
    expect(witness.mostWithin(200)).toBeLessThanOrEqual(10);
    await apps.closeAll();
    expect(await leftIn(connection, 3)).toEqual([]);
  });

  it('records steps, wakes for a signal and a batch, and leaves nothing in the sessions', async () => {
    const Order = defineJob('order');
    const Paid = defineSignal<string>('paid');
    let charges = 0;
    @Injectable()
    class Orders {
      @Job(Order)
      async run(_: unknown, ctx: JobContext): Promise<unknown[]> {
        const charge = await ctx.step('charge', () => (charges += 1));
        const by = await ctx.waitForSignal('payment', Paid.for(7));
        const { succeeded } = await ctx.all('mails', Mail, [undefined, undefined, undefined]);
        return [charge, by, succeeded];
      }
    }
    const url = await pooler({ pool_mode: 'transaction', default_pool_size: 2, server_round_robin: 1 });
    const [, web] = await Promise.all([
      boot(url, { poll: pollOption(50) }, [Mails, Orders]),
      boot(url, { worker: false }),
    ]);
    const scheduler = web.get(JobScheduler);
    const order = await scheduler.enqueue(Order);
    await hasLeft(scheduler, order);
    await scheduler.signal(Paid, 'card', { key: 7 });
    expect(await order.result()).toEqual([1, 'card', 3]);
    await apps.closeAll();
    expect(await leftIn(url, 2)).toEqual([]);
    expect(warnings).toEqual([expect.stringMatching(/pooler.*direct URL/)]);
  });

  it('rejects a second start of the sample, and leaves no lock after the first one closes', async () => {
    const url = await pooler({ pool_mode: 'transaction', default_pool_size: 2 });
    const start = () => openDatabase(readOptions([])!, url);
    const first = await start();
    await expect(start()).rejects.toThrow('already running');
    await first.close();
    await database.query(`select pg_advisory_xact_lock(hashtext('ratchet-sample'))`);
  });

  it('drops old partitions, and leaves nothing in the sessions', async () => {
    const url = await pooler({ pool_mode: 'transaction', default_pool_size: 1 });
    const store = closedAfter(createStore(url));
    await store.open();
    await store.ensurePartitions(1);
    store.travel(4 * DAY_MS);
    const report = await store.retain({ historyMs: DAY_MS, executionMs: DAY_MS, deadLetterMs: DAY_MS });
    expect(report.partitionsDropped).not.toEqual([]);
    expect(await leftIn(url, 1)).toEqual([]);
  });
});

describe('behind PgBouncer in session mode', () => {
  it('a node receives wakeups from other processes', async () => {
    const url = await pooler({ pool_mode: 'session' });
    const node = await boot(url, { poll: pollOption('1h') });
    expect(await coordinatorOf(node)).toBe('connected');
    await runTwenty(await boot(url, { worker: false }), node);
    expect(warnings).toEqual([expect.stringMatching(/pooler.*direct URL/)]);
  });
});

describe.each(['transaction', 'session'])('behind PgBouncer in either mode: %s', (pool_mode) => {
  it('applies the session settings even though PgBouncer drops the startup options', async () => {
    await database.query(`alter database ${database.name} set default_transaction_isolation = serializable`);
    const { session } = closedAfter(
      createStore(await pooler({ pool_mode, ignore_startup_parameters: 'options' })),
    );
    const text = `select current_setting('enable_seqscan') as scan, current_setting('transaction_isolation') as isolation`;
    expect(await session.service(() => ({ text }))).toEqual([{ scan: 'off', isolation: 'read committed' }]);
  });

  it('runs transactional handlers on the DataSource, and cancels the statement of one that times out', async () => {
    const url = await pooler({ pool_mode });
    const imports = [typeOrm({ ...database, url }), RatchetModule.forRoot({ dataSource: 'default' })];
    const app = await apps.boot({ imports, providers: [Mails, Books] });
    const run = async (job: typeof Book) => ended(app, (await app.get(JobScheduler).enqueue(job)).id);
    expect(await ended(app, (await run(Book))?.result as string)).toMatchObject({ status: 'succeeded' });
    expect(await run(Hang)).toMatchObject({ status: 'failed' });
    const sleepers = `select from pg_stat_activity where datname = current_database() and wait_event = 'PgSleep'`;
    while ((await database.query(sleepers)).length > 0);
  });

  it('waits at boot for a database that is still starting', async () => {
    network.refuse(true);
    onWarning = () => network.refuse(false);
    const url = await pooler({ pool_mode, client_login_timeout: 1, server_login_retry: 0.2 });
    await boot(url, { worker: false });
    expect(warnings).toEqual([expect.stringMatching(/not available yet.*08P01/)]);
  });

  it.each([
    ['password', /user name and password/],
    ['pathname', /Create the database/],
  ] as const)('fails the boot without waiting when the %s of the URL is wrong', async (part, mend) => {
    const url = new URL(await pooler({ pool_mode }));
    url[part] = 'wrong';
    await expect(boot(url.href)).rejects.toThrow(mend);
  });

  it('acknowledges an enqueue whose reply PgBouncer has lost, and stores the job once', async () => {
    const scheduler = (await boot(await pooler({ pool_mode }), { worker: false, pool: { client: 1 } })).get(
      JobScheduler,
    );
    await scheduler.enqueue(Mail);
    expect(await scheduler.count({})).toBe(1);
    network.loseNextReply();
    await scheduler.enqueue(Mail);
    expect(await scheduler.count({})).toBe(2);
  });

  it('reports an unknown result for a claim whose reply PgBouncer has lost', async () => {
    const store = closedAfter(createStore(await pooler({ pool_mode })));
    await store.open();
    await store.insert([newJob(), newJob()]);
    const request = turn(await store.openBucket(await registerTestNode(store), 'default'), { want: 1 });
    await store.exchange(request);
    network.loseNextReply();
    await expect(store.exchange(request)).rejects.toMatchObject({ kind: 'unknown', sourceCode: '08P01' });
    await store.exchange(request);
  });
});

/**
 * Takes one path through each feature on PostgreSQL, with the default options. The other specs of `npm test` use the memory store,
 * so this file shows early when a feature and the SQL no longer fit together. Edge cases belong in `test/behaviour`.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it } from '@jest/globals';
import { type INestApplication } from '@nestjs/common';
import {
  type ChunkItem,
  defineJob,
  defineLimit,
  defineSignal,
  Job,
  type JobContext,
  type JobFailedError,
  JobScheduler,
  OnJobFailure,
  RatchetBuckets,
  RatchetInstances,
  RatchetLimits,
  RatchetModule,
  RatchetMonitor,
  RatchetStatistics,
  RecurringScheduler,
  type TransactionalJobContext,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { basicAuthGuard, RatchetDashboardModule } from 'nestjs-ratchet/dashboard';
import { RatchetHealthIndicator, RatchetHealthModule } from 'nestjs-ratchet/health';
import { z } from 'zod';
import { measured, reaches } from '../behaviour/metrics/scrape.js';
import { readAll, valuesAfter } from '../behaviour/streams/support.js';
import { cli } from '../support/terminal.js';
import { deferred } from '../support/engine-node.js';
import { PostgresApps } from '../support/postgres-apps.js';
import { createTcpProxy } from '../support/tcp-proxy.js';
import { until } from '../support/until.js';
import { testKey } from '../support/encryption-key.js';

const apps = new PostgresApps();
const echo = (payload: unknown): unknown => payload;
const fail = (): never => {
  throw new UnrecoverableError('The order is unknown.');
};
const statusOf = async (scheduler: JobScheduler, id: string) => (await scheduler.get(id))?.status;

describe('on PostgreSQL, a job', () => {
  it('is validated, retried after a failure, and keeps its result and its log', async () => {
    const Double = defineJob('double', { schema: z.number(), backoff: { delay: 1 }, keepLogs: true });
    const double = (number: number, ctx: JobContext): number => {
      if (ctx.execution === 1) throw new Error('not yet');
      ctx.logger.log('doubling');
      return 2 * number;
    };
    const { scheduler } = await apps.boot({ double: [Double, double] });
    await expect(scheduler.enqueue(Double, 'two' as never)).rejects.toThrow('PAYLOAD_INVALID');
    const job = await scheduler.enqueue(Double, 21);
    expect(await job.result()).toBe(42);
    expect(await scheduler.executions(job.id)).toHaveLength(2);
    await until(async () => (await scheduler.logs(job.id)).some(({ message }) => message === 'doubling'));
  });

  it('commits with the transaction of the app, and its handler writes in a transaction', async () => {
    const data = await apps.testStore.appData();
    class Jobs {
      @Job('bill', { transactional: true })
      bill(what: string, ctx: TransactionalJobContext): Promise<void> {
        return data.write(ctx.transaction, what);
      }
    }
    const { handlerTransactions } = data;
    const { scheduler } = await apps.boot({}, { handlerTransactions }, { providers: [Jobs] });
    const [dropped, kept] = [await data.begin(), await data.begin()];
    await scheduler.enqueueNamed('bill', 'dropped', { transaction: dropped.handle });
    const { id } = await scheduler.enqueueNamed('bill', 'kept', { transaction: kept.handle });
    await dropped.rollback();
    await kept.commit();
    await scheduler.handle(id).result();
    expect([await data.committed(), await scheduler.count()]).toEqual([['kept'], 1]);
  });

  it('that fails permanently calls its failure handler, and runs again after a redrive', async () => {
    const Ship = defineJob('ship');
    const reported = deferred<string>();
    class Failures {
      @OnJobFailure(Ship)
      report(_: unknown, error: JobFailedError): void {
        reported.resolve(error.message);
      }
    }
    let ship: () => string = fail;
    const { app, scheduler } = await apps.boot({ ship: [Ship, () => ship()] }, {}, { providers: [Failures] });
    const { id } = await scheduler.enqueueNamed('ship');
    expect(await reported.promise).toContain('The order is unknown.');
    expect((await app.get(RatchetStatistics).deadLetter()).groups).toHaveLength(1);
    ship = () => 'shipped';
    await scheduler.redrive(id);
    expect(await scheduler.handle(id).result()).toBe('shipped');
  });

  it('can be found, paused, rescheduled, canceled and discarded', async () => {
    const { scheduler } = await apps.boot({ echo });
    const later = (payload: string) => scheduler.enqueueNamed('echo', payload, { delay: '1h' });
    const [kept, canceled] = [await later('kept'), await later('canceled')];
    await scheduler.pause(kept.id);
    expect((await scheduler.find({ status: 'paused' })).jobs.map(({ id }) => id)).toEqual([kept.id]);
    await scheduler.resume(kept.id);
    await scheduler.reschedule(kept.id, { delay: 0 });
    expect(await kept.result()).toBe('kept');
    await scheduler.cancel(canceled.id);
    expect(await statusOf(scheduler, canceled.id)).toBe('canceled');
    await scheduler.discard(canceled.id);
    expect(await scheduler.get(canceled.id)).toBeUndefined();
  });

  it('can be moved to another lane and priority', async () => {
    const { app, scheduler } = await apps.boot({ echo }, { lanes: { fast: {} } });
    await app.get(RatchetBuckets).pauseLane('default');
    const job = await scheduler.enqueueNamed('echo', 'moved');
    await scheduler.move({ name: 'echo' }, { lane: 'fast', priority: 'high' });
    expect(await job.result()).toBe('moved');
    expect(await scheduler.get(job.id)).toMatchObject({ lane: 'fast', priority: 'high' });
  });

  it('is not duplicated with an idempotency key, a business key or debouncing', async () => {
    const Index = defineJob<number>('index', { debounce: { key: () => 'all', period: '1h' } });
    const { scheduler } = await apps.boot({}, { worker: false });
    const once = () => scheduler.enqueueNamed('echo', 1, { idempotencyKey: 'once' });
    expect((await once()).id).toBe((await once()).id);
    const only = () => scheduler.enqueueNamed('echo', 2, { businessKey: 'only' });
    await only();
    await expect(only()).rejects.toThrow('BUSINESS_KEY_HELD');
    const { id } = await scheduler.enqueue(Index, 1);
    await scheduler.enqueue(Index, 2);
    expect(await scheduler.get(id)).toMatchObject({ payload: 2 });
    expect(await scheduler.count()).toBe(3);
  });

  it('interrupts the running job of its business key, and starts after that handler', async () => {
    const done: string[] = [];
    const answer = async (name: string, { signal }: JobContext): Promise<void> => {
      done.push(name);
      if (name === 'old')
        done.push(await new Promise((resolve) => (signal.onabort = () => resolve('aborted'))));
    };
    const { scheduler } = await apps.boot({ answer });
    const options = { businessKey: 'chat', onConflict: 'interrupt' } as const;
    await scheduler.enqueueNamed('answer', 'old', options);
    await until(() => done.length > 0);
    await expect(
      apps.database.query(`select ratchet.enqueue('answer', options => '${JSON.stringify(options)}')`),
    ).rejects.toThrow('from your app');
    await (await scheduler.enqueueNamed('answer', 'new', options)).result();
    expect(done).toEqual(['old', 'aborted', 'new']);
  });

  it('gives way to a later debounced job when it is resumed', async () => {
    const Index = defineJob<number>('index', {
      debounce: { period: 1 },
      backoff: { type: 'fixed', delay: '1h' },
    });
    const index = (revision: number): unknown => revision > 1 || Promise.reject(new Error('broken'));
    const { scheduler } = await apps.boot({ index: [Index, index] });
    const old = await scheduler.enqueue(Index, 1);
    await until(async () => (await scheduler.get(old.id))?.failures === 1);
    await scheduler.pause(old.id);
    const later = await scheduler.enqueue(Index, 2);
    await later.result();
    await scheduler.reschedule(old.id, { delay: 0 });
    await scheduler.resume(old.id);
    await expect(old.result()).rejects.toThrow(`superseded by ${later.id}`);
  });

  it('waits in a paused lane, and then runs by its priority unless it has expired', async () => {
    const Mail = defineJob<string>('mail', { lane: 'mail' });
    const ran: string[] = [];
    const { app, scheduler } = await apps.boot(
      { mail: [Mail, (name: string) => ran.push(name)] },
      { concurrency: 1 },
    );
    await app.get(RatchetBuckets).pauseLane('mail');
    const expired = await scheduler.enqueue(Mail, 'expired', { expiresIn: 1 });
    const low = await scheduler.enqueue(Mail, 'low', { priority: 'low' });
    await scheduler.enqueue(Mail, 'high', { priority: 'high' });
    await app.get(RatchetBuckets).resumeLane('mail');
    await low.result();
    await expect(expired.result()).rejects.toThrow(/expired/);
    expect(ran).toEqual(['high', 'low']);
  });

  it('runs after a buffered enqueue, and after an enqueue from SQL', async () => {
    const { scheduler } = await apps.boot({ echo });
    const buffered = await scheduler.enqueueNamed('echo', 'buffered', { durability: 'buffered' });
    const [row] = await apps.database.query<{ id: string }>(`select ratchet.enqueue('echo', '"SQL"') as id`);
    expect([await buffered.result(), await scheduler.handle(row!.id).result()]).toEqual(['buffered', 'SQL']);
  });

  it("carries its tenant to the handler, and is stored without readable values if it's encrypted", async () => {
    const dump = await apps.testStore.recordWrites!();
    const tenants = new AsyncLocalStorage<string | undefined>();
    const { scheduler } = await apps.boot(
      { greet: (name: string) => `${name} of ${tenants.getStore()}` },
      {
        context: {
          capture: () => tenants.getStore(),
          run: (tenant: string | undefined, _, next) => tenants.run(tenant, next),
        },
        encryption: { keys: { first: testKey() } },
      },
    );
    const job = await tenants.run('Acme', () => scheduler.enqueueNamed('greet', 'Anastasia'));
    expect(await job.result()).toBe('Anastasia of Acme');
    const written = await dump();
    expect([written.includes(job.id), written.includes('Anastasia')]).toEqual([true, false]);
  });

  it('shares one call of the handler with the other jobs of its chunk', async () => {
    const chunks: number[][] = [];
    class Jobs {
      @Job('track', { chunk: { size: 3, wait: '20s' } })
      track(items: ChunkItem<number>[]): void {
        chunks.push(items.map(({ payload }) => payload).sort());
      }
    }
    const { scheduler } = await apps.boot({}, {}, { providers: [Jobs] });
    await Promise.all([1, 2, 3].map(async (n) => (await scheduler.enqueueNamed('track', n)).result()));
    expect(chunks).toEqual([[1, 2, 3]]);
  });
});

describe('on PostgreSQL, a job with steps', () => {
  it('runs each step once around a sleep, a batch and a signal', async () => {
    const Label = defineJob<string>('label');
    const Delivered = defineSignal<string>('delivered');
    const ran: string[] = [];
    const fulfil = async (_: unknown, ctx: JobContext): Promise<string> => {
      await ctx.step('charge', () => ran.push('charge'));
      await ctx.sleep('pack', 10);
      await ctx.all('labels', Label, ['label']);
      return ctx.waitForSignal('delivery', Delivered.for('4711'));
    };
    const { scheduler } = await apps.boot({ fulfil, label: [Label, (name: string) => ran.push(name)] });
    const job = await scheduler.enqueueNamed('fulfil');
    await until(async () => (await scheduler.steps(job.id)).some(({ name }) => name === 'delivery'));
    await scheduler.signal(Delivered, 'Ana', { key: '4711' });
    expect([await job.result(), ran]).toEqual(['Ana', ['charge', 'label']]);
  });

  it('gets the result of a call, and continues a step that was renamed meanwhile', async () => {
    const Label = defineJob<string, string>('label', { history: 'drop' });
    const ran: string[] = [];
    const fulfil = async (_: unknown, ctx: JobContext): Promise<string> => {
      if (ctx.execution === 1) await ctx.step('pay', () => ran.push('pay'));
      else await ctx.step('charge', () => ran.push('charge'), { formerly: 'pay' });
      return ctx.call('label', Label, 'Ana', { delay: 100 });
    };
    const { scheduler } = await apps.boot({ fulfil, label: [Label, (name: string) => `For ${name}`] });
    expect([await (await scheduler.enqueueNamed('fulfil')).result(), ran]).toEqual(['For Ana', ['pay']]);
  });

  it('shows a slow step, and does not repeat it after its timeout if it has atMostOnce', async () => {
    const Publish = defineJob('publish', { atMostOnce: true });
    let starts = 0;
    const post = ({ signal }: { signal: AbortSignal }) =>
      new Promise((resolve) => (starts++, signal.addEventListener('abort', resolve)));
    const { scheduler } = await apps.boot({
      publish: [Publish, () => 'published'],
      announce: async (_, ctx) => {
        await ctx.call('publish', Publish, undefined);
        await ctx.step('post', post, { atMostOnce: true, timeout: 700 });
      },
    });
    const job = await scheduler.enqueueNamed('announce');
    await until(async () => (await scheduler.steps(job.id)).some(({ name }) => name === 'post'));
    await expect(job.result()).rejects.toThrow('does not run again because of atMostOnce');
    expect(starts).toBe(1);
  });

  it('runs again from a step in a fork', async () => {
    let calls = 0;
    const { scheduler } = await apps.boot({
      answer: async (_, ctx) => [
        await ctx.step('read', () => ++calls),
        await ctx.step('draft', () => ++calls),
      ],
    });
    const job = await scheduler.enqueueNamed('answer');
    expect(await job.result()).toEqual([1, 2]);
    expect(await (await scheduler.fork(job.id, { from: 'draft' })).result()).toEqual([1, 3]);
  });

  it('is started by a signal, and hands the later signals to its successor', async () => {
    const [Added, Cart] = [defineSignal<string>('added'), defineJob<string[], string[]>('cart')];
    const cart = async (items: string[], ctx: JobContext): Promise<string[]> =>
      items.length === 2 ? items : ctx.continue([...items, await ctx.waitForSignal('next', Added)]);
    const { scheduler } = await apps.boot({ cart: [Cart, cart] });
    const add = (item: string) =>
      scheduler.signalOrStart(Added, item, { job: Cart, payload: [], businessKey: 'cart' });
    const [first] = await Promise.all([add('tea'), add('milk')]);
    expect(await first.result()).toEqual(['tea', 'milk']);
  });

  it("streams its values to another process, without those of a step's failed attempt", async () => {
    const { scheduler } = await apps.boot({
      answer: (_, ctx) =>
        ctx.step(
          'model',
          ({ attempt }) => (ctx.emit(`try ${attempt}`), attempt > 1 || Promise.reject(new Error('cut'))),
          {
            maxRetries: 1,
            backoff: { type: 'fixed', delay: 1 },
          },
        ),
    });
    const reader = await apps.boot({}, { worker: false });
    const events = await readAll(reader.scheduler, await scheduler.enqueueNamed('answer'));
    expect(valuesAfter(events)).toEqual(['try 2']);
    expect(events.at(-1)?.data).toEqual({ type: 'end', status: 'succeeded' });
  });

  it('is undone in reverse order when it fails', async () => {
    const undone: string[] = [];
    const { scheduler } = await apps.boot({
      async fulfil(_, ctx) {
        for (const name of ['charge', 'reserve'])
          await ctx.step(name, () => name, { compensate: (done) => void undone.push(done) });
        fail();
      },
    });
    await expect((await scheduler.enqueueNamed('fulfil')).result()).rejects.toThrow('The order is unknown.');
    expect(undone).toEqual(['reserve', 'charge']);
  });
});

describe('on PostgreSQL, a limit', () => {
  it('runs the jobs of a key one at a time and in order', async () => {
    const Book = defineJob<number>('book', { concurrency: { limit: 1, key: () => 'account' } });
    const events: string[] = [];
    const book = async (number: number, ctx: JobContext): Promise<void> => {
      events.push(`start ${number}`);
      await scheduler.get(ctx.jobId);
      events.push(`end ${number}`);
    };
    const { scheduler } = await apps.boot({ book: [Book, book] });
    const jobs = await scheduler.enqueueMany(Book, [{ payload: 1 }, { payload: 2 }]);
    await Promise.all(jobs.map((job) => job.result()));
    expect(events).toEqual(['start 1', 'end 1', 'start 2', 'end 2']);
  });

  it('holds a job that exceeds its rate, until an operator raises the rate', async () => {
    const Api = defineLimit('api', { rateLimit: { max: 1, duration: '1h' } });
    const Call = defineJob<number>('call', { limits: [Api] });
    const { app, scheduler } = await apps.boot({ call: [Call, echo] });
    await (await scheduler.enqueue(Call, 1)).result();
    const held = await scheduler.enqueue(Call, 2);
    await until(async () => (await scheduler.explain(held.id)).reason === 'limit');
    await app.get(RatchetLimits).set(Api, { rateLimit: { max: 1_000, duration: '1s' } });
    expect(await held.result()).toBe(2);
  });

  it('adds up costs, takes the actual cost from the handler, and shows the budget on the command line', async () => {
    const Chat = defineJob<number>('chat', {
      rateLimit: { max: 100, duration: '1h', cost: (tokens) => tokens },
    });
    const { scheduler } = await apps.boot({ chat: [Chat, (_, ctx) => ctx.reportCost(60)] });
    await (await scheduler.enqueue(Chat, 90)).result();
    await scheduler.enqueue(Chat, 50);
    expect((await cli(apps.database.url, 'limits')).out).toMatch(/used cost[^]*cost 100\/1h +60 /i);
    expect((await cli(apps.database.url, 'jobs --status waiting')).out).toContain(
      'costs 50, and 60 of 100 are used',
    );
  });

  it('opens its breaker when a service fails', async () => {
    const Crm = defineLimit('crm', { breaker: { failures: 1, window: '1m', hold: '1h' } });
    const Sync = defineJob('sync', { limits: [Crm] });
    const { app, scheduler } = await apps.boot({ sync: [Sync, () => Promise.reject(new Error('down'))] });
    await scheduler.enqueue(Sync, undefined);
    await until(async () => (await app.get(RatchetLimits).get(Crm)).breaker?.state === 'open');
    expect(await scheduler.count({ status: 'failed' })).toBe(0);
  });
});

describe('on PostgreSQL, an app', () => {
  it('runs the occurrences of a schedule', async () => {
    const Digest = defineJob<string>('digest');
    const ran = deferred<unknown>();
    const digest = (payload: string, ctx: JobContext) => ran.resolve([payload, ctx.recurrence?.scheduleId]);
    const { app } = await apps.boot({ digest: [Digest, digest] });
    await app
      .get(RecurringScheduler)
      .create({ id: 'often', expression: '* * * * * *', job: Digest, payload: 'news' });
    expect(await ran.promise).toEqual(['news', 'often']);
  });

  it('releases a running job when it closes, and another node finishes that job', async () => {
    const started = deferred();
    const hang = (_: unknown, { signal }: JobContext) =>
      new Promise((_, reject) => {
        signal.addEventListener('abort', () => reject(signal.reason as Error));
        started.resolve();
      });
    const first = await apps.boot({ work: hang }, { drainTimeout: 100 });
    const { id } = await first.scheduler.enqueueNamed('work');
    await started.promise;
    const second = await apps.boot({ work: () => 'done' });
    expect(await second.app.get(RatchetMonitor).nodes()).toHaveLength(2);
    await first.app.close();
    expect(await second.scheduler.handle(id).result()).toBe('done');
  });

  it('spools a job to a second instance while its database is away, and runs the job afterwards', async () => {
    const proxy = await createTcpProxy(apps.database.url);
    const spare = RatchetModule.forRoot({ name: 'spare', connection: apps.database.url, schema: 'spare' });
    const { app, scheduler } = await apps.boot(
      { echo },
      { connection: proxy.url, spool: { instance: 'spare', after: 100 } },
      { imports: [spare] },
    );
    try {
      proxy.refuse(true);
      proxy.cut();
      const job = await scheduler.enqueueNamed('echo', 'spooled');
      expect(await app.get(RatchetInstances).get('spare').scheduler.count()).toBe(1);
      proxy.refuse(false);
      expect(await job.result()).toBe('spooled');
    } finally {
      await app.close();
      await proxy.close();
    }
  });

  it('shows a job in its metrics, its dashboard and the command line, and is healthy', async () => {
    const guard = basicAuthGuard({ ops: { password: 'a long password' } });
    const dashboard = RatchetDashboardModule.forRoot({ path: '/jobs', guard });
    const imports = [...measured().imports, dashboard, RatchetHealthModule];
    const app = (await apps.create(apps.module({ echo }, {}, { imports }))) as INestApplication;
    await app.listen(0, '127.0.0.1');
    const job = await app.get(JobScheduler).enqueueNamed('echo');
    await job.result();
    await reaches(app, 'jobs_enqueued_total{name="echo",lane="default"}', 1);
    const headers = { authorization: `Basic ${btoa('ops:a long password')}` };
    const response = await fetch(`${await app.getUrl()}/jobs/api/jobs`, { headers });
    expect(await response.text()).toContain(job.id);
    expect((await cli(apps.database.url, `explain ${job.id}`)).out).toContain('succeeded');
    expect(app.get(RatchetHealthIndicator).isReady()).toMatchObject({ ratchet: { status: 'up' } });
  });
});

/** Uses the features around jobs in real apps on MongoDB. Their other specs need SQL, or run without a worker. */
import { describe, expect, it } from '@jest/globals';
import { type Db } from 'mongodb';
import {
  defineJob,
  JobScheduler,
  RatchetStatistics,
  Recurring,
  RecurringScheduler,
  SystemClock,
} from 'nestjs-ratchet';
import { serveDashboard } from 'nestjs-ratchet/dashboard';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { ask } from '../postgres/dashboard/support.js';
import { HealthApp } from '../postgres/health/health-app.js';
import { workedApp } from '../behaviour/metrics/scrape.js';
import { endedJobs } from '../support/ended-jobs.js';
import { deferred } from '../support/engine-node.js';
import { connectionOf, HandlerApps } from '../support/handler-app.js';
import { type MongoTestDatabase } from '../support/mongodb/database.js';
import { until } from '../support/until.js';

const apps = new HandlerApps();
const Report = defineJob<{ to: string }>('report');
const YEARLY = { id: 'report', job: Report, expression: '@yearly', payload: { to: 'all' } } as const;

function database(): MongoTestDatabase {
  return (apps.testStore as unknown as { database: MongoTestDatabase }).database;
}

async function dump(db: Db): Promise<string> {
  const collections = await db.collections();
  return JSON.stringify(await Promise.all(collections.map((collection) => collection.find().toArray())));
}

describe('schedules on MongoDB', () => {
  it('runs a @Recurring method, and lists its occurrence', async () => {
    class Ticks {
      @Recurring('* * * * * *', { id: 'tick' })
      tick(): void {}
    }
    const { app } = await apps.boot({}, {}, { providers: [Ticks] });
    const succeeded = async () =>
      (await app.get(RecurringScheduler).occurrences('tick')).filter((one) => one.jobStatus === 'succeeded');
    await until(async () => (await succeeded()).length > 0);
    expect((await succeeded())[0]).toMatchObject({ outcome: 'enqueued' });
  });

  it('lets withTransaction repeat a change of a schedule after a write conflict', async () => {
    const { client } = database();
    const { app } = await apps.boot({}, { store: mongoStore({ client }), worker: false });
    const recurring = app.get(RecurringScheduler);
    await recurring.create(YEARLY);
    let attempts = 0;
    await client.withSession((session) =>
      session.withTransaction(async (transaction) => {
        await client.db().collection('ratchet.schedule').findOne({}, { session: transaction });
        if ((attempts += 1) === 1) await recurring.update('report', { payload: { to: 'some' } });
        await recurring.pause('report', { transaction });
      }),
    );
    expect(attempts).toBe(2);
    expect(await recurring.get('report')).toMatchObject({ paused: true, job: { payload: { to: 'some' } } });
  });

  it('leaves no copy of the payload when a triggered job that had to wait is discarded', async () => {
    const go = deferred();
    const { app, scheduler } = await apps.boot({ report: [Report, () => go.promise] });
    const recurring = app.get(RecurringScheduler);
    await recurring.create({ ...YEARLY, overlap: 'queue' });
    await recurring.trigger('report');
    await recurring.trigger('report', { payload: { to: 'annabel' } });
    expect([await scheduler.count({}), await dump(database().db)]).toEqual([
      1,
      expect.stringContaining('annabel'),
    ]);
    go.resolve();
    await until(async () => (await scheduler.count({ status: 'succeeded' })) === 2);
    await scheduler.discard({ name: Report });
    expect(await dump(database().db)).not.toContain('annabel');
  });
});

describe('operating an app on MongoDB', () => {
  it('archives and deletes only the expired jobs', async () => {
    const connection = await apps.testStore.open();
    const expired = [
      ...(await endedJobs(connection, { daysAgo: 9, count: 3 })),
      ...(await endedJobs(connection, { daysAgo: 40, failed: true })),
    ];
    const kept = await endedJobs(connection, { daysAgo: 9, failed: true });
    const archived: string[] = [];
    const { scheduler } = await apps.boot(
      {},
      { retention: { archive: (jobs) => void archived.push(...jobs.map(({ id }) => id)) } },
    );
    await until(async () => (await scheduler.count({})) <= kept.length);
    expect(archived.sort()).toEqual(expired.sort());
    expect((await scheduler.find({})).jobs.map(({ id }) => id)).toEqual(kept);
  });

  it('reports its jobs in the metrics, and answers every view of the dashboard', async () => {
    const app = await workedApp(apps);
    const scheduler = app.get(JobScheduler);
    await app.get(RecurringScheduler).create(YEARLY);
    const [failed] = (await scheduler.find({ status: 'failed' })).jobs;
    const served = await serveDashboard(app, { actor: 'ops' });
    const api = (route: string, body?: object) => ask(`${served.url}api/${route}`, {}, body);
    try {
      const views = {
        'series?window=1h': '"points"',
        findings: 'jobs_failed',
        lanes: '"delayed":1',
        nodes: '"buckets"',
        limits: '"limited"',
        'limit?name=limited': '"concurrency":2',
        'jobs?status=failed': failed!.id,
        'count?status=failed': '"count":1',
        names: '"never"',
        [`job?id=${failed!.id}`]: '"status":"failed"',
        schedules: '"report"',
      };
      for (const [route, text] of Object.entries(views))
        expect(await api(route)).toMatchObject({ status: 200, text: expect.stringContaining(text) });
      expect((await api('actions', { kind: 'redrive', id: failed!.id })).json).toMatchObject({ changed: 1 });
      expect((await api('actions')).text).toContain(failed!.id);
    } finally {
      await served.close();
    }
  });

  it('cuts a long error in lists at a word boundary, so that no part of an unrecognized secret is shown', async () => {
    const fail = () => Promise.reject(new Error(`cannot reach ${'s'.repeat(1_200)}`));
    const { app, scheduler } = await apps.boot({ fail });
    await scheduler.enqueueNamed('fail', {}, { maxRetries: 0 });
    await until(async () => (await scheduler.count({ status: 'failed' })) === 1);
    const statistics = app.get(RatchetStatistics);
    const cut = [{ error: 'Error: cannot reach ...' }];
    expect([(await statistics.search()).jobs, (await statistics.deadLetter()).groups]).toMatchObject([
      cut,
      cut,
    ]);
  });

  it('reports the app as live and ready', async () => {
    const health = await new HealthApp().boot({ store: apps.testStore.store });
    try {
      expect([await health.live(), await health.ready()]).toMatchObject([{ code: 200 }, { code: 200 }]);
    } finally {
      await health.app.close();
    }
  });
});

describe('explain and diagnose on MongoDB', () => {
  it('finds nothing on a healthy node, and then a job without a handler', async () => {
    const { scheduler } = await apps.boot({ report: () => undefined });
    // Other tests on the same server may have open transactions.
    const codes = async () =>
      (await scheduler.diagnose()).map(({ code }) => code).filter((code) => code !== 'long_transaction');
    expect(await codes()).toEqual([]);
    const { id } = await scheduler.enqueueNamed('unknown', {});
    expect(await scheduler.explain(id)).toMatchObject({ reason: 'no_handler' });
    expect(await codes()).toEqual(['no_handler']);
  });

  it('finds a job without a handler behind more jobs of another limit than it samples', async () => {
    const Call = defineJob<number>('call', { rateLimit: { max: 1, duration: '1h' } });
    const { scheduler } = await apps.boot({ call: [Call, () => undefined] });
    await scheduler.enqueueMany(
      Call,
      Array.from({ length: 5_100 }, (_, payload) => ({ payload })),
    );
    const { id } = await scheduler.enqueue(defineJob('orphan', { concurrency: 1 }));
    expect(await scheduler.diagnose()).toContainEqual(
      expect.objectContaining({ code: 'no_handler', data: expect.objectContaining({ exampleId: id }) }),
    );
  });

  it('reports a dropped index, with a command that restores it', async () => {
    const { app, scheduler } = await apps.boot({}, { worker: false, schema: 'damaged' });
    const { db } = database();
    await db.collection('damaged.job').dropIndex('heldKey');
    const [finding] = await scheduler.diagnose();
    expect(finding).toMatchObject({ code: 'index_missing', data: { index: 'heldKey' } });
    const [, name, given] = /getCollection\("(.*?)"\)\.createIndex\((.*)\)`/.exec(finding!.fix)!;
    const [key, options] = JSON.parse(`[${given}]`) as [Record<string, 1>, object];
    expect(options).toMatchObject({ unique: true });
    await db.collection(name!).createIndexes([{ key, ...options }]);
    expect(await connectionOf(app).reasons.examination.schema()).toEqual([]);
  });

  it('reports a missing schema and a wrong clock', async () => {
    class FastClock extends SystemClock {
      override now(): Date {
        return new Date(Date.now() + 120_000);
      }
    }
    const options = {
      worker: false,
      schema: 'absent',
      migrations: 'off',
      clock: { useValue: new FastClock() },
    } as const;
    const { scheduler } = await apps.boot({}, options);
    expect((await scheduler.diagnose()).slice(0, 2)).toMatchObject([
      { code: 'schema_missing', fix: 'Run `npx nestjs-ratchet migrate --schema=absent`.' },
      { code: 'clock_skew' },
    ]);
  });
});

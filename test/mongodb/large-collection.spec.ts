import { describe, expect, it } from '@jest/globals';
import { type Document } from 'mongodb';
import {
  defineJob,
  defineSignal,
  type JobContext,
  RecurringScheduler,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { HandlerApps } from '../support/handler-app.js';
import { type MongoTestDatabase } from '../support/mongodb/database.js';

const apps = new HandlerApps();
const OTHER_JOBS = 3_000;

const Plain = defineJob<unknown>('plain');
const Keyed = defineJob<string>('keyed', { concurrency: { limit: 1, key: (key) => key } });
const Broken = defineJob('broken');
const Flow = defineJob('flow');
const Approved = defineSignal('approved');

async function flow(_: unknown, ctx: JobContext): Promise<void> {
  await ctx.step('first', () => 1);
  await ctx.all('children', Plain, [1, 2]);
  await ctx.waitForSignal('approval', Approved.for('order'));
}

describe('MongoDB with many delayed and ended jobs', () => {
  it('reads none of them to run jobs, steps, limits and schedules, to send heartbeats, or to act on one job', async () => {
    const { db } = (apps.testStore as unknown as { database: MongoTestDatabase }).database;
    // A lent database keeps the wakeups of earlier tests, which the worker's cursor would read.
    await db.collection('ratchet.wakeup').deleteMany({});
    const { scheduler: producer } = await apps.boot({}, { worker: false });
    const items = Array.from({ length: OTHER_JOBS }, () => ({
      payload: 0,
      options: { delay: '1d' as const },
    }));
    await producer.enqueueMany(Plain, items);
    const ended = { $set: { status: 'succeeded', endedAt: new Date() }, $unset: { queue: true } };
    await db.collection('ratchet.job').updateMany({}, ended);
    await producer.enqueueMany(Plain, items);
    const isLarge = { $or: [{ docsExamined: { $gte: OTHER_JOBS } }, { keysExamined: { $gte: OTHER_JOBS } }] };
    await db.command({ profile: 1, filter: isLarge });

    const handlers = {
      plain: [Plain, () => undefined],
      keyed: [Keyed, () => undefined],
      broken: [Broken, () => Promise.reject(new UnrecoverableError('broken'))],
      flow: [Flow, flow],
    } as const;
    const { app, scheduler } = await apps.boot(handlers);
    const workflow = await scheduler.enqueue(Flow, undefined);
    await scheduler.signal(Approved, undefined, { key: 'order' });
    const keyed = await scheduler.enqueueMany(Keyed, [{ payload: 'a' }, { payload: 'a' }, { payload: 'b' }]);
    const broken = await scheduler.enqueue(Broken, undefined);
    await Promise.all([
      workflow.result(),
      ...keyed.map((job) => job.result()),
      broken.result().catch(() => {}),
    ]);
    const recurring = app.get(RecurringScheduler);
    await recurring.create({ id: 'monthly', expression: '@monthly', job: Plain, payload: 1 });
    await recurring.trigger('monthly');
    const later = await scheduler.enqueue(Plain, 1, { delay: '1h', businessKey: 'order' });
    await scheduler.explain(later.id);
    await scheduler.cancel({ businessKey: 'order' });
    await scheduler.find({ status: 'failed' });
    await scheduler.discard(broken.id);
    await app.close();

    await db.command({ profile: 0, filter: 'unset' });
    const commands = (await db.collection('system.profile').find().toArray()).map((one) =>
      JSON.stringify(one['command'] as Document),
    );
    // Statistics read a sample whose size has a limit. That limit is higher than the number of jobs in this test.
    expect(commands.filter((command) => !/"\$sample"|"\$limit":20000/.test(command))).toEqual([]);
  }, 120_000);

  it('does not look up each job that has a log when a discard by tag searches for the logs of deleted jobs', async () => {
    const { db } = (apps.testStore as unknown as { database: MongoTestDatabase }).database;
    const { scheduler } = await apps.boot({}, { worker: false });
    const jobs = await scheduler.enqueueMany(
      Plain,
      Array.from({ length: 300 }, () => ({ payload: 0 })),
    );
    const logs = db.collection<{ _id: string; jobId: string }>('ratchet.log');
    await logs.insertMany(jobs.map(({ id }) => ({ _id: `${id} 1`, jobId: id })));
    await db.collection<{ _id: string }>('ratchet.job').deleteOne({ _id: jobs[150]!.id });
    await db.command({ profile: 1, filter: { planSummary: /DISTINCT_SCAN/, keysExamined: { $gte: 100 } } });
    await scheduler.discard({ tag: 'tenant:acme' });
    await db.command({ profile: 0, filter: 'unset' });
    expect(await logs.countDocuments()).toBe(299);
    expect(await db.collection('system.profile').countDocuments()).toBe(0);
  });
});

import { expect, it } from '@jest/globals';
import { defineJob, type JobContextOptions, RatchetStatistics } from 'nestjs-ratchet';
import { HandlerApps } from '../support/handler-app.js';
import { type MongoTestDatabase } from '../support/mongodb/database.js';
import { until } from '../support/until.js';

const apps = new HandlerApps();
const Work = defineJob<number>('work');
const context: JobContextOptions = {
  tenant: 'tenantId',
  capture: () => undefined,
  run: (_, __, next) => next(),
};
const items = (length: number) => Array.from({ length }, (_, payload) => ({ payload }));
const database = () => (apps.testStore as unknown as { database: MongoTestDatabase }).database.db;

it("lists, counts, cancels and discards a tenant's jobs without reading other jobs", async () => {
  const db = database();
  const { app, scheduler } = await apps.boot({}, { context, worker: false });
  await scheduler.enqueueMany(Work, items(200));
  expect(await db.collection('ratchet.job').find().hint('tenant').toArray()).toEqual([]);
  await scheduler.forTenant('small').enqueueMany(Work, items(10));
  const [paused] = await scheduler.forTenant('large').enqueueMany(Work, items(5_100));
  await scheduler.pause(paused!.id);

  await db.command({ profile: 1, filter: { docsExamined: { $gt: 60 } } });
  const statistics = app.get(RatchetStatistics);
  const filter = { tenant: 'small' };
  expect((await scheduler.find(filter)).jobs).toHaveLength(10);
  expect((await statistics.search({ ...filter, status: 'pending' })).jobs).toHaveLength(10);
  expect(await scheduler.count(filter)).toBe(10);
  expect(await statistics.count(filter, 'cancel')).toEqual({ count: 10, estimated: false });
  expect(await scheduler.cancel(filter)).toMatchObject({ changed: 10 });
  expect(await scheduler.discard(filter)).toMatchObject({ changed: 10 });
  expect((await scheduler.find({ tenant: 'large' })).jobs).toHaveLength(50);
  expect((await scheduler.find({ tenant: 'large', status: 'paused' })).jobs).toHaveLength(1);
  await db.command({ profile: 0, filter: 'unset' });
  expect(await db.collection('system.profile').distinct('command')).toEqual([]);
});

it('adds the field tenant when it claims a job that a node of 0.2.0 has written without that field', async () => {
  const { scheduler } = await apps.boot({}, { context, worker: false });
  const job = await scheduler.forTenant('acme').enqueue(Work, 1);
  await database()
    .collection('ratchet.job')
    .updateMany({}, { $unset: { tenant: true } });
  await apps.boot({ work: [Work, () => undefined] }, { context });
  await (await scheduler.enqueue(Work, 2)).result();
  expect((await scheduler.find({ tenant: 'acme' })).jobs).toMatchObject([{ id: job.id }]);
});

it('adds the field tenant to an ended job of a node of 0.2.0 before the feature becomes active', async () => {
  const db = database();
  const { scheduler } = await apps.boot({}, { context, worker: false });
  const job = await scheduler.forTenant('$acme').enqueue(Work, 1, { businessKey: 'a' });
  await scheduler.cancel(job.id);
  await db.collection('ratchet.job').updateMany({}, { $unset: { tenant: true, bareKey: true } });
  await db.collection('ratchet.cluster').updateMany({}, { $set: { activeFeatures: [] } });
  await apps.boot({}, { context, worker: false });
  await until(async () => (await db.collection('ratchet.job').countDocuments({ bareKey: 'a' })) === 1);
  expect(await scheduler.removeTenant('$acme')).toMatchObject({ jobs: 1, left: 0 });
});

it('checks the keys of a call without a tenant, and reads no other key', async () => {
  const db = database();
  const { scheduler } = await apps.boot({}, { context, worker: false });
  const keys = (key: string) => ({ businessKey: key, idempotencyKey: key });
  const keyed = items(200).map(({ payload }) => ({ payload, options: keys(`old ${payload}`) }));
  // The server caches its plans while the collections are almost empty.
  for (const key of ['a', 'b', 'c']) await scheduler.enqueue(Work, 1, keys(key));
  await scheduler.enqueueMany(Work, keyed);
  await scheduler.forTenant('acme').enqueueMany(defineJob<number>('own', { perTenant: true }), keyed);

  await db.command({
    profile: 1,
    filter: { $or: [{ docsExamined: { $gt: 60 } }, { keysExamined: { $gt: 60 } }] },
  });
  for (const key of ['d', 'e']) expect((await scheduler.enqueue(Work, 1, keys(key))).created).toBe(true);
  await db.command({ profile: 0, filter: 'unset' });
  expect(await db.collection('system.profile').distinct('command')).toEqual([]);
});

import { expect, it } from '@jest/globals';
import { defineJob, type JobContextOptions, RatchetStatistics } from 'nestjs-ratchet';
import { HandlerApps } from '../support/handler-app.js';
import { type MongoTestDatabase } from '../support/mongodb/database.js';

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

it('the migration makes the fields tenant and bareKey agree with the metadata that 0.2.0 has written', async () => {
  const db = database();
  const jobs = db.collection<{ _id: string }>('ratchet.job');
  const { scheduler } = await apps.boot({}, { context, worker: false });
  const ended = await scheduler.forTenant('$acme').enqueue(Work, 1, { businessKey: 'a' });
  await scheduler.cancel(ended.id);
  const live = await scheduler.forTenant('globex').enqueue(Work, 2);
  const plain = await scheduler.enqueue(Work, 3);
  await jobs.updateMany({}, { $unset: { tenant: true, bareKey: true } });
  await jobs.updateOne({ _id: plain.id }, { $set: { tenant: 'globex' } });
  await db
    .collection<{ _id: string }>('ratchet.feature')
    .updateOne({ _id: 'tenant' }, { $set: { wantedAt: new Date() } }, { upsert: true });
  await db.collection<{ _id: number }>('ratchet.migration').deleteMany({ _id: { $gte: 3 } });

  await apps.boot({}, { context, worker: false, migrations: 'auto' });
  expect(await jobs.countDocuments({ bareKey: 'a' })).toBe(1);
  expect((await scheduler.find({ tenant: 'globex' })).jobs).toMatchObject([{ id: live.id }]);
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

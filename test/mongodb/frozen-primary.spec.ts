import { afterAll, beforeAll, expect, it } from '@jest/globals';
import { type ClientSession, MongoClient } from 'mongodb';
import { defineJob, Job, JobScheduler, type JobTransactionContext, RatchetModule } from 'nestjs-ratchet';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { standaloneContext } from '../../lib/store/standalone-context.js';
import { Database } from '../../lib/stores/mongodb/database.js';
import { deferred } from '../support/engine-node.js';
import { Apps } from '../support/module/app.js';
import { type MongoServers, startReplicaSet } from '../support/mongodb/servers.mjs';

const apps = new Apps();
let servers: MongoServers;
let client: MongoClient;
beforeAll(async () => {
  servers = await startReplicaSet({ members: 3, electionTimeoutMs: 4_000 });
  // With this time limit, the driver itself does not give up on the frozen member during the test.
  client = await MongoClient.connect(servers.url, {
    connectTimeoutMS: 600_000,
    heartbeatFrequencyMS: 500,
    minPoolSize: 20,
  });
}, 120_000);
afterAll(async () => {
  for (const member of servers.members) member.thaw();
  await apps.closeAll();
  await client.close();
  await servers.stop();
});

it('ends the requests to a frozen primary after the election, and blames no handler', async () => {
  const Order = defineJob<string>('order', { maxRetries: 0 });
  const orders = await client.db().createCollection<{ _id: string }>('order');
  const [written, elected] = [deferred(), deferred()];
  class Orders {
    @Job(Order, { transactional: true })
    async order(_id: string, { transaction: session }: JobTransactionContext<ClientSession>): Promise<void> {
      await orders.insertOne({ _id }, { session });
      written.resolve();
      await elected.promise;
    }
  }
  const module = RatchetModule.forRoot({ store: mongoStore({ client, database: 'test' }) });
  const scheduler = (await apps.boot({ imports: [module], providers: [Orders] })).get(JobScheduler);
  const link = { client, isApps: true, databaseName: undefined, url: undefined };
  const database = new Database(link, standaloneContext());
  await database.readClock();
  const before = await scheduler.enqueue(Order, 'before');
  await written.promise;

  (await servers.primary()).freeze();
  const enqueue = () => scheduler.enqueue(Order, 'during', { idempotencyKey: 'during' });
  const inDoubt = expect(enqueue()).rejects.toMatchObject({ code: 'ENQUEUE_IN_DOUBT' });
  const endless = database.request('app', () => deferred().promise);
  // The driver repeats the read on the new primary once its connection has been interrupted.
  await Promise.all([inDoubt, orders.findOne(), expect(endless).rejects.toMatchObject({ kind: 'unknown' })]);
  await expect(endless).rejects.not.toThrow('did not answer within');
  elected.resolve();
  await Promise.all([
    before.result(),
    (await enqueue()).result(),
    (await scheduler.enqueue(Order, 'after')).result(),
  ]);
  expect(await orders.distinct('_id')).toEqual(['after', 'before', 'during']);
});

import { afterEach, beforeAll, afterAll, expect, it } from '@jest/globals';
import { type ClientSession, MongoClient } from 'mongodb';
import { defineJob, Job, JobScheduler, type JobTransactionContext, RatchetModule } from 'nestjs-ratchet';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { Apps } from '../support/module/app.js';
import { captureLogs, deferred } from '../support/engine-node.js';
import { type MongoServers, startShardedCluster } from '../support/mongodb/servers.mjs';

const apps = new Apps();
let servers: MongoServers;
let client: MongoClient;
beforeAll(async () => {
  servers = await startShardedCluster();
  client = await MongoClient.connect(`${servers.url}shop`);
}, 120_000);
afterEach(() => apps.closeAll());
afterAll(async () => {
  await client.close();
  await servers.stop();
});

it("does not blame a transactional handler for a shard's election, but still for its own error", async () => {
  captureLogs();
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
  const module = RatchetModule.forRoot({ store: mongoStore({ client }) });
  const scheduler = (await apps.boot({ imports: [module], providers: [Orders] })).get(JobScheduler);

  const job = await scheduler.enqueue(Order, 'a');
  await written.promise;
  await servers.members[0]!.command({ replSetStepDown: 1, force: true });
  await servers.primary(servers.members.slice(0, 1));
  elected.resolve();
  await job.result();
  expect(await orders.distinct('_id')).toEqual(['a']);
  expect((await scheduler.get(job.id))?.claimSeq).not.toBe('1');

  await expect((await scheduler.enqueue(Order, 'a')).result()).rejects.toThrow(/E11000/);
}, 120_000);

/** Creates a MongoDB store for one test, in a database that earlier tests have used too. `mongodb.ts` loads this file. */
import { setTimeout as sleep } from 'node:timers/promises';
import { type Document, type MongoClient } from 'mongodb';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { afterOutcome } from '../../../lib/store/rules/outcomes.js';
import { standaloneContext } from '../../../lib/store/standalone-context.js';
import { type Store, type StoreConnection } from '../../../lib/store/store.js';
import { Database } from '../../../lib/stores/mongodb/database.js';
import { changeJobs } from '../../../lib/stores/mongodb/jobs/change-jobs.js';
import { createFlakyNetwork } from '../flaky-network.js';
import { borrowDatabase, changeUrl, type MongoTestDatabase } from '../mongodb/database.js';
import { createAppData, createAppOrm, listOperations } from './mongodb-app.js';
import { type CreatedStore, type OnDrop } from './store-entry.js';

export async function createMongoStore(): Promise<CreatedStore & { readonly database: MongoTestDatabase }> {
  const database = await borrowDatabase();
  const { client, db } = database;
  const inside = new Database(
    { client, isApps: true, databaseName: undefined, url: undefined },
    standaloneContext(),
  );
  const toEnd: Parameters<OnDrop>[0][] = [];
  const onDrop: OnDrop = (end) => toEnd.unshift(end);
  const connections: StoreConnection[] = [];
  let appClient: MongoClient | undefined;
  const endClients = async (): Promise<void> => {
    appClient = undefined;
    for (const end of toEnd.splice(0)) await end();
  };
  const storeAt = (url: string): Store => ({
    async connect(context) {
      // The server lists the connections of all tests, so the name includes the database.
      const named = changeUrl(url, { appName: `${db.databaseName}/${context.nodeId}` });
      const given = url === database.url ? appClient : undefined;
      const connection = await mongoStore({ client: given, url: named }).connect(context);
      connections.push(connection);
      // Each thread would load the driver again, which doubles the cost of a test. `test/mongodb` tests the thread.
      delete connection.heartbeatThread;
      return connection;
    },
  });

  return {
    database,
    store: storeAt(database.url),
    async appData(options = {}) {
      const data = await createAppData(database, options, onDrop);
      // A session only works with its own client. So the nodes that start from now on share the app's client.
      appClient = data.client;
      return data;
    },
    async appOrm(options = {}) {
      const orm = await createAppOrm(database, options, onDrop);
      appClient = (orm.client as { useValue: MongoClient }).useValue;
      return orm;
    },
    async orderedJobIds(limit) {
      const connection = await mongoStore({ client }).connect(standaloneContext());
      const { jobs } = await connection.jobs.find({ limit }, { limit: 10_000 });
      const byId = jobs.toReversed();
      return byId.toSorted((a, b) => a.createdAt.getTime() - b.createdAt.getTime()).map(({ id }) => id);
    },
    async loseBuckets(ids) {
      await inside.buckets.updateMany(
        { _id: { $in: ids } },
        { $set: { status: 'lost' }, $inc: { epoch: 1 } },
      );
    },
    removeLostBuckets: () =>
      inside.request('service', async () => {
        const lost = await inside.buckets.distinct('_id', { status: 'lost' });
        const running = await inside.jobs.find({ bucketId: { $in: lost } }).toArray();
        await changeJobs(inside, running, (job, now) =>
          afterOutcome(job, { id: job._id, claimSeq: String(job.claimSeq), outcome: 'released' }, now),
        );
        await inside.buckets.deleteMany({ _id: { $in: lost } });
      }),
    async listLogMessages() {
      const logs = await db.collection('ratchet.log').find().toArray();
      return logs
        .flatMap((log) => (log['lines'] ?? [log]) as Document[])
        .map((line) => String(line['message']));
    },
    async listConnections(exceptNodeId) {
      const appName = { $regex: `^${db.databaseName}/(?!${exceptNodeId}$)` };
      // The server notices a closed connection a little later.
      for (let tries = 1; ; tries += 1) {
        const found = await listOperations(client, { appName, connectionId: { $exists: true } });
        if (found.length === 0 || tries === 100)
          return found.map((operation) => String(operation['appName']));
        await sleep(120);
      }
    },
    async dump() {
      const collections = await db.collections();
      return JSON.stringify(await Promise.all(collections.map((one) => one.find().toArray())));
    },
    async recordWrites() {
      const { operationTime } = await db.command({ ping: 1 });
      const ns = { $regex: `^${db.databaseName}\\.` };
      // The oplog has each write. The writes of a transaction are in one entry.
      const filter = { ts: { $gt: operationTime }, $or: [{ ns }, { 'o.applyOps.ns': ns }] };
      const oplog = client.db('local').collection('oplog.rs');
      return async () => JSON.stringify(await oplog.find(filter).toArray());
    },
    async createNetwork() {
      const { primary } = await db.command({ hello: 1 });
      const hosts = client.options.hosts.length === 1 ? client.options.hosts[0]!.toString() : String(primary);
      // Without `directConnection`, the driver would learn the member's real address and go round the proxy.
      const network = await createFlakyNetwork(changeUrl(database.url, { hosts, directConnection: 'true' }));
      return { ...network, store: storeAt(network.url) };
    },
    async clear() {
      await endClients();
      await database.empty();
    },
    async drop() {
      // A node that the test has left running would take the jobs of the next test.
      for (const connection of connections.splice(0)) {
        await connection.close();
        await connection.disconnect?.();
      }
      await endClients();
      await database.release();
    },
  };
}

import { type MongoClient } from 'mongodb';
import { type AnyTransaction } from 'nestjs-ratchet';
import { describeKeyedWorkflows } from '../../chaos/keyed-workflows.js';
import { type MongoTestDatabase } from '../../support/mongodb/database.js';
import { type AppData } from '../../support/stores/store-entry.js';
import { type TestStore } from '../../support/test-store.js';

describeKeyedWorkflows(async (testStore) => {
  const { db, url } = (testStore as TestStore & { database: MongoTestDatabase }).database;
  // From now on the senders share this client, so they accept its sessions.
  const { client } = (await testStore.appData({ connections: 50 })) as AppData & { client: MongoClient };
  const bookings = await db.createCollection<{ _id: string; events: string[] }>('booking');
  const total = [{ $group: { _id: null, count: { $sum: { $size: '$events' } } } }];
  return {
    url,
    transaction: (work) =>
      client.withSession((session) =>
        session.withTransaction(() => work(session as unknown as AnyTransaction)),
      ),
    count: async () => (await bookings.aggregate<{ count: number }>(total).next())?.count ?? 0,
    read: async () => new Map((await bookings.find().toArray()).map(({ _id, events }) => [_id, events])),
  };
});

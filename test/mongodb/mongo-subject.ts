/** The MongoDB store as a subject of `describeStoreContract`. A new database for each case would take most of the suite's time. */
import { randomUUID } from 'node:crypto';
import { afterAll, beforeAll } from '@jest/globals';
import { type Db, MongoClient } from 'mongodb';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { type StoreSubject } from 'nestjs-ratchet/testing';

/** Creates one database for the calling file, and returns a factory that empties it. */
export function useMongoSubject(): () => Promise<StoreSubject> {
  const url = process.env['RATCHET_TEST_MONGODB_URL'] ?? '';
  const database = `test_${randomUUID().slice(0, 8)}`;
  let client: MongoClient;
  beforeAll(async () => {
    client = await MongoClient.connect(url);
  });
  afterAll(async () => {
    await client.db(database).dropDatabase();
    await client.close();
  });

  return async () => {
    await empty(client.db(database));
    return {
      store: mongoStore({ client, url, database }),
      transaction: (work) => client.withSession((session) => session.withTransaction(work)),
      deleteBucket: async (_id) => {
        await client.db(database).collection<{ _id: string }>('ratchet.bucket').deleteOne({ _id });
      },
    };
  };
}

async function empty(db: Db): Promise<void> {
  const collections = await db.listCollections({}, { nameOnly: false }).toArray();
  const used = collections.filter(
    ({ name, options }) => name !== 'ratchet.migration' && !options?.['capped'],
  );
  await Promise.all(used.map(({ name }) => db.collection(name).deleteMany({})));
}

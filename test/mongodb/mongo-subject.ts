/** The MongoDB store as a subject of `describeStoreContract`. A new database for each case would take most of the suite's time. */
import { afterAll, beforeAll } from '@jest/globals';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { type StoreSubject } from 'nestjs-ratchet/testing';
import { borrowDatabase, type MongoTestDatabase } from '../support/mongodb/database.js';

/** Borrows one database for the calling file, and returns a factory that empties it. */
export function useMongoSubject(): () => Promise<StoreSubject> {
  let database: MongoTestDatabase;
  beforeAll(async () => {
    database = await borrowDatabase();
  });
  afterAll(() => database.release());

  return async () => {
    await database.empty();
    const { client, url, db } = database;
    return {
      store: mongoStore({ client, url }),
      transaction: (work) => client.withSession((session) => session.withTransaction(work)),
      deleteBucket: async (_id) => {
        await db.collection<{ _id: string }>('ratchet.bucket').deleteOne({ _id });
      },
    };
  };
}

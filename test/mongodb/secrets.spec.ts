/** Tests that a call which MongoDB refuses carries none of its values, whichever client has sent it. */
import { afterEach, describe, expect, it } from '@jest/globals';
import { type Document, MongoClient } from 'mongodb';
import mongoose from 'mongoose';
import { type StoreError } from 'nestjs-ratchet';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { HandlerApps } from '../support/handler-app.js';
import { LeakWatch, MARK } from '../support/leak-watch.js';
import { type MongoTestDatabase } from '../support/mongodb/database.js';
import { expectCleanRefusals, itemsOf, Pay } from '../support/refused-calls.js';

/** Restores the database, which the next test reuses. */
const cleanups: (() => Promise<unknown>)[] = [];
const clients: { close(): Promise<unknown> }[] = [];
afterEach(async () => {
  for (const cleanup of cleanups.splice(0)) await cleanup();
});
const apps = new HandlerApps();
const leaks = new LeakWatch(apps);
afterEach(async () => {
  for (const client of clients.splice(0)) await client.close();
});

const database = (): MongoTestDatabase =>
  (apps.testStore as unknown as { database: MongoTestDatabase }).database;

/** The server's error then quotes the refused value. */
async function refuseMarkedDocuments(): Promise<void> {
  const { db } = database();
  const unmarked = (depth: number): Document => ({
    not: { type: 'string', pattern: MARK },
    ...(depth > 0 && { additionalProperties: unmarked(depth - 1), items: unmarked(depth - 1) }),
  });
  const $jsonSchema = { additionalProperties: unmarked(4) };
  for (const { name } of await db.listCollections({ type: 'collection' }).toArray()) {
    await db.command({ collMod: name, validator: { $jsonSchema } });
    cleanups.push(() => db.command({ collMod: name, validator: {} }));
  }
}

describe.each(['MongoClient', 'Mongoose'])('with %s', (kind) => {
  async function connect() {
    const { url } = database();
    const connection = kind === 'Mongoose' ? await mongoose.createConnection(url).asPromise() : undefined;
    const client = (connection?.getClient() as MongoClient | undefined) ?? (await MongoClient.connect(url));
    clients.push(connection ?? client);
    return { client, store: mongoStore({ client: connection ?? client }) };
  }

  it('a call that a validator refuses carries none of its values, and keeps the code', async () => {
    const { client, store } = await connect();
    await apps.boot({}, { worker: false });
    await refuseMarkedDocuments();
    const errors = await expectCleanRefusals(
      leaks,
      { store },
      (work) => client.withSession((session) => session.withTransaction(work)),
      true,
    );
    for (const error of errors) expect(error).toMatchObject({ code: 'STORE_FAULT', cause: { code: 121 } });
  });

  it("a duplicate in the app's own index carries no payload, and names the index", async () => {
    const { store } = await connect();
    const { scheduler } = await leaks.boot({}, { store, worker: false });
    const jobs = database().db.collection('ratchet.job');
    await jobs.createIndex({ payload: 1 }, { unique: true, name: 'one_payload' });
    cleanups.push(() => jobs.dropIndex('one_payload'));
    await scheduler.enqueue(Pay, MARK);
    for (const call of [
      () => scheduler.enqueue(Pay, MARK),
      () => scheduler.enqueueMany(Pay, itemsOf([MARK, MARK])),
    ])
      expect(((await leaks.errorOf(call())) as StoreError).message).toContain('one_payload');
    leaks.expectNoLeak();
  });

  it('a write conflict carries no payload, and withTransaction repeats the transaction', async () => {
    const { client, store } = await connect();
    const { scheduler } = await leaks.boot({}, { store, worker: false });
    const jobs = database().db.collection('ratchet.job');
    await jobs.createIndex({ payload: 1 }, { unique: true, name: 'one_payload' });
    cleanups.push(() => jobs.dropIndex('one_payload'));
    await using rival = client.startSession();
    rival.startTransaction();
    await scheduler.enqueue(Pay, MARK, { transaction: rival });
    const errors: unknown[] = [];
    await client.withSession((session) =>
      session.withTransaction((transaction) =>
        scheduler
          .enqueueMany(Pay, itemsOf([MARK, 'other']), { transaction })
          .catch(async (error: unknown) => {
            errors.push(error);
            await rival.abortTransaction();
            throw error;
          }),
      ),
    );
    expect(errors).toMatchObject([{ code: 112, errorLabels: ['TransientTransactionError'] }]);
    expect(await scheduler.count({ name: Pay })).toBe(2);
    leaks.add(errors);
    leaks.expectNoLeak();
  });
});

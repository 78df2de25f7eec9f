/** The specs rely on `borrowDatabase` to give them a database in which no earlier test has left anything. */
import { describe, expect, it } from '@jest/globals';
import { type Db } from 'mongodb';
import { Job, type JobContext, JobScheduler, RatchetModule } from 'nestjs-ratchet';
import { Apps } from '../../support/module/app.js';
import { borrowDatabase } from '../../support/mongodb/database.js';
import { createMongoStore } from '../../support/stores/mongodb-store.js';

class Jobs {
  @Job('work', { concurrency: 1, keepLogs: true })
  work(_: unknown, ctx: JobContext): Promise<void> {
    return ctx.step('log', () => void ctx.logger.log('working'));
  }
}

/** Lets `work` use a database. Returns the identity of its collection of jobs, which changes when the database is created again. */
async function borrow(work?: (db: Db) => Promise<unknown>): Promise<string> {
  const database = await borrowDatabase();
  try {
    const jobs = await database.db.listCollections({ name: 'ratchet.job' }, { nameOnly: false }).next();
    await work?.(database.db);
    return String(jobs!.info!.uuid);
  } finally {
    await database.release();
  }
}

describe('a borrowed MongoDB database', () => {
  it('is used again without the documents and the further collections of the test before', async () => {
    const names = ['ratchet.job', 'app.entry', 'other'];
    const first = await borrow((db) => Promise.all(names.map((name) => db.collection(name).insertOne({}))));
    const second = await borrow(async (db) => {
      for (const name of names) expect(await db.collection(name).countDocuments()).toBe(0);
    });
    expect(second).toBe(first);
  });

  it.each<[string, (db: Db) => Promise<unknown>]>([
    ['dropped an index', (db) => db.collection('ratchet.job').dropIndex('heldKey')],
    [
      'added an index',
      (db) => db.collection('app.entry').createIndexes([{ key: { what: 1 }, unique: true }]),
    ],
    ['added a validator', (db) => db.command({ collMod: 'ratchet.node', validator: { host: 'one' } })],
    ['dropped a collection', (db) => db.dropCollection('ratchet.bucket')],
    ['changed the migrations', (db) => db.collection('ratchet.migration').insertOne({})],
  ])('is created again after a test has %s', async (_, change) => {
    const before = await borrow(change);
    expect(await borrow()).not.toBe(before);
  });

  it('is used again after a node has run a job on it', async () => {
    const before = await borrow();
    const created = await createMongoStore();
    const apps = new Apps();
    const app = await apps.boot({
      imports: [RatchetModule.forRoot({ store: created.store })],
      providers: [Jobs],
    });
    await (await app.get(JobScheduler).enqueueNamed('work')).result();
    await apps.closeAll();
    await created.drop();
    expect(await borrow()).toBe(before);
  });
});

import { describe, expect, it } from '@jest/globals';
import { defineJob, RecurringScheduler } from 'nestjs-ratchet';
import { HandlerApps, type Options } from '../support/handler-app.js';
import { type MongoTestDatabase } from '../support/mongodb/database.js';

const apps = new HandlerApps();
const Echo = defineJob<number>('echo');
const ADVICE = /lacks an index.*nestjs-ratchet migrate/;

const boot = (options: Options = {}) => apps.boot({}, { worker: false, ...options });
const collection = (name: string) =>
  (apps.testStore as unknown as { database: MongoTestDatabase }).database.db.collection(name);

describe('a database without the indexes', () => {
  it('rejects a business key before the first migration, and says what to do', async () => {
    const { app, scheduler } = await boot({ schema: 'unmigrated', migrations: 'off' });
    const enqueue = () => scheduler.enqueue(Echo, 0, { businessKey: 'k' });
    await expect(enqueue()).rejects.toThrow(ADVICE);
    await expect(enqueue()).rejects.toThrow(ADVICE);
    expect(await collection('unmigrated.job').countDocuments()).toBe(0);

    const create = (id: string) =>
      app.get(RecurringScheduler).create({ id, every: '1h', job: Echo, payload: 0, businessKey: 'k' });
    // MongoDB ignores a hint until the collection exists.
    await create('a');
    await expect(create('b')).rejects.toThrow(ADVICE);
  });

  it("rejects a business key after its index was dropped, until a boot with migrations: 'auto' restores the index", async () => {
    const { scheduler } = await boot();
    const enqueue = () => scheduler.enqueue(Echo, 0, { businessKey: 'k' });
    await enqueue();
    await collection('ratchet.job').dropIndex('heldKey');
    try {
      await expect(enqueue()).rejects.toThrow(ADVICE);
      await expect(boot({ migrations: 'check' })).rejects.toThrow(/heldKey.*nestjs-ratchet migrate/);
    } finally {
      await boot();
    }
    expect(apps.lines(/missing.*heldKey.*creates them again/)).toHaveLength(1);
    await expect(enqueue()).rejects.toMatchObject({ code: 'BUSINESS_KEY_HELD' });
  });
});

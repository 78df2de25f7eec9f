import { describe, expect, it, jest } from '@jest/globals';
import { Test } from '@nestjs/testing';
import {
  defineJob,
  JobScheduler,
  LockStore,
  RatchetModule,
  RatchetStatistics,
  RecurringScheduler,
} from 'nestjs-ratchet';
import { memoryStore } from 'nestjs-ratchet/memory';
import { postgresStore } from 'nestjs-ratchet/postgres';
import { type Store, type StoreConnection } from 'nestjs-ratchet/store';
import { RatchetTestingModule } from 'nestjs-ratchet/testing';
import { resolveOptions } from '../../../lib/nest/resolve-options.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';

const apps = new HandlerApps();
const Double = defineJob<number>('double');
const double = { double: [Double, (n: number) => 2 * n] } as const;

function changed(store: Store, change: (connection: StoreConnection) => Partial<StoreConnection>): Store {
  return {
    async connect(context) {
      const connection = await store.connect(context);
      return { ...connection, ...change(connection) };
    },
  };
}

const without = (part: keyof StoreConnection): Store => changed(memoryStore(), () => ({ [part]: undefined }));

const failure = (code: string, text: string) => ({ code, message: expect.stringContaining(text) });

describe('the option store', () => {
  it('may come from the factory of forRootAsync', async () => {
    const store = memoryStore();
    await apps.boot(double, { store });
    const app = await Test.createTestingModule({
      imports: [RatchetModule.forRootAsync({ useFactory: async () => ({ store, worker: false }) })],
    }).compile();
    await app.init();
    try {
      const job = await app.get(JobScheduler).enqueue(Double, 21);
      expect(await job.result()).toBe(42);
    } finally {
      await app.close();
    }
  });

  it('keeps steps, limits and statistics when it wraps another store', async () => {
    const inserted: string[] = [];
    const store = changed(apps.testStore.store, ({ jobs }) => ({
      jobs: new Proxy(jobs, {
        get: (target, key): unknown => {
          const member: unknown = Reflect.get(target, key);
          if (key === 'insert') inserted.push(key);
          return typeof member === 'function' ? member.bind(target) : member;
        },
      }),
    }));
    const Limited = defineJob('limited', { concurrency: 1 });
    const { app, scheduler } = await apps.boot(
      { limited: [Limited, (_, ctx) => ctx.step('one', () => 'done')] },
      { store },
    );
    expect(await (await scheduler.enqueue(Limited)).result()).toBe('done');
    expect(inserted).toEqual(['insert']);
    expect(await app.get(RatchetStatistics).count({ status: 'succeeded' })).toMatchObject({ count: 1 });
  });

  it('warns when it is the memory store in production', async () => {
    await apps.boot({}, { store: memoryStore(), worker: false });
    expect(apps.lines(/jobs are lost/)).toEqual([]);
    const env = jest.replaceProperty(process, 'env', { ...process.env, NODE_ENV: 'production' });
    await apps.boot({}, { store: memoryStore(), worker: false }).finally(() => env.restore());
    expect(apps.lines(/jobs are lost/)).toHaveLength(1);
  });

  it.each([
    [{ store: memoryStore }, 'it is a function. Call it'],
    [{ store: Promise.resolve(memoryStore()) }, 'it is a promise'],
    [{ store: 'postgres://me:secret@db/shop' }, 'it is a string. Pass a URL as the option connection'],
    [{ store: { connect() {}, query() {} } }, 'must be a Store'],
    [{ store: memoryStore(), connection: 'postgres://db/shop' }, 'cannot be combined with connection'],
  ])('rejects an invalid value with the fix (case %#)', (options, text) => {
    const resolve = () => resolveOptions(options as never);
    expect(resolve).toThrow(text);
    expect(resolve).not.toThrow('secret');
  });

  it.each([
    [{ connection: undefined }, 'DATABASE_URL is set'],
    [{ connection: 'mysql://db/shop' }, 'is not a PostgreSQL URL'],
    [{ connection: 'postgres://db/shop', schema: 'a' }, 'schema'],
  ])('fails the boot, and not the import, when postgresStore gets %j', async (options, text) => {
    const store = postgresStore(options);
    await expect(apps.boot({}, { store })).rejects.toMatchObject(failure('INVALID_OPTION', text));
  });

  it.each([
    'queue',
    'buckets',
    'schedules',
    'limits',
    'steps',
    'statistics',
    'reasons',
    'coordinator',
  ] as const)('fails the boot when connect leaves out %s', async (part) => {
    await expect(apps.boot({}, { store: without(part) })).rejects.toMatchObject(
      failure('INVALID_OPTION', `connect() must also have ${part}`),
    );
  });
});

describe('the parts of a store', () => {
  it('give the provider LockStore its default, whichever store the app has', async () => {
    const { app } = await apps.boot({}, { store: memoryStore(), worker: false });
    expect(await app.get(LockStore).tryLock('a', 1_000, { id: 'n', epoch: '1' })).toBe(true);
    expect(await connectionOf(app).locks.tryLock('a', 1_000, { id: 'other', epoch: '1' })).toBe(false);
  });

  it('stay in use when the lockStore is replaced', async () => {
    const { locks } = await apps.testStore.open();
    const Limited = defineJob('limited', { concurrency: 1 });
    const { app, scheduler } = await apps.boot(
      { limited: [Limited, (_, ctx) => ctx.step('one', () => 'done')] },
      { store: memoryStore(), lockStore: { useValue: locks } },
    );
    expect(app.get(LockStore)).toBe(locks);
    expect(await (await scheduler.enqueue(Limited)).result()).toBe('done');
  });

  it('can be spied on in the test kit', async () => {
    const app = await Test.createTestingModule({ imports: [RatchetTestingModule.forRoot()] }).compile();
    const spies = (['byIds', 'write'] as const).map((method) =>
      jest.spyOn(connectionOf(app).schedules, method),
    );
    await app.get(RecurringScheduler).create({ id: 'daily', job: Double, payload: 1, expression: '@daily' });
    for (const spy of spies) expect(spy).toHaveBeenCalled();
    await app.close();
  });
});

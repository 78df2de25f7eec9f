/** Released apps inject, patch, wrap and replace the `JobStore` of PostgreSQL. Each of these uses must keep working. */
import { describe, expect, it, jest } from '@jest/globals';
import { Test } from '@nestjs/testing';
import { defineJob, type JobContext, JobScheduler, JobStore, LockStore, ScheduleStore } from 'nestjs-ratchet';
import { PostgresApps } from '../../support/postgres-apps.js';

const apps = new PostgresApps();
const Plain = defineJob('plain');
const Limited = defineJob('limited', { concurrency: 1 });
const plain = { plain: [Plain, () => 'done'] } as const;
const limited = { limited: [Limited, (_: never, ctx: JobContext) => ctx.step('one', () => 'done')] } as const;

// @heartbeat-thread, because the store has no method `beatProgram` in a spec without that thread.

/** Gives `wrapper` every method of `real`, the way that tracing libraries find the methods of a provider. */
function delegate(wrapper: object, real: JobStore): JobStore {
  for (const name of Object.getOwnPropertyNames(Object.getPrototypeOf(real))) {
    if (name !== 'constructor')
      Reflect.set(wrapper, name, (Reflect.get(real, name) as () => unknown).bind(real));
  }
  return wrapper as JobStore;
}

async function portsOfAnotherApp() {
  const { app } = await apps.boot({}, { worker: false });
  return { real: app.get(JobStore), lockStore: { useValue: app.get(LockStore) } };
}

describe('the injected stores of PostgreSQL', () => {
  it('are instances of the classes under which they are injected', async () => {
    const { app } = await apps.boot({}, { worker: false });
    expect(app.get(JobStore)).toBeInstanceOf(JobStore);
    expect(app.get(ScheduleStore)).toBeInstanceOf(ScheduleStore);
    expect(Object.entries(app.get(ScheduleStore))).toEqual([['supportsExtendedSchedules', true]]);
  });

  it.each(['wait', 'continue'] as const)(
    'let a patched method see the calls of the engine, with onDatabaseDown: %p',
    async (onDatabaseDown) => {
      const app = await apps.create(apps.module(plain, { startup: { onDatabaseDown } }));
      const store = app.get(JobStore);
      const methods = ['registerNode', 'insert', 'exchange', 'ensurePartitions', 'close'] as const;
      const called = new Set<string>();
      for (const method of methods) {
        const original = Reflect.get(store, method) as (...given: unknown[]) => unknown;
        Reflect.set(store, method, (...given: unknown[]) => {
          called.add(method);
          return original.apply(store, given);
        });
      }
      await app.init();
      const job = await app.get(JobScheduler).enqueue(Plain, undefined, { businessKey: 'not born claimed' });
      expect(await job.result()).toBe('done');
      await app.close();
      expect(called).toEqual(new Set(methods));
    },
  );

  it("join a transaction with the statement of its first job, unless the app has patched 'insert'", async () => {
    const { app, scheduler } = await apps.boot({}, { worker: false });
    const client = await apps.database.connect();
    const enqueueInTransaction = async () => {
      await client.query('begin');
      await scheduler.enqueue(Plain, undefined, { transaction: client });
      await client.query('commit');
    };
    await enqueueInTransaction();
    const enlist = jest.spyOn(app.get(JobStore), 'enlist');
    await enqueueInTransaction();
    expect(enlist).not.toHaveBeenCalled();

    const insert = jest.spyOn(app.get(JobStore), 'insert');
    await enqueueInTransaction();
    expect(enlist).toHaveBeenCalledTimes(1);
    expect(insert).toHaveBeenCalledTimes(1);

    insert.mockRestore();
    await enqueueInTransaction();
    expect(enlist).toHaveBeenCalledTimes(1);
  });
});

describe('an app whose jobStore comes from the JobStore of another app', () => {
  it.each<[string, (real: JobStore) => JobStore]>([
    ['that store itself', (real) => real],
    ['a Proxy of that store', (real) => new Proxy(real, {})],
    ['an object that inherits from that store', (real) => delegate(Object.create(real) as object, real)],
  ])('keeps limits, steps and locks with %s', async (_, wrap) => {
    const { real } = await portsOfAnotherApp();
    // The methods are bound, as the manual asks of a wrapper.
    const jobStore = wrap(delegate(real, real));
    const insert = jest.spyOn(jobStore, 'insert');
    const { scheduler } = await apps.boot(limited, { jobStore: { useValue: jobStore } });
    expect(await (await scheduler.enqueue(Limited)).result()).toBe('done');
    expect(insert).toHaveBeenCalledTimes(1);
  });

  it('needs a lockStore with a subclass of JobStore that delegates', async () => {
    const { real } = await portsOfAnotherApp();
    const jobStore = { useValue: delegate(Object.create(JobStore.prototype) as object, real) };
    await expect(apps.boot(plain, { jobStore })).rejects.toThrow('pass a lockStore too');
  });

  it('runs its jobs through a subclass that overrideProvider has put in place', async () => {
    const { real, lockStore } = await portsOfAnotherApp();
    const jobStore = delegate(Object.create(JobStore.prototype) as object, real);
    const exchange = jest.spyOn(jobStore, 'exchange');
    const builder = Test.createTestingModule({ imports: [apps.module(plain, { lockStore })] });
    const app = await (await builder.overrideProvider(JobStore).useValue(jobStore).compile()).init();
    try {
      expect(await (await app.get(JobScheduler).enqueue(Plain)).result()).toBe('done');
      expect(exchange).toHaveBeenCalled();
    } finally {
      await app.close();
    }
  });
});

/** Shows for the store, the coordinator, the node identity, the poller and the leases that a running app uses a replacement. */
import { randomBytes } from 'node:crypto';
import { afterEach, describe, expect, it } from '@jest/globals';
import { Inject, Injectable, Module, type Type } from '@nestjs/common';
import { Test, type TestingModule, type TestingModuleBuilder } from '@nestjs/testing';
import {
  ClusterCoordinator,
  defineJob,
  getJobSchedulerToken,
  getRatchetToken,
  type JobContext,
  JobScheduler,
  LockStore,
  NoCoordinator,
  NodeIdentityProvider,
  RatchetInstances,
  RatchetLimits,
  RatchetModule,
  RatchetMonitor,
  RatchetRuntime,
  RatchetStore,
  RecurringScheduler,
  StartupCoordinator,
} from 'nestjs-ratchet';
import { memoryStore } from 'nestjs-ratchet/memory';
import { type Store, type StoreConnection, type StoreContext } from 'nestjs-ratchet/store';
import { withMembers } from '../../../lib/support/with-members.js';
import { connectionOf, HandlerApps, type Options } from '../../support/handler-app.js';
import { until } from '../../support/until.js';

// The hooks of `afterEach` run in the order in which they were added, so the apps close before their store is dropped.
const compiled: TestingModule[] = [];
afterEach(async () => {
  for (const app of compiled.splice(0)) await app.close();
});
const apps = new HandlerApps();

async function boot(module: Type, override: (builder: TestingModuleBuilder) => TestingModuleBuilder) {
  const app = await override(Test.createTestingModule({ imports: [module] })).compile();
  compiled.push(app);
  await app.init();
  return { app, scheduler: app.get(JobScheduler) };
}

const Greet = defineJob<string>('greet');
const greet = { greet: [Greet, (name: string) => `Hello, ${name}`] } as const;

/** Wraps a store, and keeps the payloads that reach it. */
class WatchedStore extends RatchetStore {
  readonly payloads: unknown[] = [];

  constructor(private readonly inner: Store) {
    super();
  }

  override async connect(context: StoreContext): Promise<StoreConnection> {
    const connection = await this.inner.connect(context);
    const jobs = withMembers(connection.jobs, {
      insert: (given, transaction) => {
        this.payloads.push(...given.map(({ payload }) => payload));
        return connection.jobs.insert(given, transaction);
      },
    });
    return { ...connection, jobs };
  }
}

const INNER = Symbol('inner store');

@Injectable()
class InjectingStore extends WatchedStore {
  constructor(@Inject(INNER) inner: Store) {
    super(inner);
  }
}

const UNUSED: Store = {
  connect() {
    throw new Error('The replaced store was used.');
  },
};

describe('the provider RatchetStore', () => {
  const Limited = defineJob<string>('limited', { concurrency: 1 });
  const limited = {
    limited: [Limited, (name: string, ctx: JobContext) => ctx.step('greet', () => `Hello, ${name}`)],
  } as const;
  const encryption = { keys: { first: randomBytes(32).toString('base64') } };
  const inner = () => ({ provide: INNER, useValue: apps.testStore.store });
  const withOptions = (options: Options) => apps.boot(limited, { encryption, ...options });

  it('is the store of the options by default', async () => {
    const { app } = await apps.boot({}, { worker: false });
    expect(app.get(RatchetStore)).toBe(apps.testStore.store);
  });

  it.each([
    [
      'overrideProvider',
      () =>
        boot(apps.module(limited, { encryption, store: UNUSED }), (builder) =>
          builder.overrideProvider(RatchetStore).useValue(new WatchedStore(apps.testStore.store)),
        ),
    ],
    ['a store', () => withOptions({ store: new WatchedStore(apps.testStore.store) })],
    ['a class', () => withOptions({ store: InjectingStore, extraProviders: [inner()] })],
    [
      'useFactory',
      () =>
        withOptions({
          store: { inject: [INNER], useFactory: (store: Store) => new WatchedStore(store) },
          extraProviders: [inner()],
        }),
    ],
    [
      'useExisting',
      () =>
        withOptions({ store: { useExisting: InjectingStore }, extraProviders: [inner(), InjectingStore] }),
    ],
  ])('keeps limits, steps, schedules and encryption when it is wrapped with %s', async (_how, start) => {
    const { app, scheduler } = await start();
    const job = await scheduler.enqueue(Limited, 'Ana Secret');
    expect(await job.result()).toBe('Hello, Ana Secret');
    expect(await scheduler.steps(job.id)).toMatchObject([{ name: 'greet' }]);
    expect(await app.get(RatchetLimits).list()).toMatchObject([{ name: 'limited' }]);

    const { payloads } = app.get<WatchedStore>(RatchetStore);
    expect(payloads).toHaveLength(1);
    expect(JSON.stringify(payloads)).not.toContain('Ana Secret');

    const recurring = app.get(RecurringScheduler);
    await recurring.create({ id: 'yearly', job: Limited, payload: 'Bo Secret', expression: '@yearly' });
    const { schedules } = await connectionOf(app).schedules.byIds(['yearly']);
    expect(schedules).toHaveLength(1);
    expect(JSON.stringify(schedules)).not.toContain('Bo Secret');
    expect(await recurring.get('yearly')).toMatchObject({ job: { payload: 'Bo Secret' } });
  });

  it('takes the place of the option connection, whose database is never contacted', async () => {
    const module = apps.module(greet, { store: undefined, connection: 'postgres://127.0.0.1:1/none' });
    const { scheduler } = await boot(module, (builder) =>
      builder.overrideProvider(RatchetStore).useValue(apps.testStore.store),
    );
    expect(await (await scheduler.enqueue(Greet, 'Ana')).result()).toBe('Hello, Ana');
  });

  it.each(['overrideProvider', 'the option store'])(
    'is replaced for one named instance with %s',
    async (how) => {
      const billing = new WatchedStore(memoryStore());
      const token = getRatchetToken(RatchetStore, 'billing');
      const store = how === 'overrideProvider' ? UNUSED : { useValue: billing };
      const imports = [RatchetModule.forRoot({ name: 'billing', store, worker: false })];
      const { app, scheduler } = await boot(apps.module({}, { worker: false }, { imports }), (builder) =>
        store === UNUSED ? builder.overrideProvider(token).useValue(billing) : builder,
      );
      await scheduler.enqueueNamed('greet', 'default');
      await app.get<JobScheduler>(getJobSchedulerToken('billing')).enqueueNamed('greet', 'billing');
      expect(billing.payloads).toEqual(['"billing"']);
      expect(app.get(token)).toBe(billing);
      expect(app.get(RatchetStore)).toBe(apps.testStore.store);
    },
  );

  it('fails the boot when its value is not a store', async () => {
    await expect(apps.boot({}, { store: { useValue: {} as Store } })).rejects.toMatchObject({
      code: 'INVALID_OPTION',
      message: expect.stringContaining('RatchetStore has no method connect'),
    });
  });

  it('fails the boot when it is combined with the option connection', async () => {
    const options = { store: { useValue: UNUSED }, connection: 'postgres://127.0.0.1:1/none' };
    await expect(apps.boot({}, options)).rejects.toThrow('store cannot be combined with connection');
  });

  it.each([LockStore, ClusterCoordinator])(
    'fails the boot when it injects %p, which comes from the store',
    async (port) => {
      const store = { inject: [port], useFactory: () => memoryStore() };
      await expect(apps.boot({}, { store })).rejects.toThrow('circular dependency');
    },
  );

  it.each(['jobStore', 'maxRetries', 'isglobal'])(
    'is not replaced silently by %s next to useFactory',
    (key) => {
      const options = { useFactory: () => ({ store: memoryStore() }), [key]: 3 };
      expect(() => RatchetModule.forRootAsync(options)).toThrow(`${key} has no effect next to useFactory`);
    },
  );

  it('must be a ready store, returned by the factory, with forRootAsync', async () => {
    const store = { useValue: memoryStore() };
    const beside = { useFactory: () => ({ store: memoryStore() }), store };
    expect(() => RatchetModule.forRootAsync(beside)).toThrow('store has no effect next to useFactory');

    @Module({ imports: [RatchetModule.forRootAsync({ useFactory: () => ({ store }) })] })
    class App {}
    await expect(boot(App, (builder) => builder)).rejects.toThrow('Return the store itself from the factory');
  });
});

describe.each(['overrideProvider', 'its option'])('a provider that is replaced with %s', (how) => {
  function bootWith(
    option: keyof Options,
    token: abstract new () => object,
    value: object,
    options?: Options,
  ) {
    if (how === 'its option') return apps.boot(greet, { ...options, [option]: { useValue: value } });
    return boot(apps.module(greet, options), (builder) => builder.overrideProvider(token).useValue(value));
  }

  it('is told about new work if it is the coordinator', async () => {
    const lanes: string[] = [];
    const coordinator = Object.assign(new NoCoordinator(), {
      notifyNewWork: (_priority: unknown, _source: string, lane: string) => void lanes.push(lane),
    });
    const { scheduler } = await bootWith('coordinator', ClusterCoordinator, coordinator, { worker: false });
    await scheduler.enqueue(Greet, 'Ana', { lane: 'mail' });
    await until(() => lanes.length > 0);
    expect(lanes).toEqual(['mail']);
  });

  it('names the node that runs a job if it is the node identity', async () => {
    const { app, scheduler } = await bootWith('nodeIdentity', NodeIdentityProvider, {
      nodeId: () => 'pod-7',
    });
    const job = await scheduler.enqueue(Greet, 'Ana');
    await job.result();
    expect(await scheduler.executions(job.id)).toMatchObject([{ node: 'pod-7' }]);
    expect(await app.get(RatchetMonitor).nodes()).toMatchObject([{ id: 'pod-7' }]);
  });

  it('holds the leases of maintenance and of startup actions if it is the lock store', async () => {
    const asked: string[] = [];
    const locks: LockStore = {
      tryLock: async (name) => asked.push(name) > 0 && !name.includes('taken'),
      renew: async () => true,
      release: async () => undefined,
    };
    const { app } = await bootWith('lockStore', LockStore, locks);
    await until(() => asked.some((name) => name.includes('retention')));
    expect(await app.get(StartupCoordinator).tryAcquire('free', 1_000)).toBe(true);
    expect(await app.get(StartupCoordinator).tryAcquire('taken', 1_000)).toBe(false);
  });
});

describe('a poller that replaces RatchetRuntime', () => {
  it("is started, drained and closed in place of Ratchet's own, which then runs no job", async () => {
    const calls: string[] = [];
    const poller = {
      onApplicationBootstrap: () => void calls.push('start'),
      drain: async () => void calls.push('drain'),
      onApplicationShutdown: () => void calls.push('close'),
      drained: async () => undefined,
      snapshot: () => ({ nodeId: 'my-poller' }),
    };
    const { app, scheduler } = await boot(apps.module(greet), (builder) =>
      builder.overrideProvider(RatchetRuntime).useValue(poller),
    );
    // Ratchet's own runtime would close the store.
    const connection = connectionOf(app);
    try {
      const { id } = await scheduler.enqueue(Greet, 'Ana');
      expect(await scheduler.get(id)).toMatchObject({ status: 'pending', executions: 0 });
      expect(await app.get(RatchetMonitor).nodes()).toEqual([]);
      expect(app.get(RatchetMonitor).snapshot()).toMatchObject({ nodeId: 'my-poller' });

      await app.get(RatchetInstances).drain();
      await compiled.pop()!.close();
      expect(calls).toEqual(['start', 'drain', 'close']);
    } finally {
      await connection.close();
      await connection.disconnect?.();
    }
  });
});

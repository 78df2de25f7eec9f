/** The boot, the outages and the shutdown of named instances, and their use in tests. */
// @heartbeat-thread: Some of these tests count or cut the server's connections.
import { setImmediate } from 'node:timers/promises';
import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Inject, Injectable, Module, type ModuleMetadata } from '@nestjs/common';
import { ModuleRef } from '@nestjs/core';
import { Test, type TestingModule, type TestingModuleBuilder } from '@nestjs/testing';
import { getDataSourceToken, TypeOrmModule } from '@nestjs/typeorm';
import type { DataSource } from 'typeorm';
import {
  BrokerCoordinator,
  type BrokerLink,
  defineJob,
  getJobSchedulerToken,
  getRatchetToken,
  Job,
  JobContext,
  JobScheduler,
  NodeIdentityProvider,
  RatchetInstances,
  RatchetModule,
  RatchetRuntime,
  Recurring,
  RetryPolicy,
} from '../../../lib/index.js';
import { DefaultRetryPolicy } from '../../../lib/jobs/definition/retry-policy.js';
import { memoryStore } from '../../../lib/stores/memory/index.js';
import { manualRatchet, RatchetTester, RatchetTestingModule } from '../../../lib/testing/index.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { FakeClock } from '../../support/fake-clock.js';
import { createTcpProxy } from '../../support/tcp-proxy.js';
import { until } from '../../support/until.js';

const Work = defineJob<undefined, string>('work', { instance: 'all' });
const inMemory = (name?: string, more = {}) =>
  RatchetModule.forRoot({ name, group: 'all', store: memoryStore(), ...more });

@Injectable()
class Jobs {
  run: (instance: string) => Promise<unknown> = () => Promise.resolve();

  @Job(Work)
  async work(_: unknown, { instance }: JobContext): Promise<string> {
    await this.run(instance);
    return instance;
  }
}

let database: TestDatabase;
let app: TestingModule | undefined;
const contexts = new Set<unknown>();
beforeAll(async () => void (database = await createTestDatabase()));
afterEach(async () => {
  await app?.close();
  app = undefined;
});
afterAll(() => database.drop());

async function boot(
  metadata: ModuleMetadata,
  change = (builder: TestingModuleBuilder) => builder,
): Promise<TestingModule> {
  const note = (...line: unknown[]): void => void contexts.add(line.at(-1));
  const builder = Test.createTestingModule({ providers: [Jobs], ...metadata });
  const compiled = await change(builder.setLogger({ log: note, warn: note, error: note })).compile();
  app = await compiled.init();
  return app;
}

const workOn = async (booted: TestingModule, name: string) =>
  (await booted.get(RatchetInstances).get(name).scheduler.enqueue(Work)).result();

describe('the boot of named instances', () => {
  it.each(['', 'a b', 'a.b', 7])('rejects the name %p', (name) => {
    expect(() => inMemory(name as string)).toThrow(/name must be a name of 1 to 48 characters/);
  });

  it.each<[string, () => ModuleMetadata['imports'], RegExp]>([
    ['a name is used twice', () => [inMemory('a'), inMemory('a')], /2 times with the name "a"/],
    ['a group has the name of an instance', () => [inMemory('all')], /INSTANCE_CONFLICT/],
    [
      'a job names an unknown instance',
      () => [inMemory('a', { group: 'al' })],
      /UNKNOWN_INSTANCE.*Jobs.work/,
    ],
    ['an option is invalid', () => [inMemory('a', { concurrency: 0 })], /RatchetModule "a": concurrency/],
    [
      'two instances adopt @Cron',
      () => ['a', 'b'].map((name) => inMemory(name, { adoptCron: true })),
      /both have/,
    ],
  ])('fails if %s', async (_, imports, message) => {
    await expect(boot({ imports: imports() })).rejects.toThrow(message);
  });

  it('warns about a missing app.init() only if the boot has not failed', async () => {
    const warningsAfter = async (second: object) => {
      const [clock, warnings] = [new FakeClock(), [] as unknown[]];
      const imports = ['a', 'b'].map((name, index) =>
        inMemory(name, { clock: { useValue: clock }, ...(index > 0 && second) }),
      );
      const logger = {
        log: () => undefined,
        error: () => undefined,
        warn: (line: unknown) => warnings.push(line),
      };
      const builder = Test.createTestingModule({ imports }).setLogger(logger);
      await builder.compile().catch(() => undefined);
      clock.advance(10_000);
      return warnings.filter((line) => String(line).includes('not initialized yet')).length;
    };
    const failLate = async () => await setImmediate().then(() => Promise.reject(new Error('broken')));

    expect(await warningsAfter({})).toBe(2);
    expect(await warningsAfter({ coordinator: { useFactory: failLate } })).toBe(0);
  });

  it('fails if the schedule of a job of a group names no instance', async () => {
    class Scheduled {
      @Job(Work)
      @Recurring('0 0 1 1 *', { id: 'work', payload: undefined })
      work(): string {
        return '';
      }
    }
    await expect(boot({ imports: [inMemory('a')], providers: [Scheduled] })).rejects.toThrow(
      /must name its instance/,
    );
  });

  it('fails if a custom part or an options factory depends on RatchetInstances, which ModuleRef avoids', async () => {
    class Policy extends DefaultRetryPolicy {
      @Inject(RatchetInstances) readonly instances!: RatchetInstances;
    }
    await expect(boot({ imports: [inMemory(), inMemory('a', { retryPolicy: Policy })] })).rejects.toThrow(
      /cannot create the instance "a", because that instance depends on Policy, which injects RatchetInstances/,
    );

    @Injectable()
    class Tenants {
      constructor(readonly instances: RatchetInstances) {}
    }
    @Module({ providers: [Tenants], exports: [Tenants] })
    class TenantModule {}
    const useFactory = () => ({ store: memoryStore() });
    const root = RatchetModule.forRootAsync({ imports: [TenantModule], inject: [Tenants], useFactory });
    await expect(boot({ imports: [root] })).rejects.toThrow(/the default instance, .* depends on Tenants/);

    class LatePolicy extends DefaultRetryPolicy {
      instances: RatchetInstances | undefined;
      @Inject(ModuleRef) readonly moduleRef!: ModuleRef;

      onModuleInit(): void {
        this.instances = this.moduleRef.get(RatchetInstances, { strict: false });
      }
    }
    const booted = await boot({
      imports: [inMemory('a', { retryPolicy: LatePolicy, imports: [TenantModule] })],
    });
    expect(booted.get<LatePolicy>(getRatchetToken(RetryPolicy, 'a')).instances).toBe(
      booted.get(Tenants).instances,
    );
  });

  it('adds the name of a named instance to the default channel of a broker', async () => {
    const channels = new Set<string>();
    class Bus extends BrokerCoordinator {
      constructor() {
        const open = async (link: BrokerLink) => {
          channels.add(link.channel);
          return async (text: string) => link.receive(text);
        };
        super({ name: 'Bus', open });
      }
    }
    await boot({ imports: [inMemory(undefined, { coordinator: Bus }), inMemory('a', { coordinator: Bus })] });
    await until(() => channels.size === 2, 2_000);
    expect([...channels].sort()).toEqual(['ratchet.ratchet', 'ratchet.ratchet.a']);
  });

  it('names the instance in the log lines about failed jobs and about lanes that no node serves', async () => {
    contexts.clear();
    const booted = await boot({ imports: [inMemory('a', { maxRetries: 0 })] });
    booted.get(Jobs).run = () => Promise.reject(new Error('declined'));
    await expect(workOn(booted, 'a')).rejects.toThrow('declined');
    await booted.get<JobScheduler>(getJobSchedulerToken('a')).enqueue(Work, undefined, { lane: 'nobody' });
    await until(() => [...contexts].some((context) => String(context).startsWith('RatchetIntake')));
    const own = [...contexts].map(String).filter((context) => context.startsWith('Ratchet'));
    expect(own).toContain('RatchetExecutor:a');
    expect(own.filter((context) => !context.endsWith(':a'))).toEqual([]);
  });

  it('ends all drains before the shutdown hooks of any custom part', async () => {
    const states: string[] = [];
    const hook = { onModuleDestroy: () => void states.push(...runtimes.map(({ state }) => state)) };
    const extraProviders = [{ provide: 'hook', useValue: hook }];
    const booted = await boot({ imports: ['a', 'b'].map((name) => inMemory(name, { extraProviders })) });
    const runtimes = booted
      .get(RatchetInstances)
      .list()
      .map((each) => each.get(RatchetRuntime));
    await booted.close();
    expect(states.slice(0, 2)).toEqual(['drained', 'drained']);
  });

  it('gives a custom part the providers of its own instance, also in a feature module that is not global', async () => {
    class Policy extends DefaultRetryPolicy {
      constructor(@Inject(NodeIdentityProvider) readonly identity: NodeIdentityProvider) {
        super();
      }
    }
    const useFactory = () => ({ store: memoryStore(), nodeId: 'node-a' });
    @Module({
      imports: [
        RatchetModule.forRootAsync({
          name: 'a',
          group: 'all',
          isGlobal: false,
          retryPolicy: Policy,
          useFactory,
        }),
      ],
    })
    class Feature {}
    const booted = await boot({ imports: [Feature, inMemory()] });
    expect(booted.get<Policy>(getRatchetToken(RetryPolicy, 'a')).identity.nodeId()).toBe('node-a');
    expect(await workOn(booted, 'a')).toBe('a');
    expect([...contexts]).toEqual(expect.arrayContaining(['RatchetRuntime', 'RatchetRuntime:a']));
  });
});

describe('named instances on PostgreSQL', () => {
  const onPostgres = (name: string, connection: string, schema = name) =>
    RatchetModule.forRoot({ name, group: 'all', connection, schema });

  const snapshotOf = (booted: TestingModule, name: string) =>
    booted.get(RatchetInstances).get(name).get(RatchetRuntime).snapshot();

  it('boot while one database is down, use that database when it is back, and close all connections', async () => {
    const proxy = await createTcpProxy(database.url);
    proxy.refuse(true);
    const booted = await boot({ imports: [onPostgres('a', database.url), onPostgres('b', proxy.url)] });
    expect(await workOn(booted, 'a')).toBe('a');
    proxy.refuse(false);
    await until(() => snapshotOf(booted, 'b').state === 'running');
    expect(await workOn(booted, 'b')).toBe('b');
    expect(proxy.connections()).toBeLessThanOrEqual(6);
    await booted.close();
    await until(() => proxy.connections() === 0, 2_000);
    await proxy.close();
  });

  it('name the instance whose database fails the boot', async () => {
    const missing = Object.assign(new URL(database.url), { pathname: '/missing' }).href;
    const named = expect.stringMatching(/"missing" does not exist.* from the instance "a"/);
    await expect(boot({ imports: [onPostgres('a', missing)] })).rejects.toMatchObject({
      code: 'STORE_FAULT',
      message: named,
      stack: named,
    });
    const imports = [RatchetModule.forRoot({ name: 'b', group: 'all', dataSource: 'none' })];
    await expect(boot({ imports })).rejects.toThrow(/DATA_SOURCE_NOT_FOUND.* from the instance "b"/);
  });

  it('fail the boot if two instances use the same database and schema', async () => {
    const store = memoryStore();
    await expect(boot({ imports: [inMemory('a', { store }), inMemory('b', { store })] })).rejects.toThrow(
      /INSTANCE_CONFLICT: The instances "a" and "b" use the same database/,
    );
  });

  it.each<[string, { name?: string; migrations?: 'off' }]>([
    ['a named instance', { name: 'c' }],
    ["the default instance with migrations: 'off'", { migrations: 'off' }],
  ])('%s that connects late rejects all calls if another instance uses its schema', async (_, options) => {
    const proxy = await createTcpProxy(database.url);
    proxy.refuse(true);
    const late = RatchetModule.forRoot({ group: 'all', connection: proxy.url, schema: 'a', ...options });
    const booted = await boot({ imports: [onPostgres('a', database.url), late] });
    const { name = 'default' } = options;
    proxy.refuse(false);
    await until(() => snapshotOf(booted, name).startFault !== undefined);
    await expect(workOn(booted, name)).rejects.toThrow(`"a" and "${name}" use the same database`);
    await booted.close();
    await proxy.close();
  });

  it("reject a transaction of another instance's database", async () => {
    const other = await createTestDatabase();
    const booted = await boot({
      imports: [
        RatchetModule.forRoot({ name: 'a', group: 'all', dataSource: 'billing', schema: 'a' }),
        onPostgres('b', other.url, 'a'),
        TypeOrmModule.forRoot({ name: 'billing', type: 'postgres', url: database.url }),
      ],
    });
    const enqueueOn = (name: string) =>
      booted
        .get<DataSource>(getDataSourceToken('billing'))
        .transaction((transaction) =>
          booted.get(RatchetInstances).get(name).scheduler.enqueue(Work, undefined, { transaction }),
        );
    expect(await (await enqueueOn('a')).result()).toBe('a');
    await expect(enqueueOn('b')).rejects.toMatchObject({ code: 'FOREIGN_TRANSACTION' });
    await booted.close();
    await other.drop();
  });

  it('drain together, while the DataSources and the other instances are still open', async () => {
    const booted = await boot({
      imports: [
        RatchetModule.forRoot({ name: 'a', group: 'all', dataSource: 'billing', schema: 'a' }),
        inMemory('b'),
        TypeOrmModule.forRoot({ name: 'billing', type: 'postgres', url: database.url }),
      ],
    });
    const instances = booted.get(RatchetInstances);
    const dataSource = booted.get<DataSource>(getDataSourceToken('billing'));
    const state = (name: string) => instances.get(name).get(RatchetRuntime).state;
    const [started, finished] = [new Set<string>(), new Set<string>()];
    booted.get(Jobs).run = async (name) => {
      started.add(name);
      await until(() =>
        name === 'a' ? state('a') === 'draining' && state('b') === 'draining' : state('a') === 'drained',
      );
      await dataSource.query('select 1');
      await instances.get('a').scheduler.enqueue(Work, undefined, { delay: '1h' });
      finished.add(name);
    };
    for (const { scheduler } of instances.list()) await scheduler.enqueue(Work);
    await until(() => started.size === 2);
    app = undefined;
    await booted.close();
    expect([...finished]).toEqual(['a', 'b']);
    expect([state('a'), state('b')]).toEqual(['closed', 'closed']);
  });
});

describe('named instances in tests', () => {
  const testing = (name?: string) => RatchetTestingModule.forRoot({ name, group: 'all' });

  it.each([
    ['RatchetTestingModule', () => boot({ imports: [testing(), testing('a')] })],
    ['manualRatchet', () => boot({ imports: [inMemory(), inMemory('a')] }, manualRatchet)],
  ])('%s gives each instance its own tester', async (_, start) => {
    const booted = await start();
    await booted.get<JobScheduler>(getJobSchedulerToken('a')).enqueue(Work);
    expect(await RatchetTester.of(booted).drain()).toEqual([]);
    expect(await RatchetTester.of(booted, 'a').runNext()).toMatchObject({
      outcome: 'succeeded',
      result: 'a',
    });
  });

  it('manualRatchet controls an instance whose forRoot is evaluated during compile()', async () => {
    const late = Promise.resolve().then(() => inMemory('late'));
    const booted = await boot({ imports: [inMemory(), late] }, manualRatchet);
    await booted.get<JobScheduler>(getJobSchedulerToken('late')).enqueue(Work);
    expect(await RatchetTester.of(booted, 'late').runNext()).toMatchObject({ result: 'late' });
  });

  it("a tester rejects the definition of another instance's job", async () => {
    const tester = RatchetTester.of(await boot({ imports: [RatchetTestingModule.forRoot(), testing('a')] }));
    await expect(tester.enqueued(Work)).rejects.toThrow(/WRONG_INSTANCE.*RatchetTester.of\(app, name\)/);
    await expect(tester.runNext(Work)).rejects.toMatchObject({ code: 'WRONG_INSTANCE' });
  });

  it("RatchetTester.of lists the app's instances if it is given an unknown name or a group", async () => {
    const booted = await boot({ imports: [testing('a')] });
    expect(() => RatchetTester.of(booted, 'all')).toThrow(/UNKNOWN_INSTANCE: "all" is a group/);
    expect(() => RatchetTester.of(booted)).toThrow(/only named instances.*the instance "a"/);
  });

  it('overrideProvider replaces the provider of one instance only', async () => {
    const mock = {};
    const booted = await boot({ imports: [inMemory(), inMemory('a')] }, (builder) =>
      builder.overrideProvider(getJobSchedulerToken('a')).useValue(mock),
    );
    expect(booted.get(RatchetInstances).get('a').scheduler).toBe(mock);
    expect(booted.get(JobScheduler)).toBeInstanceOf(JobScheduler);
  });
});

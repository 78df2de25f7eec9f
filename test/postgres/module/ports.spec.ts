import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable, Logger, Module } from '@nestjs/common';
import {
  Clock,
  ClusterCoordinator,
  type FailedExecution,
  Job,
  JobScheduler,
  LockStore,
  NoCoordinator,
  NodeIdentityProvider,
  RatchetModule,
  RatchetStore,
  RetryPolicy,
  SystemClock,
} from 'nestjs-ratchet';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { Apps, ended } from '../../support/module/app.js';

const apps = new Apps();
let database: TestDatabase;

beforeAll(async () => {
  Logger.overrideLogger(false);
  database = await createTestDatabase();
});
afterEach(() => apps.closeAll());
afterAll(() => database.drop());

const refusal = (code: string, message: RegExp) =>
  expect.objectContaining({ code, message: expect.stringMatching(message) });

class Redis {
  readonly host = 'redis';
}

@Injectable()
class RedisCoordinator extends NoCoordinator {
  closed = 0;
  constructor(readonly redis: Redis) {
    super();
  }
  override close(): Promise<void> {
    this.closed += 1;
    return super.close();
  }
}

@Module({ providers: [Redis], exports: [Redis] })
class RedisModule {}

class NoMercy extends RetryPolicy {
  override nextDelayMs({ name }: FailedExecution): number | undefined {
    return name === 'fails' ? undefined : 0;
  }
}

@Injectable()
class FailingJobs {
  @Job('fails', { maxRetries: 100 })
  run(): never {
    throw new Error('as always');
  }
}

const connection = () => ({ connection: database.url });

describe('ports', () => {
  it.each([
    ['a class', { coordinator: RedisCoordinator }],
    ['useClass', { coordinator: { useClass: RedisCoordinator } }],
    [
      'useFactory',
      { coordinator: { useFactory: (redis: Redis) => new RedisCoordinator(redis), inject: [Redis] } },
    ],
    ['useValue', { coordinator: { useValue: new RedisCoordinator(new Redis()) } }],
    ['useExisting', { coordinator: { useExisting: RedisCoordinator }, extraProviders: [RedisCoordinator] }],
  ])('are replaced by %s, in forRoot and in forRootAsync', async (_how, extras) => {
    for (const ratchet of [
      RatchetModule.forRoot({ ...connection(), ...extras, imports: [RedisModule] }),
      RatchetModule.forRootAsync({ useFactory: connection, ...extras, imports: [RedisModule] }),
    ]) {
      const app = await apps.boot({ imports: [ratchet] });
      expect(app.get(ClusterCoordinator)).toBeInstanceOf(RedisCoordinator);
      expect(app.get<RedisCoordinator>(ClusterCoordinator).redis.host).toBe('redis');
      await apps.closeAll();
    }
  });

  it('can inject providers from extraProviders, and are closed at shutdown', async () => {
    const ratchet = RatchetModule.forRoot({
      ...connection(),
      coordinator: RedisCoordinator,
      extraProviders: [Redis],
    });
    const app = await apps.boot({ imports: [ratchet] });
    const coordinator = app.get<RedisCoordinator>(ClusterCoordinator);
    await apps.closeAll();
    expect(coordinator.closed).toBe(1);
  });

  it('are not closed at shutdown when they are passed with useValue', async () => {
    const coordinator = new RedisCoordinator(new Redis());
    await apps.boot({
      imports: [RatchetModule.forRoot({ ...connection(), coordinator: { useValue: coordinator } })],
    });
    await apps.closeAll();
    expect(coordinator.closed).toBe(0);
  });

  it('let a custom retry policy decide whether a job is retried', async () => {
    const ratchet = RatchetModule.forRoot({ ...connection(), retryPolicy: NoMercy });
    const app = await apps.boot({ imports: [ratchet], providers: [FailingJobs] });
    const { id } = await app.get(JobScheduler).enqueueNamed('fails');
    expect(await ended(app, id)).toMatchObject({ status: 'failed' });
    expect(await app.get(JobScheduler).executions(id)).toHaveLength(1);
  });

  it('are replaced by overrideProvider in tests', async () => {
    class Fixed extends NodeIdentityProvider {
      override nodeId(): string {
        return 'fixed-in-a-test';
      }
    }
    const app = await apps.boot({ imports: [RatchetModule.forRoot(connection())] }, (builder) =>
      builder
        .overrideProvider(RetryPolicy)
        .useClass(NoMercy)
        .overrideProvider(NodeIdentityProvider)
        .useValue(new Fixed())
        .overrideProvider(Clock)
        .useFactory({ factory: () => new SystemClock() }),
    );
    expect(app.get(RetryPolicy)).toBeInstanceOf(NoMercy);
    expect(app.get(NodeIdentityProvider).nodeId()).toBe('fixed-in-a-test');
  });

  it.each([
    ['retryPolicy', {}],
    ['clock', 5],
    ['clock', null],
    ['coordinator', new RedisCoordinator(new Redis())],
    ['lockStore', { useClass: undefined }],
    ['lockStore', { useFactory: 'x' }],
    ['lockStore', { useValue: {}, useClass: Redis }],
  ])('reject the option %s with the value %p', (port, value) => {
    const wrong = refusal(
      'INVALID_OPTION',
      new RegExp(`^INVALID_OPTION: RatchetModule: ${port} must be .*useFactory`),
    );
    expect(() => RatchetModule.forRoot({ ...connection(), [port]: value })).toThrow(wrong);
    expect(() => RatchetModule.forRootAsync({ useFactory: connection, [port]: value })).toThrow(wrong);
  });

  it('reject a node id that is longer than 64 characters', async () => {
    const long = { useValue: { nodeId: () => 'x'.repeat(65) } };
    await expect(
      apps.boot({ imports: [RatchetModule.forRoot({ ...connection(), nodeIdentity: long })] }),
    ).rejects.toEqual(
      refusal('INVALID_OPTION', /nodeIdentity returned an invalid id.*1 to 64 characters.*"x+/),
    );
  });

  it.each([
    [ClusterCoordinator, 'coordinator'],
    [RatchetStore, 'store'],
    [LockStore, 'lockStore'],
    [NodeIdentityProvider, 'nodeIdentity'],
    [RetryPolicy, 'retryPolicy'],
    [Clock, 'clock'],
  ])('reject %p as a provider in an app module, and name the option to use', async (provide, option) => {
    @Module({ providers: [{ provide, useValue: {} }] })
    class Elsewhere {}
    await expect(apps.boot({ imports: [RatchetModule.forRoot(connection()), Elsewhere] })).rejects.toEqual(
      refusal(
        'PORT_OUTSIDE_MODULE',
        new RegExp(`Elsewhere provides ${provide.name}.*forRoot\\(\\{ ${option}: `),
      ),
    );
  });

  it('reject a JobScheduler that the app provides itself', async () => {
    await expect(
      apps.boot({
        imports: [RatchetModule.forRoot(connection())],
        providers: [{ provide: JobScheduler, useValue: {} }],
      }),
    ).rejects.toEqual(refusal('PORT_OUTSIDE_MODULE', /RootTestModule provides JobScheduler.*Remove/));
  });
});

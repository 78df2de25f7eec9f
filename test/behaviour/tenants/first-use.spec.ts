import { afterEach, beforeEach, describe, expect, it } from '@jest/globals';
import { ClsPluginTransactional, NoOpTransactionalAdapter, TransactionHost } from '@nestjs-cls/transactional';
import { Test, type TestingModule } from '@nestjs/testing';
import { ObjectId } from 'mongodb';
import { ClsModule, ClsServiceManager } from 'nestjs-cls';
import {
  defineJob,
  defineLimit,
  Job,
  type JobContext,
  type JobContextHooks,
  JobScheduler,
  RatchetLimits,
} from 'nestjs-ratchet';
import { fromCls } from 'nestjs-ratchet/cls';
import {
  createJobContext,
  RatchetTester,
  RatchetTestingModule,
  type RatchetTestingOptions,
} from 'nestjs-ratchet/testing';
import { type Work } from '../limits/support.js';
import { Stage } from '../../support/testing/limited-jobs.js';

interface Saved {
  tenantId: string;
}

const cls = ClsServiceManager.getClsService<Record<string, unknown>>();
const Plan = defineLimit('plan', { perTenant: true, concurrency: 2 });
const Export = defineJob<Work>('export', { limits: [Plan] });
const keyOf = (payload: Work, saved = { id: 0 }) => `${payload.key}:${saved.id}`;
const Keyed = defineJob<Work>('keyed', {
  debounce: { key: keyOf, period: '1s' },
  tags: (payload: Work, saved: { id: number } = { id: 0 }) => [keyOf(payload, saved)],
});
const work = { key: 'k', no: 0 };

describe('the first use of tenants', () => {
  let app: TestingModule | undefined;
  // The plugin keeps its hosts in a static map, which spec files share.
  const forgetHosts = () => (Reflect.get(TransactionHost, '_instanceMap') as Map<symbol, unknown>).clear();
  beforeEach(forgetHosts);
  afterEach(async () => await app?.close());

  async function boot(
    options: RatchetTestingOptions = fromCls({
      tenant: 'tenantId',
      tags: (saved: Saved) => [saved.tenantId],
    }),
  ) {
    const stage = new Stage();
    const useFactory = () => ({
      id: String(cls.get('tenantId')),
      size: (cls.get()['tenantId'] as string).trim().length,
    });
    const imports = [
      ClsModule.forRoot(),
      ClsModule.forFeatureAsync({ provide: 'account', useFactory }),
      RatchetTestingModule.forRoot(options),
    ];
    app = await Test.createTestingModule({
      imports,
      providers: stage.providers([Export, Keyed]),
    }).compile();
    await app.init();
    stage.act = () => app?.get<{ id: string }>('account').id;
    return {
      scheduler: app.get(JobScheduler),
      limits: app.get(RatchetLimits),
      tester: RatchetTester.of(app),
    };
  }

  it('saves an ObjectId or a bigint as a string, which the test kit and proxy providers see', async () => {
    const { scheduler, tester } = await boot();
    for (const tenantId of [new ObjectId(), 2n ** 60n]) {
      const tenant = tenantId.toString();
      await cls.runWith({ tenantId }, () => scheduler.enqueue(Export, work));
      expect(await tester.enqueued()).toMatchObject([{ tenant, tags: [tenant] }]);
      expect(await tester.runNext()).toMatchObject({ tenant, result: tenant });
    }
    await expect(scheduler.enqueue(Keyed, work, { tenant: 'a' } as never)).rejects.toThrow('forTenant');
  });

  it('fails the attempt of a job that uses a failed proxy provider', async () => {
    const { scheduler, tester } = await boot(fromCls({ tenant: 'tenantId' }));
    await scheduler.forTenant(7).enqueue(Export, work);
    expect(await tester.runNext()).toMatchObject({
      outcome: 'retried',
      error: { message: expect.stringContaining('trim') },
    });
  });

  it('ignores the private member tenant of a service, and passes the context to a parameter with a default', async () => {
    class Service implements JobContextHooks {
      capture = () => this.tenant();
      run: JobContextHooks['run'] = (_saved, _ctx, next) => next();
      private tenant() {
        return { id: 1 };
      }
    }
    const { scheduler, tester } = await boot({ context: new Service() });
    for (const key of ['a', 'b']) await scheduler.enqueue(Keyed, { key, no: 0 });
    expect(await tester.enqueued()).toMatchObject([{ tags: ['a:1'] }, { tags: ['b:1'] }]);
  });

  it('asks for the connectionName if the plugin has only named connections', async () => {
    const adapter = new NoOpTransactionalAdapter({ tx: {}, disableWarning: true });
    const plugins = [new ClsPluginTransactional({ adapter, connectionName: 'billing' })];
    const options = fromCls();
    try {
      const imports = [ClsModule.forRoot({ plugins }), RatchetTestingModule.forRoot(options)];
      app = await Test.createTestingModule({ imports }).compile();
      expect(options.transaction).toThrow(/transactionHost.*is required/s);
    } finally {
      forgetHosts();
    }
  });
});

describe('the advice for tenants', () => {
  it('names the option of createJobContext that gives a child its tenant', async () => {
    await expect(createJobContext().enqueue(Export, work)).rejects.toThrow('pass its option tenant');
    const ctx = createJobContext({ tenant: 'a' });
    await ctx.enqueue(Export, work);
    expect(ctx.recorded.children).toMatchObject([{ name: 'export' }]);
  });

  it.each([
    [false, 3],
    [true, 1],
  ])(
    'a plan of one job at a time with ordered: %s lets %d waiting workflows start',
    async (ordered, count) => {
      const limit = defineLimit('one', { perTenant: true, concurrency: { limit: 1, ordered } });
      const Wait = defineJob('wait', { limits: [limit] });
      class Jobs {
        @Job(Wait)
        wait(_: unknown, ctx: JobContext) {
          return ctx.sleep('wait', '30d');
        }
      }
      const options = fromCls({ tenant: 'tenantId', transactionHost: false, resolveProxyProviders: false });
      const imports = [RatchetTestingModule.forRoot(options)];
      const app = await Test.createTestingModule({ imports, providers: [Jobs] }).compile();
      try {
        for (let no = 0; no < 3; no++) await app.get(JobScheduler).forTenant('a').enqueue(Wait);
        expect(await RatchetTester.of(app).drain({ within: '1d' })).toHaveLength(count);
      } finally {
        await app.close();
      }
    },
  );
});

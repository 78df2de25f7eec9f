/** Tests that proxy providers, compensations and the children of a replay get the values of nestjs-cls that belong to them. */
import { describe, expect, it } from '@jest/globals';
import { CLS_REQ, ClsModule, ClsServiceManager } from 'nestjs-cls';
import { defineJob, defineSignal, type JobContext, UnrecoverableError } from 'nestjs-ratchet';
import { fromCls } from 'nestjs-ratchet/cls';
import { HandlerApps } from '../../support/handler-app.js';
import { sleep } from '../../support/time.js';
import { until } from '../../support/until.js';

const cls = ClsServiceManager.getClsService<Record<string, unknown>>();
const apps = new HandlerApps();
const OPTIONS = { tenant: 'tenantId', transactionHost: false } as const;
const Work = defineJob('work', { maxRetries: 1, backoff: { type: 'fixed', delay: 1 } });

describe('fromCls with proxy providers', () => {
  async function boot(
    resolveProxyProviders: string[] | undefined,
    loadAccount: () => Promise<void>,
    use: (account: { id?: string }, ctx: JobContext) => unknown = (account) => account.id,
  ) {
    const seen: unknown[] = [];
    const useFactory = async () => (await loadAccount(), { id: cls.get('tenantId') });
    const imports = [
      ClsModule.forRoot({ global: true }),
      ClsModule.forFeatureAsync({ provide: 'account', useFactory }),
      ClsModule.forFeatureAsync({
        provide: 'headers',
        inject: [CLS_REQ],
        useFactory: (request: { headers: { host: string } }) => ({ host: request.headers.host }),
      }),
    ];
    const { app, scheduler } = await apps.boot(
      { work: [Work, async (_, ctx): Promise<unknown> => seen.push(await use(app.get('account'), ctx))] },
      fromCls({ ...OPTIONS, resolveProxyProviders }),
      { imports },
    );
    const run = async () => (await scheduler.forTenant('acme').enqueue(Work)).result();
    return { seen, run, scheduler };
  }

  it.each([[['account']], [undefined]])(
    'resolves them for a job without saved values, with the list %j',
    async (list) => {
      const { seen, scheduler } = await boot(
        list,
        () => Promise.resolve(),
        (account) => Object.keys(account),
      );
      await (await scheduler.enqueue(Work)).result();
      expect(seen).toEqual([['id']]);
    },
  );

  it.each([[['account']], [undefined]])(
    'resolves a slow provider although an unused one needs the request, with the list %j',
    async (list) => {
      const { seen, run } = await boot(list, () => sleep(20));
      await run();
      expect(seen).toEqual(['acme']);
    },
  );

  it.each<[string, Parameters<typeof boot>[2]]>([
    ['reads', (account) => account.id],
    ['copies', (account) => ({ ...account })],
    ['reads in a step', (account, ctx) => ctx.step('read', () => account.id)],
  ])('without a list, fails a job with the error of the provider that it %s', async (_, use) => {
    const { seen, run } = await boot(
      undefined,
      () => sleep(5).then(() => Promise.reject(new Error('It has timed out.'))),
      use,
    );
    await expect(run()).rejects.toThrow('It has timed out.');
    expect(seen).toEqual([]);
  });

  it.each([[['account']], [undefined]])(
    'retries an attempt whose provider fails, with the list %j',
    async (list) => {
      let loads = 0;
      const { seen, run } = await boot(list, async () => {
        if ((loads += 1) === 1) throw new Error('The account has timed out.');
      });
      await run();
      expect([seen, loads]).toEqual([['acme'], 2]);
    },
  );

  it("fails the job with the provider's error after the last retry", async () => {
    const { seen, run } = await boot(['account'], () => Promise.reject(new Error('It has timed out.')));
    await expect(run()).rejects.toThrow('It has timed out.');
    expect(seen).toEqual([]);
  });

  it('fails the job if the list has a provider that is not registered', async () => {
    const { run } = await boot(['acount'], () => Promise.resolve());
    await expect(run()).rejects.toThrow('acount');
  });

  it('resolves no provider if the list is empty', async () => {
    const { seen, run } = await boot([], () => Promise.resolve());
    await run();
    expect(seen).toEqual([undefined]);
  });

  it.each([[[undefined]], ['account'], [[{}]]])('rejects %p', (resolveProxyProviders) => {
    expect(() => fromCls({ resolveProxyProviders } as never)).toThrow('an array of proxy providers');
  });
});

describe('a job with the option enhancers', () => {
  it.each(['guard', 'interceptor'])(
    'keeps its store if nestjs-cls is mounted as a global %s',
    async (kind) => {
      const { scheduler } = await apps.boot(
        { work: [Work, () => cls.get('tenantId')] },
        { ...fromCls(OPTIONS), enhancers: { guards: true, interceptors: true } },
        { imports: [ClsModule.forRoot({ [kind]: { mount: true } })] },
      );
      expect(await (await scheduler.forTenant('acme').enqueue(Work)).result()).toBe('acme');
    },
  );
});

describe('a compensation', () => {
  it.each([
    ['tenantId', { tenantId: 'owner' }],
    ['user.tenantId', { user: { tenantId: 'owner' } }],
  ])('runs with the value that "%s" had at its step', async (key, store) => {
    const undone: string[] = [];
    const Refund = defineJob<string>('refund');
    const transfer = async (_: unknown, ctx: JobContext) => {
      for (const [step, tenant] of Object.entries({ debit: 'payer', hold: 'bank' })) {
        cls.set(key, tenant);
        await ctx.step(step, () => 1, {
          compensate: async () => {
            undone.push(`${step} as ${String(cls.get(key))}`);
            await scheduler.enqueue(Refund, step, { delay: '1h' });
          },
        });
      }
      cls.set(key, 'payee');
      await ctx.step('credit', () => Promise.reject(new UnrecoverableError('The account is closed.')));
    };
    const { scheduler } = await apps.boot({ work: [Work, transfer] }, fromCls({ ...OPTIONS, tenant: key }));

    const job = await cls.runWith(store, () => scheduler.enqueue(Work));

    await expect(job.result()).rejects.toThrow('The account is closed.');
    expect(undone).toEqual(['hold as bank', 'debit as payer']);
    const { jobs } = await scheduler.find({ name: Refund });
    expect(Object.fromEntries(jobs.map(({ payload, tenant }) => [payload, tenant]))).toEqual({
      debit: 'payer',
      hold: 'bank',
    });
  });

  it('is retried if the option context fails to restore the values of its step', async () => {
    const undoneAs: unknown[] = [];
    const handler = async (_: unknown, ctx: JobContext) => {
      cls.set('user.tenantId', 'payer');
      await ctx.step('debit', () => 1, { compensate: () => void undoneAs.push(cls.get('user.tenantId')) });
      cls.set('user.tenantId', 'payee');
      throw new UnrecoverableError('Undo.');
    };
    const { context } = fromCls({ ...OPTIONS, tenant: 'user.tenantId' });
    let restores = 0;
    const run: typeof context.run = (saved, ctx, next) => {
      if (saved !== undefined && (restores += 1) === 1) throw new Error('The account has timed out.');
      return context.run(saved, ctx, next);
    };
    const { scheduler } = await apps.boot({ work: [Work, handler] }, { context: { ...context, run } });
    await expect((await scheduler.enqueue(Work)).result()).rejects.toThrow('Undo.');
    expect([undoneAs, restores]).toEqual([['payer'], 2]);
  });

  it.each(['tenantId', 'user.tenantId'])(
    'runs with the unsaved values of its step if "%s" has changed',
    async (tenant) => {
      let locale: unknown;
      const handler = async (_: unknown, ctx: JobContext) => {
        cls.set('locale', 'de');
        cls.set(tenant, 'payer');
        await ctx.step('first', () => 1, { compensate: () => void (locale = cls.get('locale')) });
        cls.set('locale', 'fr');
        cls.set(tenant, 'payee');
        throw new UnrecoverableError('Undo.');
      };
      const { scheduler } = await apps.boot({ work: [Work, handler] }, fromCls({ ...OPTIONS, tenant }));
      await expect((await scheduler.enqueue(Work)).result()).rejects.toThrow('Undo.');
      expect(locale).toBe('de');
    },
  );
});

describe('a replay of equal calls of ctx.enqueue for several tenants', () => {
  const Export = defineJob<{ month: number }>('export');
  const Go = defineSignal('go', { perTenant: false });

  /** Enqueues a child for each tenant, waits, and replays the calls in the opposite order on another node. */
  async function replay(first: Parameters<typeof fromCls>[0]) {
    const idsByRun: Record<string, string>[] = [];
    const boot = (options: typeof first, tenants: (string | null)[]) => {
      const handler = async (_: unknown, ctx: JobContext) => {
        const enqueue = (tenantId: string | null) =>
          cls.runWith({ tenantId }, async () => {
            const { id } = await ctx.enqueue(Export, { month: 1 }, { delay: '1h' });
            return [String(tenantId), id] as const;
          });
        idsByRun.push(Object.fromEntries(await Promise.all(tenants.map(enqueue))));
        await ctx.waitForSignal('go', Go.for('all'));
      };
      return apps.boot({ work: [Work, handler] }, fromCls(options));
    };
    const before = await boot(first, ['a', null, 'b', 'c']);
    const { id } = await before.scheduler.enqueue(Work);
    await until(async () => (await before.scheduler.get(id))?.status === 'waiting');
    await before.app.close();
    const { scheduler } = await boot(OPTIONS, ['c', 'b', null, 'a']);
    await scheduler.signal(Go, undefined, { key: 'all' });
    await until(async () => (await scheduler.get(id))?.status === 'succeeded');
    expect((await scheduler.find({ name: Export })).jobs).toHaveLength(4);
    return idsByRun;
  }

  it('gives each tenant its own child', async () => {
    const [first, second] = await replay(OPTIONS);
    expect(second).toEqual(first);
  });

  it('matches children that were recorded without a tenant in the order of the calls', async () => {
    const [first, second] = await replay({ keys: ['tenantId'], transactionHost: false });
    expect(Object.values(second!)).toEqual(Object.values(first!));
  });
});

import { describe, expect } from '@jest/globals';
import { ClsPluginTransactional, TransactionHost } from '@nestjs-cls/transactional';
import { Global, Module } from '@nestjs/common';
import { ClsModule, ClsServiceManager } from 'nestjs-cls';
import { defineJob, type HookContext, type JobContext } from 'nestjs-ratchet';
import { fromCls } from 'nestjs-ratchet/cls';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps } from '../../support/handler-app.js';
import { describeWithTransactions, itWithTransactions, STORE_ENTRY } from '../../support/test-store.js';
import { expectJobsToMatchRequests, PROPAGATIONS } from './service-calls.js';

const cls = ClsServiceManager.getClsService<{ tenantId: string }>();
const apps = new HandlerApps();

describe.each(STORE_ENTRY.appClients ?? ['any client'])('a service on %s', (client) => {
  for (const propagation of PROPAGATIONS)
    itWithTransactions(
      `leaves the same rows and jobs in a job as in a request, with ${propagation}`,
      async () => {
        await expectJobsToMatchRequests(apps, await apps.testStore.appOrm({ client }), propagation);
      },
    );
});

describeWithTransactions('a transactional job with fromCls', () => {
  const Work = defineJob('work', { maxRetries: 0 });
  const Alert = defineJob<string>('alert');
  const host = () => TransactionHost.getInstance();

  async function boot(handler: (ctx: JobContext) => Promise<unknown>, transactional = true) {
    const orm = await apps.testStore.appOrm();
    @Global()
    @Module({ providers: [orm.client], exports: [orm.client.provide] })
    class DatabaseModule {}
    const plugins = [new ClsPluginTransactional({ adapter: orm.clsAdapter })];
    const { scheduler } = await apps.boot(
      { work: [Work, (_, ctx) => handler(ctx), transactional ? { transactional } : undefined] },
      { store: undefined, ...orm.options, ...fromCls({ tenant: 'tenantId' }) },
      { imports: [DatabaseModule, ClsModule.forRoot({ global: true, plugins })] },
    );
    const alerts = async () =>
      (await scheduler.find({ name: Alert })).jobs.map(({ payload }) => payload).sort();
    return { orm, scheduler, alerts };
  }

  itWithTransactions(
    'rolls back the jobs of a fresh store, and its children under NotSupported',
    async () => {
      const { scheduler, alerts } = await boot(async (ctx) => {
        await cls.runWith({ tenantId: 'other' }, () => scheduler.enqueue(Alert, 'fresh store'));
        await host().withoutTransaction(async () => {
          await ctx.enqueue(Alert, 'child');
          await scheduler.enqueue(Alert, 'given', { transaction: (ctx as HookContext).transaction as never });
          await scheduler.enqueue(Alert, 'suspended');
        });
        throw new Error('Roll back.');
      });
      await expect((await scheduler.enqueue(Work)).result()).rejects.toThrow('Roll back.');
      expect(await alerts()).toEqual(['suspended']);
    },
  );

  itWithTransactions('gives a transactional step the whole store from cls.runWith around it', async () => {
    const store = { tenantId: 'other', role: 'admin' };
    const read = () => Object.fromEntries(Object.entries(cls.get()));
    const { scheduler } = await boot(
      (ctx) => cls.runWith({ ...store }, () => ctx.step('read', read, { transactional: true })),
      false,
    );
    expect(await (await scheduler.enqueue(Work)).result()).toEqual(store);
  });

  itWithTransactions('refuses the writes of a handler that goes on after a cancel', async () => {
    const [started, refused] = [deferred(), deferred<PromiseSettledResult<unknown>[]>()];
    const { orm, scheduler, alerts } = await boot(async ({ signal }) => {
      started.resolve();
      await new Promise((resolve) => signal.addEventListener('abort', resolve));
      await job.result().catch(() => undefined);
      refused.resolve(
        await Promise.allSettled([orm.write(host().tx, 'late'), scheduler.enqueue(Alert, 'late')]),
      );
    });
    const job = await scheduler.enqueue(Work);
    await started.promise;
    await scheduler.cancel(job.id);
    expect((await refused.promise).map(({ status }) => status)).toEqual(['rejected', 'rejected']);
    expect([await orm.committed(), await alerts()]).toEqual([[], []]);
  });
});

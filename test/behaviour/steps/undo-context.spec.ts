import { expect, it } from '@jest/globals';
import { type JobContext, UnrecoverableError } from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps } from '../../support/handler-app.js';
import { describeWithTransactions, itWithTransactions, STORE_ENTRY } from '../../support/test-store.js';
import { aborted, Child } from './flows.js';
import { failureOf, hasLeft } from './support.js';
import { bootTenantApp, CLS, CLS_WITHOUT_OPTION, HAND_WRITTEN, type Services } from './tenant-app.js';

const apps = new HandlerApps();

const fail = () => Promise.reject(new UnrecoverableError('out of stock'));

/** The charge stands for a call to another system. Its refund writes a row. */
const charge = (ctx: JobContext, { insert }: Services) =>
  ctx.step('charge', () => 'payment', { compensate: (payment) => insert(`refund ${payment}`) });

describeWithTransactions.each([CLS, HAND_WRITTEN] as const)('the tenant in an undo, with %s', (setup) => {
  it('is the tenant of the ctx.step call for each compensation', async () => {
    const { start, scheduler, rows } = await bootTenantApp(apps, setup, async (ctx, { asTenant, insert }) => {
      const step = (name: string) => ctx.step(name, () => 1, { compensate: () => insert(`undo ${name}`) });
      await step('shared');
      await Promise.all(['acme', 'globex'].map((tenant) => asTenant(tenant, () => step(tenant))));
      await fail();
    });
    await failureOf(scheduler, await start());
    expect(await rows()).toEqual(['undo globex for globex', 'undo acme for acme', 'undo shared']);
  });

  it('is set in each attempt of a compensation after a cancel at a wait', async () => {
    const { start, scheduler, done } = await bootTenantApp(apps, setup, (ctx, { asTenant, tenant, did }) =>
      asTenant('acme', async () => {
        await ctx.step('charge', () => 1, {
          compensate: (_, { attempt }) => {
            did(`attempt ${attempt} for ${tenant()}`);
            if (attempt === 1) throw new Error('once');
          },
        });
        await ctx.sleep('pause', '1d');
      }),
    );
    const job = await start();
    await hasLeft(scheduler, job);
    await scheduler.cancel(job.id);
    await expect(job.result()).rejects.toThrow('JOB_CANCELED');
    expect(done).toEqual(['attempt 1 for acme', 'attempt 2 for acme']);
  });

  it('is set for an unfinished step that the undo runs again', async () => {
    const { start, scheduler, rows } = await bootTenantApp(apps, setup, (ctx, { asTenant, insert }) =>
      asTenant('acme', () =>
        ctx.step(
          'charge',
          ({ attempt }) => (attempt === 1 ? Promise.reject(new Error('once')) : insert('charge')),
          {
            backoff: { type: 'fixed', delay: '1h' },
            compensate: () => insert('refund'),
          },
        ),
      ),
    );
    const job = await start();
    await hasLeft(scheduler, job);
    await scheduler.cancel(job.id);
    await expect(job.result()).rejects.toThrow('JOB_CANCELED');
    expect(await rows()).toEqual(['charge for acme', 'refund for acme']);
  });

  it('is set for the compensation of a transactional step', async () => {
    const { start, scheduler, rows } = await bootTenantApp(apps, setup, (ctx, { asTenant, insert }) =>
      asTenant('acme', async () => {
        await ctx.step('reserve', () => 1, {
          transactional: true,
          compensate: (_, { transaction }) => insert('release', transaction),
        });
        await fail();
      }),
    );
    await failureOf(scheduler, await start());
    expect(await rows()).toEqual(['release for acme']);
  });
});

describeWithTransactions.each([CLS, HAND_WRITTEN, CLS_WITHOUT_OPTION] as const)(
  'a compensation under a tenant and a transaction around the handler, with %s',
  (setup) => {
    /** The job runs `work` for the tenant acme inside a transaction. */
    const boot = (work: (ctx: JobContext, services: Services) => Promise<unknown>) =>
      bootTenantApp(apps, setup, (ctx, services) =>
        services.asTenant('acme', () => services.inTransaction(() => work(ctx, services))),
      );

    it.each<[string, (ctx: JobContext) => Promise<unknown>]>([
      ['the handler throws', fail],
      ['a later step fails', (ctx) => ctx.step('ship', fail)],
    ])('commits its refund for the tenant when %s', async (_, end) => {
      const { start, scheduler, rows, openTransactions } = await boot(async (ctx, services) => {
        await charge(ctx, services);
        await end(ctx);
      });
      expect(await failureOf(scheduler, await start())).toContain('out of stock');
      expect(await rows()).toEqual(['refund payment for acme']);
      expect(await openTransactions()).toBe(0);
    });

    it('commits its refund for the tenant when the job is canceled during a later step', async () => {
      const began = deferred();
      const { start, scheduler, rows, openTransactions } = await boot(async (ctx, services) => {
        await charge(ctx, services);
        await ctx.step('ship', ({ signal }) => (began.resolve(), aborted(signal)));
      });
      const job = await start();
      await began.promise;
      await scheduler.cancel(job.id);
      await expect(job.result()).rejects.toThrow('JOB_CANCELED');
      expect(await rows()).toEqual(['refund payment for acme']);
      expect(await openTransactions()).toBe(0);
    });

    it('commits a refund that opens its own transaction', async () => {
      const { start, scheduler, rows } = await boot(async (ctx, { inTransaction, insert }) => {
        await ctx.step('charge', () => 1, { compensate: () => inTransaction(() => insert('refund')) });
        await fail();
      });
      await failureOf(scheduler, await start());
      expect(await rows()).toEqual(['refund for acme']);
    });

    it('commits its refund when the tenant is set inside the transaction, or fails the undo on MongoDB without the transaction option', async () => {
      const { start, scheduler, rows } = await bootTenantApp(apps, setup, (ctx, services) =>
        services.inTransaction(() => services.asTenant('acme', () => charge(ctx, services).then(fail))),
      );
      const failure = await failureOf(scheduler, await start());
      expect([failure?.includes('UNDO_FAILED'), await rows()]).toEqual(
        setup === CLS_WITHOUT_OPTION && STORE_ENTRY.name === 'MongoDB'
          ? [true, []]
          : [false, ['refund payment for acme']],
      );
    });

    it('commits its refund when the transaction had committed before the job failed', async () => {
      const { start, scheduler, rows } = await bootTenantApp(apps, setup, (ctx, services) =>
        services.asTenant('acme', () => services.inTransaction(() => charge(ctx, services)).then(fail)),
      );
      await failureOf(scheduler, await start());
      expect(await rows()).toEqual(['refund payment for acme']);
    });
  },
);

itWithTransactions(
  'a compensation in a handler with @Transactional() commits its rows and its jobs',
  async () => {
    const { startWrapped, scheduler, rows } = await bootTenantApp(apps, CLS, (ctx, { asTenant, insert }) =>
      asTenant('acme', async () => {
        await ctx.step('charge', () => 1, {
          compensate: () => Promise.all([insert('refund'), scheduler.enqueue(Child, 1, { delay: '1h' })]),
        });
        await fail();
      }),
    );
    await failureOf(scheduler, await startWrapped());
    expect(await rows()).toEqual(['refund for acme']);
    expect((await scheduler.find()).jobs.filter(({ endedAt }) => !endedAt)).toMatchObject([
      { name: 'child' },
    ]);
  },
);

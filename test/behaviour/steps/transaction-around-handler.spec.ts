import { expect, it } from '@jest/globals';
import { type JobContext, RatchetRuntime } from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps } from '../../support/handler-app.js';
import { describeWithTransactions } from '../../support/test-store.js';
import { sleep } from '../../support/time.js';
import { until } from '../../support/until.js';
import { aborted, Child, codeOf, outcomesOf } from './flows.js';
import { Answered, failureOf, hasLeft } from './support.js';
import { bootTenantApp, CLS, HAND_WRITTEN, type TenantHandler } from './tenant-app.js';

const apps = new HandlerApps();

describeWithTransactions('a wait in a handler with @Transactional()', () => {
  it.each<[string, (ctx: JobContext) => Promise<unknown>]>([
    ['ctx.sleep', (ctx) => ctx.sleep('pause', 50)],
    ['ctx.waitForSignal', (ctx) => ctx.waitForSignal('answer', Answered, { timeout: 50 })],
    ['ctx.waitForAny', (ctx) => ctx.waitForAny('any', { late: ctx.timer(50) })],
    ['ctx.all', (ctx) => ctx.all('children', Child, [1, 2])],
  ])('rejects at %s, rolls back, and fails the job without a retry or an undo', async (_, wait) => {
    const app = await bootTenantApp(apps, CLS, async (ctx, { insert, did }) => {
      await ctx.step('insert', () => insert('order'), { compensate: () => did('undo') });
      try {
        await wait(ctx);
      } catch (error) {
        did(`caught ${String(codeOf(error))}`);
        throw error;
      }
    });
    const job = await app.startWrapped();
    expect(await failureOf(app.scheduler, job)).toContain('WAIT_IN_TRANSACTION');
    expect(app.done).toEqual(['caught WAIT_IN_TRANSACTION']);
    expect(await outcomesOf(app.scheduler, job.id)).toEqual(['failed']);
    expect(await app.rows()).toEqual([]);
    expect(await app.openTransactions()).toBe(0);
  });

  it.each<[string, TenantHandler]>([
    ['returns', () => Promise.resolve('fine')],
    ['throws another error', () => Promise.reject(new Error('another'))],
    ['goes on to a step', (ctx, { did }) => ctx.step('next', () => did('next'))],
  ])('fails the job when the handler catches the error and %s', async (_, after) => {
    const app = await bootTenantApp(apps, CLS, async (ctx, services) => {
      await ctx.step('charge', () => 1, { compensate: () => services.did('undo') });
      await ctx.sleep('pause', 50).catch(() => undefined);
      return after(ctx, services);
    });
    const job = await app.startWrapped();
    expect(await failureOf(app.scheduler, job)).toContain('WAIT_IN_TRANSACTION');
    expect(await outcomesOf(app.scheduler, job.id)).toEqual(['failed']);
    expect(app.done).toEqual([]);
    expect(await app.openTransactions()).toBe(0);
  });

  it("leaves the app's pool usable after more such jobs than it has connections", async () => {
    const app = await bootTenantApp(apps, CLS, async (ctx, { insert }) => {
      await ctx.step('insert', () => insert('order'));
      await ctx.sleep('pause', 50);
    });
    for (let count = 0; count < 12; count++)
      expect(await failureOf(app.scheduler, await app.startWrapped())).toContain('WAIT_IN_TRANSACTION');
    await app.orm.write(app.orm.root, 'usable');
    expect(await app.rows()).toEqual(['usable']);
  });
});

describeWithTransactions.each([CLS, HAND_WRITTEN] as const)(
  'steps inside a transaction, with %s',
  (setup) => {
    it('are written once when a handler that has timed out commits after its retry has succeeded', async () => {
      const [retried, lateCommit] = [deferred(), deferred<unknown>()];
      const { start, rows } = await bootTenantApp(
        apps,
        setup,
        async (ctx, { inTransaction, insert }) => {
          const committing = inTransaction(async () => {
            await ctx.step('order', () => insert('order'));
            if (ctx.execution === 1) await retried.promise;
          });
          if (ctx.execution === 1) committing.then(() => lateCommit.resolve('committed'), lateCommit.resolve);
          await committing;
        },
        { timeout: '2s' },
      );
      await (await start()).result();
      retried.resolve();
      expect(String(await lateCommit.promise)).toContain('CLAIM_LOST');
      expect(await rows()).toHaveLength(1);
    });

    it('run again when the job is retried after their transaction was rolled back', async () => {
      const { start, rows, done } = await bootTenantApp(
        apps,
        setup,
        async (ctx, { inTransaction, insert, did }) => {
          await ctx.step('outside', () => did('outside'));
          await inTransaction(async () => {
            await ctx.step('order', () => insert('order'));
            await ctx.step('invoice', () => insert('invoice'));
            if (ctx.execution === 1) throw new Error('once');
          });
        },
      );
      await (await start()).result();
      expect(await rows()).toEqual(['order', 'invoice']);
      expect(done).toEqual(['outside']);
    });

    it('run again with the same idempotency key when the commit itself failed', async () => {
      const { start, rows, done } = await bootTenantApp(apps, setup, (ctx, services) =>
        services.inTransaction(async () => {
          await ctx.step(
            'order',
            ({ idempotencyKey }) => (services.did(idempotencyKey), services.insert('order')),
          );
          if (ctx.execution === 1) await services.failCommit();
        }),
      );
      const job = await start();
      await job.result();
      expect(await rows()).toEqual(['order']);
      expect(done).toEqual([`${job.id}:order`, `${job.id}:order`]);
    });

    it('do not run again when the transaction committed, and a wait after it works', async () => {
      const { start, rows } = await bootTenantApp(apps, setup, async (ctx, { inTransaction, insert }) => {
        await inTransaction(() => ctx.step('order', () => insert('order')));
        if (ctx.execution === 1) throw new Error('once');
        await ctx.sleep('pause', 50);
        await inTransaction(() => ctx.step('invoice', () => insert('invoice')));
      });
      await (await start()).result();
      expect(await rows()).toEqual(['order', 'invoice']);
    });

    it('run again after a redrive of a job that failed at a wait, once the handler is fixed', async () => {
      let isFixed = false;
      const { start, rows, scheduler } = await bootTenantApp(
        apps,
        setup,
        async (ctx, { inTransaction, insert }) => {
          await inTransaction(async () => {
            await ctx.step('order', () => insert('order'));
            if (!isFixed) await ctx.sleep('too early', 50);
          });
          await ctx.sleep('pause', 50);
        },
      );
      const job = await start();
      expect(await failureOf(scheduler, job)).toContain('WAIT_IN_TRANSACTION');
      isFixed = true;
      await scheduler.redrive(job.id);
      await scheduler.handle(job.id).result();
      expect(await rows()).toEqual(['order']);
    });

    it('roll back for a long retry, hold no connection meanwhile, and write their rows once', async () => {
      const app = await bootTenantApp(apps, setup, (ctx, { inTransaction, insert }) =>
        inTransaction(async () => {
          await ctx.step('order', () => insert('order'));
          await ctx.step(
            'call',
            ({ attempt }) => (attempt === 1 ? Promise.reject(new Error('once')) : attempt),
            {
              backoff: { type: 'fixed', delay: '1h' },
            },
          );
        }),
      );
      const job = await app.start();
      await until(async () => (await outcomesOf(app.scheduler, job.id)).length > 0);
      expect(await app.openTransactions()).toBe(0);
      await app.scheduler.reschedule(job.id, { delay: 0 });
      await job.result();
      expect(await app.rows()).toEqual(['order']);
    });
  },
);

describeWithTransactions('a transaction around steps', () => {
  it('that always rolls back lets the job run out of retries', async () => {
    const { startWrapped, scheduler, done } = await bootTenantApp(
      apps,
      CLS,
      async (ctx, { did }) => {
        await ctx.step('order', () => did('order'));
        throw new Error('always');
      },
      { maxRetries: 2 },
    );
    expect(await failureOf(scheduler, await startWrapped())).toContain('always');
    expect(done).toEqual(['order', 'order', 'order']);
  });

  it('whose rollback the handler catches does not keep the job from continuing after a wait', async () => {
    const { start, rows } = await bootTenantApp(apps, CLS, async (ctx, { inTransaction, insert }) => {
      await inTransaction(async () => {
        await ctx.step('order', () => insert('order'));
        throw new Error('refused');
      }).catch(() => ctx.step('refusal', () => insert('refusal')));
      await ctx.sleep('pause', 200);
    });
    await (await start()).result();
    expect(await rows()).toEqual(['refusal']);
  });

  it('is rolled back when the job is canceled during a step', async () => {
    const began = deferred();
    const app = await bootTenantApp(apps, CLS, async (ctx, { insert }) => {
      await ctx.step('order', () => insert('order'));
      await ctx.step('call', ({ signal }) => (began.resolve(), aborted(signal)));
    });
    const job = await app.startWrapped();
    await began.promise;
    await app.scheduler.cancel(job.id);
    await until(async () => (await app.openTransactions()) === 0);
    expect(await app.rows()).toEqual([]);
  });

  it('lets new steps start in the second half of a drain, so that it can commit', async () => {
    const [began, halfIsOver] = [deferred(), deferred()];
    const { app, startWrapped, rows } = await bootTenantApp(apps, CLS, async (ctx, { insert }) => {
      await ctx.step('order', () => (began.resolve(), halfIsOver.promise.then(() => insert('order'))));
      await ctx.step('invoice', () => insert('invoice'));
    });
    await startWrapped();
    await began.promise;
    await Promise.all([
      app.get(RatchetRuntime).drain({ timeout: 3_000 }),
      sleep(1_600).then(halfIsOver.resolve),
    ]);
    expect(await rows()).toEqual(['order', 'invoice']);
  });
});

describeWithTransactions('a transaction that is opened inside a step', () => {
  it('commits once, also while a parallel branch begins a wait', async () => {
    const [isOpen, isWaiting] = [deferred(), deferred()];
    const { start, rows, scheduler } = await bootTenantApp(
      apps,
      CLS,
      async (ctx, { inTransaction, insert }) => {
        const order = ctx.step('order', () =>
          inTransaction(() => (isOpen.resolve(), isWaiting.promise.then(() => insert('order')))),
        );
        await isOpen.promise;
        const answer = ctx.waitForSignal('answer', Answered);
        isWaiting.resolve();
        await Promise.all([order, answer]);
      },
    );
    const job = await start();
    await hasLeft(scheduler, job);
    await scheduler.signal(Answered, { by: 'Ann' });
    await job.result();
    expect(await rows()).toEqual(['order']);
  });
});

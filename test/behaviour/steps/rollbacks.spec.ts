/** Tests what happens to steps when the nestjs-cls transaction around them fails or rolls back. */
import { setImmediate } from 'node:timers/promises';
import { expect, it } from '@jest/globals';
import { ClsService } from 'nestjs-cls';
import { UnrecoverableError } from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps } from '../../support/handler-app.js';
import { describeWithTransactions, itWithTransactions } from '../../support/test-store.js';
import { sleep } from '../../support/time.js';
import { aborted, Child, milestones } from './flows.js';
import { Answered, failureOf, hasLeft } from './support.js';
import { bootTenantApp, CLS } from './tenant-app.js';

const apps = new HandlerApps();
const fail = () => Promise.reject(new UnrecoverableError('out of stock'));

describeWithTransactions('the undo of a step that was rolled back', () => {
  it('compensates the recorded result of a step that wrote no rows, and does not run that step again', async () => {
    const { startWrapped, scheduler, done } = await bootTenantApp(apps, CLS, async (ctx, { did }) => {
      await ctx.step('reserve', () => did(`seat ${ctx.execution}`), {
        compensate: (seat) => did(`free ${seat}`),
      });
      await fail();
    });
    await failureOf(scheduler, await startWrapped());
    expect(done).toEqual(['seat 1', 'free seat 1']);
  });

  it('does not compensate a second time for rows that the rollback has already removed', async () => {
    const { startWrapped, scheduler, rows } = await bootTenantApp(apps, CLS, async (ctx, { insert }) => {
      await ctx.step('reserve', () => insert('reserve'), { compensate: () => insert('release') });
      await fail();
    });
    await failureOf(scheduler, await startWrapped());
    // The undo runs the step again, so its compensation has a row to take back.
    expect(await rows()).toEqual(['reserve', 'release']);
  });

  it('refunds every charge when a step fails in its second run', async () => {
    const { startWrapped, scheduler, done } = await bootTenantApp(apps, CLS, async (ctx, { did }) => {
      await ctx.step('deposit', () => (ctx.execution === 1 ? 'deposit' : fail()), {
        compensate: (what) => did(`refund ${what}`),
      });
      await ctx.step('rest', () => 'rest', { compensate: (what) => did(`refund ${what}`) });
      throw new Error('once');
    });
    expect(await failureOf(scheduler, await startWrapped())).toContain('step "deposit" failed');
    expect(done).toEqual(['refund rest', 'refund deposit']);
  });
});

describeWithTransactions('a replay after a rollback and a wait', () => {
  it('enqueues again after a rollback, but not after the commit', async () => {
    const { start, scheduler } = await bootTenantApp(apps, CLS, async (ctx, { inTransaction }) => {
      const child = await inTransaction(async () => {
        const handle = await ctx.enqueue(Child, 1);
        await ctx.step('note', () => 1);
        if (ctx.execution === 1) throw new Error('once');
        return handle;
      });
      await ctx.waitForSignal('answer', Answered);
      return child.result();
    });
    const flow = await start();
    await hasLeft(scheduler, flow);
    await scheduler.signal(Answered, { by: 'me' });
    expect(await flow.result()).toBe(1);
    expect(await scheduler.count({ name: 'child' })).toBe(1);
  });

  it('warns about a step that runs again after a wait, because its rollback was caught', async () => {
    const { start, scheduler } = await bootTenantApp(apps, CLS, async (ctx, { inTransaction, insert }) => {
      await inTransaction(() => ctx.step('row', () => insert('row')).then(fail)).catch(() => undefined);
      await ctx.waitForSignal('answer', Answered);
    });
    const flow = await start();
    await hasLeft(scheduler, flow);
    expect(apps.lines(/runs again after a wait/)).toEqual([]);
    await scheduler.signal(Answered, { by: 'me' });
    await flow.result();
    expect(apps.lines(/runs again after a wait/)).toHaveLength(1);
  });
});

describeWithTransactions('steps that run again after a rollback', () => {
  it('return their results in the order of their first run', async () => {
    const [first, second] = [milestones(), milestones()];
    const { startWrapped } = await bootTenantApp(apps, CLS, async (ctx) => {
      const [{ mark, after }, fast] = ctx.execution === 1 ? [first, 'b'] : [second, 'a'];
      const list: string[] = [];
      const run = async (id: string): Promise<string> => {
        if (id !== fast) await after(fast);
        if (id === fast && ctx.execution > 1) mark(fast);
        return id;
      };
      await Promise.all(
        ['a', 'b'].map(async (id) => (list.push(await ctx.step(id, () => run(id))), mark(id))),
      );
      if (ctx.execution === 1) throw new Error('once');
      return list;
    });
    expect(await (await startWrapped()).result()).toEqual(['b', 'a']);
  });

  it('do not repeat an effect after every wait when the handler has caught the rollback', async () => {
    const { start, scheduler, done } = await bootTenantApp(apps, CLS, async (ctx, { inTransaction, did }) => {
      await inTransaction(() => ctx.step('mail', () => did('mail')).then(fail)).catch(() => undefined);
      await ctx.waitForSignal('answer', Answered);
    });
    const job = await start();
    await hasLeft(scheduler, job);
    await scheduler.signal(Answered, { by: 'Ann' });
    await job.result();
    expect(done).toEqual(['mail']);
  });
});

describeWithTransactions('a transaction around the handler commits each row once', () => {
  it('when the handler catches the failure of a step whose statement broke the transaction', async () => {
    const { startWrapped, rows } = await bootTenantApp(
      apps,
      CLS,
      async (ctx, { insert, breakTransaction }) => {
        await ctx.step('order', () => insert('order'));
        await ctx.step('optional', () => breakTransaction(), { maxRetries: 0 }).catch(() => undefined);
      },
    );
    await (await startWrapped()).result();
    expect(await rows()).toEqual(['order']);
  });

  it('when a step breaks the transaction under a parallel step, which uses no retry', async () => {
    const [began, broken] = [deferred(), deferred()];
    const { startWrapped, rows } = await bootTenantApp(apps, CLS, (ctx, { insert, breakTransaction }) => {
      const flaky = async (): Promise<void> => {
        await began.promise;
        if (ctx.execution === 1) await breakTransaction().finally(broken.resolve);
      };
      const good = async (): Promise<void> => {
        began.resolve();
        await broken.promise;
        await setImmediate();
        await insert('good');
      };
      return Promise.all([ctx.step('flaky', flaky), ctx.step('good', good, { maxRetries: 0 })]);
    });
    await (await startWrapped()).result();
    expect(await rows()).toEqual(['good']);
  });

  it('when a timeout ends one step while a parallel step still writes', async () => {
    const app = await bootTenantApp(
      apps,
      CLS,
      (ctx, { insert }) => {
        const untilTimeout = () => (ctx.execution === 1 ? aborted(ctx.signal) : Promise.resolve());
        const slow = async (): Promise<void> => {
          await untilTimeout();
          if (ctx.execution === 1) await retried.promise;
          await insert('slow').finally(() => ctx.execution === 1 && ended.resolve());
        };
        return Promise.all([ctx.step('polite', untilTimeout), ctx.step('slow', slow)]);
      },
      { timeout: '2s' },
    );
    const [retried, ended] = [deferred(), deferred()];
    await (await app.startWrapped()).result();
    retried.resolve();
    await ended.promise;
    expect(await app.rows()).toEqual(['slow']);
  });

  it('when the loser of a race ends after the commit', async () => {
    const committed = deferred();
    const { start, scheduler, rows } = await bootTenantApp(
      apps,
      CLS,
      async (ctx, { insert, inTransaction }) => {
        const began = deferred();
        const loser = () => (began.resolve(), committed.promise.then(() => insert('loser')));
        const winner = () => began.promise;
        await inTransaction(() => Promise.race([ctx.step('loser', loser), ctx.step('winner', winner)]));
        committed.resolve();
        await ctx.waitForSignal('answer', Answered);
      },
    );
    const job = await start();
    await hasLeft(scheduler, job);
    await scheduler.signal(Answered, { by: 'Ann' });
    await job.result();
    expect(await rows()).toEqual(['loser']);
  });

  it('when the handler catches the rejection at a long retry and writes a row', async () => {
    const { startWrapped, scheduler, rows } = await bootTenantApp(apps, CLS, async (ctx, { insert }) => {
      await ctx.step('order', () => insert('order'));
      await ctx
        .step('call', ({ attempt }) => attempt > 1 || Promise.reject(new Error('down')), {
          backoff: { type: 'fixed', delay: '1h' },
        })
        .catch(() => insert('call has failed'));
    });
    const job = await startWrapped();
    await hasLeft(scheduler, job);
    await scheduler.reschedule(job.id, { delay: 0 });
    await job.result();
    expect(await rows()).toEqual(['order']);
  });

  it('when a transactional step writes through a service', async () => {
    const { startWrapped, rows } = await bootTenantApp(apps, CLS, async (ctx, { insert }) => {
      await ctx.step('order', () => insert('order'), { transactional: true });
      if (ctx.execution === 1) throw new Error('once');
    });
    await (await startWrapped()).result();
    expect(await rows()).toEqual(['order']);
  });
});

itWithTransactions(
  'a branch reaches its next step after a commit, although a parallel branch is at a wait',
  async () => {
    const { start, scheduler } = await bootTenantApp(apps, CLS, (ctx, { insert, inTransaction }) => {
      const saving = deferred();
      const ask = async (): Promise<void> => {
        await inTransaction(async () => {
          await ctx.step('save', () => (saving.resolve(), insert('request')));
          await sleep(50);
        });
        await ctx.step('ask', () => undefined);
      };
      return Promise.all([saving.promise.then(() => ctx.waitForSignal('answer', Answered)), ask()]);
    });
    const job = await start();
    await hasLeft(scheduler, job);
    expect((await scheduler.steps(job.id)).map(({ name }) => name)).toContain('ask');
  },
);

itWithTransactions('each compensation sees the tenant that cls.set had set for its step', async () => {
  const booted = await bootTenantApp(apps, CLS, (ctx, { asTenant, tenant, did }) =>
    asTenant('none', async () => {
      for (const name of ['acme', 'globex']) {
        cls.set('tenant', name);
        await ctx.step(name, () => 1, { compensate: () => did(`undo ${name} as ${String(tenant())}`) });
      }
      await fail();
    }),
  );
  const cls = booted.app.get(ClsService);
  await failureOf(booted.scheduler, await booted.start());
  expect(booted.done).toEqual(['undo globex as globex', 'undo acme as acme']);
});

/** Steps in and beside a transaction that a handler begins by hand, on a query runner of Ratchet's DataSource. */
import { describe, expect, it } from '@jest/globals';
import { defineJob, defineSignal, type JobContext, UnrecoverableError } from 'nestjs-ratchet';
import { type DataSource, type EntityManager } from 'typeorm';
import { failureOf } from '../../behaviour/steps/support.js';
import { deferred } from '../../support/engine-node.js';
import { type Options } from '../../support/handler-app.js';
import { PostgresApps } from '../../support/postgres-apps.js';
import { until } from '../../support/until.js';

const apps = new PostgresApps();
const Work = defineJob('work', { maxRetries: 1, backoff: { type: 'none' } });
const Mail = defineJob<string>('mail', { lane: 'unserved' });
const Approved = defineSignal<string>('approved');

const column = async (text: string): Promise<unknown[]> =>
  (await apps.database.query(text)).map((row) => Object.values(row)[0]);
const mails = () => column(`select payload from ratchet.job where name = 'mail' order by 1`);
const amounts = () => column('select amount from account order by id');
const add = async (manager: EntityManager, id: string, amount: number): Promise<void> => {
  await manager.query('update account set amount = amount + $2 where id = $1', [id, amount]);
};

describe.each(['TypeORM 1.x', 'TypeORM 0.3'])('with %s', (client) => {
  async function boot() {
    await apps.database.query(
      `create table account as select * from (values ('a', 100), ('b', 100)) as _ (id, amount)`,
    );
    const orm = await apps.testStore.appOrm({ client });
    const source = orm.client.useValue as DataSource;
    let body: (ctx: JobContext) => unknown;
    const { scheduler } = await apps.boot({ work: [Work, (_, ctx) => body(ctx)] }, {
      connection: undefined,
      dataSource: source,
    } as Options);
    const start = (given: typeof body) => ((body = given), scheduler.enqueue(Work));
    async function byHand(work: (manager: EntityManager) => Promise<unknown>): Promise<void> {
      const runner = source.createQueryRunner();
      await runner.startTransaction();
      try {
        await work(runner.manager);
        await runner.commitTransaction();
      } catch (error) {
        await runner.rollbackTransaction();
        throw error;
      } finally {
        await runner.release();
      }
    }
    const closed = () => until(async () => (await orm.openTransactions()) === 0);
    return {
      start,
      closed,
      scheduler,
      source,
      byHand,
      run: async (given: typeof body) => (await start(given)).result(),
      fail: async (given: typeof body) => {
        const failure = await failureOf(scheduler, await start(given));
        await closed();
        return failure;
      },
    };
  }

  it('repeats the steps of a transaction that was rolled back', async () => {
    const { byHand, run } = await boot();
    await run((ctx) =>
      byHand(async (manager) => {
        await ctx.step('debit', () => add(manager, 'a', -60));
        if (ctx.failures === 0) throw new Error('once');
        await ctx.step('credit', () => add(manager, 'b', 60));
      }),
    );
    expect(await amounts()).toEqual([40, 160]);
  });

  it('repeats only the steps of the parallel transaction that was rolled back', async () => {
    const { byHand, run } = await boot();
    await run(async (ctx) => {
      const debit = (id: string) =>
        byHand(async (manager) => {
          await ctx.step(`debit ${id}`, () => add(manager, id, -60));
          if (ctx.failures === 0 && id === 'a') throw new Error('once');
        });
      const [first] = await Promise.allSettled([debit('a'), debit('b')]);
      if (first.status === 'rejected') throw first.reason;
    });
    expect(await amounts()).toEqual([40, 40]);
  });

  it.each(['debit', 'credit'])('starts again if a query of the step %s fails', async (failing) => {
    const { byHand, run, closed } = await boot();
    let failures = 0;
    await run((ctx) =>
      byHand(async (manager) => {
        const step = (name: string, id: string, amount: number) => {
          const work = async (): Promise<void> => {
            if (name === failing && (failures += 1) === 1) await manager.query('select 1 / 0');
            await add(manager, id, amount);
          };
          return ctx.step(name, work, { backoff: { type: 'none' } });
        };
        await step('debit', 'a', -60);
        await step('credit', 'b', 60);
      }),
    );
    await closed();
    expect(await amounts()).toEqual([40, 160]);
  });

  it('rolls back when a wait suspends the job, and repeats the steps afterwards', async () => {
    const { scheduler, byHand, start, closed } = await boot();
    const debited = deferred();
    const job = await start((ctx) =>
      byHand(async (manager) => {
        await ctx.step('debit', () => add(manager, 'a', -60));
        debited.resolve();
        await ctx.waitForSignal('approval', Approved.for('order'), { timeout: '1h' });
        await ctx.step('credit', () => add(manager, 'b', 60));
      }),
    );
    await debited.promise.then(closed);
    await scheduler.signal(Approved, 'yes', { key: 'order' });
    await job.result();
    expect(await amounts()).toEqual([40, 160]);
  });

  it('commits while a parallel branch waits', async () => {
    const { byHand, start } = await boot();
    const committed = deferred();
    await start((ctx) =>
      Promise.all([
        byHand((manager) => ctx.step('debit', () => add(manager, 'a', -60))).then(() => committed.resolve()),
        ctx.sleep('pause', '1h'),
      ]),
    );
    await committed.promise;
    expect(await amounts()).toEqual([40, 100]);
  });

  it('repeats a step that has only enqueued in the transaction, and no step that has not used it', async () => {
    const { scheduler, byHand, run } = await boot();
    const mail = (text: string, options = {}) => scheduler.enqueue(Mail, text, options).then(() => undefined);
    await run((ctx) =>
      byHand(async (transaction) => {
        await ctx.step('passed', () => mail(`passed ${ctx.failures}`, { transaction }));
        await ctx.step('plain', () => mail(`plain ${ctx.failures}`));
        if (ctx.failures === 0) throw new Error('once');
      }),
    );
    expect(await mails()).toEqual(['passed 1', 'plain 0']);
  });

  it('does not repeat the steps of a transaction that has committed, or that is read-only', async () => {
    const { byHand, run } = await boot();
    let reads = 0;
    await run(async (ctx) => {
      await byHand((manager) => ctx.step('debit', () => add(manager, 'a', -60)));
      await byHand(async (manager) => {
        await manager.query('set transaction read only');
        await ctx.step('read', () => manager.query('select 1').then(() => (reads += 1)));
        if (ctx.failures === 0) throw new Error('once');
      });
    });
    expect([await amounts(), reads]).toEqual([[40, 100], 1]);
  });

  it("refuses a compensation in the handler's transaction, which a replay cannot commit", async () => {
    const { byHand, fail } = await boot();
    const failure = await fail((ctx) =>
      byHand(async (manager) => {
        await ctx.step('debit', () => add(manager, 'a', -60), { compensate: () => add(manager, 'a', 60) });
        await ctx.step('stop', () => ctx.cancel('Stop.'));
        await ctx.step('credit', () => add(manager, 'b', 60));
      }),
    );
    expect(failure).toContain('UNDO_FAILED');
    expect(await amounts()).toEqual([100, 100]);
  });

  it('runs a transactional step, a compensation and an enqueue outside the transaction', async () => {
    const { scheduler, byHand, fail } = await boot();
    const send = (text: string) => () => scheduler.enqueue(Mail, text).then(() => undefined);
    const failure = await fail((ctx) =>
      byHand(async () => {
        await ctx.step('own', send('own'), { transactional: true });
        await ctx.step('charge', () => undefined, { compensate: send('refund') });
        await send('plain')();
        throw new UnrecoverableError('sold out');
      }),
    );
    expect(failure).not.toContain('UNDO_FAILED');
    expect(await mails()).toEqual(['own', 'plain', 'refund']);
  });

  it('leaves a transaction alone that is inside a step, or between two steps', async () => {
    const { byHand, run } = await boot();
    await run(async (ctx) => {
      await ctx.step('debit', () => byHand((manager) => add(manager, 'a', -60)));
      await byHand(() => Promise.reject(new Error('undone'))).catch(() => undefined);
      await ctx.step('credit', () => byHand((manager) => add(manager, 'b', 60)));
      await ctx.sleep('pause', 1);
      if (ctx.failures === 0) throw new Error('once');
    });
    expect(await amounts()).toEqual([40, 160]);
  });

  it.each(['at once', 'once the transaction is open'])(
    'leaves a transaction alone that runs beside steps and waits, which are called %s',
    async (when) => {
      const { source, byHand, run } = await boot();
      await run(async (ctx) => {
        const [opened, done] = [deferred(), deferred()];
        const beside = byHand(async () => {
          opened.resolve();
          await done.promise;
          throw new Error('undone');
        }).catch(() => undefined);
        if (when !== 'at once') await opened.promise;
        await ctx.step('debit', () => opened.promise.then(() => add(source.manager, 'a', -60)));
        await ctx.step('credit', () => add(source.manager, 'b', 60));
        const pause = ctx.sleep('pause', 1);
        done.resolve();
        await Promise.all([pause, beside]);
        if (ctx.failures === 0) throw new Error('once');
      });
      expect(await amounts()).toEqual([40, 160]);
    },
  );

  it('repeats the steps of a transaction that a helper has begun', async () => {
    const { source, run } = await boot();
    const begin = async () => {
      const runner = source.createQueryRunner();
      await runner.connect();
      await runner.startTransaction();
      return runner;
    };
    await run(async (ctx) => {
      const runner = await begin();
      await ctx.step('debit', () => add(runner.manager, 'a', -60));
      await ctx.step('credit', () => add(runner.manager, 'b', 60));
      await (ctx.failures === 0 ? runner.rollbackTransaction() : runner.commitTransaction());
      await runner.release();
      if (ctx.failures === 0) throw new Error('once');
    });
    expect(await amounts()).toEqual([40, 160]);
  });
});

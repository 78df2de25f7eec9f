/** Calls without the option `transaction` inside `dataSource.transaction()`, in an app that sets only `dataSource`. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it, jest } from '@jest/globals';
import { Propagation, TransactionHost } from '@nestjs-cls/transactional';
import {
  defineJob,
  defineSignal,
  type JobContext,
  RatchetEvents,
  RatchetLimits,
  RecurringScheduler,
  type TransactionalJobContext,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { type DataSource, type EntityManager } from 'typeorm';
import { PostgresSession } from '../../../lib/stores/postgres/session.js';
import { failureOf } from '../../behaviour/steps/support.js';
import { bootWithCls } from '../../support/cls-app.js';
import { deferred } from '../../support/engine-node.js';
import { type Options } from '../../support/handler-app.js';
import { PostgresApps } from '../../support/postgres-apps.js';
import { until } from '../../support/until.js';

const apps = new PostgresApps();
const Mail = defineJob<string>('mail', { lane: 'unserved' });
const Export = defineJob('export', { concurrency: 1 });
const Work = defineJob('work', { maxRetries: 1, backoff: { type: 'none' } });
const Atomic = defineJob('atomic', { maxRetries: 0 });
const Paid = defineSignal<string>('paid');
const UNCOMMITTED = { code: 'RESULT_OF_UNCOMMITTED' };

const column = async (text: string): Promise<unknown[]> =>
  (await apps.database.query(text)).map((row) => Object.values(row)[0]);
const mails = () => column(`select payload from ratchet.job where name = 'mail' order by 1`);
const undo = (): never => {
  throw new Error('undone');
};
const undone = (transaction: Promise<unknown>) => expect(transaction).rejects.toThrow('undone');

describe.each(['TypeORM 1.x', 'TypeORM 0.3'])('with %s', (client) => {
  async function open() {
    const orm = await apps.testStore.appOrm({ client });
    return { orm, source: orm.client.useValue as DataSource };
  }

  async function bootOn(source: DataSource, options: Options = {}) {
    let body: (ctx: JobContext) => unknown;
    const { app, scheduler } = await apps.boot(
      {
        work: [Work, (_, ctx) => body(ctx)],
        atomic: [Atomic, (_, ctx) => body(ctx), { transactional: true }],
        export: [Export, () => undefined],
      },
      { connection: undefined, dataSource: source, ...options } as Options,
    );
    return {
      app,
      scheduler,
      source,
      mail: (text: string, options: object = {}) => scheduler.enqueue(Mail, text, options),
      start: (given: typeof body, job = Work) => ((body = given), scheduler.enqueue(job)),
      rolledBack: (work: (manager: EntityManager) => Promise<unknown>) =>
        undone(source.transaction((manager) => work(manager).then(undo))),
    };
  }

  const boot = async (options?: Options) => bootOn((await open()).source, options);

  describe('a call inside the callback', () => {
    it('is committed and rolled back with the transaction, however the callback was started', async () => {
      const { source, mail } = await boot();
      const runner = source.createQueryRunner();
      const ways: Record<string, (work: () => Promise<unknown>) => Promise<unknown>> = {
        source: (work) => source.transaction(work),
        isolation: (work) => source.transaction('SERIALIZABLE', work),
        manager: (work) => source.manager.transaction(work),
        newManager: (work) => source.createEntityManager().transaction('REPEATABLE READ', work),
        runner: (work) => runner.manager.transaction(work),
      };
      for (const [name, transaction] of Object.entries(ways)) {
        await undone(transaction(() => mail('lost').then(undo)));
        await transaction(async () => {
          await mail(name);
          expect(await mails()).not.toContain(name);
        });
      }
      await runner.release();
      expect(await mails()).toEqual(Object.keys(ways).sort());
    });

    it('sends one statement for an enqueue', async () => {
      const { source, mail } = await boot({ worker: false });
      await source.transaction(() => mail('first'));
      const send = jest.spyOn(PostgresSession.prototype, 'app');
      await source.transaction(() => mail('second'));
      expect(send.mock.calls.filter(([, , transaction]) => transaction)).toHaveLength(1);
      send.mockRestore();
    });

    it('joins with enqueueMany, a batch, a signal, a cancel, a schedule and a limit', async () => {
      const { app, scheduler, source, mail, rolledBack } = await boot();
      const [recurring, limits] = [app.get(RecurringScheduler), app.get(RatchetLimits)];
      const { id } = await mail('old');
      const calls = async (): Promise<void> => {
        await scheduler.enqueueMany(Mail, [{ payload: 'many' }]);
        await scheduler.enqueueBatch(Mail, ['batch'].values());
        await scheduler.signal(Paid, 'card', { key: 'order' });
        await scheduler.cancel(id);
        await recurring.create({ id: 'digest', every: '1h', job: Export });
        await limits.set(Export, { concurrency: 7 });
      };
      const state = async () => [
        await mails(),
        await column('select count(*)::int from ratchet.signal'),
        await column('select id from ratchet.schedule'),
        JSON.stringify(await limits.get(Export)).includes(':7'),
      ];
      await rolledBack(calls);
      expect(await state()).toEqual([['old'], [0], [], false]);
      await source.transaction(calls);
      expect(await state()).toEqual([['batch', 'many'], [1], ['digest'], true]);
      expect(apps.lines(/COMMITS_SEPARATELY/)).toEqual([]);
    });

    it('joins the innermost savepoint or transaction', async () => {
      const { source, mail, rolledBack } = await boot();
      await source.transaction(async (manager) => {
        await undone(manager.transaction(() => mail('lost savepoint').then(undo)));
        await manager.transaction(() => mail('savepoint'));
        await rolledBack(() => mail('lost second transaction'));
        await mail('outer');
      });
      await rolledBack(async (manager) => {
        await manager.transaction(() => mail('lost outer savepoint'));
        await source.transaction(() => mail('second transaction'));
      });
      expect(await mails()).toEqual(['outer', 'savepoint', 'second transaction']);
    });

    it('keeps concurrent transactions apart, even when they hold every connection', async () => {
      const { source, mail } = await boot({ worker: false });
      const order = (no: number) => source.transaction(() => mail(`${no % 2}`).then(() => no % 2 || undo()));
      await Promise.allSettled(Array.from({ length: 40 }, (_, no) => order(no)));
      expect(await mails()).toEqual(Array.from({ length: 20 }, () => '1'));
    });

    it('delays the commit or rollback until it has ended, if nobody awaits it', async () => {
      const { scheduler, source, mail, rolledBack } = await boot();
      const calls: Promise<unknown>[] = [];
      const hasty = async (text: string) =>
        void calls.push(mail(text), mail(text), scheduler.enqueueBatch(Mail, [text]));
      await source.transaction(() => hasty('kept'));
      await rolledBack(() => hasty('lost'));
      await Promise.all(calls);
      expect(await mails()).toEqual(['kept', 'kept', 'kept']);
    });

    it('commits separately with transaction: false, or if it is buffered', async () => {
      const { scheduler, mail, rolledBack } = await boot();
      await rolledBack(async () => {
        await mail('apart', { transaction: false });
        await (
          await mail('buffered', { durability: 'buffered' })
        ).saved;
        const [many] = await scheduler.enqueueMany(Mail, [{ payload: 'many' }], { durability: 'buffered' });
        await many!.saved;
        await (await scheduler.enqueue(Export, undefined, { durability: 'buffered' })).result();
        await expect(mail('unset', { transaction: null })).rejects.toThrow('cannot be null');
      });
      expect(await mails()).toEqual(['apart', 'buffered', 'many']);
    });

    it('commits separately if the transaction is read-only, which stays usable', async () => {
      const { app, scheduler, source, mail, rolledBack } = await boot();
      const { id } = await mail('canceled');
      const calls: (() => Promise<unknown>)[] = [
        async () => await (await scheduler.enqueue(Export)).result(),
        () => Promise.all([mail('one'), mail('two')]),
        () => scheduler.enqueueMany(Mail, [{ payload: 'many' }]),
        () => scheduler.enqueueBatch(Mail, ['batch'].values()),
        () => scheduler.cancel(id),
        () => app.get(RecurringScheduler).create({ id: 'digest', every: '1h', job: Export }),
      ];
      for (const call of calls)
        await rolledBack(async (manager) => {
          await manager.query('SET TRANSACTION READ ONLY');
          await call();
          await manager.query('select 1');
        });
      await source.transaction(async (transaction) => {
        await transaction.query('SET TRANSACTION READ ONLY');
        await expect(mail('passed', { transaction })).rejects.toThrow('is read-only');
      });
      expect(await mails()).toEqual(['batch', 'many', 'one', 'two']);
      expect(await column('select id from ratchet.schedule')).toEqual(['digest']);
    });

    it('commits separately on a replica', async () => {
      const { url } = apps.database;
      const Source = (await open()).source.constructor as typeof DataSource;
      const source = new Source({ type: 'postgres', replication: { master: { url }, slaves: [{ url }] } });
      const { app, mail } = await bootOn(await source.initialize());
      const runner = source.createQueryRunner('slave');
      await undone(runner.manager.transaction(() => mail('apart').then(undo)));
      await runner
        .release()
        .then(() => app.close())
        .then(() => source.destroy());
      expect(await mails()).toEqual(['apart']);
    });

    it('fails with its transaction on an old primary, and after a lost connection', async () => {
      const { source, mail } = await boot({ worker: false });
      const onOldPrimary = source.transaction(async (manager) => {
        await manager.query('set local default_transaction_read_only = on; set transaction read only');
        await mail('read-only');
      });
      await expect(onOldPrimary).rejects.toThrow('25006');
      const cutOff = source.transaction(async (manager) => {
        await manager.query('select pg_terminate_backend(pg_backend_pid())').catch(() => undefined);
        await until(() => manager.queryRunner!.isReleased);
        await mail('cut off');
      });
      await expect(cutOff).rejects.toThrow('Its connection was lost');
      expect(await mails()).toEqual([]);
    });

    it('commits separately once the app has ended the transaction by hand', async () => {
      const { mail, rolledBack } = await boot();
      await rolledBack((manager) => manager.query('commit').then(() => mail('raw')));
      await rolledBack((manager) => manager.queryRunner!.commitTransaction().then(() => mail('runner')));
      expect(await mails()).toEqual(['raw', 'runner']);
    });

    it('warns if it cannot join', async () => {
      const { scheduler, source } = await boot();
      await source.transaction(() => scheduler.cancel({ tag: 'user:7' }));
      expect(apps.lines(/scheduler.cancel was called inside a transaction/)).toHaveLength(1);
    });

    it('is left to the module option transaction if the app has set one', async () => {
      const { mail, rolledBack } = await boot({ transaction: () => undefined });
      await rolledBack(() => mail('apart'));
      expect(await mails()).toEqual(['apart']);
    });
  });

  it('lets a late listener commit separately, even while the connection is in its next transaction', async () => {
    const { source, mail } = await boot();
    const runner = source.createQueryRunner();
    const ended = deferred();
    const late: Promise<unknown>[] = [];
    const listen = async (text: string) => void late.push(ended.promise.then(() => mail(text)));
    await runner.manager.transaction(() => listen('after commit'));
    await undone(runner.manager.transaction(() => listen('after rollback').then(undo)));
    await undone(runner.manager.transaction(() => (ended.resolve(), Promise.all(late).then(undo))));
    await runner.release();
    expect(await mails()).toEqual(['after commit', 'after rollback']);
  });

  it('lets beforeTransactionCommit join a callback, but not a transaction that was begun by hand', async () => {
    const { source, mail } = await boot({ worker: false });
    const runner = source.createQueryRunner();
    let hook: () => Promise<unknown>;
    source.subscribers.push({ beforeTransactionCommit: () => hook() });
    const calls: Promise<unknown>[] = [];
    hook = () => mail('lost').then(undo);
    await undone(source.transaction(async () => undefined));
    hook = async () => (calls.push(mail('lost, not awaited')), undo());
    await undone(source.transaction(async () => undefined));
    hook = async () => void calls.push(mail('not awaited'), mail('not awaited'));
    await runner.manager.transaction(async () => undefined);
    await Promise.all(calls);
    hook = () => mail('by hand').then(undo);
    await runner.startTransaction();
    await undone(runner.commitTransaction());
    await runner.rollbackTransaction().then(() => runner.release());
    expect(await mails()).toEqual(['by hand', 'not awaited', 'not awaited']);
  });

  it('keeps the transaction from a handler or an event listener that a call inside the callback starts', async () => {
    const { app, scheduler, mail, start, rolledBack } = await boot();
    await (await start(() => mail('handler'))).result();
    const heard: Promise<unknown>[] = [];
    const stop = app.get(RatchetEvents).on('job.enqueued', ({ name }) => {
      if (name === Work.name) heard.push(mail('listener'));
    });
    await rolledBack(async () => {
      await (await scheduler.enqueue(Work, undefined, { transaction: false })).result();
      await Promise.all(heard);
    });
    stop();
    expect(await mails()).toEqual(['handler', 'handler', 'listener']);
  });

  it('rolls a trigger back with the callback', async () => {
    const { app, source, rolledBack } = await boot();
    const recurring = app.get(RecurringScheduler);
    await recurring.create({ id: 'digest', every: '24h', job: Mail, payload: 'due', overlap: 'allow' });
    await rolledBack(() => recurring.trigger('digest', { payload: 'lost' }));
    await source.transaction(async () => {
      const { job } = await recurring.trigger('digest', { payload: 'kept' });
      await expect(job?.result()).rejects.toMatchObject(UNCOMMITTED);
    });
    expect(await mails()).toEqual(['kept']);
  });

  it('rejects result() inside the callback, and answers it afterwards', async () => {
    const { scheduler, source, mail } = await boot();
    const waiting = await mail('canceled');
    const handles = await source.transaction(async (transaction) => {
      const handles = [
        await scheduler.enqueue(Export),
        await scheduler.enqueue(Export, undefined, { transaction }),
        await scheduler.enqueue(Export, undefined, { transaction: transaction.queryRunner }),
        await transaction.transaction(() => scheduler.enqueue(Export)),
        await scheduler.enqueueBatch(Export, [undefined]),
      ];
      await scheduler.cancel(waiting.id);
      for (const handle of [...handles, waiting]) {
        await expect(handle.result()).rejects.toMatchObject(UNCOMMITTED);
        await expect(source.transaction<unknown>(() => handle.result())).rejects.toMatchObject(UNCOMMITTED);
      }
      await (await source.transaction(() => scheduler.enqueue(Export))).result();
      return handles;
    });
    await Promise.all(handles.map((handle): Promise<unknown> => handle.result()));
  });

  it('answers a result() that the callback takes, but does not await', async () => {
    const { scheduler, source } = await boot();
    const take = async () => ({ result: (await scheduler.enqueue(Export)).result() });
    await (await source.transaction(take)).result.finally(() => undefined);
    const waits: (() => Promise<unknown>)[] = [
      async () => [await (await take()).result],
      async () => (await take()).result,
      async () => await Promise.all([(await take()).result]),
    ];
    for (const wait of waits) await expect(source.transaction(wait)).rejects.toMatchObject(UNCOMMITTED);
  });

  describe('in a handler', () => {
    const balance = async () => (await column('select sum(amount)::int from account'))[0];
    const openAccounts = () =>
      apps.database.query(`create table account as values ('a', 100), ('b', 0);
        alter table account rename column1 to id; alter table account rename column2 to amount`);
    const add = async (manager: EntityManager, id: string, amount: number): Promise<void> => {
      await manager.query('update account set amount = amount + $2 where id = $1', [id, amount]);
    };

    it.each<[string, Options]>([
      ['dataSource alone', {}],
      ['a module option transaction that finds nothing', { transaction: () => undefined }],
    ])('repeats the steps of a callback that was rolled back, with %s', async (_, options) => {
      await openAccounts();
      const { source, start } = await boot(options);
      const transfer = await start((ctx) =>
        source.transaction(async (manager) => {
          await ctx.step('debit', () => add(manager, 'a', -60));
          if (ctx.failures === 0) throw new Error('once');
          await ctx.step('credit', () => add(manager, 'b', 60));
        }),
      );
      await transfer.result();
      expect(await balance()).toBe(100);
    });

    it('keeps the sum when the second step of a callback is retried', async () => {
      await openAccounts();
      const { source, start } = await boot();
      let attempts = 0;
      const transfer = await start((ctx) =>
        source.transaction(async (manager) => {
          await ctx.step('debit', () => add(manager, 'a', -60));
          const credit = async (): Promise<void> => {
            if ((attempts += 1) === 1) await manager.query('select 1 / 0');
            await add(manager, 'b', 60);
          };
          await ctx.step('credit', credit, { backoff: { type: 'none' } });
        }),
      );
      await transfer.result();
      expect(await column('select amount from account order by id')).toEqual([40, 60]);
    });

    it('enqueues once from a step, from the handler and with ctx.enqueue, after a rollback', async () => {
      const { source, mail, start } = await boot();
      const job = await start((ctx) =>
        source.transaction(async () => {
          await ctx.step('notify', () => mail(`step ${ctx.failures}`).then(() => undefined));
          await mail(`handler ${ctx.failures}`);
          await ctx.enqueue(Mail, `child ${ctx.failures}`);
          if (ctx.failures === 0) undo();
        }),
      );
      await job.result();
      expect(await mails()).toEqual(['child 1', 'handler 1', 'step 1']);
    });

    it('fails at a wait inside the callback, and leaves no transaction open', async () => {
      const { orm, source } = await open();
      const { scheduler, start } = await bootOn(source);
      const job = await start((ctx) => source.transaction(() => ctx.sleep('pause', '1h')));
      expect(await failureOf(scheduler, job)).toContain('WAIT_IN_TRANSACTION');
      await until(async () => (await orm.openTransactions()) === 0);
    });

    it('runs a transactional step and a compensation outside the callback', async () => {
      const { scheduler, source, mail, start } = await boot();
      const send = (text: string) => () => mail(text).then(() => undefined);
      const job = await start((ctx) =>
        source.transaction(async () => {
          await ctx.step('own', send('own'), { transactional: true });
          await ctx.step('charge', () => undefined, { compensate: send('refund') });
          await mail('lost');
          throw new UnrecoverableError('sold out');
        }),
      );
      expect(await failureOf(scheduler, job)).not.toContain('UNDO_FAILED');
      expect(await mails()).toEqual(['own', 'refund']);
    });

    it('joins a savepoint or a second transaction of a transactional handler', async () => {
      const { source, mail, start, rolledBack } = await boot();
      const job = await start(async (ctx) => {
        const { manager } = ctx as TransactionalJobContext;
        await undone(manager.transaction(() => mail('lost savepoint').then(undo)));
        const kept = await manager.transaction(() => mail('savepoint'));
        await expect(kept.result()).rejects.toMatchObject(UNCOMMITTED);
        await rolledBack(() => mail('lost second transaction'));
        await source.transaction(() => mail('second transaction'));
        expect(await mails()).toEqual(['second transaction']);
      }, Atomic);
      await job.result();
      expect(await mails()).toEqual(['savepoint', 'second transaction']);
    });
  });

  it('ignores the callback of another DataSource, and finds its own callback around that one', async () => {
    const { source, mail, rolledBack } = await boot();
    const other = await new (source.constructor as typeof DataSource)(source.options).initialize();
    await undone(other.transaction(() => mail('apart').then(undo)));
    await rolledBack(() => other.transaction(() => mail('lost')));
    await other.destroy();
    expect(await mails()).toEqual(['apart']);
  });

  it('serves two apps on one DataSource, and leaves TypeORM as it was when the last one closes', async () => {
    const { source } = await open();
    const members = () =>
      [source, source.manager, Object.getPrototypeOf(source.manager) as object].map((each) =>
        Object.getOwnPropertyDescriptor(each, 'transaction'),
      );
    const before = members();
    const [first, second] = [await bootOn(source), await bootOn(source)];
    await first.rolledBack(() => first.mail('lost').then(() => second.mail('lost')));
    await first.app.close();
    await second.rolledBack(() => second.mail('lost'));
    await second.app.close();
    expect([members(), source.subscribers, await mails()]).toEqual([before, [], []]);
    expect(Object.hasOwn(source, 'createQueryRunner')).toBe(false);
  });

  it('keeps a wrapper that other code has added after the boot', async () => {
    const { app, source, mail, rolledBack } = await boot();
    const prototype = Object.getPrototypeOf(source.manager) as EntityManager;
    const spy = jest.spyOn(prototype, 'transaction');
    await rolledBack(() => mail('lost'));
    await app.close();
    expect([await source.transaction(async () => 'works'), await mails()]).toEqual(['works', []]);
    expect(spy).toHaveBeenCalledTimes(2);
    spy.mockRestore();
  });

  it.each<[string, Options]>([
    ['with', {}],
    ['without', { transaction: undefined, context: undefined }],
  ])('follows @Transactional() of nestjs-cls unless it is suspended, %s fromCls', async (_, options) => {
    const { orm, source } = await open();
    const { scheduler } = await bootWithCls(apps, orm, {}, { connection: undefined, ...options });
    const host = TransactionHost.getInstance();
    const mail = (text: string) => scheduler.enqueue(Mail, text);
    const lose = (work: () => Promise<unknown>) => undone(source.transaction(() => work().then(undo)));
    await lose(() => mail('lost plain'));
    await lose(() => host.withTransaction(() => mail('decorator in plain')));
    await host.withTransaction(() => lose(() => mail('lost plain in decorator')));
    const suspended = async (): Promise<void> => {
      await mail('suspended');
      await lose(() => mail('lost plain in suspended'));
    };
    await undone(
      host.withTransaction(async () => {
        await host.withTransaction(Propagation.NotSupported, suspended);
        await mail('lost decorator').then(undo);
      }),
    );
    expect(await mails()).toEqual(['decorator in plain', 'suspended']);
  });

  it.each(['before', 'after'])(
    'follows a DataSource that is patched %s the boot as typeorm-transactional does',
    async (when) => {
      const { source } = await open();
      const storage = new AsyncLocalStorage<{ manager?: EntityManager }>();
      const { manager: original } = source;
      const patch = (): void => {
        Object.defineProperty(source, 'manager', { get: () => storage.getStore()?.manager ?? original });
        source.transaction = (...given: unknown[]) => original.transaction(...(given as [never]));
      };
      const transactional = (work: () => Promise<unknown>) =>
        storage.run({}, () =>
          source.transaction((manager) => ((storage.getStore()!.manager = manager), work())),
        );
      if (when === 'before') patch();
      const { mail } = await bootOn(source);
      if (when === 'after') patch();
      await transactional(() => mail('kept'));
      await undone(transactional(() => mail('lost').then(undo)));
      await undone(transactional(() => storage.run({}, () => mail('not supported')).then(undo)));
      expect(await mails()).toEqual(['kept', 'not supported']);
    },
  );
});

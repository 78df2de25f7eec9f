/** Tests what is special about Sequelize. contract.spec.ts tests the rules that hold for every client. */
import { afterAll, afterEach, beforeAll, expect, it } from '@jest/globals';
import {
  defineJob,
  fromSequelize,
  Job,
  JobContext,
  JobScheduler,
  JobTransactionContext,
  RatchetModule,
} from 'nestjs-ratchet';
import { AsyncLocalStorage } from 'node:async_hooks';
import { DataTypes, Sequelize as PlainSequelize, type Transaction } from 'sequelize';
import { Sequelize } from 'sequelize-typescript';
import { Apps } from '../../support/module/app.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { captureLogs, deferred } from '../../support/engine-node.js';
import { until } from '../../support/until.js';

const Later = defineJob<string>('later');
const Work = defineJob('work', { maxRetries: 0 });
const Steps = defineJob('steps', { maxRetries: 0 });
const AWKWARD = `? $1 $$ $name :name 'a' \\`;
const NOT_ACTIVE = { code: 'TRANSACTION_NOT_ACTIVE' };

/** The methods of a cls-hooked namespace that Sequelize and the recipe in docs/clients.md use. */
const storage = new AsyncLocalStorage<Map<string, Transaction | null | undefined>>();
const namespace = {
  run: <T>(work: () => T): T => storage.run(new Map(storage.getStore()), work),
  bind: <T>(work: T): T => work,
  get: (key: string) => storage.getStore()?.get(key),
  set: (key: string, value: Transaction | undefined) => storage.getStore()?.set(key, value),
};

let body: (ctx: JobTransactionContext<Transaction>) => Promise<unknown>;
let steps: (ctx: JobContext) => Promise<unknown>;

class Jobs {
  @Job(Work, { transactional: true })
  work(_: unknown, ctx: JobTransactionContext<Transaction>): Promise<unknown> {
    return body(ctx);
  }

  @Job(Steps)
  steps(_: unknown, ctx: JobContext): Promise<unknown> {
    return steps(ctx);
  }
}

const apps = new Apps();
const logged: string[] = [];
let database: TestDatabase;
let db: Sequelize;
let scheduler: JobScheduler;

const note = (text: string, transaction?: Transaction) => db.model('note').create({ text }, { transaction });
const later = (payload: string, transaction?: Transaction) =>
  scheduler.enqueue(Later, payload, { transaction });
const column = async (text: string) => (await database.query(text)).map((row) => Object.values(row)[0]);
const notes = () => column('select text from notes order by 1');
const waiting = () => column(`select payload from ratchet.job where name = 'later' order by id`);
const run = async (work: typeof body) => ((body = work), (await scheduler.enqueue(Work)).result());
const undo = (): never => {
  throw new Error('undone');
};

beforeAll(async () => {
  captureLogs();
  database = await createTestDatabase();
  PlainSequelize.useCLS(namespace);
  db = new Sequelize(database.url, {
    logging: (line) => logged.push(line),
    logQueryParameters: true,
    isolationLevel: 'REPEATABLE READ',
  });
  await db.define('note', { text: DataTypes.TEXT }).sync();
  const ratchet = RatchetModule.forRootAsync({
    useFactory: () => ({
      connection: database.url,
      handlerTransactions: fromSequelize(db),
      transaction: () => namespace.get('transaction'),
      context: {
        capture: () => undefined,
        run: (_: unknown, ctx: { transaction: unknown }, next: () => Promise<unknown>) =>
          namespace.run(() => {
            namespace.set('transaction', ctx.transaction as Transaction | undefined);
            return next();
          }),
      },
    }),
  });
  scheduler = (await apps.boot({ imports: [ratchet], providers: [Jobs] })).get(JobScheduler);
});
afterEach(() => database.query('delete from notes; delete from ratchet.job'));
afterAll(async () => {
  await apps.closeAll();
  await db.close();
  await database.drop();
});

it("a job commits and rolls back with an unmanaged transaction, and Sequelize's log does not show it", async () => {
  const [kept, undone] = [await db.transaction(), await db.transaction()];
  await later(AWKWARD, kept);
  await later('undone', undone);
  await Promise.all([kept.commit(), undone.rollback()]);
  expect(await waiting()).toEqual([AWKWARD]);
  expect(logged.join()).toContain('COMMIT');
  expect(logged.join()).not.toMatch(/ratchet|undone/);
});

it('a savepoint is rejected after its transaction has ended, even while the connection is in the next one', async () => {
  const outer = await db.transaction();
  const savepoint = await db.transaction({ transaction: outer });
  await outer.commit();
  const next = await Promise.all([db.transaction(), db.transaction(), db.transaction()]);
  const late = await later('late', savepoint).catch((error: unknown) => error);
  await Promise.all(next.map((transaction) => transaction.commit()));
  expect([late, await waiting()]).toMatchObject([NOT_ACTIVE, []]);
});

it('a transaction without the field parent is rejected, and a Proxy that only forwards reads is accepted', async () => {
  await db.transaction(async (transaction) => {
    await later('kept', new Proxy(db as never, { get: (_, key): unknown => Reflect.get(transaction, key) }));
    const withoutParent = new Proxy(transaction, { has: (_, key) => key !== 'parent' && key in transaction });
    await expect(later('rejected', withoutParent)).rejects.toThrow(
      'UNSUPPORTED_LIBRARY: Ratchet needs transaction.parent of Sequelize',
    );
  });
  expect(await waiting()).toEqual(['kept']);
});

it('the instance of sequelize-typescript is rejected with an error that asks for its transaction', async () => {
  await expect(later('root', db as never)).rejects.toThrow(
    /Sequelize instance .* sequelize\.transaction\(\)/,
  );
});

it('a Sequelize of another dialect is rejected', async () => {
  const mysql = new Sequelize({ dialect: 'mysql', dialectModule: {} });
  const transaction = Object.assign(await db.transaction(), { sequelize: mysql });
  const foreign = await later('foreign', transaction).catch((error: unknown) => error);
  await Object.assign(transaction, { sequelize: db }).rollback();
  expect(foreign).toMatchObject({ code: 'FOREIGN_TRANSACTION', message: expect.stringContaining('mysql') });
  expect(() => fromSequelize(mysql)).toThrow('with the dialect "postgres"');
});

it('with CLS, an enqueue joins the current transaction or savepoint, and stands alone in an afterCommit hook', async () => {
  await expect(db.transaction(() => later('undone').then(undo))).rejects.toThrow('undone');
  await db.transaction(async (transaction) => {
    transaction.afterCommit(async () => {
      await later('after the commit');
    });
    await expect(db.transaction({ transaction }, () => later('savepoint').then(undo))).rejects.toThrow();
    await later('kept');
  });
  expect(await waiting()).toEqual(['kept', 'after the commit']);
});

it('with CLS and the option context, models join the transaction of a handler or step', async () => {
  await expect(run(() => note('of a handler').then(undo))).rejects.toThrow('undone');
  steps = async (ctx) => {
    await ctx.step('kept', () => note('kept').then(() => 1), { transactional: true });
    await ctx.step('undone', () => note('of a step').then(undo), { transactional: true });
  };
  await expect((await scheduler.enqueue(Steps)).result()).rejects.toThrow('undone');
  expect(await notes()).toEqual(['kept']);
});

it('with CLS, the models of an afterCommit hook and of late work write only after a commit', async () => {
  for (const end of [() => undefined, undo]) {
    const ended = deferred();
    let late: Promise<unknown> | undefined;
    await run(async ({ transaction }) => {
      transaction.afterCommit(async () => {
        await note('hook');
      });
      late = ended.promise.then(() => note('late'));
      end();
    }).catch(() => undefined);
    await until(async () => (await notes()).length > 0);
    ended.resolve();
    await (end === undo ? expect(late).rejects.toThrow() : late);
    expect(await notes()).toEqual(['hook', 'late']);
  }
});

it("a handler gets the instance's isolation level, and the pool has Sequelize's default size", async () => {
  const level = run(({ transaction }) =>
    db.query('show transaction_isolation', { transaction, plain: true }),
  );
  expect(await level).toEqual({ transaction_isolation: 'repeatable read' });
  expect(fromSequelize(db).poolSize).toBe(5);
});

it('a handler that calls commit() fails, and keeps no writes', async () => {
  const failing = run(({ transaction }) => note('lost', transaction).then(() => transaction.commit()));
  await expect(failing).rejects.toThrow('TRANSACTION_ENDED_BY_HANDLER');
  expect(await notes()).toEqual([]);
});

it('a step whose afterCommit hook fails stays committed and does not run again', async () => {
  const logs = captureLogs();
  let calls = 0;
  steps = (ctx) =>
    ctx.step<number, Transaction>(
      'write',
      async ({ transaction }) => {
        transaction.afterCommit(async () => {
          await db.query('select 1 / 0');
        });
        await note('once', transaction);
        return (calls += 1);
      },
      { transactional: true },
    );
  expect([await (await scheduler.enqueue(Steps)).result(), await notes()]).toEqual([1, ['once']]);
  expect(logs.map(({ line }) => line).join()).toMatch(/afterCommit hook.*division by zero/);
});

it('rejects an instance and a transaction with the shape of Sequelize 7 by name', async () => {
  const sequelize = Object.assign(Object.create(db) as Sequelize, {
    startUnmanagedTransaction: () => undefined,
  });
  const transaction = { sequelize, afterCommit: () => undefined, getConnection: () => undefined };
  const refusal = /UNSUPPORTED_LIBRARY: Ratchet does not support Sequelize 7/;
  expect(() => fromSequelize(sequelize)).toThrow(refusal);
  await expect(scheduler.enqueue(Later, 'x', { transaction: transaction as never })).rejects.toThrow(refusal);
});

/** Uses transactions as Mongoose apps do: with `transactionAsyncLocalStorage`, and with callbacks that the driver repeats. */
import { afterEach, describe, expect, it } from '@jest/globals';
import { type ClientSession, type Connection, Mongoose, Schema } from 'mongoose';
import { defineJob, Job, type JobContext, UnrecoverableError } from 'nestjs-ratchet';
import { fromCls } from 'nestjs-ratchet/cls';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { captureLogs, deferred } from '../support/engine-node.js';
import { HandlerApps, type Options } from '../support/handler-app.js';
import { type MongoTestDatabase } from '../support/mongodb/database.js';

const apps = new HandlerApps();
const connections: Connection[] = [];
afterEach(async () => {
  for (const connection of connections.splice(0)) await connection.close();
});

const Work = defineJob('work', { maxRetries: 1, backoff: { type: 'none' } });
const Child = defineJob<string>('child');

interface Setup extends Options {
  readonly hasStorage?: boolean;
  readonly transactional?: true;
}

/** Boots an app with a model of counters. `run` enqueues a job with the given handler, and returns the job's result. */
async function boot({ hasStorage = true, transactional, ...options }: Setup = {}) {
  const { url } = (apps.testStore as unknown as { database: MongoTestDatabase }).database;
  const mongoose = new Mongoose({ transactionAsyncLocalStorage: hasStorage });
  const connection = await mongoose.createConnection(url).asPromise();
  connections.push(connection);
  const Counter = connection.model(
    'Counter',
    new Schema<{ _id: string; count: number }>({ _id: String, count: Number }),
  );
  await Counter.init();
  let handler: (ctx: JobContext) => unknown;
  class Jobs {
    @Job(Work, transactional ? { transactional } : {})
    work(_: unknown, ctx: JobContext): unknown {
      return handler(ctx);
    }
  }
  const store = mongoStore({ client: connection });
  const { scheduler } = await apps.boot({}, { store, ...options }, { providers: [Jobs] });
  const add = (_id: string, session?: ClientSession | null) => {
    const query = Counter.updateOne({ _id }, { $inc: { count: 1 } }, { upsert: true });
    return session === undefined ? query : query.session(session);
  };
  return {
    connection,
    scheduler,
    Counter,
    add,
    counts: async () => Object.fromEntries((await Counter.find()).map(({ _id, count }) => [_id, count])),
    children: async () => (await scheduler.find({ name: Child })).jobs.map(({ payload }) => payload),
    run: async (given: typeof handler) => ((handler = given), (await scheduler.enqueue(Work)).result()),
    /** Fails with a write conflict, after which the driver repeats the transaction. */
    conflict: async (session: ClientSession) => {
      await add('rival', null);
      await add('rival', session);
    },
  };
}

function failOnce(ctx: JobContext): void {
  if (ctx.failures === 0) throw new Error('once');
}

describe("Mongoose's transactionAsyncLocalStorage", () => {
  it.each([false, true])(
    'makes an enqueue join connection.transaction(), with fromCls %s',
    async (hasCls) => {
      const transactionHost = { tx: null, withTransaction: () => undefined };
      const { connection, scheduler, children } = await boot(hasCls ? fromCls({ transactionHost }) : {});
      await connection.transaction(() => scheduler.enqueue(Child, 'committed'));
      const failing = connection.transaction(async () => {
        await scheduler.enqueue(Child, 'rolled back');
        throw new Error('out of stock');
      });
      await expect(failing).rejects.toThrow('out of stock');
      expect(await children()).toEqual(['committed']);
    },
  );

  it.each<[string, Setup]>([
    ['the setting is off', { hasStorage: false }],
    ['the module option transaction finds none', { transaction: () => undefined }],
  ])('leaves an enqueue outside the transaction if %s', async (_, setup) => {
    const { connection, scheduler, children } = await boot(setup);
    const failing = connection.transaction(async () => {
      await scheduler.enqueue(Child, 'separate');
      throw new Error('out of stock');
    });
    await expect(failing).rejects.toThrow('out of stock');
    expect(await children()).toEqual(['separate']);
  });

  it('rejects an enqueue and a step if the setting is on, but Mongoose keeps its storage elsewhere', async () => {
    const { connection, scheduler, run } = await boot();
    const error = /UNSUPPORTED_LIBRARY: .*transactionAsyncLocalStorage of Mongoose/;
    const stepping = run((ctx) => {
      Reflect.deleteProperty(connection.base, 'transactionAsyncLocalStorage');
      return ctx.step('reserve', () => 1);
    });
    await expect(stepping).rejects.toThrow(error);
    await expect(scheduler.enqueue(Child, 'rejected')).rejects.toThrow(error);
  });

  it('rejects an enqueue in the transaction of another connection', async () => {
    const { connection, scheduler } = await boot();
    const { url } = (apps.testStore as unknown as { database: MongoTestDatabase }).database;
    const other = await connection.base.createConnection(url).asPromise();
    connections.push(other);
    await expect(other.transaction(() => scheduler.enqueue(Child, 'foreign'))).rejects.toMatchObject({
      code: 'FOREIGN_TRANSACTION',
    });
  });

  it.each<[string, Setup]>([
    ['without', {}],
    ['with', { context: { capture: () => undefined, run: (_saved, _ctx, next) => next() } }],
  ])('makes queries and enqueues join a transactional handler, %s the option context', async (_, setup) => {
    const { run, add, counts, scheduler, children } = await boot({ transactional: true, ...setup });
    const cleaned = deferred();
    await run(async (ctx) => {
      if (ctx.failures > 0) ctx.defer(() => add('cleanup').finally(() => cleaned.resolve()));
      await add('credit');
      await scheduler.enqueue(Child, `attempt ${ctx.failures + 1}`);
      failOnce(ctx);
    });
    await cleaned.promise;
    expect([await counts(), await children()]).toEqual([{ credit: 1, cleanup: 1 }, ['attempt 2']]);
  });

  it.each([true, false])('lets late work of a handler write only after a commit (%s)', async (commits) => {
    const { run, add, counts, scheduler, children } = await boot({ transactional: true });
    const ended = deferred();
    let late: Promise<unknown> | undefined;
    await run(async () => {
      await add('credit');
      late = ended.promise.then(async () => [await add('late'), await scheduler.enqueue(Child, 'late')]);
      if (!commits) throw new UnrecoverableError('Roll back.');
    }).catch(() => undefined);
    ended.resolve();
    const [result] = await Promise.allSettled([late]);
    expect([result.status, await counts(), await children()]).toEqual(
      commits ? ['fulfilled', { credit: 1, late: 1 }, ['late']] : ['rejected', {}, []],
    );
  });

  it('makes a query that a transactional step returns join the transaction of that step', async () => {
    const { run, add, counts } = await boot();
    const unsavable = () => add('lost').transform(() => Promise.reject(new Error('after the write')));
    await run(async (ctx) => {
      await ctx.step('lost', unsavable, { transactional: true, maxRetries: 0 }).catch(() => undefined);
      await ctx.step('kept', () => add('kept'), { transactional: true });
      await add('afterwards');
    });
    expect(await counts()).toEqual({ kept: 1, afterwards: 1 });
  });
});

describe.each([true, false])(
  "steps in the app's transaction, with transactionAsyncLocalStorage %s",
  (hasStorage) => {
    it('runs a step again after its transaction was rolled back', async () => {
      const { run, connection, add, counts } = await boot({ hasStorage });
      await run((ctx) =>
        connection.transaction(async (session) => {
          await ctx.step('write', () => add('write', session));
          failOnce(ctx);
        }),
      );
      expect(await counts()).toEqual({ write: 1 });
    });

    it('runs a step again after abortTransaction', async () => {
      const { run, connection, add, counts } = await boot({ hasStorage });
      await run(async (ctx) => {
        await ctx.step('before', () => add('before'));
        const session = await connection.startSession();
        session.startTransaction();
        await ctx.step('write', () => add('write', session));
        await (ctx.failures === 0 ? session.abortTransaction() : session.commitTransaction());
        await session.endSession();
        failOnce(ctx);
      });
      expect(await counts()).toEqual({ before: 1, write: 1 });
    });

    it('repeats only the rolled back steps when the driver repeats the transaction, and replays their last results', async () => {
      const { run, connection, add, counts, conflict } = await boot({ hasStorage });
      const keys = new Set<string>();
      let attempts = 0;
      const result = await run(async (ctx) => {
        const results = await connection.transaction(async (session) => {
          attempts += 1;
          const first = await ctx.step('write', async ({ idempotencyKey }) => {
            keys.add(idempotencyKey);
            await add('write', session);
            return attempts;
          });
          const second = await ctx.step(
            'own',
            ({ transaction }) => add('own', transaction as unknown as ClientSession).then(() => attempts),
            { transactional: true },
          );
          if (attempts < 3) await conflict(session);
          return [first, second];
        });
        failOnce(ctx);
        return results;
      });
      expect([result, keys.size, await counts()]).toEqual([[3, 1], 1, { write: 1, own: 1, rival: 2 }]);
    });

    it('still rejects a name that a committed transaction has used', async () => {
      const { run, connection, add, counts } = await boot({ hasStorage });
      const looping = run(async (ctx) => {
        for (const id of ['first', 'second'])
          await connection.transaction((session) => ctx.step('write', () => add(id, session)));
      });
      await expect(looping).rejects.toThrow('cannot be used twice');
      expect(await counts()).toEqual({ first: 1 });
    });

    it('does not tie a step to the transaction of a parallel branch', async () => {
      const { run, connection, add, counts } = await boot({ hasStorage });
      await run(async (ctx) => {
        const begun = deferred();
        const step = begun.promise.then(() => ctx.step('write', () => add('write')));
        await connection.transaction(async () => {
          begun.resolve();
          await step;
          failOnce(ctx);
        });
      });
      expect(await counts()).toEqual({ write: 1 });
    });

    it('runs a compensation outside the transaction', async () => {
      const { run, connection, add, counts } = await boot({ hasStorage });
      const failing = run((ctx) =>
        connection.transaction(async (session) => {
          await ctx.step('write', () => add('write', session), { compensate: () => add('undone') });
          throw new UnrecoverableError('declined');
        }),
      );
      await expect(failing).rejects.toThrow('declined');
      expect(await counts()).toEqual({ undone: 1 });
    });

    it('uses a retry of the job if the driver repeats the transaction while a step still runs', async () => {
      const { run, connection, add, counts, conflict } = await boot({ hasStorage });
      const result = await run((ctx) => {
        const [written, repeated] = [deferred(), deferred()];
        let attempts = 0;
        return connection.transaction(async (session) => {
          const step = ctx.step('write', async () => {
            await add('write', session);
            written.resolve();
            if (ctx.failures === 0) await repeated.promise;
          });
          if ((attempts += 1) > 1) repeated.resolve();
          else if (ctx.failures === 0) await written.promise.then(() => conflict(session));
          await step;
          return ctx.failures;
        });
      });
      expect([result, await counts()]).toEqual([1, { write: 1, rival: 1 }]);
    });

    it('fails a job that sleeps inside the transaction', async () => {
      const { run, connection } = await boot({ hasStorage });
      const sleeping = run((ctx) => connection.transaction(() => ctx.sleep('pause', '1h')));
      await expect(sleeping).rejects.toThrow('WAIT_IN_TRANSACTION');
    });
  },
);

describe('the session of a transactional handler', () => {
  const sessionOf = (ctx: JobContext) => (ctx as unknown as { transaction: ClientSession }).transaction;

  it.each([true, false])(
    'rejects a late save of its documents, with transactionAsyncLocalStorage %s',
    async (hasStorage) => {
      const { run, add, counts, Counter } = await boot({ hasStorage, transactional: true });
      await add('credit');
      const documents: (InstanceType<typeof Counter> | null | undefined)[] = [];
      await run(async (ctx) => {
        const [filter, options] = [{ _id: 'credit' }, () => ({ session: sessionOf(ctx) })];
        documents.push(
          await Counter.findOneAndUpdate(filter, { count: 1 }, options()),
          await Counter.findOneAndReplace(filter, { count: 1 }, options()),
          await Counter.findOne(filter, null, options()).clone(),
          await Counter.find(filter, null, options()).cursor().next(),
          await Counter.findOne(filter).session(sessionOf(ctx).setMaxListeners(20)),
          (await Counter.create([{ _id: 'new', count: 1 }], options()))[0],
        );
      });
      for (const document of documents)
        await expect(document!.set('count', 20).save()).rejects.toMatchObject({ code: 'TRANSACTION_OVER' });
      const late = Counter.insertMany([{ _id: 'late', count: 1 }], { session: documents[0]!.$session() });
      await expect(late).rejects.toMatchObject({ code: 'TRANSACTION_OVER' });
      expect(await counts()).toEqual({ credit: 1, new: 1 });
    },
  );
});

it.each(['handler', 'step'])('warns once about a second transaction in a transactional %s', async (place) => {
  const { run, connection, add } = await boot(place === 'handler' ? { transactional: true } : {});
  const logs = captureLogs();
  const warnings = () => logs.filter(({ line }) => line.includes('second transaction'));
  const write = () =>
    connection.transaction(async (session) => {
      await add('own', session);
    });
  const cleaned = deferred();
  await run(async (ctx) => {
    ctx.defer(() => write().finally(() => cleaned.resolve()));
    if (place === 'step') await ctx.step('plain', write);
  });
  await cleaned.promise;
  expect(warnings()).toEqual([]);
  const twice = () => write().then(write);
  await run((ctx) => (place === 'handler' ? twice() : ctx.step('write', twice, { transactional: true })));
  expect(warnings()).toHaveLength(1);
});

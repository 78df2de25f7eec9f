import { describe, expect, it } from '@jest/globals';
import { type ClientSession } from 'mongodb';
import { defineJob, Job, type JobContext, type JobTransactionContext } from 'nestjs-ratchet';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { deferred } from '../support/engine-node.js';
import { connectionOf, HandlerApps } from '../support/handler-app.js';
import { type MongoTestDatabase } from '../support/mongodb/database.js';
import { OtherProcess } from '../behaviour/worker/other-process.js';

const apps = new HandlerApps();
const Echo = defineJob<string>('echo');
const Debounced = defineJob<string>('debounced', { debounce: { period: '1h' } });

/** Boots an app that shares its client with Ratchet. It has a worker only if it has providers. */
async function boot(...providers: (new () => unknown)[]) {
  const { client, db } = (apps.testStore as unknown as { database: MongoTestDatabase }).database;
  const orders = await db.createCollection<{ _id: string; count?: number }>('app.order');
  const options = { store: mongoStore({ client }), ...(providers.length === 0 && { worker: false }) };
  const { app, scheduler } = await apps.boot({}, options, { providers });
  /** Begins a transaction and takes its snapshot. */
  const begin = async (): Promise<ClientSession> => {
    const session = client.startSession();
    session.startTransaction();
    await orders.findOne({}, { session });
    return session;
  };
  const payloads = async (): Promise<unknown[]> =>
    (await new OtherProcess(connectionOf(app)).jobs()).map(({ payload }) => payload);
  return { scheduler, client, orders, begin, payloads };
}

describe('a business key in a transaction', () => {
  it.each(['return', 'reject'] as const)(
    "is given to the new job with '%s' if its holder has ended since the snapshot",
    async (onConflict) => {
      const { scheduler, client, orders } = await boot();
      const holder = await scheduler.enqueue(Echo, 'old', { businessKey: 'k' });
      let attempts = 0;
      const job = await client.withSession((session) =>
        session.withTransaction(async () => {
          await orders.findOne({}, { session });
          if ((attempts += 1) === 1) await scheduler.cancel(holder.id);
          return await scheduler.enqueue(Echo, 'new', { businessKey: 'k', onConflict, transaction: session });
        }),
      );
      expect(job.created).toBe(true);
      expect(await scheduler.get(job.id)).toMatchObject({ status: 'pending', payload: 'new' });
    },
  );

  it('does not lock a holder that is still live', async () => {
    const { scheduler, begin } = await boot();
    const { id } = await scheduler.enqueue(Echo, 'old', { businessKey: 'k' });
    const transaction = await begin();
    const options = { businessKey: 'k', onConflict: 'return', transaction } as const;
    expect(await scheduler.enqueue(Echo, 'new', options)).toMatchObject({ id, created: false });
    await scheduler.cancel(id);
    await transaction.commitTransaction();
  });
});

describe('a debounced call', () => {
  it.each(['created', 'merged into'])(
    'gets its own job while an open transaction has %s the job of its key, and later calls come after that job',
    async (action) => {
      const { scheduler, begin, payloads } = await boot();
      if (action !== 'created') await scheduler.enqueue(Debounced, 'waiting');
      const transaction = await begin();
      await scheduler.enqueue(Debounced, 'a', { transaction });
      const own = await scheduler.enqueue(Debounced, 'b');
      expect(own.created).toBe(true);
      expect(await scheduler.enqueue(Debounced, 'c')).toMatchObject({ id: own.id, created: false });
      await scheduler.enqueue(Debounced, 'd', { transaction });
      await transaction.commitTransaction();
      await scheduler.enqueue(Debounced, 'e');
      expect(await payloads()).toEqual(['a', 'c', 'e']);
    },
  );

  it('gets its own job in a transaction if another call came after the snapshot', async () => {
    const { scheduler, begin, payloads } = await boot();
    await scheduler.enqueue(Debounced, 'a');
    const transaction = await begin();
    await scheduler.enqueue(Debounced, 'b');
    await scheduler.enqueue(Debounced, 'c', { transaction });
    await scheduler.enqueue(Debounced, 'd', { transaction });
    await transaction.commitTransaction();
    expect(await payloads()).toEqual(['b', 'd']);
  });

  it('is merged into the waiting job again and again in one transaction', async () => {
    const { scheduler, begin, payloads } = await boot();
    await scheduler.enqueue(Debounced, 'a');
    const transaction = await begin();
    for (const payload of ['b', 'c']) await scheduler.enqueue(Debounced, payload, { transaction });
    await transaction.commitTransaction();
    expect(await payloads()).toEqual(['c']);
  });
});

describe('a document that another transaction holds', () => {
  it.each([
    ['handler', 5],
    ['step', 10],
  ])('makes a transactional %s wait without using a retry', async (kind, conflicts) => {
    const InHandler = defineJob('handler', { maxRetries: 0 });
    const InStep = defineJob('step', { maxRetries: 0 });
    const waited = deferred();
    let runs = 0;
    const credit = async (session: unknown): Promise<void> => {
      if ((runs += 1) > conflicts) waited.resolve();
      await orders.updateOne({ _id: 'hot' }, { $inc: { count: 1 } }, { session: session as ClientSession });
    };
    class Credits {
      @Job(InHandler, { transactional: true })
      async inHandler(_: unknown, ctx: JobTransactionContext<ClientSession>): Promise<void> {
        await credit(ctx.transaction);
      }

      @Job(InStep)
      async inStep(_: unknown, ctx: JobContext): Promise<void> {
        await ctx.step('credit', ({ transaction }) => credit(transaction), { transactional: true });
      }
    }
    const { scheduler, orders, begin } = await boot(Credits);
    await orders.insertOne({ _id: 'hot', count: 0 });
    const session = await begin();
    await orders.updateOne({ _id: 'hot' }, { $inc: { count: 1 } }, { session });

    const result = (await scheduler.enqueue(kind === 'step' ? InStep : InHandler)).result();
    await Promise.race([waited.promise, result]).finally(() => session.commitTransaction());
    await result;
    expect(await orders.findOne()).toMatchObject({ count: 2 });
    expect(apps.lines(/write conflict/i)).toEqual([]);
  });
});

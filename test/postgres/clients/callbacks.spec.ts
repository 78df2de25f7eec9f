/** Calls without the option `transaction` inside a transaction callback of the client in `handlerTransactions`. */
import { afterEach, describe, expect, it } from '@jest/globals';
import { type Knex } from 'knex';
import { type AnyTransaction, defineJob, type JobContext, RecurringScheduler } from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { PostgresApps } from '../../support/postgres-apps.js';
import { SOURCES, type Subject } from './set-ups.js';

const clients: Subject[] = [];
afterEach(() => Promise.all(clients.splice(0).map((client) => client.close())));
const apps = new PostgresApps();
const Mail = defineJob<string>('mail', { lane: 'unserved' });
const Work = defineJob('work', { maxRetries: 1, backoff: { type: 'none' } });

const column = async (text: string): Promise<unknown[]> =>
  (await apps.database.query(text)).map((row) => Object.values(row)[0]);
const mails = () => column(`select payload from ratchet.job where name = 'mail' order by 1`);
const undo = (): never => {
  throw new Error('undone');
};
const undone = (transaction: Promise<unknown>) => expect(transaction).rejects.toThrow('undone');

async function open(name: string): Promise<Subject> {
  const client = await SOURCES.find((source) => source.name === name)!.open(apps.database.url);
  clients.push(client);
  return client;
}

async function boot(name: string, handler: (ctx: JobContext, client: Subject) => unknown = () => undefined) {
  const client = await open(name);
  const { app, scheduler } = await apps.boot(
    { work: [Work, (_, ctx) => handler(ctx, client)] },
    { handlerTransactions: client.source },
  );
  return {
    app,
    client,
    scheduler,
    mail: (text: string) => scheduler.enqueue(Mail, text),
    rolledBack: (work: (tx: AnyTransaction) => Promise<unknown>) =>
      undone(client.transaction((tx) => work(tx).then(undo))),
  };
}

// A pool of pg has no method that takes a callback.
describe.each(SOURCES.map(({ name }) => name).filter((name) => name !== 'pg'))('a callback of %s', (name) => {
  it('commits and rolls back the calls inside it, even those that nobody awaits', async () => {
    const { client, scheduler, mail, rolledBack } = await boot(name);
    const calls: Promise<unknown>[] = [];
    const work = async (text: string): Promise<void> => {
      await expect((await mail(text)).result()).rejects.toMatchObject({ code: 'RESULT_OF_UNCOMMITTED' });
      calls.push(mail(text), scheduler.enqueueBatch(Mail, [text]));
    };
    await rolledBack(() => work('lost'));
    await client.transaction(async (tx) => {
      await client.nested?.(tx, () => mail('lost savepoint').then(undo)).catch(() => undefined);
      await work('kept');
    });
    await Promise.all(calls);
    expect(await mails()).toEqual(['kept', 'kept', 'kept']);
  });

  it('commits and rolls back a trigger inside it', async () => {
    const { app, client, rolledBack } = await boot(name);
    const recurring = app.get(RecurringScheduler);
    await recurring.create({ id: 'digest', every: '24h', job: Mail, payload: 'due', overlap: 'allow' });
    await rolledBack(() => recurring.trigger('digest', { payload: 'lost' }));
    await client.transaction(async () => {
      const { job } = await recurring.trigger('digest', { payload: 'kept' });
      await expect(job?.result()).rejects.toMatchObject({ code: 'RESULT_OF_UNCOMMITTED' });
    });
    expect(await mails()).toEqual(['kept']);
  });

  it('is not joined if it is read-only, has ended, or belongs to another instance of the client', async () => {
    const { client, mail, rolledBack } = await boot(name);
    const ended = deferred();
    let late!: Promise<unknown>;
    await rolledBack(async (tx) => {
      late = ended.promise.then(() => mail('late'));
      await client.query(tx, 'set transaction read only');
      await mail('read-only');
    });
    await rolledBack(async () => void (late = Promise.all([late, ended.promise.then(() => mail('late'))])));
    ended.resolve();
    await late;
    await undone((await open(name)).transaction(() => mail('other').then(undo)));
    expect(await mails()).toEqual(['late', 'late', 'other', 'read-only']);
  });

  it('has its steps repeated after a rollback', async () => {
    await apps.database.query('create table account as select 100 as amount');
    const { scheduler } = await boot(name, (ctx, client) =>
      client.transaction(async (tx) => {
        const add = async (amount: number) => {
          await client.query(tx, `update account set amount = amount + ${amount}`);
        };
        await ctx.step('debit', () => add(-60));
        if (ctx.failures === 0) undo();
        await ctx.step('credit', () => add(60));
      }),
    );
    await (await scheduler.enqueue(Work)).result();
    expect(await column('select amount from account')).toEqual([100]);
  });

  it('is no longer wrapped after the app has closed', async () => {
    const client = await open(name);
    const method = (): unknown =>
      Reflect.get(client.source!.callbacks!.object, client.source!.callbacks!.name);
    const before = method();
    const { app } = await apps.boot({}, { handlerTransactions: client.source });
    expect(method()).not.toBe(before);
    await app.close();
    expect(method()).toBe(before);
  });
});

it('leaves the commit to a callback of Knex that returns no promise', async () => {
  const { client, scheduler, mail } = await boot('Knex');
  let afterCommit!: Promise<unknown>;
  await undone(
    (client.root as Knex).transaction(
      (trx) =>
        void mail('lost')
          .then(undo)
          .catch((error: unknown) => trx.rollback(error)),
    ),
  );
  await (client.root as Knex).transaction((trx) => {
    afterCommit = scheduler.enqueue(Work).then((job) => trx.commit().then(() => job.result()));
  });
  await afterCommit;
  expect(await mails()).toEqual([]);
});

/** The module option `transaction` finds a transaction or savepoint of Knex or Sequelize that has ended. */
import { afterEach, describe, expect, it } from '@jest/globals';
import { type Knex } from 'knex';
import { type AnyTransaction, defineJob } from 'nestjs-ratchet';
import { Sequelize, type Transaction } from 'sequelize';
import { PostgresApps } from '../../support/postgres-apps.js';
import { SOURCES, type Subject } from './set-ups.js';

const clients: Pick<Subject, 'close'>[] = [];
afterEach(() => Promise.all(clients.splice(0).map((client) => client.close())));
const apps = new PostgresApps();
const Mail = defineJob<string>('mail', { lane: 'unserved' });
const NOT_ACTIVE = { code: 'TRANSACTION_NOT_ACTIVE' };

const mails = async (): Promise<unknown[]> =>
  (await apps.database.query('select payload from ratchet.job order by 1')).map((row) => row['payload']);
const undo = (): never => {
  throw new Error('undone');
};

async function boot(name: string) {
  const client = await SOURCES.find((source) => source.name === name)!.open(apps.database.url);
  clients.push(client);
  let found: unknown;
  const { scheduler } = await apps.boot({}, { worker: false, transaction: () => found as never });
  /** Returns the handle of a transaction or savepoint that has ended. */
  const ended = async (outer?: AnyTransaction, end = (): void => undefined): Promise<AnyTransaction> => {
    let handle!: AnyTransaction;
    const work = async (tx: AnyTransaction) => ((handle = tx), end());
    await (outer ? client.nested!(outer, work) : client.transaction(work)).catch(() => undefined);
    return handle;
  };
  const mail = (handle: unknown, text: string) => ((found = handle), scheduler.enqueue(Mail, text));
  return { client, scheduler, ended, mail };
}

describe.each(['Knex', 'Sequelize'])('an enqueue that finds an ended transaction of %s', (name) => {
  it('is rejected after a rollback, and commits separately after a commit', async () => {
    const { scheduler, ended, mail } = await boot(name);
    await expect(mail(await ended(undefined, undo), 'lost')).rejects.toMatchObject(NOT_ACTIVE);
    const transaction = await ended();
    await mail(transaction, 'kept');
    await expect(scheduler.enqueue(Mail, 'passed', { transaction })).rejects.toMatchObject(NOT_ACTIVE);
    expect(await mails()).toEqual(['kept']);
  });

  it('follows the transaction around a released savepoint', async () => {
    const { client, ended, mail } = await boot(name);
    const savepoints: AnyTransaction[] = [];
    const work = async (tx: AnyTransaction, text: string): Promise<void> => {
      await client.nested!(tx, async (outer) => void savepoints.push(await ended(outer)));
      await mail(savepoints.at(-1), text);
    };
    await expect(client.transaction((tx) => work(tx, 'lost').then(undo))).rejects.toThrow('undone');
    await client.transaction((tx) => work(tx, 'joined'));
    await expect(mail(savepoints[0], 'lost')).rejects.toMatchObject(NOT_ACTIVE);
    await mail(savepoints[1], 'late');
    expect(await mails()).toEqual(['joined', 'late']);
  });

  it('is rejected after a rollback to a savepoint, even if the transaction commits', async () => {
    const { client, ended, mail } = await boot(name);
    let savepoint: unknown;
    await client.transaction(async (tx) => {
      savepoint = await ended(tx, undo);
      await expect(mail(savepoint, 'lost')).rejects.toMatchObject(NOT_ACTIVE);
    });
    await expect(mail(savepoint, 'lost')).rejects.toMatchObject(NOT_ACTIVE);
    expect(await mails()).toEqual([]);
  });
});

it("rejects an enqueue after Knex's rollback() without an error, which Knex reports as a success", async () => {
  const { client, mail } = await boot('Knex');
  const db = client.root as Knex;
  const [committed, rolledBack] = [await db.transaction(), await db.transaction()];
  await committed.raw('savepoint mine');
  await committed.raw('ROLLBACK TO SAVEPOINT mine');
  await committed.commit();
  await rolledBack.rollback();
  await mail(committed, 'kept');
  await expect(mail(rolledBack, 'lost')).rejects.toMatchObject(NOT_ACTIVE);
  expect(await mails()).toEqual(['kept']);
});

it("joins the outer transaction from the afterCommit hook of Sequelize's savepoint", async () => {
  const { mail } = await boot('Sequelize');
  const sequelize = new Sequelize(apps.database.url, { logging: false });
  clients.push(sequelize);
  const work = (transaction: Transaction, text: string) =>
    sequelize.transaction({ transaction }, async (savepoint) =>
      savepoint.afterCommit(() => mail(savepoint, text).then(() => undefined)),
    );
  await expect(sequelize.transaction((tx) => work(tx, 'lost').then(undo))).rejects.toThrow('undone');
  await sequelize.transaction((tx) => work(tx, 'kept'));
  expect(await mails()).toEqual(['kept']);
});

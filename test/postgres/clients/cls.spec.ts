/**
 * Tests `fromCls` with the clients that test/behaviour/tenants/cls.spec.ts lacks. The Prisma adapter names Prisma's generator as a
 * peer, but never loads it. So `overrides` in package.json installs a tiny package in place of those hundred packages.
 */
import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { type EntityManager as MikroManager } from '@mikro-orm/postgresql';
import { TransactionHost } from '@nestjs-cls/transactional';
import { TransactionalAdapterDrizzleOrm } from '@nestjs-cls/transactional-adapter-drizzle-orm';
import { TransactionalAdapterPrisma } from '@nestjs-cls/transactional-adapter-prisma';
import { defineJob, type HookContext } from 'nestjs-ratchet';
import { fromCls } from 'nestjs-ratchet/cls';
import { DataSource } from 'typeorm';
import { expectServicesToJoin } from '../../behaviour/tenants/cls-transactions.js';
import { expectJobsToMatchRequests, type Orm, PROPAGATIONS } from '../../behaviour/tenants/service-calls.js';
import { bootWithCls } from '../../support/cls-app.js';
import { deferred } from '../../support/engine-node.js';
import { until } from '../../support/until.js';
import { type TestDatabase } from '../../support/database.js';
import { HandlerApps } from '../../support/handler-app.js';
import { createMigratedDatabase } from '../../support/migrated-database.js';
import { SOURCES, type Subject } from './set-ups.js';

const cleanups: (() => Promise<unknown>)[] = [];
afterEach(async () => {
  for (const cleanup of cleanups.splice(0).reverse()) await cleanup();
});

async function open(name: string, url: string): Promise<Subject> {
  const subject = await SOURCES.find((source) => source.name === name)!.open(url);
  cleanups.push(() => subject.close());
  return subject;
}

/** MikroORM has no official adapter. This one is what its users write. */
const mikroOrmAdapter = {
  connectionToken: 'client',
  optionsFactory: (em: MikroManager) => ({
    wrapWithTransaction: (_: unknown, work: () => Promise<unknown>, setTx: (tx: unknown) => void) =>
      em.fork().transactional((fork) => (setTx(fork), work())),
    getFallbackInstance: () => em.fork(),
  }),
};

describe.each<[string, unknown]>([
  [
    'Prisma with $extends',
    new TransactionalAdapterPrisma({ prismaInjectionToken: 'client', sqlFlavor: 'postgresql' }),
  ],
  ['Drizzle on node-postgres', new TransactionalAdapterDrizzleOrm({ drizzleInstanceToken: 'client' })],
  ['MikroORM', mikroOrmAdapter],
])('an app with fromCls and %s', (name, adapter) => {
  const apps = new HandlerApps();

  async function openOrm(): Promise<Orm> {
    const database = await createMigratedDatabase();
    cleanups.push(() => database.drop());
    await database.query('create table entry (no serial, what text)');
    const subject = await open(name, database.url);
    return {
      options: { connection: database.url, handlerTransactions: subject.source },
      client: { provide: 'client', useValue: subject.root },
      clsAdapter: adapter as never,
      write: async (tx, what) => {
        await subject.query(tx as never, `insert into entry (what) values ('${what}')`);
      },
      committed: async () =>
        (await database.query<{ what: string }>('select what from entry order by no')).map(
          ({ what }) => what,
        ),
    };
  }

  it('commits and rolls back services and jobs together', async () => {
    await expectServicesToJoin(apps, await openOrm());
  });

  it.each(PROPAGATIONS)(
    'leaves the same rows and jobs in a job as in a request, with %s',
    async (propagation) => {
      await expectJobsToMatchRequests(apps, await openOrm(), propagation);
    },
  );
});

describe('a write through txHost.tx of TypeORM that arrives during the commit of a handler', () => {
  const apps = new HandlerApps();

  it.each([
    [true, ['handler', 'late']],
    [false, []],
  ])('is saved only if the commit succeeds (%s)', async (commits, rows) => {
    const orm = await apps.testStore.appOrm();
    const write = (what: string) => orm.write(TransactionHost.getInstance().tx, what);
    const LOCK = 'select pg_advisory_xact_lock(76)';
    const { manager } = orm.client.useValue as DataSource;
    // The commit stops in this trigger while the test holds the lock.
    await manager.query(`create function wait() returns trigger language plpgsql as 'begin perform (${LOCK}); return null; end';
      create constraint trigger wait after insert on entry initially deferred for each row execute function wait()`);
    const isCommitting = async () =>
      (
        await manager.query<unknown[]>(
          `select from pg_stat_activity where datname = current_database() and wait_event = 'advisory'`,
        )
      ).length > 0;
    const sent = deferred();
    let late: Promise<unknown> | undefined;
    const handler = async () => {
      await write('handler');
      if (!commits) await orm.failCommit(TransactionHost.getInstance().tx);
      late = until(isCommitting).then(() => {
        const writing = write('late');
        sent.resolve();
        return Promise.allSettled([writing]);
      });
    };
    const Work = defineJob('work', { maxRetries: 0 });
    const { scheduler } = await bootWithCls(apps, orm, { work: [Work, handler, { transactional: true }] });

    await manager.transaction(async (blocker) => {
      await blocker.query(LOCK);
      await scheduler.enqueue(Work, undefined, { transaction: false });
      await sent.promise;
    });

    expect(await late).toMatchObject([{ status: commits ? 'fulfilled' : 'rejected' }]);
    expect(await orm.committed()).toEqual(rows);
  });
});

describe('fromCls with an injected TransactionHost', () => {
  let database: TestDatabase;
  beforeAll(async () => void (database = await createMigratedDatabase()));
  afterAll(() => database.drop());

  async function expectOnlyOwnClient(transaction: unknown, own: unknown, other: unknown): Promise<void> {
    const joins = (root: unknown) => {
      const host = new TransactionHost({
        connectionName: 'injected',
        getFallbackInstance: () => root,
      } as never);
      const ctx = { jobId: '1', transaction } as HookContext;
      return fromCls({ transactionHost: host }).context.run(
        undefined,
        ctx,
        async () => host.tx === transaction,
      );
    };
    expect(await joins(own)).toBe(true);
    expect(() => joins(other)).toThrow('uses another database client');
  }

  it.each(['Prisma', 'Drizzle on postgres.js', 'Kysely', 'Knex'])(
    'fails a job if the host has another client of %s',
    async (name) => {
      const [own, other] = [await open(name, database.url), await open(name, database.url)];
      await own.transaction((tx) => expectOnlyOwnClient(tx, own.root, other.root));
    },
  );

  it('fails a job if the host has another DataSource', async () => {
    const options = { type: 'postgres', url: database.url } as const;
    const own = await new DataSource(options).initialize();
    cleanups.push(() => own.destroy());
    await own.transaction((tx) => expectOnlyOwnClient(tx, own.manager, new DataSource(options).manager));
  });
});

/** Tests the hooks that MikroORM, TypeORM and Sequelize fire while a transactional handler or step commits. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { afterEach, describe, expect, it } from '@jest/globals';
import {
  type EntityManager,
  EntitySchema,
  MikroORM,
  RequestContext,
  TransactionContext,
  TransactionPropagation,
} from '@mikro-orm/postgresql';
import {
  defineJob,
  fromMikroOrm,
  fromSequelize,
  type HookContext,
  type JobContext,
  type JobContextOptions,
} from 'nestjs-ratchet';
import { Sequelize, type Transaction } from 'sequelize';
import { type QueryRunner } from 'typeorm';
import { type TestDatabase } from '../../support/database.js';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps, type Options } from '../../support/handler-app.js';
import { createMigratedDatabase } from '../../support/migrated-database.js';
import { until } from '../../support/until.js';
import { TYPEORM_VERSIONS } from '../intake/typeorm-versions.js';

type Work<Tx> = (transaction: Tx, ctx: JobContext) => unknown;

const Whole = defineJob('whole', { maxRetries: 0 });
const Stepped = defineJob('stepped', { maxRetries: 0 });
const Alert = defineJob<string>('alert');
/** The server accepts this statement, and then refuses the commit. */
const SPOIL_COMMIT = 'insert into once values (1), (1)';

const tenants = new AsyncLocalStorage<string | undefined>();
const context: JobContextOptions<{ tenantId: string | undefined }> = {
  tenant: 'tenantId',
  capture: () => ({ tenantId: tenants.getStore() }),
  run: (saved, _ctx, next) => tenants.run(saved?.tenantId, next),
};

const apps = new HandlerApps();
const cleanups: (() => Promise<unknown>)[] = [];
afterEach(async () => {
  for (const cleanup of cleanups.splice(0).reverse()) await cleanup();
});

async function createDatabase(): Promise<TestDatabase> {
  const database = await createMigratedDatabase();
  cleanups.push(() => database.drop());
  await database.query('create table note (text text primary key, tenant text)');
  await database.query('create table once (id int unique deferrable initially deferred)');
  return database;
}

describe.each([Whole, Stepped].map((definition) => [definition.name, definition] as const))(
  'the job "%s"',
  (_, definition) => {
    async function boot<Tx>(options: Options) {
      let work: Work<Tx>;
      const { app, scheduler } = await apps.boot(
        {
          whole: [
            Whole,
            (_, ctx) => work((ctx as HookContext).transaction as Tx, ctx),
            { transactional: true },
          ],
          stepped: [
            Stepped,
            (_, ctx) =>
              ctx.step('work', ({ transaction }) => work(transaction as Tx, ctx), {
                transactional: true,
                maxRetries: 0,
              }),
          ],
        },
        { store: undefined, context, ...options },
      );
      cleanups.push(() => app.close());
      return {
        run: (given: Work<Tx>) =>
          tenants.run('acme', async () => ((work = given), (await scheduler.enqueue(definition)).result())),
        alert: (label: string) => scheduler.enqueue(Alert, label, { delay: '1h' }),
        alerts: async () =>
          (await scheduler.find({ name: Alert })).jobs
            .map(({ payload, tenant }) => `${String(payload)} for ${tenant}`)
            .sort(),
      };
    }

    describe('with MikroORM', () => {
      const Note = new EntitySchema<{ text: string; tenant?: string | undefined }>({
        name: 'Note',
        properties: { text: { type: 'text', primary: true }, tenant: { type: 'text', nullable: true } },
      });

      async function bootMikroOrm(optionsFor: (orm: MikroORM) => Options = () => ({})) {
        const database = await createDatabase();
        const orm = await MikroORM.init({ clientUrl: database.url, entities: [Note] });
        cleanups.push(() => orm.close());
        const app = await boot<EntityManager>({
          connection: database.url,
          handlerTransactions: fromMikroOrm(orm),
          ...optionsFor(orm),
        });
        const subscribe = (subscriber: object) => orm.em.getEventManager().registerSubscriber(subscriber);
        return { ...app, orm, subscribe, notes: () => database.query('select * from note order by text') };
      }

      it('flushes with the tenant, and commits the jobs of the hooks with the rows', async () => {
        const { run, alert, alerts, subscribe, notes } = await bootMikroOrm();
        subscribe({
          beforeCreate: ({ entity }: { entity: { tenant?: unknown } }) =>
            (entity.tenant = tenants.getStore()),
          afterCreate: () => alert('afterCreate'),
          beforeTransactionCommit: () => alert('beforeTransactionCommit'),
          afterTransactionCommit: () => alert('afterTransactionCommit'),
        });

        const refused = run(async (em) => {
          await em.execute(SPOIL_COMMIT);
          em.create(Note, { text: 'lost' });
        });
        await expect(refused).rejects.toThrow('once_id_key');
        expect([await notes(), await alerts()]).toEqual([[], []]);

        const hooksEnded = deferred();
        subscribe({ afterTransactionCommit: () => alert('last').then(() => hooksEnded.resolve()) });
        await run((em) => void em.create(Note, { text: 'kept' }));
        await hooksEnded.promise;
        expect(await notes()).toEqual([{ text: 'kept', tenant: 'acme' }]);
        expect(await alerts()).toEqual(
          ['afterCreate', 'afterTransactionCommit', 'beforeTransactionCommit', 'last'].map(
            (hook) => `${hook} for acme`,
          ),
        );
      });

      it('commits a job that a hook does not await with the rows', async () => {
        const { run, alert, alerts, subscribe } = await bootMikroOrm();
        const calls: Promise<unknown>[] = [];
        subscribe({ afterCreate: () => void calls.push(alert('afterCreate')) });
        await run((em) => void em.create(Note, { text: 'kept' }));
        await Promise.all(calls);
        expect(await alerts()).toEqual(['afterCreate for acme']);
      });

      it('commits the children of the hooks before the commit, awaited or not', async () => {
        const { run, alerts } = await bootMikroOrm();
        await run((em, ctx) => {
          const beforeTransactionCommit = async () => {
            await ctx.enqueue(Alert, 'awaited');
            void ctx.enqueue(Alert, 'not awaited');
          };
          em.getEventManager().registerSubscriber({ beforeTransactionCommit });
        });
        expect(await alerts()).toEqual(['awaited for acme', 'not awaited for acme']);
      });

      it('reports why the commit was refused, also if a hook of the rollback fails', async () => {
        const { run, subscribe } = await bootMikroOrm();
        subscribe({ afterTransactionRollback: () => Promise.reject(new Error('The cache is down.')) });
        await expect(run((em) => em.execute(SPOIL_COMMIT))).rejects.toThrow('once_id_key');
      });

      it('fails with the error of a hook that prevents the commit', async () => {
        const { run, subscribe, notes } = await bootMikroOrm();
        subscribe({ beforeTransactionCommit: () => Promise.reject(new Error('The quota is used up.')) });
        await expect(run((em) => void em.create(Note, { text: 'lost' }))).rejects.toThrow('quota is used up');
        expect(await notes()).toEqual([]);
      });

      it('succeeds, and logs the error, if a hook fails after the commit', async () => {
        const { run, subscribe, notes } = await bootMikroOrm();
        subscribe({ afterTransactionCommit: () => Promise.reject(new Error('The cache is down.')) });
        await run((em) => void em.create(Note, { text: 'kept' }));
        await until(() => apps.lines(/afterTransactionCommit hook .* The cache is down/).length === 1);
        expect(await notes()).toHaveLength(1);
      });

      it('keeps the job of a hook that runs after the rollback', async () => {
        const { run, alert, alerts, subscribe } = await bootMikroOrm();
        const alerted = deferred();
        subscribe({ afterTransactionRollback: () => alert('rollback').then(() => alerted.resolve()) });
        await expect(run(() => Promise.reject(new Error('Roll back.')))).rejects.toThrow('Roll back.');
        await alerted.promise;
        expect(await alerts()).toEqual(['rollback for acme']);
      });

      const withRecipe = ({ em }: MikroORM): Options => ({
        transaction: () =>
          em.getContext(false).isInTransaction() ? (em.getContext(false) as never) : undefined,
        context: {
          ...context,
          run: (saved, ctx, next) => {
            const work = () => context.run(saved as never, ctx, next) as Promise<unknown>;
            const fork = ctx.transaction as EntityManager | undefined;
            return fork ? TransactionContext.create(fork, work) : RequestContext.create(em, work);
          },
        },
      });

      it("keeps the jobs of the hooks after a request's commit and rollback, but not of late work", async () => {
        const { orm, alert, alerts, subscribe } = await bootMikroOrm(withRecipe);
        subscribe({
          afterTransactionCommit: () => alert('commit'),
          afterTransactionRollback: () => alert('rollback'),
        });
        const request = (work: () => unknown) => tenants.run('acme', () => orm.em.transactional(work));
        await request(() => orm.em.create(Note, { text: 'kept' }));

        const ended = deferred();
        let late: Promise<unknown> | undefined;
        const failing = request(() => {
          late = ended.promise.then(() => alert('late'));
          throw new Error('Roll back.');
        });
        await expect(failing).rejects.toThrow('Roll back.');
        ended.resolve();
        await expect(late).rejects.toMatchObject({ code: 'TRANSACTION_NOT_ACTIVE' });
        expect(await alerts()).toEqual(['commit for acme', 'rollback for acme']);
      });

      it('keeps the job of beforeTransactionRollback in a request as in a job, also after a failed flush', async () => {
        const { run, orm, alert, alerts, subscribe } = await bootMikroOrm(withRecipe);
        await run((em) => void em.create(Note, { text: 'taken' }));
        subscribe({ beforeTransactionRollback: () => alert('rollback') });
        const request = (work: () => unknown) => tenants.run('acme', () => orm.em.transactional(work));
        const flush = () => (orm.em.create(Note, { text: 'taken' }), orm.em.flush());
        for (const inTransaction of [request, run]) {
          await expect(inTransaction(() => Promise.reject(new Error('Undo.')))).rejects.toThrow('Undo.');
          await expect(inTransaction(flush)).rejects.toThrow('note_pkey');
        }
        await expect(tenants.run('acme', () => RequestContext.create(orm.em, flush))).rejects.toThrow(
          'note_pkey',
        );
        expect(await alerts()).toEqual(Array.from({ length: 5 }, () => 'rollback for acme'));
      });

      it('lets afterTransactionCommit use the manager, whereas MikroORM refuses that in a request', async () => {
        const { run, orm, subscribe } = await bootMikroOrm(withRecipe);
        const counts: unknown[] = [];
        subscribe({
          afterTransactionCommit: async ({ em }: { em: EntityManager }) =>
            counts.push(await em.count(Note).catch(() => 'refused')),
        });
        await orm.em.transactional(() => undefined);
        await run((em) => void em.create(Note, { text: 'kept' }));
        await until(() => counts.length === 2);
        expect(counts).toEqual(['refused', 1]);
      });

      it('fires each hook once, with the tenant and the unit of work', async () => {
        const { run, subscribe } = await bootMikroOrm(withRecipe);
        const events = [
          'beforeTransactionStart',
          'afterTransactionStart',
          'beforeFlush',
          'afterFlush',
          'beforeTransactionCommit',
          'afterTransactionCommit',
        ];
        const seen: unknown[] = [];
        for (const event of events)
          subscribe({
            [event]: ({ uow }: { uow?: object }) => void seen.push([event, tenants.getStore(), Boolean(uow)]),
          });
        await run((em) => void em.create(Note, { text: 'kept' }));
        await until(() => seen.length >= events.length);
        expect(seen).toEqual(events.map((event) => [event, 'acme', true]));
      });

      it("flushes what the app's context.run changes after the handler", async () => {
        const { run, notes } = await bootMikroOrm(() => ({
          context: {
            ...context,
            run: async (_saved, ctx, next) => {
              const result = await next();
              (ctx.transaction as EntityManager | undefined)?.create(Note, { text: 'audit' });
              return result;
            },
          },
        }));
        await run(() => undefined);
        expect(await notes()).toEqual([{ text: 'audit', tenant: null }]);
      });

      it('lets the injected manager join with the recipe of the manual', async () => {
        const { run, orm, alert, alerts, subscribe, notes } = await bootMikroOrm(withRecipe);
        subscribe({ afterCreate: ({ entity }: { entity: { text: string } }) => alert(entity.text) });
        const save = async (text: string, propagation: TransactionPropagation) => {
          await orm.em.transactional(() => void orm.em.create(Note, { text }), { propagation });
        };
        const failing = run(async () => {
          await save('audit', TransactionPropagation.REQUIRES_NEW);
          await save('lost', TransactionPropagation.REQUIRED);
          throw new Error('Roll back.');
        });
        await expect(failing).rejects.toThrow('Roll back.');
        await run(() => void orm.em.create(Note, { text: 'kept' }));
        expect((await notes()).map(({ text }) => text)).toEqual(['audit', 'kept']);
        expect(await alerts()).toEqual(['audit for acme', 'kept for acme']);
      });

      if (definition === Stepped)
        it('repeats a step without using a retry if its flush has a conflict', async () => {
          const { run, subscribe, notes } = await bootMikroOrm();
          const CONFLICT = `do 'begin raise sqlstate ''40001''; end'`;
          let flushes = 0;
          subscribe({
            afterCreate: ({ em }: { em: EntityManager }) => (flushes += 1) === 1 && em.execute(CONFLICT),
          });
          await run((em) => void em.create(Note, { text: 'kept' }));
          expect([flushes, await notes()]).toEqual([2, [{ text: 'kept', tenant: null }]]);
        });

      it("keeps a job that was enqueued under MikroORM's own NOT_SUPPORTED", async () => {
        const { run, alert, alerts } = await bootMikroOrm();
        const failing = run(async (em) => {
          await alert('before');
          await em.transactional(() => alert('audit'), { propagation: TransactionPropagation.NOT_SUPPORTED });
          await alert('after');
          throw new Error('Roll back.');
        });
        await expect(failing).rejects.toThrow('Roll back.');
        expect(await alerts()).toEqual(['audit for acme']);
      });
    });

    it.each(TYPEORM_VERSIONS)('gives the subscribers of TypeORM $version its scope', async ({ make }) => {
      const dataSource = await make((await createDatabase()).url).initialize();
      cleanups.push(() => dataSource.destroy());
      const { run, alert, alerts } = await boot<QueryRunner['manager']>({ dataSource } as Options);
      let ended = deferred();
      const hook =
        (name: string, isLast = false) =>
        async ({ queryRunner }: { queryRunner: QueryRunner }) => {
          if (queryRunner.data['isOfJob'] !== true) return;
          await alert(name);
          if (isLast) ended.resolve();
          else alert('not awaited').catch(() => undefined);
        };
      dataSource.subscribers.push({
        beforeTransactionCommit: hook('beforeCommit'),
        afterTransactionCommit: hook('afterCommit', true),
        afterTransactionRollback: hook('afterRollback', true),
      });

      await run((manager) => void (manager.queryRunner!.data['isOfJob'] = true));
      await ended.promise;
      expect(await alerts()).toEqual([
        'afterCommit for acme',
        'beforeCommit for acme',
        'not awaited for acme',
      ]);

      ended = deferred();
      const refused = run((manager) => {
        manager.queryRunner!.data['isOfJob'] = true;
        return manager.query(SPOIL_COMMIT);
      });
      await expect(refused).rejects.toThrow('once_id_key');
      await ended.promise;
      expect(await alerts()).toEqual([
        'afterCommit for acme',
        'afterRollback for acme',
        'beforeCommit for acme',
        'not awaited for acme',
      ]);
    });

    describe.each(TYPEORM_VERSIONS)('with subscribers of TypeORM $version for the start', ({ make }) => {
      async function bootTypeOrm(options: Options = {}) {
        const dataSource = await make((await createDatabase()).url).initialize();
        cleanups.push(() => dataSource.destroy());
        const app = await boot<QueryRunner['manager']>({ dataSource, ...options } as Options);
        return { ...app, subscribers: dataSource.subscribers };
      }

      it('fires each hook once with the tenant, also for a savepoint', async () => {
        const { run, alert, alerts, subscribers } = await bootTypeOrm();
        const tenantsOf = (runner: QueryRunner) => (runner.data['tenants'] ??= []) as unknown[];
        subscribers.push({
          beforeTransactionStart: async ({ queryRunner }) => {
            tenantsOf(queryRunner).push(tenants.getStore());
            // Ratchet's own transactions fire the hook too, without a tenant.
            if (tenants.getStore()) await alert('before');
          },
          afterTransactionStart: ({ manager }) =>
            manager.query(`select set_config('app.tenant', $1, true)`, [tenants.getStore()]),
        });
        const seen = await run(async (manager) => {
          const rows = await manager.query<object[]>(`select current_setting('app.tenant') as tenant`);
          await manager.transaction(() => Promise.resolve());
          return [rows, tenantsOf(manager.queryRunner!)];
        });
        expect(seen).toEqual([[{ tenant: 'acme' }], ['acme', 'acme']]);
        expect(await alerts()).toEqual(['before for acme', 'before for acme']);
      });

      it('fails the attempt with the error of such a hook', async () => {
        const { run, subscribers } = await bootTypeOrm();
        subscribers.push({ afterTransactionStart: () => Promise.reject(new Error('Unknown tenant.')) });
        await expect(run(() => undefined)).rejects.toThrow('Unknown tenant.');
      });

      it('fires them before the hooks of the rollback if context.run fails', async () => {
        const { run, subscribers } = await bootTypeOrm({
          context: {
            ...context,
            run: (saved, ctx, next) =>
              ctx.transaction ? Promise.reject(new Error('Locked.')) : context.run(saved as never, ctx, next),
          },
        });
        const seen: string[] = [];
        subscribers.push({
          afterTransactionStart: () => void seen.push('start'),
          afterTransactionRollback: () => void seen.push('rollback'),
        });
        await expect(run(() => undefined)).rejects.toThrow('Locked.');
        await until(() => seen.includes('rollback'));
        expect(seen).toEqual(['start', 'rollback']);
      });
    });

    it('lets an afterCommit hook of Sequelize enqueue while the option transaction still finds its transaction', async () => {
      const { url } = await createDatabase();
      const sequelize = new Sequelize(url, { logging: false });
      cleanups.push(() => sequelize.close());
      let current: Transaction | undefined;
      const { alert, alerts } = await boot({
        connection: url,
        handlerTransactions: fromSequelize(sequelize),
        transaction: () => current as never,
      });
      const work = async (transaction: Transaction) =>
        (current = transaction).afterCommit(() => alert('afterCommit').then(() => undefined));
      await tenants.run('acme', () => sequelize.transaction(work));
      expect(await alerts()).toEqual(['afterCommit for acme']);
    });

    it('gives the afterCommit hooks of Sequelize its tenant, and no transaction', async () => {
      const { url } = await createDatabase();
      const sequelize = new Sequelize(url, { logging: false });
      cleanups.push(() => sequelize.close());
      const { run, alert, alerts } = await boot<Transaction>({
        connection: url,
        handlerTransactions: fromSequelize(sequelize),
      });
      const alerted = deferred();
      await run((transaction) =>
        transaction.afterCommit(() => alert('afterCommit').then(() => alerted.resolve())),
      );
      await alerted.promise;
      expect(await alerts()).toEqual(['afterCommit for acme']);

      await run((transaction, ctx) =>
        transaction.afterCommit(async () => {
          await ctx.enqueue(Alert, 'child');
        }),
      );
      await until(() => apps.lines(/afterCommit hook .* use JobScheduler instead/).length === 1);
    });
  },
);

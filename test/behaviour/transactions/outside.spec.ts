/** The values `false` and `null` of the option `transaction`, for every call that takes the option. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it } from '@jest/globals';
import { Injectable, type INestApplicationContext } from '@nestjs/common';
import {
  defineJob,
  defineSignal,
  Job,
  type JobFilter,
  JobScheduler,
  RatchetLimits,
  RecurringScheduler,
  type TransactionalJobContext,
} from 'nestjs-ratchet';
import { HandlerApps } from '../../support/handler-app.js';
import { describeWithTransactions, STORE_ENTRY } from '../../support/test-store.js';

const apps = new HandlerApps();
const Mail = defineJob<string>('mail', { lane: 'unserved' });
const Export = defineJob('export', { concurrency: 1 });
const Paid = defineSignal<string>('paid');
const NULL_INSIDE = /transaction cannot be null while a transaction is open.*pass transaction: false/;

interface Options {
  readonly transaction: false | null;
}
/** Each call writes something, and returns a function that says whether the write exists. */
type Call = (app: INestApplicationContext, options: Options) => Promise<() => Promise<boolean>>;

const enqueuing =
  (enqueue: (scheduler: JobScheduler, options: Options) => Promise<unknown>): Call =>
  async (app, options) => {
    await enqueue(app.get(JobScheduler), options);
    return async () => (await app.get(JobScheduler).count({ name: Mail })) === 1;
  };

const canceling =
  (targetOf: (id: string) => string | JobFilter): Call =>
  async (app, options) => {
    const scheduler = app.get(JobScheduler);
    const { id } = await scheduler.enqueue(Mail, 'a', { transaction: false });
    await scheduler.cancel(targetOf(id), options);
    return async () => (await scheduler.get(id))?.status === 'canceled';
  };

const CALLS = Object.entries<Call>({
  enqueue: enqueuing((scheduler, options) => scheduler.enqueue(Mail, 'a', options)),
  'enqueue with a key': enqueuing((scheduler, options) =>
    scheduler.enqueue(Mail, 'a', { ...options, businessKey: 'a' }),
  ),
  'a buffered enqueue': enqueuing(
    async (scheduler, options) =>
      (await scheduler.enqueue(Mail, 'a', { ...options, durability: 'buffered' })).saved,
  ),
  enqueueNamed: enqueuing((scheduler, options) =>
    scheduler.enqueueNamed('mail', 'a', { ...options, lane: 'unserved' }),
  ),
  enqueueMany: enqueuing((scheduler, options) => scheduler.enqueueMany(Mail, [{ payload: 'a' }], options)),
  enqueueBatch: enqueuing((scheduler, options) => scheduler.enqueueBatch(Mail, ['a'], options)),
  async signal(app, options) {
    const scheduler = app.get(JobScheduler);
    const job = await scheduler.enqueueNamed('wait', undefined, { transaction: false });
    await scheduler.signal(Paid, 'a', options);
    return async () => (await job.result()) === 'a';
  },
  async 'limits.set'(app, options) {
    await app.get(RatchetLimits).set(Export, { concurrency: 2 }, options);
    return async () => (await app.get(RatchetLimits).get(Export)).concurrency === 2;
  },
  async 'limits.clear'(app, options) {
    await app.get(RatchetLimits).set(Export, { concurrency: 2 });
    await app.get(RatchetLimits).clear(Export, options);
    return async () => (await app.get(RatchetLimits).get(Export)).concurrency === 1;
  },
  'cancel by id': canceling((id) => id),
  'cancel by filter': canceling(() => ({ name: Mail })),
  async 'recurring.create'(app, options) {
    const recurring = app.get(RecurringScheduler);
    await recurring.create({ id: 'daily', every: '24h', job: Mail, payload: 'a' }, options);
    return async () => (await recurring.get('daily')) !== undefined;
  },
  async 'recurring.trigger'(app, options) {
    const recurring = app.get(RecurringScheduler);
    const schedule = { id: 'daily', every: '24h', job: Mail, payload: 'a', ifExists: 'keep' } as const;
    await recurring.create(schedule, { transaction: false });
    await recurring.trigger('daily', options);
    return async () => (await recurring.occurrences('daily')).length === 1;
  },
});

const handlers: Parameters<HandlerApps['boot']>[0] = {
  wait: (_, ctx) => ctx.waitForSignal('paid', Paid),
  export: [Export, () => undefined],
};

describe.each([false, null] as const)('transaction: %s without the module option', (transaction) => {
  it.each(CALLS)('lets %s commit by itself', async (_, call) => {
    const exists = await call((await apps.boot(handlers)).app, { transaction });
    expect(await exists()).toBe(true);
  });
});

describeWithTransactions.each([...(STORE_ENTRY.appClients ?? ['none'])])(
  'the module option transaction on %s',
  (client) => {
    async function boot() {
      const orm = await apps.testStore.appOrm({ client });
      const current = new AsyncLocalStorage<unknown>();
      const transaction = () => (current.getStore() ?? orm.root) as never;
      const { app } = await apps.boot(handlers, { store: undefined, ...orm.options, transaction });
      async function rolledBack<T>(work: () => Promise<T>): Promise<T> {
        let result!: T;
        const rollback = new Error('rollback');
        await orm
          .transaction(async (handle) => {
            result = await current.run(handle, work);
            throw rollback;
          })
          .catch((error: unknown) => {
            if (error !== rollback) throw error;
          });
        return result;
      }
      return { app, rolledBack };
    }

    it.each(CALLS)('lets %s with false survive a rollback', async (_, call) => {
      const { app, rolledBack } = await boot();
      const exists = await rolledBack(() => call(app, { transaction: false }));
      expect(await exists()).toBe(true);
    });

    it.each(CALLS)('lets %s take null only while no transaction is open', async (_, call) => {
      const { app, rolledBack } = await boot();
      await expect(rolledBack(() => call(app, { transaction: null }))).rejects.toThrow(NULL_INSIDE);
      const exists = await call(app, { transaction: null });
      expect(await exists()).toBe(true);
    });
  },
);

describeWithTransactions('ctx.enqueue in a transactional handler', () => {
  @Injectable()
  class Orders {
    @Job('order', { transactional: true, maxRetries: 0 })
    async order(given: Options & { fails?: true }, ctx: TransactionalJobContext): Promise<void> {
      await ctx.enqueue(Mail, 'inside');
      await ctx.enqueue(Mail, 'outside', { transaction: given.transaction });
      if (given.fails) throw new Error('out of stock');
    }
  }

  it.each([
    [
      'keeps a child with false when the handler fails',
      { transaction: false, fails: true },
      /out of stock/,
      ['outside'],
    ],
    ['commits beside a child with false', { transaction: false }, /^succeeded$/, ['outside', 'inside']],
    ['rejects null', { transaction: null }, NULL_INSIDE, []],
  ])('%s', async (_, payload, end, children) => {
    const orm = await apps.testStore.appOrm();
    const { scheduler } = await apps.boot({}, { store: undefined, ...orm.options }, { providers: [Orders] });
    const job = await scheduler.enqueueNamed('order', payload);
    expect(await job.result().then(() => 'succeeded', String)).toMatch(end);
    const { jobs } = await scheduler.find({ name: Mail });
    expect(await Promise.all(jobs.map(async ({ id }) => (await scheduler.get(id))?.payload))).toEqual(
      children,
    );
  });
});

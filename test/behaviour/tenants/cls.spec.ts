import { describe, expect, it } from '@jest/globals';
import { CLS_ID, ClsServiceManager } from 'nestjs-cls';
import { defineJob, type HookContext, JobScheduler, RatchetLimits, RecurringScheduler } from 'nestjs-ratchet';
import { fromCls } from 'nestjs-ratchet/cls';
import { HandlerApps } from '../../support/handler-app.js';
import { itWithTransactions, STORE_ENTRY } from '../../support/test-store.js';
import { expectServicesToJoin } from './cls-transactions.js';

const cls = ClsServiceManager.getClsService<Record<string | symbol, unknown>>();
const jobWith = (transaction?: object) => ({ jobId: '1', transaction }) as HookContext;

describe('an app with fromCls', () => {
  const apps = new HandlerApps();

  it('warns once if the key of the tenant is misspelled', async () => {
    const app = await apps.create(apps.module({ read: () => 1 }, fromCls({ tenant: 'tenantID' })));
    const scheduler = (await app.init()).get(JobScheduler);
    await cls.runWith({ tenantId: 7 }, () => Promise.all([1, 2].map(() => scheduler.enqueueNamed('read'))));
    expect(apps.lines(/no value for "tenantID"/)).toHaveLength(1);
  });

  it('warns of a misspelled key if the app copies what capture returns', async () => {
    const { context } = fromCls({ tenant: 'tenantID' });
    const capture = () => ({ ...(context.capture() as object), region: 'eu' });
    const { scheduler } = await apps.boot({ read: () => 1 }, { context: { ...context, capture } });
    await cls.runWith({ tenantId: 7 }, () => scheduler.enqueueNamed('read'));
    expect(apps.lines(/no value for "tenantID"/)).toHaveLength(1);
  });

  it('warns of a misspelled key if limits.pause has captured the context first', async () => {
    const Read = defineJob('read', { concurrency: 1 });
    const { app, scheduler } = await apps.boot({ read: [Read, () => 1] }, fromCls({ tenant: 'tenantID' }));
    await cls.runWith({ tenantId: 7 }, async () => {
      await app.get(RatchetLimits).pause('read');
      await scheduler.enqueue(Read);
    });
    expect(apps.lines(/no value for "tenantID"/)).toHaveLength(1);
  });

  it('does not warn of a request without a tenant after one that had the key', async () => {
    const { scheduler } = await apps.boot({ read: () => 1 }, fromCls({ tenant: 'tenantId' }));
    for (const store of [{ tenantId: 7 }, {}]) await cls.runWith(store, () => scheduler.enqueueNamed('read'));
    expect(apps.lines(/CLS_TENANT_MISSING/)).toEqual([]);
  });

  it('does not warn of a request without a tenant if the call names the tenant', async () => {
    const { app, scheduler } = await apps.boot({ read: () => 1 }, fromCls({ tenant: 'tenantId' }));
    const schedule = { id: 'digest:7', expression: '@yearly', job: defineJob('read'), tenant: 7 };
    await cls.run(async () => {
      await scheduler.forTenant(7).enqueueNamed('read');
      await app.get(RecurringScheduler).create(schedule);
    });
    expect(apps.lines(/CLS_TENANT_MISSING/)).toEqual([]);

    await cls.run(() => scheduler.enqueueNamed('read'));
    expect(apps.lines(/CLS_TENANT_MISSING/)).toHaveLength(1);
  });

  it('gives a handler only the named keys and the request id', async () => {
    const options = fromCls({
      tenant: 'user.tenantId',
      keys: ['locale'],
      tags: ({ requestId }) => (requestId ? [requestId] : []),
    });
    const read = () => ({ ...Object.fromEntries(Object.entries(cls.get())), id: cls.getId() });
    const scheduler = (await (await apps.create(apps.module({ read }, options))).init()).get(JobScheduler);
    const enqueue = () => scheduler.enqueue(defineJob('read'));

    const job = await cls.runWith(
      { user: { tenantId: 7, token: 'secret' }, locale: 'de', other: 1, [CLS_ID]: 'r1' },
      enqueue,
    );

    expect(await job.result()).toEqual({ user: { tenantId: 7 }, locale: 'de', id: 'r1' });
    const info = await scheduler.get(job.id);
    expect(info).toMatchObject({ tenant: '7', tags: ['r1'] });
    expect(info?.context).toEqual({ 'user.tenantId': 7, locale: 'de', requestId: 'r1' });
    expect(await (await enqueue()).result()).toEqual({});
  });

  for (const client of STORE_ENTRY.appClients ?? [])
    itWithTransactions(`commits and rolls back services and jobs together with ${client}`, async () => {
      await expectServicesToJoin(apps, await apps.testStore.appOrm({ client }));
    });

  itWithTransactions('joins the transactions of a named connection', async () => {
    await expectServicesToJoin(apps, await apps.testStore.appOrm(), 'billing');
  });
});

describe('fromCls', () => {
  const next = () => Promise.resolve();

  it("keeps the app's own key requestId apart from cls.getId()", async () => {
    const { context } = fromCls({ keys: ['requestId'], transactionHost: false });
    const saved = cls.runWith({ requestId: 'own', [CLS_ID]: 'r1' }, () => context.capture());
    expect(
      await context.run(saved, jobWith(), async (): Promise<unknown> => [cls.get('requestId'), cls.getId()]),
    ).toEqual(['own', 'r1']);
  });

  it('lets no schedule keep the request id by default', () => {
    const keys = ['locale'];
    expect(fromCls({ keys }).context.keepInSchedules).toEqual(keys);
    expect(fromCls({ keys, tenant: 't' }).context.keepInSchedules).toEqual([]);
    expect(fromCls({ keys, tenant: 't', keepInSchedules: keys }).context.keepInSchedules).toEqual(keys);
  });

  it('fails enqueues and jobs if the connection is not registered', () => {
    const { context, transaction } = fromCls({ transactionHost: 'typo' });
    expect(transaction).toThrow(/"typo", but no ClsPluginTransactional/);
    expect(() => context.run(undefined, jobWith(), next)).toThrow('no ClsPluginTransactional');
  });

  it.each([{}, { setTxInstance: next }])(
    'fails a job if the host does not take its transaction (%#)',
    (members) => {
      const transactionHost = { tx: null, withTransaction: next, ...members };
      expect(() => fromCls({ transactionHost }).context.run(undefined, jobWith({}), next)).toThrow(
        'UNSUPPORTED_LIBRARY',
      );
    },
  );

  it.each([{ keys: 'userId' }, { keys: [Symbol('user')] }, { tennant: 't' }, { transactionHost: null }])(
    'rejects %p',
    (options) => {
      expect(() => fromCls(options as never)).toThrow('INVALID_OPTION');
    },
  );
});

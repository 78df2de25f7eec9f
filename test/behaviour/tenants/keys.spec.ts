import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it, jest } from '@jest/globals';
import {
  type AnyTransaction,
  defineJob,
  type EnqueueOptions,
  type JobContext,
  type JobHandle,
  RatchetModule,
  RatchetStatistics,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { memoryStore } from 'nestjs-ratchet/memory';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { connectionOf, HandlerApps, type Options } from '../../support/handler-app.js';
import { itWithTransactions } from '../../support/test-store.js';
import { until } from '../../support/until.js';
import { testKey } from '../../support/encryption-key.js';

const storage = new AsyncLocalStorage<unknown>();
const context = {
  capture: () => storage.getStore(),
  run: (saved: unknown, _job: unknown, work: () => Promise<unknown>) => storage.run(saved, work),
  tenant: 'tenantId',
};
const as = <T>(tenantId: string | number | undefined, work: () => T): T => storage.run({ tenantId }, work);

/** These two are the same job, before and after the deploy that turns `perTenant` on. */
const Global = defineJob<string>('charge', { perTenant: false });
const Scoped = defineJob<string>('charge', { perTenant: true });
const Other = defineJob<string>('other');
const Index = defineJob<string>('index', { debounce: { period: '1h' } });
const KINDS = ['idempotencyKey', 'businessKey'] as const;
const CONFLICT = { code: 'TENANT_CONFLICT', message: expect.stringContaining('perTenant: false') };
const REQUIRED = { code: 'TENANT_REQUIRED', message: expect.stringContaining('forTenant') };

const keyed = (kind: (typeof KINDS)[number], key: string) =>
  kind === 'businessKey' ? ({ businessKey: key, onConflict: 'return' } as const) : { idempotencyKey: key };
const fail = () => Promise.reject(new UnrecoverableError('declined'));
const failureOf = (job: JobHandle) => expect(job.result()).rejects.toThrow('declined');

const apps = new HandlerApps();

async function boot(...[handlers, options, more]: Partial<Parameters<HandlerApps['boot']>>) {
  const { app, scheduler } = await apps.boot(
    handlers ?? {},
    { context, worker: !!handlers, ...options },
    more,
  );
  const call = (
    tenant: string | number | undefined,
    job: typeof Global,
    given?: EnqueueOptions,
    payload = '',
  ) => as(tenant, () => scheduler.enqueue(job, payload, given));
  return { app, scheduler, call };
}

describe.each(KINDS)('the %s of a tenant', (kind) => {
  it('is refused to another tenant, and shared with calls that have no tenant', async () => {
    const { scheduler, call } = await boot();
    const key = keyed(kind, 'k');
    const [first, refused, unrelated] = [
      call(7, Global, key),
      call('b', Global, key),
      call('c', Global, keyed(kind, 'c')),
    ];
    await expect(refused).rejects.toMatchObject(CONFLICT);
    const { id } = await first;
    await expect(refused).rejects.not.toThrow(id);
    expect((await unrelated).created).toBe(true);
    for (const tenant of ['7', undefined]) expect((await call(tenant, Global, key)).id).toBe(id);
    const items = ['free', 'k'].map((payload) => ({ payload, options: keyed(kind, payload) }));
    await expect(scheduler.forTenant('b').enqueueMany(Global, items)).rejects.toMatchObject(CONFLICT);
    expect(await scheduler.count()).toBe(2);
    const webhook = await call(undefined, Global, keyed(kind, 'free'));
    expect((await call('b', Global, keyed(kind, 'free'))).id).toBe(webhook.id);
    await expect(call('b', Global, keyed(kind, '\u001ftenant\u001f7\u001fk'))).rejects.toThrow(
      'cannot start with',
    );
  });

  it('is separate with perTenant, and stays taken when perTenant is turned on or off', async () => {
    const { scheduler, call } = await boot();
    for (const [key, owner, before, after] of [
      ['on', 7, Global, Scoped],
      ['off', 7, Scoped, Global],
      ['webhook', undefined, Global, Scoped],
    ] as const) {
      const { id } = await call(owner, before, keyed(kind, key));
      expect(await call('7', after, keyed(kind, key))).toMatchObject({ id, created: false });
      if (owner) expect((await call('b', after, keyed(kind, key))).created).toBe(true);
    }
    await call(undefined, Other, keyed(kind, 'k'));
    const items = ['k', 'k', 'l'].map((payload) => ({ payload, options: keyed(kind, payload) }));
    const calls = ['a', 'a%'].map((tenant) => scheduler.forTenant(tenant).enqueueMany(Scoped, items));
    for (const handles of await Promise.all(calls))
      expect(handles.map(({ created }) => created)).toEqual([true, false, true]);
    await expect(call(undefined, Scoped, keyed(kind, 'k'))).rejects.toMatchObject(REQUIRED);
  });

  itWithTransactions(
    'is taken once when two builds race, and a conflict leaves the transaction usable',
    async () => {
      const data = await apps.testStore.appData();
      const { scheduler, call } = await boot();
      await call('b', Global, keyed(kind, 'of b'));
      const open = await data.begin();
      const inside = (key: string) =>
        scheduler.forTenant('a').enqueue(Global, '', { ...keyed(kind, key), transaction: open.handle });
      await expect(inside('of b')).rejects.toMatchObject(CONFLICT);
      const { id } = await inside('k');
      const racing = call('a', Scoped, keyed(kind, 'k'));
      for (const key of ['k', 'l']) await call('c', Scoped, keyed(kind, key));
      await open.commit();
      expect((await racing).id).toBe(id);
    },
  );
});

describe('the keys of tenants', () => {
  it('have 200 characters beside a tenant of 200, and are shown as they were given', async () => {
    const handler = (_: string, ctx: JobContext) => [ctx.businessKey, ctx.idempotencyKey];
    const { app, scheduler, call } = await boot({ charge: [Scoped, handler] });
    const textFrom = (first: number) =>
      String.fromCharCode(...Array.from({ length: 200 }, (_, no) => first + no * 37));
    const [tenant, businessKey] = [textFrom(0x4e00), textFrom(0x6000)];
    const job = await call(tenant, Scoped, { businessKey, idempotencyKey: businessKey });
    expect(await job.result()).toEqual([businessKey, expect.stringMatching(/^[\da-f-]{36}$/)]);
    const { id } = await call('b', Scoped, { businessKey, delay: '1h' });
    await expect(call('b', Scoped, { businessKey })).rejects.toMatchObject({ businessKey, holder: id });
    expect((await scheduler.find({ businessKey, tenant })).jobs).toMatchObject([{ id: job.id, businessKey }]);
    expect(await scheduler.count({ businessKey })).toBe(2);
    expect((await app.get(RatchetStatistics).search({ businessKey })).jobs).toMatchObject([
      { businessKey },
      { businessKey },
    ]);
  });

  it('get the scope of the handler in a process without the definition', async () => {
    const { call } = await boot({ charge: [Scoped, () => undefined] });
    const { scheduler } = await boot();
    for (const kind of KINDS) {
      const options = { ...keyed(kind, 'k'), delay: '1h' } as const;
      const named = () => scheduler.enqueueNamed('charge', '', options);
      await expect(named()).rejects.toMatchObject(REQUIRED);
      const [a, b] = [await as('a', named), await as('b', named)];
      expect([a.created, b.created, (await call('b', Scoped, options)).id]).toEqual([true, true, b.id]);
    }
  });

  itWithTransactions('get the scope of the handler in the first call of each transaction', async () => {
    const orm = await apps.testStore.appOrm();
    await boot({ charge: [Scoped, () => undefined] });
    const { scheduler } = await boot(undefined, { store: undefined, ...orm.options });
    for (const kind of KINDS) {
      const options = { ...keyed(kind, 'k'), delay: '1h' } as const;
      for (const tenant of ['a', 'b', 'c']) {
        await orm.transaction((handle) =>
          scheduler
            .forTenant(tenant)
            .enqueueNamed('charge', '', { ...options, transaction: handle as AnyTransaction }),
        );
      }
      // A key that was stored without its scope would block this job.
      expect(await scheduler.enqueue(Other, '', options)).toMatchObject({ created: true });
    }
    expect(await scheduler.count({ name: 'charge' })).toBe(6);
  });

  it("never replace, cancel or lead to another tenant's job", async () => {
    const { scheduler, call } = await boot();
    const key = { businessKey: 'k' };
    const cancel = (tenant?: string) => as(tenant, () => scheduler.cancel(key));
    const old = await call('a', Global, key);
    await expect(call('b', Global, { ...key, onConflict: 'replace' })).rejects.toMatchObject(CONFLICT);
    expect(await cancel('b')).toMatchObject({ matched: 0 });
    await call(undefined, Global, { ...key, onConflict: 'return', idempotencyKey: 'bridge' });
    await expect(call('b', Global, { idempotencyKey: 'bridge' })).rejects.toMatchObject(CONFLICT);
    for (const tenant of ['a', 'b']) await call(tenant, Scoped, { ...key, onConflict: 'replace' });
    expect((await scheduler.get(old.id))?.status).toBe('canceled');
    await expect(cancel()).rejects.toMatchObject(REQUIRED);
    await call(undefined, Other, key);
    expect(await cancel('a')).toMatchObject({ changed: 1 });
    await expect(cancel('c')).rejects.toThrow('has no tenant');
    expect(await as('a', () => scheduler.discard(key))).toMatchObject({ changed: 2 });
    expect(await scheduler.forTenant('b').cancel(key)).toMatchObject({ changed: 1 });
  });

  itWithTransactions('of an earlier, encrypted job are safe from a cancel in a transaction', async () => {
    const encryption = { keys: { first: testKey() } };
    const data = await apps.testStore.appData();
    const old = await boot(undefined, { encryption, context: { ...context, tenant: undefined } });
    await old.call('b', Global, { businessKey: 'k' });
    const { scheduler } = await boot(undefined, { encryption });
    const open = await data.begin();
    const cancel = as('a', () => scheduler.cancel({ businessKey: 'k' }, { transaction: open.handle }));
    expect(await cancel.finally(() => open.rollback())).toMatchObject({ matched: 0 });
  });

  itWithTransactions('are checked by a cancel in a transaction, which also sees its own jobs', async () => {
    const data = await apps.testStore.appData();
    const { scheduler, call } = await boot();
    await call('b', Global, { businessKey: 'global' });
    await call('b', Scoped, { businessKey: 'k' });
    const open = await data.begin();
    const transaction = open.handle;
    const cancel = (businessKey: string) => scheduler.cancel({ businessKey }, { transaction });
    expect(await as('a', () => cancel('global'))).toMatchObject({ matched: 0 });
    await expect(cancel('k')).rejects.toMatchObject(REQUIRED);
    await scheduler.forTenant('a').enqueue(Scoped, '', { businessKey: 'k', transaction });
    await as('a', () => cancel('k'));
    await open.commit();
    expect((await scheduler.find({ status: 'canceled' })).jobs).toMatchObject([{ tenant: 'a' }]);
  });

  it('keep a job in the dead letter while its key is held in either scope', async () => {
    const { scheduler, call } = await boot({ charge: [Global, fail] });
    for (const [businessKey, before, tenant, after] of [
      ['on', Global, 'a', Scoped],
      ['off', Scoped, undefined, Global],
      ['other', Global, 'b', Global],
    ] as const) {
      const failed = await call('a', before, { businessKey });
      await failureOf(failed);
      const { id } = await call(tenant, after, { businessKey, delay: '1h' });
      await expect(scheduler.redrive(failed.id)).rejects.toMatchObject(
        tenant === 'b' ? CONFLICT : { businessKey, holder: id },
      );
    }
    expect(await scheduler.redrive({ name: 'charge' })).toMatchObject({ matched: 3, changed: 0 });
  });
});

describe('the debounced calls of tenants', () => {
  it('give one job with the last payload for each tenant, also in one tick', async () => {
    const { scheduler, call } = await boot();
    // A call without a tenant is refused once a tenant holds the key.
    await Promise.all(['0', '1'].map((no) => call(undefined, Index, {}, no)));
    await Promise.all([7, 'b', '7', 'b'].map((tenant, no) => call(tenant, Index, {}, `${no + 2}`)));
    await scheduler.forTenant('b').enqueueMany(Index, [{ payload: '6' }, { payload: '7' }]);
    expect((await scheduler.find()).jobs.map(({ tenant, payload }) => [tenant, payload])).toEqual([
      ['b', '7'],
      ['7', '4'],
      [undefined, '1'],
    ]);
  });

  it('run one at a time in order, and supersede only the failed jobs of their own tenant', async () => {
    const Quick = defineJob<string>('quick', { debounce: { period: 1 }, perTenant: false });
    const log: unknown[] = [];
    const handler = async (payload: string, { tenant }: JobContext): Promise<void> => {
      log.push(tenant);
      await producer.scheduler.count();
      log.push(tenant);
      if (payload === 'bad') await fail();
    };
    const producer = await boot();
    const failing = [await producer.call('a', Quick, {}, 'bad'), await producer.call('b', Quick, {}, 'bad')];
    const { scheduler, call } = await boot({ quick: [Quick, handler] });
    await Promise.all(failing.map(({ id }) => failureOf(scheduler.handle(id))));
    expect(log).toEqual(['a', 'a', 'b', 'b']);
    await (await call('b', Quick)).result();
    expect(await scheduler.redrive({ name: 'quick' })).toMatchObject({ changed: 1, superseded: 1 });
  });
});

describe('a deploy that turns tenants on or off', () => {
  const before = { context: { capture: context.capture, run: context.run } };

  it('keeps the keys of an earlier job for the tenant of its context', async () => {
    const old = await boot({ charge: [Global, () => undefined] }, before);
    const { scheduler, call } = await boot();
    for (const kind of KINDS) {
      const key = { ...keyed(kind, 'k'), delay: '1h' } as const;
      const { id } = await old.call(7, Global, key);
      await expect(call('b', Global, key)).rejects.toMatchObject(CONFLICT);
      for (const job of [Global, Scoped]) expect((await call(7, job, key)).id).toBe(id);
      expect((await call('b', Scoped, key)).created).toBe(true);
    }
    await (await old.call(7, Global, { idempotencyKey: 'ended' })).result();
    await expect(call('b', Global, { idempotencyKey: 'ended' })).rejects.toMatchObject(CONFLICT);

    const replace = { businessKey: 'r', onConflict: 'replace', delay: '1h' } as const;
    const cancel = (tenant: string) => as(tenant, () => scheduler.cancel({ businessKey: 'r' }));
    await old.call(7, Global, replace);
    await expect(call('b', Global, replace)).rejects.toMatchObject(CONFLICT);
    expect(await cancel('b')).toMatchObject({ matched: 0 });
    await call('b', Scoped, replace);
    expect([(await cancel('b')).changed, (await cancel('7')).changed]).toEqual([1, 1]);

    await old.call(7, Index);
    for (const isNew of [true, false]) expect((await call(undefined, Index)).created).toBe(isNew);
  });

  it('refuses a call without a tenant while its job name holds the key for a tenant', async () => {
    const [old, { scheduler, call }] = [await boot(undefined, before), await boot()];
    for (const kind of KINDS) {
      const key = keyed(kind, 'k');
      await call('a', Scoped, key);
      await expect(old.call('a', Global, key)).rejects.toMatchObject(REQUIRED);
      await expect(scheduler.enqueueNamed('charge', '', key)).rejects.toMatchObject(REQUIRED);
      expect((await call(undefined, Other, key)).created).toBe(true);
    }
  });

  it('needs no tenant any more once a worker without the option has started', async () => {
    const { app } = await boot({ charge: [Scoped, () => undefined] });
    await app.close();
    await boot({ charge: [Global, () => undefined] }, before);
    const { scheduler } = await boot();
    expect((await scheduler.enqueueNamed('charge', '', { idempotencyKey: 'k' })).created).toBe(true);
  });

  it('merges no debounced call past a later job of the other build', async () => {
    const { call } = await boot();
    for (const debounce of [{ period: '1h' }, { period: '1h', key: () => 7 }] as const)
      for (const perTenant of [false, true, false, true])
        expect((await call('a', defineJob<string>('sync', { debounce, perTenant }))).created).toBe(true);
  });
});

describe('the spooled jobs of tenants', () => {
  async function bootSpooling(spool: Options['spool'], more?: Parameters<HandlerApps['boot']>[2]) {
    const booted = await boot(undefined, { spool }, more);
    jest
      .spyOn(connectionOf(booted.app).jobs, 'insert')
      .mockRejectedValue(new StoreError('unavailable', 'down', undefined));
    return booted;
  }

  it('are restored as the database would have decided, and a refused job goes to the dead letter', async () => {
    const entries: string[] = [];
    const direct = await boot({ charge: [Scoped, () => undefined] });
    const { scheduler, call } = await bootSpooling({ put: (entry) => Promise.resolve(entries.push(entry)) });
    const key = { idempotencyKey: 'k', delay: '1h' } as const;
    await direct.call('a', Global, key);
    await call('a', Scoped, key);
    for (const tenant of ['b', 'b', 'c']) await call(tenant, Global, key);
    for (const tenant of ['d', 'd']) await as(tenant, () => scheduler.enqueueNamed('charge', '', key));
    await scheduler.enqueueNamed('charge', '', { idempotencyKey: 'l' });
    for (const entry of entries) await direct.scheduler.restore(entry);
    const { jobs } = await direct.scheduler.find();
    expect(jobs.map(({ tenant, error = '' }) => [tenant, /TENANT_\w+/.exec(error)?.[0]]).reverse()).toEqual([
      ['a', undefined],
      ['b', 'TENANT_CONFLICT'],
      ['c', 'TENANT_CONFLICT'],
      ['d', undefined],
      [undefined, 'TENANT_REQUIRED'],
    ]);
  });

  it('go to the dead letter if their key is held in a scope, or by an earlier job of another tenant', async () => {
    const entries: string[] = [];
    const old = await boot(undefined, { context: { capture: context.capture, run: context.run } });
    const direct = await boot();
    const { call } = await bootSpooling({ put: (entry) => Promise.resolve(entries.push(entry)) });
    await direct.call('a', Scoped, { idempotencyKey: 'scoped' });
    await old.call('a', Global, { idempotencyKey: 'earlier' });
    await call(undefined, Global, { idempotencyKey: 'scoped' });
    await call('b', Global, { idempotencyKey: 'earlier' });
    for (const entry of entries) await direct.scheduler.restore(entry);
    expect((await direct.scheduler.find({ status: 'failed' })).jobs).toMatchObject(
      [CONFLICT, REQUIRED].map(({ code }) => ({ error: expect.stringContaining(code) })),
    );
  });

  it('keep their tenants and their equal keys in a spare instance', async () => {
    const imports = [RatchetModule.forRoot({ name: 'spare', store: memoryStore(), context })];
    const { scheduler, call } = await bootSpooling({ instance: 'spare' }, { imports });
    const spoolAs = async (tenant: string): Promise<void> => {
      const { id, spooled } = await call(tenant, Scoped, { idempotencyKey: 'k' });
      expect([spooled, await until(() => scheduler.get(id))]).toMatchObject([
        true,
        { tenant, status: 'pending', context: { tenantId: tenant } },
      ]);
    };
    await Promise.all(['a', 'b'].map(spoolAs));
  });
});

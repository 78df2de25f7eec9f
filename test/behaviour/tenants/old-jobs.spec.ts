/** Tests the keys and holds of jobs from before the option `context.tenant`, whose tenant is only in their saved context. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { randomBytes } from 'node:crypto';
import { describe, expect, it } from '@jest/globals';
import { defineJob, RatchetLimits, UnrecoverableError } from 'nestjs-ratchet';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { itWithTransactions } from '../../support/test-store.js';
import { until } from '../../support/until.js';
import { retain } from '../steps/retain.js';

const storage = new AsyncLocalStorage<unknown>();
const hooks = {
  capture: () => storage.getStore(),
  run: (saved: unknown, _job: unknown, work: () => Promise<unknown>) => storage.run(saved, work),
};
const context = { ...hooks, tenant: 'tenantId' };
const as = <T>(tenantId: string | undefined, work: () => T): T =>
  storage.run({ tenantId, requestId: 1 }, work);
const echo = (text: string) => (text === 'bad' ? Promise.reject(new UnrecoverableError(text)) : text);

const Bill = defineJob<string, string>('bill');
const REPLACE = { businessKey: 'order:1', onConflict: 'replace', delay: '1h' } as const;
const RETURN = { ...REPLACE, onConflict: 'return' } as const;
const ONCE = { idempotencyKey: 'invoice:1' };

const apps = new HandlerApps();

describe.each([
  ['a plain', {}],
  ['an encrypted', { encryption: { keys: { first: randomBytes(32) } } }],
])('%s job from before context.tenant', (_, options) => {
  const bootOld = async () => (await apps.boot({}, { ...options, context: hooks, worker: false })).scheduler;
  const boot = async () => (await apps.boot({ bill: [Bill, echo] }, { ...options, context })).scheduler;

  it('keeps its idempotency key for its own tenant only, also after it has ended', async () => {
    const old = await bootOld();
    const { id } = await as('north', () => old.enqueue(Bill, 'north', ONCE));
    const scheduler = await boot();
    await scheduler.handle(id).result();
    expect(await as('south', async () => (await scheduler.enqueue(Bill, 'south', ONCE)).result())).toBe(
      'south',
    );
    expect(await as('north', () => scheduler.enqueue(Bill, '', ONCE))).toMatchObject({ id, created: false });
  });

  it('is returned and replaced only for its own tenant', async () => {
    const old = await bootOld();
    const { id } = await as('north', () => old.enqueue(Bill, 'north', REPLACE));
    const scheduler = await boot();
    await as('south', () => scheduler.enqueue(Bill, '', REPLACE));
    await as('west', () => scheduler.enqueueMany(Bill, [{ payload: '' }, { payload: '', options: REPLACE }]));
    expect(await as('east', () => scheduler.enqueue(Bill, '', RETURN))).toMatchObject({ created: true });
    expect(await as('north', () => scheduler.enqueue(Bill, '', RETURN))).toMatchObject({ id });
    await as('north', () => scheduler.enqueue(Bill, '', REPLACE));
    expect((await scheduler.find({ status: 'canceled' })).jobs).toMatchObject([{ id }]);
  });

  it('refuses another tenant if the keys are global', async () => {
    const [old, scheduler] = [await bootOld(), await boot()];
    const Global = defineJob<string>('global', { perTenant: false });
    for (const key of [REPLACE, ONCE]) {
      await as('north', () => old.enqueue(Global, '', key));
      await expect(as('south', () => scheduler.enqueue(Global, '', key))).rejects.toThrow('another tenant');
    }
  });

  it('holds its keys for all tenants if its context names none', async () => {
    const [old, scheduler] = [await bootOld(), await boot()];
    for (const key of [RETURN, ONCE]) {
      const { id } = await as(undefined, () => old.enqueue(Bill, '', key));
      expect(await as('south', () => scheduler.enqueue(Bill, '', key))).toMatchObject({ id });
    }
  });

  itWithTransactions('is passed over by another tenant in a transaction', async () => {
    const data = await apps.testStore.appData();
    const [old, scheduler] = [await bootOld(), await boot()];
    for (const key of [REPLACE, ONCE]) {
      await as('north', () => old.enqueue(Bill, '', key));
      const { handle: transaction, commit } = await data.begin();
      const { created } = await as('south', () => scheduler.enqueue(Bill, '', { ...key, transaction }));
      await commit();
      expect(created).toBe(true);
    }
    expect([await scheduler.count(), await scheduler.count({ status: 'canceled' })]).toEqual([4, 0]);
  });

  it('blocks only its own tenant after a failure, and only that tenant can release it', async () => {
    const concurrency = { limit: 1, key: () => 'account', onFailure: 'hold' } as const;
    const Shared = defineJob<string>('book', { concurrency, limitPerTenant: false });
    const old = await apps.boot({ book: [Shared, echo] }, { ...options, context: hooks });
    await expect(
      as('north', async () => (await old.scheduler.enqueue(Shared, 'bad')).result()),
    ).rejects.toThrow('bad');
    const earlier = [];
    for (const tenant of ['north', 'west'])
      earlier.push(await as(tenant, () => old.scheduler.enqueue(Shared, '')));
    await old.app.close();
    const Book = defineJob<string>('book', { concurrency, limitPerTenant: true });
    const { app, scheduler } = await apps.boot({ book: [Book, echo] }, { ...options, context });
    const book = (tenant: string) => as(tenant, () => scheduler.enqueue(Book, tenant));
    const unblock = (tenant: string) => as(tenant, () => app.get(RatchetLimits).unblock(Book, 'account'));
    const later = [await book('north'), await book('west')] as const;
    expect(await (await book('south')).result({ timeout: '10s' })).toBe('south');
    for (const { id } of later)
      await until(async () => (await scheduler.get(id))?.waitingFor?.cause === 'blocked');
    const { sentence, fix } = await as('west', () => scheduler.explain(later[1].id));
    expect(`${sentence} ${fix}`).toMatch(/blocked by a job that this tenant cannot see.*forAllTenants/);
    expect([await unblock('south'), await unblock('west'), await unblock('north')]).toEqual([
      false,
      false,
      true,
    ]);
    for (const { id } of [...earlier, ...later]) await scheduler.handle(id).result();
  });
});

describe("a tenant's redrive beside a key holder without a tenant", () => {
  it('advises a cancel that works', async () => {
    const { scheduler } = await apps.boot({ bill: [Bill, echo] }, { context });
    const failed = await as('north', () => scheduler.enqueue(Bill, 'bad', { businessKey: 'order:1' }));
    await expect(failed.result()).rejects.toThrow('bad');
    const { id } = await scheduler.enqueue(Bill, 'webhook', RETURN);
    await as('north', async () => {
      await expect(scheduler.redrive(failed.id)).rejects.toThrow(`forAllTenants().cancel('${id}')`);
      await scheduler.forAllTenants().cancel(id);
      await scheduler.redrive(failed.id);
    });
  });
});

describe('a transaction that takes a key which was used a moment ago', () => {
  itWithTransactions('is not failed by the retention', async () => {
    const data = await apps.testStore.appData();
    const { app, scheduler } = await apps.boot({}, { context, worker: false });
    const Index = defineJob('index', { debounce: { key: () => 'all', period: '1h' } });
    const enqueueAll = async (transaction?: never) => {
      await scheduler.enqueue(Bill, '', { ...RETURN, transaction });
      await scheduler.enqueue(Index, undefined, { transaction });
    };
    await as('north', () => enqueueAll());
    await scheduler.cancel({ name: [Bill, Index] });
    const { handle: transaction, commit } = await data.begin();
    await scheduler.enqueue(Bill, 'begins the snapshot', { transaction });
    await retain(connectionOf(app), 1 / 86_400);
    await as('north', () => enqueueAll(transaction as never));
    await commit();
    expect(await scheduler.count({ status: ['pending', 'waiting'] })).toBe(3);
  });
});

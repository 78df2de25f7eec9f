/** Tests the keys of a definition without the option `perTenant`, in an app with tenants. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it } from '@jest/globals';
import {
  type AnyTransaction,
  defineJob,
  type EnqueueOptions,
  type JobContext,
  RecurringScheduler,
} from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps } from '../../support/handler-app.js';
import { itWithTransactions } from '../../support/test-store.js';

const storage = new AsyncLocalStorage<unknown>();
const context = {
  capture: () => storage.getStore(),
  run: (saved: unknown, _job: unknown, work: () => Promise<unknown>) => storage.run(saved, work),
  tenant: 'tenantId',
};
const as = <T>(tenantId: string | undefined, work: () => T): T => storage.run({ tenantId }, work);

const Invoice = defineJob<string>('invoice', { maxRetries: 1, backoff: { type: 'fixed', delay: 1 } });
const KINDS = ['idempotencyKey', 'businessKey'] as const;
const HELD_BY_TENANT = { code: 'TENANT_REQUIRED', message: expect.stringContaining('a tenant holds') };
const keyed = (kind: (typeof KINDS)[number], key: string) =>
  kind === 'businessKey' ? ({ businessKey: key, onConflict: 'return' } as const) : { idempotencyKey: key };

const apps = new HandlerApps();

async function boot(handlers?: Parameters<HandlerApps['boot']>[0]) {
  const { app, scheduler } = await apps.boot(handlers ?? {}, { context, worker: !!handlers });
  const call = (tenant: string | undefined, options?: EnqueueOptions<AnyTransaction>) =>
    as(tenant, () => scheduler.enqueue(Invoice, '', options));
  return { app, scheduler, call };
}

describe.each(KINDS)('an %s', (kind) => {
  const key = keyed(kind, 'invoice:1');
  const item = { payload: '', options: key };

  it('belongs to the tenant, in every way of enqueueing', async () => {
    const { scheduler, call } = await boot();
    for (const tenant of ['north', 'south']) {
      const first = await as(tenant, () => scheduler.enqueueNamed(Invoice.name, '', key));
      const repeats = [
        await call(tenant, key),
        ...(await scheduler.forTenant(tenant).enqueueMany(Invoice, [item, item])),
      ];
      expect([first.created, ...repeats.map(({ id }) => id)]).toEqual([true, first.id, first.id, first.id]);
    }
    await expect(call(undefined, key)).rejects.toMatchObject(HELD_BY_TENANT);
    expect(await scheduler.count()).toBe(2);
  });

  it('is global in a process without the definition, if the handler has perTenant: false', async () => {
    await boot({ invoice: [defineJob<string>(Invoice.name, { perTenant: false }), () => undefined] });
    const { scheduler } = await boot();
    const named = () => scheduler.enqueueNamed(Invoice.name, '', { ...key, delay: '1h' });
    await as('north', named);
    await expect(as('south', named)).rejects.toMatchObject({ code: 'TENANT_CONFLICT' });
  });

  it('is taken for all tenants by a call without a tenant', async () => {
    const { call } = await boot();
    const { id } = await call(undefined, key);
    for (const tenant of ['north', 'south', undefined])
      expect(await call(tenant, key)).toMatchObject({ id, created: false });
  });

  it('gives a tenant the result of the job that has taken it without a tenant', async () => {
    const { call } = await boot();
    await call(undefined, key);
    const repeat = await call('north', key);
    await boot({ invoice: [Invoice, () => 'sent'] });
    expect(await as('north', () => repeat.result())).toBe('sent');
  });

  it('goes either to the tenants or to the call without a tenant, when all call at once', async () => {
    const callers = [await boot(), await boot(), await boot()];
    for (let no = 0; no < 15; no += 1) {
      const tenants = [undefined, 'north', 'south'];
      const [webhook, ...own] = await Promise.all(
        tenants.map((tenant, at) =>
          callers[(at + no) % 3]!.call(tenant, keyed(kind, String(no))).then(
            ({ created }) => created,
            (error: unknown) => (error as { code: string }).code,
          ),
        ),
      );
      expect([webhook, ...own]).toEqual(
        webhook === true ? [true, false, false] : ['TENANT_REQUIRED', true, true],
      );
    }
  });

  itWithTransactions('is taken by two tenants whose transactions are open together', async () => {
    const data = await apps.testStore.appData();
    const { scheduler, call } = await boot();
    const [north, south] = [await data.begin(), await data.begin()];
    await call('north', { ...key, transaction: north.handle });
    await call('south', { ...key, transaction: south.handle });
    await call('west', key);
    const webhook = call(undefined, key).catch((error: unknown) => error);
    await call(undefined, keyed(kind, 'invoice:2'));
    await scheduler.forTenant('west').cancel({ name: Invoice });
    await Promise.all([north.commit(), south.commit()]);
    expect(await webhook).toMatchObject(HELD_BY_TENANT);
  });

  itWithTransactions.each([1, 2])(
    "waits for a tenant's open transaction, in %i calls without a tenant",
    async (count) => {
      const data = await apps.testStore.appData();
      const { scheduler, call } = await boot();
      const open = await data.begin();
      await call('north', { ...key, transaction: open.handle });
      const items = Array.from({ length: count }, () => item);
      const webhook = scheduler.enqueueMany(Invoice, items).catch((error: unknown) => error);
      await (await boot()).call(undefined, keyed(kind, 'invoice:2'));
      await open.commit();
      expect(await webhook).toMatchObject(HELD_BY_TENANT);
    },
  );

  itWithTransactions(
    'of an open transaction without a tenant is returned to a tenant after the commit',
    async () => {
      const data = await apps.testStore.appData();
      const { call } = await boot();
      const open = await data.begin();
      const { id } = await call(undefined, { ...key, transaction: open.handle });
      const north = call('north', key);
      await (await boot()).call('north', keyed(kind, 'invoice:2'));
      await open.commit();
      expect(await north).toMatchObject({ id, created: false });
    },
  );
});

describe('ctx.idempotencyKey', () => {
  it('differs between tenants, and is the same in each execution', async () => {
    const seen: (string | undefined)[] = [];
    const handler = (_: string, ctx: JobContext): void => {
      if (seen.push(ctx.idempotencyKey) % 2 === 1) throw new Error('once more');
    };
    const { call } = await boot({ invoice: [Invoice, handler] });
    for (const [tenant, idempotencyKey] of [
      ['a:b', 'c'],
      ['a', 'b:c'],
      ['север', 'b:c'],
      [undefined, 'webhook'],
    ] as const)
      await (await call(tenant, { idempotencyKey })).result();
    const uuid = expect.stringMatching(/^[\da-f]{8}-[\da-f]{4}-4[\da-f]{3}-8[\da-f]{3}-[\da-f]{12}$/);
    expect([...new Set(seen)]).toEqual([uuid, uuid, uuid, 'webhook']);
  });
});

describe.each([
  ['a key function', (id: string) => id],
  ['no key function', undefined],
])('a debounced job with %s', (_title, key) => {
  const Index = defineJob<string>('index', { debounce: { period: '1h', key } });
  const items = [{ payload: 'other' }, { payload: 'a' }];

  it("refuses a call without a tenant until the tenant's job has ended", async () => {
    const { scheduler } = await boot();
    await as('north', () => scheduler.enqueue(Index, 'a'));
    await expect(scheduler.enqueue(Index, 'a')).rejects.toMatchObject(HELD_BY_TENANT);
    await expect(scheduler.enqueueMany(Index, items)).rejects.toMatchObject(HELD_BY_TENANT);
    expect(await scheduler.count()).toBe(1);
    await scheduler.forTenant('north').cancel({ name: Index });
    expect(await scheduler.enqueue(Index, 'a')).toMatchObject({ created: true });
  });

  it('accepts a call without a tenant if the definition has perTenant: false', async () => {
    const Shared = defineJob<string>('index', { debounce: { period: '1h', key }, perTenant: false });
    const { scheduler } = await boot();
    await as('north', () => scheduler.enqueue(Shared, 'a'));
    expect(await scheduler.enqueue(Shared, 'a')).toMatchObject({ created: true });
  });

  it('answers a repeated webhook by its idempotency key, although a tenant has the debounce key', async () => {
    const { scheduler } = await boot();
    const { id } = await scheduler.enqueue(Index, 'a', { idempotencyKey: 'first' });
    await as('north', () => scheduler.enqueue(Index, 'a'));
    const options = { idempotencyKey: 'first' };
    expect(await scheduler.enqueue(Index, 'a', options)).toMatchObject({ id });
    expect(
      await scheduler.enqueueMany(
        Index,
        items.map(() => ({ payload: 'a', options })),
      ),
    ).toMatchObject([{ id }, { id }]);
    await expect(scheduler.enqueue(Index, 'a', { idempotencyKey: 'second' })).rejects.toMatchObject(
      HELD_BY_TENANT,
    );
    await scheduler.forTenant('north').cancel({ name: Index });
    await scheduler.cancel({ name: Index });
    expect(await scheduler.enqueue(Index, 'a', { idempotencyKey: 'second' })).toMatchObject({
      created: true,
    });
  });

  it('refuses an orderKey without a tenant, and saves the other calls of that moment', async () => {
    const worker = await boot({ index: [Index, () => undefined] });
    await as('north', () => worker.scheduler.enqueue(Index, 'a'));
    const { scheduler } = await apps.boot({}, { worker: false });
    const named = (name: string) => scheduler.enqueueNamed(name, 'a', { orderKey: 'a' });
    await expect(named(Index.name)).rejects.toMatchObject(HELD_BY_TENANT);
    const names = ['plain', 'plain', Index.name, 'plain', Index.name, 'plain'];
    const results = await Promise.allSettled(names.map(named));
    expect(results).toMatchObject(
      names.map((name) => (name === 'plain' ? { status: 'fulfilled' } : { reason: HELD_BY_TENANT })),
    );
    expect(await scheduler.count()).toBe(5);
  });

  itWithTransactions.each([1, 2])(
    'waits for the open transactions of tenants, in %i calls without a tenant',
    async (count) => {
      const data = await apps.testStore.appData();
      const { scheduler } = await boot();
      const [north, south] = [await data.begin(), await data.begin()];
      await scheduler.forTenant('north').enqueue(Index, 'a', { transaction: north.handle });
      await scheduler.forTenant('south').enqueueMany(Index, items, { transaction: south.handle });
      const webhook = scheduler.enqueueMany(Index, items.slice(-count)).catch((error: unknown) => error);
      await (await boot()).call(undefined, { idempotencyKey: 'unrelated' });
      await Promise.all([north.commit(), south.commit()]);
      expect(await webhook).toMatchObject(HELD_BY_TENANT);
    },
  );

  itWithTransactions.each(['north', undefined])(
    'gets its own job beside an open transaction of the same tenant %s',
    async (tenant) => {
      const data = await apps.testStore.appData();
      const { scheduler } = await boot();
      const open = await data.begin();
      await as(tenant, () => scheduler.enqueue(Index, 'a', { transaction: open.handle }));
      expect(await as(tenant, () => scheduler.enqueue(Index, 'a'))).toMatchObject({ created: true });
      await open.commit();
    },
  );
});

describe('a debounce key', () => {
  it.each([undefined, () => 'document'])(
    "does not make a tenant wait for another tenant's job",
    async (key) => {
      const Index = defineJob<string>('index', { debounce: { period: 1, key } });
      const [started, southRan] = [deferred(), deferred()];
      const handler = async (_: string, { tenant }: JobContext): Promise<void> => {
        started.resolve();
        if (tenant === 'north') await southRan.promise;
      };
      const { scheduler } = await boot({ index: [Index, handler] });
      const north = await as('north', () => scheduler.enqueue(Index, ''));
      await started.promise;
      await (await as('south', () => scheduler.enqueue(Index, ''))).result();
      await (
        await as('south', () => scheduler.enqueueNamed(Index.name, '', { orderKey: 'document' }))
      ).result();
      southRan.resolve();
      await north.result();
      await (await scheduler.enqueue(Index, '')).result();
    },
  );
});

describe('the business key of a schedule', () => {
  const schedule = (id: string) =>
    ({ id, job: Invoice, payload: '', every: '1d', businessKey: 'monthly', overlap: 'skip' }) as const;

  it('belongs to the tenant', async () => {
    const recurring = (await boot()).app.get(RecurringScheduler);
    for (const tenant of ['north', 'south'])
      await as(tenant, async () => {
        await recurring.create(schedule(tenant));
        expect(await recurring.trigger(tenant)).toMatchObject({ outcome: 'enqueued' });
      });
  });

  it("skips a run without a tenant while a tenant's job holds the key", async () => {
    const { app, call } = await boot();
    const recurring = app.get(RecurringScheduler);
    const { id } = await call('north', { businessKey: 'monthly' });
    await recurring.create(schedule('all'));
    expect(await recurring.trigger('all')).toMatchObject({ outcome: 'skipped', heldBy: id });
  });

  it('stays with the schedule that has taken it before it belonged to the tenant', async () => {
    const recurring = (await boot()).app.get(RecurringScheduler);
    const job = defineJob<string>(Invoice.name, { perTenant: false });
    await as('north', () => recurring.create({ ...schedule('old'), job }));
    await expect(as('north', () => recurring.create(schedule('new')))).rejects.toMatchObject({
      code: 'RECURRING_BUSINESS_KEY_HELD',
    });
    await as('south', () => recurring.create(schedule('south')));
    await as('north', () => recurring.update('old', { job: Invoice, payload: '' }));
  });
});

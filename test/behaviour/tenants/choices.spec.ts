import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it } from '@jest/globals';
import { Test } from '@nestjs/testing';
import {
  defineJob,
  defineLimit,
  defineSignal,
  Job,
  type JobContext,
  type JobContextOptions,
  type JobPolicy,
  RatchetHandlers,
  Recurring,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { RatchetTestingModule } from 'nestjs-ratchet/testing';
import { HandlerApps } from '../../support/handler-app.js';
import { until } from '../../support/until.js';
import { byKey, type Work } from '../limits/support.js';
import { bootFlow, failureOf, hasLeft } from '../steps/support.js';

const apps = new HandlerApps();
const storage = new AsyncLocalStorage<unknown>();
const context: JobContextOptions = {
  capture: () => storage.getStore(),
  run: (saved, _ctx, next) => storage.run(saved, next),
  tenant: 'shop',
};
const as = <T>(shop: string, call: () => T): T => storage.run({ shop }, call);
const KEYED = { concurrency: { limit: 1, key: byKey } };
const BREAKER = { failures: 1, window: '1h', hold: '1h' } as const;
const MISSING = { code: 'TENANT_CHOICE_MISSING' };

async function listedBy(booting: Promise<unknown>): Promise<string[] | undefined> {
  const error = (await booting.catch((thrown: unknown) => thrown)) as Error;
  expect(error).toMatchObject(MISSING);
  return error.message.match(/(?<=^- The ).*? needs \w+/gm) ?? undefined;
}

describe('the boot of an app with tenants', () => {
  it('fails with one error that lists each signal and each limit with a key that has not chosen', async () => {
    defineSignal('delivered');
    defineSignal('paid', { perTenant: false });
    const Host = defineLimit<Work>('host', { rateLimit: { max: 1, duration: '1s', key: byKey } });
    const Book = defineJob<Work>('book', {
      ...KEYED,
      limits: [Host, defineLimit('all', { concurrency: 5 })],
    });
    defineJob<Work>('elsewhere', { perTenant: false, breaker: { ...BREAKER, key: byKey }, limits: [Host] });
    defineJob<Work>('released', { ...KEYED, perTenant: true });
    defineJob<Work>('debounced', { debounce: { key: byKey, period: '1s' }, concurrency: 1 });
    class Others {
      @Job('inline', { concurrency: { limit: 1, key: () => 1 } })
      inline(): void {}

      @Recurring('0 0 * * *', {
        limits: [defineLimit('nightly', { concurrency: { limit: 1, key: () => 1 } })],
      })
      nightly(): void {}
    }
    expect(
      await listedBy(apps.boot({ book: [Book, () => 0] }, { context }, { providers: [Others] })),
    ).toEqual([
      'job "book" needs limitPerTenant',
      'job "elsewhere" needs limitPerTenant',
      'job "inline" needs limitPerTenant',
      'limit "host" needs perTenant',
      'limit "nightly" needs perTenant',
      'signal "delivered" needs perTenant',
    ]);
  });

  it('fails without a worker too, and again when the same module boots a second time', async () => {
    defineJob<Work>('book', KEYED);
    const module = apps.module({}, { context, worker: false });
    const boot = async () => (await apps.create(module)).init();
    expect([await listedBy(boot()), await listedBy(boot())].flat()).toEqual([
      'job "book" needs limitPerTenant',
      'job "book" needs limitPerTenant',
    ]);
  });

  it('fails in the testing module', async () => {
    defineSignal('delivered');
    const app = await Test.createTestingModule({
      imports: [RatchetTestingModule.forRoot({ context })],
    }).compile();
    expect(await listedBy(app.init())).toEqual(['signal "delivered" needs perTenant']);
  });

  it('ignores the definitions of an app without tenants, and those of another instance', async () => {
    const Delivered = defineSignal('delivered');
    const Book = defineJob<Work>('book', KEYED);
    const plain = await apps.boot({ book: [Book, () => 0] }, { context: { ...context, tenant: undefined } });
    await as('north', () => plain.scheduler.signal(Delivered));
    await (await as('north', () => plain.scheduler.enqueue(Book, { key: 'k', no: 0 }))).result();
    defineSignal('imported later');
    await plain.app.close();
    defineSignal('audited', { instance: 'audit' });
    await apps.boot({}, { context });
  });
});

describe('a definition that the boot could not see', () => {
  it('is refused when its signal is sent or awaited', async () => {
    const handle = (ctx: JobContext) => ctx.waitForSignal('wait', defineSignal('lazy').for(1));
    const { scheduler, start } = await bootFlow(apps, handle, {
      policy: { maxRetries: 0 },
      options: { context },
    });
    const send = () => scheduler.signal(defineSignal('lazy'));
    await expect(send()).rejects.toMatchObject(MISSING);
    await expect(as('north', send)).rejects.toMatchObject(MISSING);
    expect(await failureOf(scheduler, await as('north', start))).toContain('"lazy" needs perTenant');
  });

  it('is refused when its job is enqueued or gets a handler', async () => {
    const { app, scheduler } = await apps.boot({}, { context });
    const Book = defineJob<Work>('book', KEYED);
    await expect(as('north', () => scheduler.enqueue(Book, { key: 'k', no: 0 }))).rejects.toMatchObject(
      MISSING,
    );
    const handlers = app.get(RatchetHandlers);
    await expect(handlers.register(Book, () => 0)).rejects.toMatchObject(MISSING);
    expect(handlers.has(Book)).toBe(false);
  });

  it("is refused when a tenant's call gives its limit a key, also in a process without the definition", async () => {
    const Book = defineJob('book', { concurrency: 1 });
    const { scheduler } = await apps.boot({ book: [Book, () => 0] }, { context });
    const north = scheduler.forTenant('north');
    await (await north.enqueue(Book)).result();
    await (await scheduler.enqueue(Book, undefined, { limitKey: 7 })).result();
    await expect(north.enqueue(Book, undefined, { limitKey: 7 })).rejects.toThrow(/limitPerTenant.*limitKey/);

    const api = await apps.boot({}, { context, worker: false });
    const named = await api.scheduler.forTenant('north').enqueueNamed('book', undefined, { limitKey: 7 });
    expect(await failureOf(scheduler, named)).toMatch(/limitPerTenant.*limitKey/);
  });
});

describe('a signal', () => {
  async function bootOrders(perTenant: boolean) {
    const Delivered = defineSignal<string>('delivered', { perTenant });
    const handle = (ctx: JobContext) => ctx.waitForSignal('delivery', Delivered.for(1001));
    const { scheduler, start } = await bootFlow(apps, handle, { options: { context } });
    const [north, south] = [await as('north', start), await as('south', start)];
    for (const job of [north, south]) await hasLeft(scheduler, job);
    return { scheduler, Delivered, north, south };
  }

  it("with perTenant: true never continues another tenant's workflow", async () => {
    const { scheduler, Delivered, north, south } = await bootOrders(true);
    for (const [shop, job] of Object.entries({ north, south })) {
      await as(shop, () => scheduler.signal(Delivered, shop, { key: 1001 }));
      expect(await job.result()).toBe(shop);
    }
  });

  it.each(['a request', 'forTenant'])('with perTenant: false reaches all tenants from %s', async (sender) => {
    const { scheduler, Delivered, north, south } = await bootOrders(false);
    await (sender === 'forTenant'
      ? scheduler.forTenant('north').signal(Delivered, 'all', { key: 1001 })
      : as('north', () => scheduler.signal(Delivered, 'all', { key: 1001 })));
    expect([await north.result(), await south.result()]).toEqual(['all', 'all']);
  });
});

describe("a job's own limit", () => {
  const HELD = { concurrency: { ...KEYED.concurrency, onFailure: 'hold' } } as const;

  async function bootBook(policy: JobPolicy<Work>) {
    const Book = defineJob<Work>('book', policy);
    const handle = ({ no }: Work) => (no < 0 ? Promise.reject(new UnrecoverableError('invalid')) : no);
    const { scheduler } = await apps.boot({ book: [Book, handle] }, { context });
    const book = (shop: string, no: number, options?: { idempotencyKey?: string; limitKey?: string }) =>
      as(shop, () => scheduler.enqueue(Book, { key: 'account 7', no }, options));
    const isBlocked = async ({ id }: { id: string }) =>
      (await scheduler.get(id))?.waitingFor?.cause === 'blocked';
    return { book, isBlocked };
  }

  it.each<[string, JobPolicy<Work>, string | undefined]>([
    ['limitPerTenant: true', { ...HELD, limitPerTenant: true }, undefined],
    [
      'limitPerTenant: true beside global keys',
      { ...HELD, limitPerTenant: true, perTenant: false },
      undefined,
    ],
    ['perTenant: true alone', { ...HELD, perTenant: true }, undefined],
    ['keys from limitKey', { concurrency: { limit: 1, onFailure: 'hold' }, limitPerTenant: true }, '7'],
  ])("does not block south behind north's failed job with %s", async (_, policy, limitKey) => {
    const { book, isBlocked } = await bootBook(policy);
    await expect((await book('north', -1, { limitKey })).result()).rejects.toThrow('invalid');
    const next = await book('north', 1, { limitKey });
    expect(await (await book('south', 2, { limitKey })).result()).toBe(2);
    await until(() => isBlocked(next));
  });

  it("is shared with limitPerTenant: false, although the job's keys belong to each tenant", async () => {
    const { book, isBlocked } = await bootBook({ ...HELD, perTenant: true, limitPerTenant: false });
    await expect((await book('north', -1, { idempotencyKey: 'once' })).result()).rejects.toThrow('invalid');
    const south = await book('south', 1, { idempotencyKey: 'once' });
    expect(south.created).toBe(true);
    await until(() => isBlocked(south));
  });

  it('says where the choice belongs', () => {
    const misplaced = { concurrency: { limit: 1, perTenant: true } } as JobPolicy;
    expect(() => defineJob('book', misplaced)).toThrow('as limitPerTenant in the definition of a job');
    const limits = [defineLimit('plan', { concurrency: 1 })];
    expect(() => defineJob('book', { limits, limitPerTenant: true })).toThrow('set perTenant in defineLimit');
  });
});

import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it, jest } from '@jest/globals';
import {
  defineJob,
  defineLimit,
  type JobContext,
  type JobContextOptions,
  type JobPolicy,
  RatchetBuckets,
  RatchetEvents,
  RatchetLimits,
  RecurringScheduler,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { readAction } from '../../../lib/admin/operator/action.js';
import { Operator } from '../../../lib/admin/operator/operator.js';
import { allEnded, byKey, type Work } from '../limits/support.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { sleep } from '../../support/time.js';
import { until } from '../../support/until.js';

interface Saved {
  tenantId: string;
}

const storage = new AsyncLocalStorage<unknown>();
const context: JobContextOptions = {
  capture: () => storage.getStore(),
  run: (saved, _ctx, next) => storage.run(saved, next),
  tenant: 'tenantId',
};
const as = <T>(tenantId: string, call: () => T): T => storage.run({ tenantId }, call);
const BREAKER = { failures: 1, window: '1h', hold: '1h' } as const;
const ORDERED = { limit: 1, key: byKey };
const SHARED_ORDER = { concurrency: ORDERED, limitPerTenant: false };

describe('a perTenant limit', () => {
  const apps = new HandlerApps();

  /** Boots one build of the app. Without `handle`, the build only enqueues. */
  async function boot(policy: JobPolicy<Work>, handle?: (work: Work, ctx: JobContext) => unknown) {
    const Book = defineJob<Work>('book', policy);
    const { app, scheduler } = await (handle
      ? apps.boot({ book: [Book, handle] }, { context })
      : apps.boot({}, { context, worker: false }));
    return {
      app,
      scheduler,
      Book,
      limits: app.get(RatchetLimits),
      book: (tenant: string, no = 0, key = 'k') => as(tenant, () => scheduler.enqueue(Book, { key, no })),
      waitOf: async ({ id }: { id: string }) => (await scheduler.get(id))?.waitingFor,
    };
  }

  it('counts the rate of each tenant, takes values for one tenant, and rejects a call without a tenant', async () => {
    const Plan = defineLimit('plan', { perTenant: true, rateLimit: { max: 1, duration: '1h' } });
    const { scheduler, Book, limits, book, waitOf } = await boot({ limits: [Plan], concurrency: 9 }, () => 0);
    const two = { rateLimit: { max: 2, duration: '1h' } } as const;
    expect([await limits.set(Plan, two, { tenant: 7 }), await limits.set(Plan, two, { key: '7' })]).toEqual([
      true,
      false,
    ]);
    await allEnded([await book('a'), await book('7'), await book('7')]);
    expect(await waitOf(await book('a'))).toMatchObject({ cause: 'rate', key: 'a' });
    expect(await limits.get(Plan, { tenant: '7' })).toMatchObject({ perTenant: true, rateLimit: { max: 2 } });
    expect(await limits.keys(Plan)).toMatchObject([{ tenant: 'a', key: '', waiting: 1 }, { tenant: '7' }]);

    await expect(scheduler.enqueue(Book, { key: 'k', no: 0 })).rejects.toThrow(
      /TENANT_REQUIRED.*"plan".*forTenant/,
    );
    for (const tenant of [undefined, null, ''] as never[]) {
      await expect(limits.set(Plan, two, { tenant })).rejects.toThrow('tenant must be');
      await expect(limits.hold(Plan, '1h', { tenant })).rejects.toThrow('tenant must be');
    }
    await expect(limits.set(Book, two, { tenant: 'a' })).rejects.toThrow('perTenant: true');
    await expect(limits.set(Plan, two, { tenant: 'a', key: 'k' })).rejects.toThrow('Pass only tenant');
  });

  it('keeps the same key of two tenants apart, and never shows the stored form', async () => {
    const policy = { perTenant: true, concurrency: { ...ORDERED, onFailure: 'hold' } } as const;
    const { scheduler, Book, limits, book, waitOf } = await boot(policy, ({ no }, ctx) => {
      expect(() => ctx.limit('book').hold('1h', { scope: 'all' })).toThrow('held for each key');
      if (no < 0) throw new UnrecoverableError('invalid');
    });
    const [tenant, key] = ['a\t%', '(k.*\\'];
    await expect((await book(tenant, -1, key)).result()).rejects.toThrow('invalid');
    const blocked = await as(tenant, () => scheduler.enqueue(Book, { key: 'x', no: 0 }, { limitKey: key }));
    await (await book('a', 0, key)).result();
    expect(await waitOf(blocked)).toMatchObject({ cause: 'blocked', tenant, key });
    expect(await limits.keys(Book)).toMatchObject([{ tenant, key, waiting: 1 }]);
    const count = (filter: object) =>
      scheduler.count({ status: 'waiting', limit: 'book', limitKey: key, ...filter });
    expect(await Promise.all([{}, { tenant }, { tenant: 'a' }, { limitKey: '.*' }].map(count))).toEqual([
      1, 1, 0, 0,
    ]);
    expect(JSON.stringify([await scheduler.explain(blocked.id), await scheduler.diagnose()])).not.toContain(
      'u001f',
    );
    await expect(limits.unblock(Book, key)).rejects.toThrow('needs the option tenant');
    await expect(limits.hold(Book, '1h', { tenant })).rejects.toThrow('needs the option key');
    expect(await limits.unblock(Book, { tenant, key })).toBe(true);
    await blocked.result();
  });

  it("stops only one tenant with a hold or a breaker of scope 'all'", async () => {
    const policy = { perTenant: true, maxRetries: 0, breaker: { ...BREAKER, scope: 'all' } } as const;
    const { scheduler, Book, limits, book, waitOf } = await boot(policy, async ({ no }, ctx) => {
      if (no === 1) await ctx.limit('book').hold('1h', { scope: 'all' });
      if (no === 2) throw new Error('down');
    });
    await (await book('a', 1)).result();
    await book('b', 2);
    await until(() => apps.lines(/breaker of tenant "b" of limit "book" has opened/).length > 0);
    const stopped = [await book('a'), await book('b')];
    await (await book('c')).result();
    expect(await Promise.all(stopped.map(waitOf))).toMatchObject([{ cause: 'hold' }, { cause: 'breaker' }]);
    for (const tenant of ['a', 'b']) await limits.resume(Book, { tenant });
    await allEnded(stopped);
    await expect(
      as('a', () => scheduler.enqueue(Book, { key: 'k', no: 0 }, { limitKey: 1 })),
    ).rejects.toThrow('breaker.scope');
    expect(() => defineJob<Work>('keyed', { ...policy, concurrency: ORDERED })).toThrow('breaker.scope');
  });

  it('cannot share its name with a global limit', async () => {
    const job = (name: string, perTenant: boolean) =>
      defineJob(name, { limits: [defineLimit('plan', { concurrency: 1, perTenant })] });
    await expect(
      apps.boot({ a: [job('a', true), () => 0], b: [job('b', false), () => 0] }, { context }),
    ).rejects.toThrow('DUPLICATE_LIMIT');
  });

  it("puts a job with an orderKey into its tenant's queue, and runs an old job without a tenant", async () => {
    const { app, scheduler, Book, waitOf } = await boot(SHARED_ORDER);
    const named = () => as('a', () => scheduler.enqueueNamed('book', { key: 'k', no: 0 }, { orderKey: 'k' }));
    await app.get(RatchetBuckets).pauseLane('default');
    const [early, old] = [await named(), await scheduler.enqueue(Book, { key: 'k', no: 0 })];
    await boot({ perTenant: true, concurrency: ORDERED }, () => 0);
    const late = await named();
    expect(await waitOf(late)).toMatchObject({ cause: 'order', tenant: 'a', key: 'k', behind: [early.id] });
    await app.get(RatchetBuckets).resumeLane('default');
    await allEnded([early, old, late]);
    expect(apps.lines(/orderKey/)).toEqual([]);
  });

  it('passes the context to the key functions of a limit and of debounce, also for the job of a schedule', async () => {
    const keyOf = () => jest.fn((_: Work, saved?: Saved) => saved?.tenantId ?? 'none');
    const [ofLimit, ofDebounce] = [keyOf(), keyOf()];
    let runs = 0;
    const { app, Book, book } = await boot(
      {
        concurrency: { limit: 2, key: ofLimit },
        limitPerTenant: false,
        debounce: { key: ofDebounce, period: 1 },
      },
      () => (runs += 1),
    );
    await book('a');
    const recurring = app.get(RecurringScheduler);
    await as('b', () =>
      recurring.create({ id: 'nightly', job: Book, payload: { key: 'k', no: 0 }, expression: '0 0 29 2 *' }),
    );
    await recurring.trigger('nightly');
    await until(() => runs === 2);
    for (const { mock } of [ofLimit, ofDebounce])
      expect([...new Set(mock.results.map(({ value }) => value))]).toEqual(['a', 'b']);
  });

  describe("in a tenant's context", () => {
    const Plan = defineLimit('plan', { perTenant: true, concurrency: 2 });
    const Api = defineLimit('api', { concurrency: 2 });
    const HELD = { concurrency: { ...ORDERED, onFailure: 'hold' }, limitPerTenant: true } as const;
    const failIfNegative = ({ no }: Work) =>
      no < 0 ? Promise.reject(new UnrecoverableError('invalid')) : no;

    it('changes and shows only the numbers of that tenant, unless the call says otherwise', async () => {
      const { app, limits } = await boot({ limits: [Plan, Api] }, () => 0);
      const numbers = () =>
        Promise.all(
          ['north', 'south', 'west'].map((tenant) =>
            as(tenant, async () => (await limits.get(Plan)).concurrency),
          ),
        );
      const changes: unknown[] = [];
      app.get(RatchetEvents).on('limit.changed', (event) => changes.push(event));
      await as('north', () => limits.set(Plan, { concurrency: 9 }));
      expect(changes).toMatchObject([{ limit: 'plan', change: 'set', tenant: 'north' }]);
      expect(await numbers()).toEqual([9, 2, 2]);
      await as('north', () => limits.set('plan', { concurrency: 7 }, { tenant: 'south' }));
      await as('north', () => limits.forAllTenants().set(Plan, { concurrency: 3 }));
      expect(await numbers()).toEqual([9, 7, 3]);
      expect(await as('south', () => limits.keys(Plan))).toMatchObject([{ tenant: 'south' }]);
      expect(await as('south', () => limits.list())).toMatchObject([
        { name: 'api' },
        { name: 'plan', concurrency: 7, changedKeys: undefined },
      ]);
      await as('north', () => limits.clear(Plan));
      expect(await numbers()).toEqual([3, 7, 3]);
    });

    it.each(['hold', 'pause'])('stops only that tenant with a %s', async (stop) => {
      const { limits, book, waitOf } = await boot({ limits: [Plan] }, () => 0);
      for (const tenant of ['north', 'west'])
        await as(tenant, (): Promise<unknown> =>
          stop === 'hold' ? limits.hold(Plan, '1h') : limits.pause(Plan),
        );
      const [north, west] = [await book('north'), await book('west')];
      await (await book('south')).result();
      const { pausedAt, waiting } = await as('north', () => limits.get(Plan));
      expect([pausedAt !== undefined, waiting]).toEqual([stop === 'pause', 1]);
      if (pausedAt) expect(await as('north', () => limits.pause(Plan))).toBe(false);
      expect(await as('south', () => limits.resume(Plan))).toBe(false);
      expect(await as('north', () => limits.resume(Plan))).toBe(true);
      await north.result();
      expect(await waitOf(west)).toMatchObject({ cause: 'hold' });
    });

    it('lists, counts, holds and unblocks only the keys of that tenant', async () => {
      const { limits, Book, book, waitOf } = await boot(HELD, failIfNegative);
      for (const tenant of ['north', 'south'])
        await expect((await book(tenant, -1)).result()).rejects.toThrow('invalid');
      const [north, south] = [await book('north'), await book('south'), await book('south')];
      await as('north', () => limits.hold(Book, '1h', { key: 'other' }));
      await as('south', () => limits.hold(Book, '1h', { key: 'secret' }));
      expect(await as('north', () => limits.keys(Book, { limit: 1 }))).toMatchObject([
        { tenant: 'north', key: 'k' },
      ]);
      expect(await as('north', () => limits.get(Book))).toMatchObject({ waiting: 1 });
      expect(await as('north', () => limits.resume(Book))).toBe(true);
      expect(await as('north', () => limits.unblock(Book, 'k'))).toBe(true);
      await north.result();
      expect(await waitOf(south)).toMatchObject({ cause: 'blocked' });
      expect(await limits.keys(Book)).toMatchObject([
        { tenant: 'south', key: 'k' },
        { tenant: 'south', key: 'secret' },
      ]);
    });

    it('refuses a change that only fits one key or all tenants', async () => {
      const { limits, Book } = await boot(HELD, () => 0);
      for (const change of [
        () => limits.set(Book, { concurrency: 2 }),
        () => limits.hold(Book, '1h'),
        () => limits.pause(Book),
      ])
        await expect(as<Promise<unknown>>('north', change)).rejects.toThrow(
          /caller's tenant.*key.*forAllTenants/,
        );
    });

    it('refuses a change while the workers still declare the limit as shared, or the tenant is invalid', async () => {
      const { limits, Book } = await boot(
        { limits: [defineLimit('plan', { concurrency: 2 })], ...HELD },
        () => 0,
      );
      await expect(as('north', () => limits.set(Plan, { concurrency: 9 }))).rejects.toThrow('every worker');
      await expect(as('', () => limits.pause(Book))).rejects.toThrow('INVALID_TENANT');
      expect(await as('', () => limits.get('plan'))).toMatchObject({ concurrency: 2 });
    });

    it('is ignored by a shared limit, and by an operator', async () => {
      const { app, limits, book, waitOf } = await boot({ limits: [Plan, Api] }, () => 0);
      const operator = app.get(Operator);
      await as('north', async () => {
        await limits.set(Api, { concurrency: 5 });
        await limits.hold(Api, '1h');
        await operator.act(readAction({ kind: 'set_limit', limit: 'plan', concurrency: 4 }), {
          actor: 'test',
          via: 'cli',
        });
      });
      expect(await waitOf(await book('south'))).toMatchObject({ cause: 'hold', limit: 'api' });
      expect(await limits.list()).toMatchObject([{ concurrency: 5 }, { concurrency: 4 }]);
      expect(await as('north', () => operator.limits())).toMatchObject([{}, { waiting: 1 }]);
      expect((await as('north', () => operator.limit('plan'))).keys).toMatchObject([{ tenant: 'south' }]);
    });

    it("is not blocked by another tenant's job that failed while the limit was shared", async () => {
      const old = await boot({ ...HELD, limitPerTenant: false }, failIfNegative);
      await expect((await old.book('north', -1)).result()).rejects.toThrow('invalid');
      const first = await old.book('north', 1);
      await old.app.close();
      const { scheduler, limits, Book, book, waitOf } = await boot(HELD, failIfNegative);
      const second = await book('north', 2);
      expect(await (await book('south', 3)).result()).toBe(3);
      await until(async () => (await waitOf(second))?.cause === 'blocked');
      expect(await as('south', () => limits.unblock(Book, 'k'))).toBe(false);
      expect(await as('north', () => limits.unblock(Book, 'k'))).toBe(true);
      await allEnded([scheduler.handle(first.id), second]);
    });
  });

  describe('during a deploy that changes perTenant', () => {
    it.each<[string, JobPolicy<Work>, boolean[]]>([
      ['ordered jobs when it is turned on', { concurrency: ORDERED }, [true]],
      ['ordered jobs when it is turned off', { concurrency: 1 }, [false]],
      ['ordered jobs while both builds run', { concurrency: 1 }, [true, false]],
      ['debounced jobs while both builds run', { debounce: { key: byKey, period: 1 } }, [true, false]],
    ])('keeps the order of %s', async (_, policy, workers) => {
      const policyOf = (perTenant: boolean) =>
        policy.debounce ? { ...policy, perTenant } : { ...policy, limitPerTenant: perTenant };
      const [global, scoped] = [await boot(policyOf(false)), await boot(policyOf(true))];
      const handles = [];
      for (const [no, build] of [global, global, scoped, scoped, global, scoped].entries())
        handles.push(await build.book('a', no));
      const seen: number[] = [];
      const handle = async ({ no }: Work) => {
        seen.push(no);
        await sleep(10);
        seen.push(no);
      };
      await Promise.all(workers.map((perTenant) => boot(policyOf(perTenant), handle)));
      await allEnded(handles);
      // A call is not merged past a later job of the other build.
      expect(seen).toEqual((policy.debounce ? [1, 3, 4, 5] : [0, 1, 2, 3, 4, 5]).flatMap((no) => [no, no]));
    });

    it('makes a resumed job wait for a later job that runs in the other scope', async () => {
      const { scheduler, book, waitOf } = await boot({ concurrency: ORDERED, perTenant: true });
      const first = await book('a', 1);
      await scheduler.pause(first.id);
      const seen: number[] = [];
      let end = (): void => undefined;
      const handle = ({ no }: Work) => seen.push(no) === 1 && new Promise<void>((resolve) => (end = resolve));
      const old = await boot(SHARED_ORDER, handle);
      const second = await old.book('a', 2);
      await until(() => seen.length === 1);
      const store = connectionOf(old.app).limits;
      const admit = store.admit.bind(store);
      jest.spyOn(store, 'admit').mockImplementation((request) => admit({ ...request, only: [second.id] }));
      await boot({ concurrency: ORDERED, perTenant: true }, handle);
      await scheduler.resume(first.id);
      await until(async () => seen.length > 1 || !!(await waitOf(first))?.behind?.includes(second.id));
      end();
      expect(seen).toEqual([2]);
      await allEnded([first, second]);
    });
  });
});

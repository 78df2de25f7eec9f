import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it, jest } from '@jest/globals';
import {
  defineJob,
  defineLimit,
  type JobContext,
  type JobContextOptions,
  type JobPolicy,
  RatchetBuckets,
  RatchetLimits,
  RecurringScheduler,
  UnrecoverableError,
} from 'nestjs-ratchet';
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

import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import {
  type ChunkOptions,
  defineJob,
  defineLimit,
  type JobDefinition,
  RatchetBuckets,
  RatchetLimits,
} from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps } from '../../support/handler-app.js';
import { StoreKit } from '../../support/store-kit.js';
import { until } from '../../support/until.js';
import { chunkHandler, type ChunkWork, type Row, rows, sizesOf } from './chunk-handler.js';

const byTenant = ({ tenant = 'a' }: Row) => tenant;
const byNo = ({ no }: Row) => no;
const twoPerTenant = { concurrency: { limit: 2, key: byTenant } };
const Tenant = defineLimit<Row>('tenant', twoPerTenant);
const Save = defineJob<Row>('row.save', { limits: [Tenant] });
const Other = defineJob<Row>('row.other', { limits: [Tenant] });

describe('a chunk that cannot grow', () => {
  const apps = new HandlerApps();

  async function boot(definition: JobDefinition<Row>, chunk?: Partial<ChunkOptions<Row>>, work?: ChunkWork) {
    const { provider, calls } = chunkHandler(definition, { size: 50, wait: '1h', ...chunk }, work);
    const { app, scheduler } = await apps.boot({}, {}, { providers: [provider] });
    const sees = (status: 'running' | 'succeeded', count: number) =>
      until(async () => (await scheduler.count({ status })) === count);
    /** Enqueues the rows one by one, each when the node has claimed the row before. */
    const trickle = async (...payloads: Row[]): Promise<void> => {
      for (const payload of payloads) {
        const { id } = await scheduler.enqueue(definition, payload);
        await until(async () => ['running', 'succeeded'].includes((await scheduler.get(id))!.status));
      }
    };
    return { app, scheduler, calls, sees, trickle };
  }

  it.each([
    ['a limit for each tenant', twoPerTenant, {}],
    ['a limit for each tenant, which is also its key', twoPerTenant, { key: byTenant }],
    ['a limit without a key', { concurrency: 2 }, {}],
    ['the smaller of two limits', { concurrency: 10, limits: [Tenant] }, {}],
  ])('starts when it has taken the last permit of %s', async (_, limits, chunk) => {
    const { calls, sees, trickle } = await boot(defineJob<Row>('row.limited', limits), chunk);
    await trickle({ no: 0 }, { no: 1 });
    await sees('succeeded', 2);
    expect(calls).toEqual([[0, 1]]);
  });

  it('runs the jobs of an ordered key one after another', async () => {
    const Ordered = defineJob<Row>('row.ordered', {
      concurrency: { limit: 1, key: byTenant, ordered: true },
    });
    const { scheduler, calls, sees } = await boot(Ordered);
    await scheduler.enqueueMany(Ordered, rows(3));
    await sees('succeeded', 3);
    expect(calls).toEqual([[0], [1], [2]]);
  });

  it('first takes the due jobs of other keys', async () => {
    const Single = defineJob<Row>('row.single', { concurrency: { limit: 1, key: byNo } });
    const { app, scheduler, calls, sees } = await boot(Single);
    await app.get(RatchetBuckets).pauseLane('default');
    await scheduler.enqueueMany(Single, rows(30));
    await app.get(RatchetBuckets).resumeLane('default');
    await sees('succeeded', 30);
    expect(sizesOf(calls)).toEqual([30]);
  });

  it.each([
    ['lowered', { concurrency: 1 }, undefined],
    ['raised', { concurrency: 4 }, undefined],
    ['raised for its key', { concurrency: 3 }, { key: 'a' }],
  ])('goes by a concurrency that was %s at run time', async (_, numbers, options) => {
    const { app, calls, sees, trickle } = await boot(Save);
    await app.get(RatchetLimits).set(Tenant, numbers, options);
    await trickle(...rows(numbers.concurrency).map(({ payload }) => payload));
    await sees('succeeded', numbers.concurrency);
    expect(sizesOf(calls)).toEqual([numbers.concurrency]);
  });

  it.each(['before', 'after'])('starts if another node takes the other permit %s it', async (when) => {
    const goOn = deferred();
    await apps.boot({ other: [Other, () => goOn.promise] });
    const { scheduler, calls, sees } = await boot(Save);
    const [first, second] = when === 'before' ? [Other, Save] : [Save, Other];
    await scheduler.enqueue(first, { no: 0 });
    await sees('running', 1);
    await scheduler.enqueue(second, { no: 1 });
    await until(() => calls.length === 1).finally(() => goOn.resolve());
    await sees('succeeded', 2);
  });

  it('starts if the chunks of other keys hold the other permits', async () => {
    const mayEnd = deferred();
    const { calls, sees, trickle } = await boot(Save, { key: byNo }, () => mayEnd.promise);
    await trickle({ no: 0 }, { no: 1 });
    // A chunk that ended before the other was checked would free a permit, with which that other chunk could grow.
    await until(() => calls.length === 2);
    mayEnd.resolve();
    await sees('succeeded', 2);
    expect(calls).toEqual([[0], [1]]);
  });

  it("starts if its job is a breaker's trial", async () => {
    const Guarded = defineJob<Row>('row.guarded', {
      maxRetries: 0,
      breaker: { failures: 1, window: '1m', hold: 1 },
    });
    const { app, scheduler, calls, sees } = await boot(Guarded, { size: 2 }, ({ length }) => {
      if (length === 2) throw new Error('down');
    });
    await scheduler.enqueueMany(Guarded, rows(2));
    await until(async () => (await app.get(RatchetLimits).get(Guarded)).breaker?.state === 'half-open');
    await scheduler.enqueue(Guarded, { no: 2 });
    await sees('succeeded', 1);
    expect(calls).toEqual([[0, 1], [2]]);
  });

  it('starts if its job is debounced without a key', async () => {
    const { sees, trickle } = await boot(defineJob<Row>('row.debounced', { debounce: { period: 1 } }));
    await trickle({ no: 0 });
    await sees('succeeded', 1);
  });

  it("starts if a tenant's job is debounced without a key", async () => {
    const Debounced = defineJob<Row>('row.debounced', { debounce: { period: 1 } });
    const { provider } = chunkHandler(Debounced, { size: 50, wait: '1h' });
    const { scheduler } = await apps.boot(
      {},
      { context: { capture: () => undefined, run: (_saved, _ctx, next) => next(), tenant: 'shop' } },
      { providers: [provider] },
    );
    await (await scheduler.forTenant('north').enqueue(Debounced, { no: 0 })).result();
  });

  it('starts if its key is that of debounce, but gathers the jobs of several such keys', async () => {
    const Debounced = defineJob<Row>('row.debounced', { debounce: { key: byNo, period: 1 } });
    const { calls, sees, trickle } = await boot(Debounced, {
      size: 3,
      key: ({ no, tenant }) => tenant ?? no,
    });
    await trickle(...rows(3, () => 'a').map(({ payload }) => payload), { no: 3 });
    await sees('succeeded', 4);
    expect(calls).toEqual([[0, 1, 2], [3]]);
  });
});

describe('a chunk with limits in the test kit', () => {
  const kit = new StoreKit();
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  it('lets its wait pass only while a permit is left', async () => {
    const { provider, calls } = chunkHandler(Save, { size: 50, wait: '1h' });
    const { tester, scheduler } = await kit.boot([provider]);
    const began = await tester.now();
    await scheduler.enqueueMany(Save, rows(5));
    await tester.drain({ within: '1d' });
    expect(sizesOf(calls)).toEqual([2, 2, 1]);
    const { jobs } = await scheduler.find({ status: 'succeeded' });
    const lastEndMs = Math.max(...jobs.map(({ endedAt }) => Number(endedAt)));
    expect(Math.round((lastEndMs - began.getTime()) / 3_600_000)).toBe(1);
  });
});

import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { defineJob, defineLimit, UnrecoverableError } from 'nestjs-ratchet';
import { byKey, type Work } from '../limits/support.js';
import { StoreKit } from '../../support/store-kit.js';
import { ListKit } from '../../support/testing/app.js';
import { fail, Stage } from '../../support/testing/limited-jobs.js';
import { nowMs } from '../../support/time.js';

const debounce = { key: byKey, period: '10m', maxWait: '25m' } as const;
const Index = defineJob<Work>('index', { debounce, backoff: { type: 'fixed', delay: '1h', jitter: 0 } });
const Sitemap = defineJob<Work>('sitemap', { debounce: { period: '10m' } });
const PerTenant = defineJob<Work>('per-tenant', { debounce, concurrency: 1 });
const Parent = defineJob<Work>('parent');

describe.each([new ListKit(), new StoreKit()])('debounce with $name', (kit) => {
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  async function boot() {
    const stage = new Stage();
    const { tester, scheduler } = await kit.boot(stage.providers([Index, Sitemap, PerTenant, Parent]));
    const call = (key: string, no: number) => scheduler.enqueue(Index, { key, no });
    const runAfter = async (time: `${number}m`): Promise<string[]> => {
      await tester.advance(time);
      await tester.drain();
      return stage.started.splice(0);
    };
    return { stage, tester, scheduler, call, runAfter };
  }

  it('merges the calls of a key into one job with the last payload, and leaves no canceled job', async () => {
    const { scheduler, call, runAfter } = await boot();
    const [first, other] = [await call('a', 1), await call('b', 1)];
    expect(await runAfter('6m')).toEqual([]);
    const second = await call('a', 2);
    expect([first.created, other.created, second.created, second.id]).toEqual([true, true, false, first.id]);
    expect(await runAfter('6m')).toEqual(['b1']);
    expect(await runAfter('6m')).toEqual(['a2']);
    expect((await scheduler.find({})).jobs.map(({ status }) => status)).toEqual(['succeeded', 'succeeded']);
    expect((await call('a', 3)).created).toBe(true);
  });

  it('runs a job at maxWait although calls keep coming', async () => {
    const { call, runAfter } = await boot();
    const runs = [];
    for (let no = 1; no <= 6; no += 1) {
      await call('a', no);
      runs.push(await runAfter('9m'));
    }
    expect(runs).toEqual([[], [], ['a3'], [], [], ['a6']]);
  });

  it('lets one more job wait while a job of the key runs, and starts it only afterwards', async () => {
    const { stage, tester, call, runAfter } = await boot();
    await call('a', 1);
    await tester.advance('11m');
    const running = await stage.start(tester);
    const [second, third] = [await call('a', 2), await call('a', 3)];
    expect([second.created, second.id === running.id, third.id]).toEqual([true, false, second.id]);
    await tester.advance('11m');
    await expect(tester.runNext()).rejects.toMatchObject({ code: 'TESTING_NOTHING_DUE' });
    await running.end();
    expect(await runAfter('1m')).toEqual(['a1', 'a3']);
  });

  it.each([
    ['instead of the retry', new Error('not now')],
    ['after the permanent failure', new UnrecoverableError('never')],
  ])('runs the last payload %s of an earlier job', async (_, error) => {
    const { stage, tester, call, runAfter } = await boot();
    await call('a', 1);
    await tester.advance('11m');
    const running = await stage.start(tester);
    await call('a', 2);
    await running.end(fail(error));
    expect(await runAfter('61m')).toEqual(['a1', 'a2']);
  });

  it('merges a call into a paused job, which stays paused', async () => {
    const { scheduler, call, runAfter } = await boot();
    const { id } = await call('a', 1);
    await scheduler.pause(id);
    expect((await call('a', 2)).id).toBe(id);
    expect(await runAfter('11m')).toEqual([]);
    await scheduler.resume(id);
    expect(await runAfter('1m')).toEqual(['a2']);
  });

  it('creates a new job after the waiting job was canceled', async () => {
    const { scheduler, call, runAfter } = await boot();
    await scheduler.cancel((await call('a', 1)).id);
    expect((await call('a', 2)).created).toBe(true);
    expect(await runAfter('11m')).toEqual(['a2']);
  });

  it('takes over the options of the last call, and replaces large payloads in both directions', async () => {
    const { scheduler } = await boot();
    const large = (no: number) => ({ key: 'a', no, text: String(no).repeat(5_000) });
    for (const payload of [large(1), large(2), { key: 'a', no: 3 }, large(4)]) {
      const options = { tags: [`v${payload.no}`], metadata: payload.no, maxRetries: payload.no };
      const { id } = await scheduler.enqueue(Index, payload, options);
      expect(await scheduler.get(id)).toMatchObject(options);
      expect((await scheduler.get(id))?.payload).toEqual(payload);
    }
    expect(await scheduler.count({})).toBe(1);
  });

  it('merges the items of enqueueMany with each other and with waiting jobs', async () => {
    const { scheduler, call, runAfter } = await boot();
    const { id } = await call('a', 0);
    const items = ['a', 'b', 'a', 'b'].map((key, no) => ({ payload: { key, no } }));
    const handles = await scheduler.enqueueMany(Index, items);
    expect(handles.map((handle) => handle.id)).toEqual([id, handles[1]?.id, id, handles[1]?.id]);
    expect(handles.map(({ created }) => created)).toEqual([false, true, false, false]);
    expect((await runAfter('11m')).sort()).toEqual(['a2', 'b3']);
  });

  it('keeps the order of calls that are not awaited one by one', async () => {
    const { call, runAfter } = await boot();
    const handles = await Promise.all(Array.from({ length: 20 }, (_, no) => call('a', no)));
    expect(new Set(handles.map(({ id }) => id)).size).toBe(1);
    expect(await runAfter('11m')).toEqual(['a19']);
  });

  it('ignores a repeated idempotency key, so that an old payload does not replace a newer one', async () => {
    const { scheduler, runAfter } = await boot();
    const ids = [];
    for (const no of [1, 2, 1])
      ids.push((await scheduler.enqueue(Index, { key: 'a', no }, { idempotencyKey: `event-${no}` })).id);
    expect(await runAfter('11m')).toEqual(['a2']);
    ids.push((await scheduler.enqueue(Index, { key: 'a', no: 2 }, { idempotencyKey: 'event-2' })).id);
    expect(new Set(ids).size).toBe(1);
  });

  it('merges all calls of a definition without a key', async () => {
    const { scheduler, runAfter } = await boot();
    for (const key of ['a', 'b']) await scheduler.enqueue(Sitemap, { key, no: 0 });
    expect(await runAfter('11m')).toEqual(['b0']);
  });

  it('does not merge different keys that have the same limitKey', async () => {
    const { scheduler, runAfter } = await boot();
    for (const key of ['a', 'b']) await scheduler.enqueue(PerTenant, { key, no: 0 }, { limitKey: 'acme' });
    expect((await runAfter('11m')).sort()).toEqual(['a0', 'b0']);
  });

  it('does not let a job that was enqueued without its definition overtake the waiting job of its key', async () => {
    const { scheduler, call, runAfter } = await boot();
    await call('a', 1);
    await runAfter('1m');
    await scheduler.enqueue(defineJob<Work>('index'), { key: 'a', no: 2 });
    expect(await runAfter('1m')).toEqual([]);
    expect(await runAfter('10m')).toEqual(['a1', 'a2']);
  });

  it('merges child jobs', async () => {
    const { stage, tester, scheduler, runAfter } = await boot();
    await scheduler.enqueue(Parent, { key: 'p', no: 0 });
    const parent = await stage.start(tester);
    await parent.end(async (ctx) => {
      for (const no of [1, 2]) await ctx.enqueue(Index, { key: 'a', no });
    });
    expect(await runAfter('11m')).toEqual(['p0', 'a2']);
  });

  it('rejects the options and calls that contradict debounce', async () => {
    const { scheduler } = await boot();
    const payload = { key: 'a', no: 0 };
    const calls = [
      { delay: '1s' },
      { runAt: new Date(nowMs()) },
      { businessKey: 'k' },
      { durability: 'buffered' },
    ];
    for (const options of calls)
      await expect(scheduler.enqueue(Index, payload, options as object)).rejects.toThrow(
        /combined with debounce/,
      );
    await expect(scheduler.enqueueBatch(Index, [payload])).rejects.toThrow(/cannot be debounced/);
    await expect(scheduler.enqueue(Index, {} as Work)).rejects.toThrow(/debounce\.key must return/);
    expect(await scheduler.count({})).toBe(0);
  });
});

describe('the option debounce of defineJob', () => {
  const Held = defineLimit('held', { concurrency: { limit: 1, onFailure: 'hold' } });

  it.each([
    [{ debounce: '30s' }, /debounce must be an object such as/],
    [{ debounce: { key: byKey } }, /debounce\.period/],
    [{ debounce: { period: 0 } }, /debounce\.period must be a positive duration/],
    [{ debounce: { period: '1m', key: 'id' } }, /debounce\.key must be a function/],
    [{ debounce: { period: '1m', maxWait: '30s' } }, /maxWait must be at least as long as the period/],
    [{ debounce: { period: '1m', max: '5m' } }, /debounce\.max /],
    [{ debounce: { period: '1m' }, limits: [Held] }, /cannot be combined with a limit that has onFailure/],
  ])('rejects %j', (policy, message) => {
    expect(() => defineJob('index', policy as object)).toThrow(message);
  });
});

import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it } from '@jest/globals';
import type { CallHandler } from '@nestjs/common';
import { APP_INTERCEPTOR } from '@nestjs/core';
import {
  type ChunkItem,
  type ChunkOptions,
  defineJob,
  type JobDefinition,
  RatchetBuckets,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { map } from 'rxjs';
import { HandlerApps, type Options } from '../../support/handler-app.js';
import { until } from '../../support/until.js';
import { chunkHandler, type ChunkWork, type Row, rows, sizesOf } from './chunk-handler.js';

const backoff = { type: 'fixed', delay: 0 } as const;
const Save = defineJob<Row>('row.save', { backoff });
const BAD = 37;

const apps = new HandlerApps();

const rejectBadRow: ChunkWork = (items) => {
  if (items.some(({ payload }) => payload.no === BAD)) throw new Error('bad row');
};

async function boot(
  chunk: ChunkOptions<Row>,
  work: ChunkWork,
  options: Options = {},
  definition: JobDefinition<Row> = Save,
) {
  const { provider, calls } = chunkHandler(definition, chunk, work);
  const { app, scheduler } = await apps.boot({}, options, { providers: [provider] });
  /** Lets the node find the jobs as a backlog, and returns the failed jobs once all jobs have ended. */
  const run = async (enqueue: () => Promise<unknown>) => {
    await app.get(RatchetBuckets).pauseLane('default');
    await enqueue();
    await app.get(RatchetBuckets).resumeLane('default');
    await until(async () => (await scheduler.count({ status: ['pending', 'running'] })) === 0);
    return (await scheduler.find({ status: 'failed' })).jobs;
  };
  return { scheduler, calls, run };
}

describe('a chunk with one bad row', () => {
  it.each([
    [1, [100, 1]],
    [2, [100, 100, 1]],
    [3, [100, 100, 10, 1]],
    [5, [100, 100, 31, 10, 3, 1]],
  ])('fails only that job with split and %d retries, without a free attempt', async (maxRetries, most) => {
    const sizes: number[] = [];
    const { scheduler, run } = await boot({ size: 100, wait: 200, split: true }, (items, chunk) => {
      if (items.some(({ payload }) => payload.no === BAD)) sizes.push(items.length);
      rejectBadRow(items, chunk);
    });
    const failed = await run(() => scheduler.enqueueMany(Save, rows(100), { maxRetries }));
    expect(failed).toMatchObject([{ payload: { no: BAD }, failures: maxRetries + 1 }]);
    expect(sizes).toHaveLength(most.length);
    expect(sizes.filter((size, attempt) => size > most[attempt]!)).toEqual([]);
    expect(apps.lines(/split/)).toEqual([]);
  });

  it('keeps its size at the first retry with split', async () => {
    const { scheduler, calls, run } = await boot({ size: 40, wait: '1h', split: true }, ([first]) => {
      if (first!.ctx.failures === 0) throw new Error('The connection was reset.');
    });
    await run(() => scheduler.enqueueMany(Save, rows(40)));
    expect(sizesOf(calls)).toEqual([40, 40]);
  });

  it("goes by the module's retries with split, and does not wait before a last attempt", async () => {
    const options = { maxRetries: 1 };
    const { scheduler, run } = await boot({ size: 40, wait: '1h', split: true }, rejectBadRow, options);
    expect(await run(() => scheduler.enqueueMany(Save, rows(40)))).toMatchObject([{ payload: { no: BAD } }]);
  });

  it('runs jobs without retries alone with split, and warns of that once', async () => {
    const { scheduler, calls, run } = await boot({ size: 3, split: true }, () => undefined);
    await run(() => scheduler.enqueueMany(Save, rows(3), { maxRetries: 0 }));
    expect(sizesOf(calls)).toEqual([1, 1, 1]);
    expect(apps.lines(/split/)).toEqual([expect.stringContaining('has no retries')]);
  });

  it('stays whole without split, and names the option when it fails permanently', async () => {
    const { scheduler, calls, run } = await boot({ size: 40, wait: '1h' }, rejectBadRow, { maxRetries: 3 });
    expect(await run(() => scheduler.enqueueMany(Save, rows(40)))).toHaveLength(40);
    expect(sizesOf(calls)).toEqual([40, 40, 40, 40]);
    expect(apps.lines(/split/)).toEqual([expect.stringMatching(/40 jobs.*split: true/)]);
  });

  it.each<[string, ChunkWork, number]>([
    ['times out', (_, { signal }) => new Promise((end) => signal.addEventListener('abort', end)), 1],
    ['passes one error to every item', (items) => items.forEach(({ fail }) => fail('bad row')), 1],
    ['fails only the bad item', ([first]) => first!.fail('bad row'), 0],
    ['cancels its items', (items) => items.forEach(({ ctx }) => ctx.cancel('not needed')), 0],
  ])('names split only if the whole call has failed, when the handler %s', async (_, work, count) => {
    const { scheduler, run } = await boot({ size: 2 }, work);
    await run(() => scheduler.enqueueMany(Save, rows(2), { maxRetries: 0, timeout: 100 }));
    expect(apps.lines(/split: true/)).toHaveLength(count);
  });

  it('is not retried after an unrecoverable error even with split, and then names fail()', async () => {
    const { scheduler, run } = await boot({ size: 2, split: true }, () => {
      throw new UnrecoverableError('bad row');
    });
    expect(await run(() => scheduler.enqueueMany(Save, rows(2)))).toHaveLength(2);
    expect(apps.lines(/fail\(\)/)).toHaveLength(1);
  });
});

const NOT_KEPT = expect.objectContaining({ ratchet: 'the result was not kept' });

describe('a handler that returns a rejection', () => {
  const save = ({ no }: Row) => (no === 1 ? Promise.reject(new Error('bad row')) : Promise.resolve(no));
  const settle: ChunkWork = (items) => Promise.allSettled(items.map(({ payload }) => save(payload)));
  const others = (items: ChunkItem<Row>[]) => items.filter(({ payload }) => payload.no !== 0);

  it.each<[string, ChunkWork, unknown[]]>([
    ['in Promise.allSettled fails only that job', settle, [0, 'bad row', 2]],
    [
      'in an array of promises fails only that job',
      (items) => items.map(({ payload }) => save(payload)),
      [0, 'bad row', 2],
    ],
    [
      'after it has sorted the items fails the right job',
      (items, chunk) =>
        settle(
          items.sort(({ payload }) => (payload.no === 1 ? -1 : 0)),
          chunk,
        ),
      [0, 'bad row', 2],
    ],
    [
      'for some of the items fails all jobs',
      (items, chunk) => settle(others(items), chunk),
      ['bad row', 'bad row', 'bad row'],
    ],
    [
      'that it has passed to fail() fails no other job',
      (items) =>
        Promise.allSettled(
          others(items).map(({ payload, fail }) =>
            save(payload).catch((error: unknown) => {
              fail(error);
              throw error;
            }),
          ),
        ),
      [NOT_KEPT, 'bad row', NOT_KEPT],
    ],
    [
      'inside an object fails all jobs',
      async (items, chunk) => ({ results: await settle(items, chunk) }),
      ['bad row', 'bad row', 'bad row'],
    ],
    [
      'in one of several groups fails all jobs',
      (items, chunk) => Promise.all([settle(items.slice(0, 2), chunk), settle(items.slice(2), chunk)]),
      ['bad row', 'bad row', 'bad row'],
    ],
    [
      'as its own data among other results fails no job',
      (items) =>
        items.map(({ payload: { no } }) => (no === 1 ? { status: 'rejected', reason: 'fraud' } : no)),
      [0, { status: 'rejected', reason: 'fraud' }, 2],
    ],
  ])('%s', async (_, work, outcomes) => {
    const { scheduler, run } = await boot({ size: 3 }, work);
    let handles: readonly { id: string }[] = [];
    await run(async () => (handles = await scheduler.enqueueMany(Save, rows(3), { maxRetries: 0 })));
    const jobs = await Promise.all(handles.map(({ id }) => scheduler.get(id)));
    expect(
      jobs.map((job) => (job?.status === 'failed' ? /bad row/.exec(job.error ?? '')?.[0] : job?.result)),
    ).toEqual(outcomes);
  });

  it('fails that job although an interceptor wraps the result', async () => {
    const intercept = (_: unknown, next: CallHandler) =>
      next.handle().pipe(map((data: unknown) => ({ data })));
    const { scheduler } = await apps.boot(
      {},
      { enhancers: { interceptors: true } },
      {
        providers: [
          chunkHandler(Save, { size: 1 }, settle).provider,
          { provide: APP_INTERCEPTOR, useValue: { intercept } },
        ],
      },
    );
    await expect((await scheduler.enqueue(Save, { no: 1 }, { maxRetries: 0 })).result()).rejects.toThrow(
      'bad row',
    );
  });
});

describe('the saved contexts of a chunk', () => {
  interface Saved {
    readonly tenant?: { id: string; plan: string };
    readonly region?: string;
  }
  const storage = new AsyncLocalStorage<Saved | undefined>();
  const [a, b] = ['a', 'b'].map((id): Saved => ({ tenant: { id, plan: 'pro' } })) as [Saved, Saved];

  async function runAs(contexts: (Saved | undefined)[], chunk: ChunkOptions<Row>, work: ChunkWork) {
    const restored: unknown[] = [];
    const context = {
      capture: () => storage.getStore(),
      run: (saved: Saved | undefined, _: unknown, next: () => unknown) => {
        restored.push(saved);
        if (!saved?.tenant) throw new UnrecoverableError('The job has no tenant.');
        return storage.run(saved, next);
      },
    };
    const { scheduler, calls, run } = await boot(chunk, work, { context });
    const failed = await run(async () => {
      for (const [no, saved] of contexts.entries())
        await storage.run(saved, () => scheduler.enqueue(Save, { no }, { maxRetries: 0 }));
    });
    return { restored, calls, failed };
  }

  it.each([
    ['no field', [a, b], undefined],
    ['no field, because one is missing', [a, undefined], undefined],
    ['one whole field', [a, b].map((saved) => ({ ...saved, region: 'eu' })), { region: 'eu' }],
  ])("reach the app's check in context.run if they share %s", async (_, contexts, shared) => {
    const { restored, calls, failed } = await runAs(contexts, { size: 2 }, () => undefined);
    expect(restored).toEqual([shared]);
    expect(calls).toEqual([]);
    expect(failed).toHaveLength(2);
  });

  it('are passed to key, and each item has a copy of its own', async () => {
    const seen: unknown[] = [];
    const key = (_: Row, saved: Saved | undefined) => saved?.tenant?.id;
    const second = { ...a, region: 'eu' };
    const { calls, restored } = await runAs([a, b, second, b], { size: 2, wait: '1h', key }, (items) => {
      for (const { payload, context } of items) seen[payload.no] = context;
    });
    expect(calls.sort()).toEqual([
      [0, 2],
      [1, 3],
    ]);
    expect(restored).toEqual(expect.arrayContaining([a, b]));
    expect(seen).toEqual([a, b, second, b]);
  });

  it('fail only the job whose context makes key throw', async () => {
    const key = (_: Row, saved: Saved) => saved.tenant!.id.at(1)!.length;
    const long = { tenant: { id: 'long', plan: 'pro' } };
    const { calls, failed } = await runAs([long, a, long], { size: 2, wait: '1h', key }, () => undefined);
    expect(calls).toEqual([[0, 2]]);
    expect(failed).toMatchObject([{ payload: { no: 1 } }]);
  });
});

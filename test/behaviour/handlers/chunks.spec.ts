import { describe, expect, it } from '@jest/globals';
import {
  type ChunkOptions,
  defineJob,
  type JobDefinition,
  type JobScheduler,
  RatchetBuckets,
  RatchetLimits,
  RatchetRuntime,
} from 'nestjs-ratchet';
import { z } from 'zod';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps, type Options } from '../../support/handler-app.js';
import { sleep } from '../../support/time.js';
import { until } from '../../support/until.js';
import { chunkHandler, type ChunkWork, type Row, rows, sizesOf } from './chunk-handler.js';

const Save = defineJob<Row>('row.save', { maxRetries: 1, backoff: { type: 'fixed', delay: 0 } });
const Other = defineJob<Row>('row.other');
const byTenant = ({ tenant }: Row) => tenant;

const apps = new HandlerApps();

interface Setup {
  readonly definition?: JobDefinition<Row, Row>;
  readonly work?: ChunkWork;
  readonly other?: () => unknown;
  readonly options?: Options;
  /** Enqueues jobs while the lane is paused, so that the node finds them as a backlog. */
  readonly backlog?: (scheduler: JobScheduler) => Promise<unknown>;
}

async function boot(
  chunk: ChunkOptions<Row>,
  { definition = Save, work, other, options, backlog }: Setup = {},
) {
  const { provider, calls } = chunkHandler(definition, chunk, work);
  const { app, scheduler } = await apps.boot(
    { other: [Other, other ?? (() => {})] },
    { concurrency: 1, ...options },
    { providers: [provider] },
  );
  const buckets = app.get(RatchetBuckets);
  if (backlog) {
    await buckets.pauseLane('default');
    await backlog(scheduler);
    await buckets.resumeLane('default');
  }
  const sees = (status: 'running' | 'succeeded' | 'pending' | 'paused', count: number) =>
    until(async () => (await scheduler.count({ status })) === count);
  return { app, scheduler, buckets, calls, sees };
}

describe('a backlog for a handler with chunk', () => {
  it.each([
    { concurrency: 1, wait: '1h' },
    { concurrency: 10, wait: 0 },
  ] as const)(
    'forms full chunks, also for retries, with concurrency $concurrency and wait $wait',
    async ({ concurrency, wait }) => {
      const { calls, sees } = await boot(
        { size: 100, wait },
        {
          options: { concurrency },
          work: ([first]) => {
            if (wait !== 0 && first?.ctx.failures === 0) throw new Error('first try');
          },
          backlog: (scheduler) => scheduler.enqueueMany(Save, rows(300)),
        },
      );
      await sees('succeeded', 300);
      expect(sizesOf(calls)).toEqual(Array(wait === 0 ? 3 : 6).fill(100));
    },
  );

  it("keeps keys apart, stays within the concurrency, and takes turns with the lane's other jobs", async () => {
    const Slow = defineJob('row.slow', {
      schema: z.object({ no: z.number(), tenant: z.string().optional() }).refine(() => Promise.resolve(true)),
    }) as unknown as JobDefinition<Row, Row>;
    const order: string[] = [];
    let [running, most] = [0, 0];
    const occupy = async (what: string) => {
      order.push(what);
      most = Math.max(most, (running += 1));
      await new Promise(setImmediate);
      running -= 1;
    };
    const { calls, sees } = await boot(
      { size: 20, wait: '1h', key: byTenant },
      {
        definition: Slow,
        options: { concurrency: 2, lanes: { default: { bufferSize: 0 } } },
        work: () => occupy('chunk'),
        other: () => occupy('other'),
        backlog: async (scheduler) => {
          const all = rows(400, (no) => `tenant ${no % 5}`);
          await scheduler.enqueueMany(Slow, all.slice(0, 2));
          await scheduler.enqueueMany(Other, rows(4));
          await scheduler.enqueueMany(Slow, all.slice(2));
        },
      },
    );
    await sees('succeeded', 404);
    expect(calls.map((call) => [call.length, new Set(call.map((no) => no % 5)).size])).toEqual(
      Array(20).fill([20, 1]),
    );
    expect(most).toBeLessThanOrEqual(2);
    expect(order.lastIndexOf('other')).toBeLessThan(14);
  });

  it.each([
    ['concurrency', { concurrency: 30 }, 20],
    ['rate', { rateLimit: { max: 30, duration: '1h' } }, '1h'],
  ] as const)('forms chunks as large as a %s limit allows', async (_, limit, wait) => {
    const Limited = defineJob<Row>('row.limited', limit);
    const { calls } = await boot(
      { size: 100, wait },
      { definition: Limited, backlog: (scheduler) => scheduler.enqueueMany(Limited, rows(60)) },
    );
    await until(() => calls.length > 0);
    expect(calls[0]).toHaveLength(30);
  });
});

describe('a chunk that is gathering', () => {
  it('starts after its wait, which uses neither the only slot nor the timeout', async () => {
    const { scheduler, calls, sees } = await boot({ size: 100, wait: 500 });
    await scheduler.enqueue(Save, { no: 0 }, { timeout: 250 });
    await (await scheduler.enqueue(Other, { no: 0 })).result();
    await scheduler.enqueue(Save, { no: 1 });
    await sees('succeeded', 3);
    expect(calls).toEqual([[0, 1]]);
  });

  it('drops a job that is canceled or paused, is released by a lane pause and a shutdown, and uses no retry', async () => {
    const { app, scheduler, buckets, calls, sees } = await boot({ size: 4, wait: '1h' });
    const [canceled, paused] = await scheduler.enqueueMany(Save, rows(3));
    await sees('running', 3);
    await scheduler.cancel(canceled!.id);
    await scheduler.pause(paused!.id);
    await sees('paused', 1);
    await buckets.pauseLane('default');
    await sees('pending', 1);
    await buckets.resumeLane('default');
    await scheduler.enqueueMany(Save, rows(8).slice(3));
    await sees('succeeded', 4);
    await sees('running', 2);
    await app.get(RatchetRuntime).drain({ timeout: '1h' });
    expect(calls).toEqual([[2, 3, 4, 5]]);
    const unharmed = { failures: 0, crashes: 0 };
    expect((await scheduler.find({ status: 'pending' })).jobs).toMatchObject([unharmed, unharmed]);
  });
});

describe('a chunk that is running', () => {
  it('aborts only the signal of a canceled job, and keeps its slot until the handler ends', async () => {
    const [started, goOn] = [deferred<AbortSignal[]>(), deferred()];
    const { scheduler, sees } = await boot(
      { size: 2 },
      {
        work: (items, chunk) => {
          started.resolve([...items.map(({ ctx }) => ctx.signal), chunk.signal]);
          return goOn.promise;
        },
      },
    );
    const [first] = await scheduler.enqueueMany(Save, rows(2));
    const signals = await started.promise;
    await scheduler.cancel(first!.id);
    await scheduler.enqueue(Other, { no: 0 });
    await until(() => signals[0]!.aborted);
    expect(signals.map(({ aborted }) => aborted)).toEqual([true, false, false]);
    await sees('pending', 1);
    goOn.resolve();
    await sees('succeeded', 2);
    expect(await scheduler.get(first!.id)).toMatchObject({ status: 'canceled' });
  });
});

describe('the wait of a chunk', () => {
  it('ends before a job expires', async () => {
    const { scheduler } = await boot({ size: 100, wait: '1h' });
    const [job] = await scheduler.enqueueMany(Save, rows(1), { expiresIn: '3s' });
    await expect(job?.result()).resolves.toBeUndefined();
  });

  it('does not start again when a limit changes', async () => {
    const definition = defineJob<Row>('row.limited', { concurrency: 10 });
    const { app, scheduler, calls } = await boot({ size: 100, wait: '1s' }, { definition });
    await scheduler.enqueueMany(definition, rows(1));
    for (let concurrency = 11; calls.length === 0; concurrency += 1) {
      await sleep(400);
      await app.get(RatchetLimits).set(definition, { concurrency });
    }
    expect(sizesOf(calls)).toEqual([1]);
  });
});

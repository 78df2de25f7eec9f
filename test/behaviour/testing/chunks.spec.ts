import { AsyncLocalStorage } from 'node:async_hooks';
import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import {
  type CallHandler,
  type ExecutionContext,
  Inject,
  Injectable,
  Scope,
  UseInterceptors,
} from '@nestjs/common';
import { REQUEST } from '@nestjs/core';
import {
  type ChunkItem,
  type ChunkOptions,
  currentJob,
  defineJob,
  Job,
  type JobContext,
  Recurring,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { of } from 'rxjs';
import { z } from 'zod';
import { chunkHandler, type ChunkWork, type Row, rows, sizesOf } from '../handlers/chunk-handler.js';
import { captureLogs, deferred } from '../../support/engine-node.js';
import { StoreKit } from '../../support/store-kit.js';
import { ListKit, type Settings } from '../../support/testing/app.js';

const Save = defineJob<Row>('row.save', { maxRetries: 1, timeout: '10s' });
const Other = defineJob<Row>('row.other');
const byTenant = ({ tenant }: Row) => tenant;

const kit = new ListKit();
afterEach(() => kit.clear());

async function boot(chunk: ChunkOptions<Row>, work?: ChunkWork, settings?: Settings) {
  const { provider, calls } = chunkHandler(Save, chunk, work);
  return { ...(await kit.boot([provider], settings)), calls };
}

const outcomesOf = (ran: readonly { outcome: string }[]) => ran.map(({ outcome }) => outcome);

describe.each([new ListKit(), new StoreKit()])('chunks in $name', (eachKit) => {
  beforeAll(() => eachKit.open());
  afterAll(() => eachKit.close());

  it('runNext runs the jobs of one key and leaves the others untouched, and drain runs the rest', async () => {
    const { provider, calls } = chunkHandler(Save, { size: 3, wait: '1h', key: byTenant });
    const { tester, scheduler } = await eachKit.boot([provider]);
    await scheduler.enqueueMany(
      Save,
      rows(8, (no) => (no % 2 ? 'b' : 'a')),
    );
    expect(await tester.runNext(Save)).toMatchObject({ outcome: 'succeeded', payload: { no: 0 } });
    expect(await tester.enqueued()).toHaveLength(5);
    expect((await tester.drain()).map(({ execution }) => execution)).toEqual([1, 1, 1, 1, 1]);
    expect(calls).toEqual([[0, 2, 4], [1, 3, 5], [6], [7]]);
  });
});

describe('a chunk with split', () => {
  it('runs a last attempt alone in runNext, and leaves the other jobs untouched', async () => {
    const { tester, scheduler, calls } = await boot({ size: 3, split: true }, (items) => {
      if (items.some(({ payload }) => payload.no === 1)) throw new Error('bad row');
    });
    await scheduler.enqueueMany(Save, rows(3), { backoff: { type: 'fixed', delay: 0 } });
    await tester.runNext();
    await tester.runNext();
    expect((await tester.drain()).map(({ execution }) => execution)).toEqual([2, 2]);
    expect(sizesOf(calls)).toEqual([3, 1, 1, 1]);
    expect(await scheduler.count({ status: 'failed' })).toBe(1);
  });
});

describe('the wait of a chunk in drain', () => {
  it('passes on virtual time, takes in jobs that become due meanwhile, and does not use up the timeout', async () => {
    const { tester, scheduler, calls } = await boot({ size: 10, wait: '1m' });
    for (const [no, delay] of [0, 59_000, 61_000].entries()) await scheduler.enqueue(Save, { no }, { delay });
    const began = await tester.now();
    expect(outcomesOf(await tester.drain({ within: '1h' }))).toEqual(['succeeded', 'succeeded', 'succeeded']);
    expect(calls).toEqual([[0, 1], [2]]);
    const { jobs } = await scheduler.find({ status: 'succeeded' });
    expect(Math.max(...jobs.map(({ endedAt }) => Number(endedAt))) - began.getTime()).toBe(121_000);
  });

  it('leaves no job claimed when drain reaches its limit', async () => {
    const { tester, scheduler } = await boot({ size: 2, key: byTenant });
    await scheduler.enqueueMany(
      Save,
      rows(4, (no) => 'abba'.charAt(no)),
    );
    await expect(tester.drain({ limit: 1 })).rejects.toMatchObject({ code: 'TESTING_ENDLESS_DRAIN' });
    expect(await tester.enqueued()).toHaveLength(2);
  });
});

describe('the outcomes of the jobs in a chunk', () => {
  it('are decided for each job by fail, snooze and cancel', async () => {
    const error = new Error('bad row');
    const { tester, scheduler } = await boot(
      { size: 6 },
      async ([retried, failed, snoozed, canceled, parent]) => {
        retried?.fail(error);
        retried?.fail(new Error('second'));
        failed?.fail(new UnrecoverableError('never'));
        snoozed?.ctx.snooze('1h');
        canceled?.ctx.cancel('not needed');
        parent?.ctx.progress(50);
        await parent?.ctx.enqueue(Other, { no: 9 });
      },
    );
    const handles = await scheduler.enqueueMany(Save, rows(6));
    expect((await tester.drain())[0]?.error).toBe(error);
    expect(await Promise.all(handles.map(({ id }) => scheduler.get(id)))).toMatchObject([
      { status: 'pending', failures: 1 },
      { status: 'failed', failures: 1 },
      { status: 'pending', failures: 0 },
      { status: 'canceled', failures: 0 },
      { status: 'succeeded', progress: 50 },
      { status: 'succeeded', progress: undefined },
    ]);
    expect(await tester.enqueued(Other)).toMatchObject([{ parentId: handles[4]?.id }]);
  });

  it('are failures after a throw, and a job that was failed or canceled before keeps that outcome', async () => {
    const [own, shared] = [new Error('own'), new Error('shared')];
    const { tester, scheduler } = await boot({ size: 3 }, (items) => {
      items[0]?.fail(own);
      items[2]?.ctx.cancel('not needed');
      throw shared;
    });
    const handles = await scheduler.enqueueMany(Save, rows(3));
    expect((await tester.drain()).map(({ error }) => error)).toEqual([own, shared, undefined]);
    expect(await scheduler.get(handles[2]!.id)).toMatchObject({ status: 'canceled' });
  });

  it('have the results that the handler returns for its items, also after it has sorted them', async () => {
    const { tester, scheduler } = await boot({ size: 3 }, (items) =>
      of(items.reverse().map(({ payload }) => payload.no * 10)),
    );
    await scheduler.enqueueMany(Save, rows(3));
    expect((await tester.drain()).map(({ result }) => result)).toEqual([0, 10, 20]);
  });

  it('have no result to read after an array of another length, and are not changed by a late fail', async () => {
    let kept: ChunkItem<Row>[] = [];
    const { tester, scheduler } = await boot({ size: 2 }, (items) => ((kept = items), ['only one']));
    const logs = captureLogs();
    const jobs = await scheduler.enqueueMany(Save, rows(2));
    expect((await tester.drain()).map(({ outcome }) => outcome)).toEqual(['succeeded', 'succeeded']);
    for (const job of jobs)
      await expect(job.result()).rejects.toThrow(/^RESULT_NOT_KEPT: .*one entry for each item/);
    kept[0]?.fail(new Error('late'));
    expect(logs.filter(({ level }) => level === 'warn').map(({ line }) => line)).toEqual([
      expect.stringContaining('an array that had another length than the chunk'),
      expect.stringContaining('fail() has no effect'),
    ]);
  });

  it('are failures only for the jobs with an invalid payload or key', async () => {
    const Checked = defineJob('row.checked', { schema: z.object({ no: z.number() }), maxRetries: 0 });
    const keys = [
      () => 'a',
      () => ({}),
      () => Promise.reject(new Error('async')),
      () => JSON.parse('{') as never,
    ];
    const { provider, calls } = chunkHandler(Checked, {
      size: 9,
      key: ({ no }) => keys[no % 4]!() as string,
    });
    const { tester, scheduler } = await kit.boot([provider]);
    await scheduler.enqueueMany(defineJob<unknown>(Checked.name), [...rows(5), { payload: { no: 'x' } }]);
    const codes = (await tester.drain()).map(({ error }) => (error as { code: string } | undefined)?.code);
    expect(codes).toEqual([
      ...Array<string>(3).fill('INVALID_CHUNK_KEY'),
      'PAYLOAD_INVALID',
      undefined,
      undefined,
    ]);
    expect(calls).toEqual([[0, 4]]);
  });

  it('are permanent failures if the handler uses a step', async () => {
    const { tester, scheduler } = await boot({ size: 2 }, (items) => items[1]?.ctx.step('one', () => 1));
    await scheduler.enqueueMany(Save, rows(2));
    const error = { code: 'STEPS_UNSUPPORTED', message: expect.stringContaining('the option chunk') };
    expect(await tester.drain()).toMatchObject([
      { outcome: 'failed', error },
      { outcome: 'failed', error },
    ]);
  });

  it("time out one by one, and the chunk's signal is aborted with the last job", async () => {
    const signal = deferred<AbortSignal>();
    const { tester, scheduler } = await boot({ size: 2 }, (_, chunk) => {
      signal.resolve(chunk.signal);
      return new Promise((resolve) => chunk.signal.addEventListener('abort', () => resolve(undefined)));
    });
    await scheduler.enqueue(Save, { no: 0 }, { timeout: '1s', maxRetries: 0 });
    await scheduler.enqueue(Save, { no: 1 });
    const ran = tester.drain();
    const chunkSignal = await signal.promise;
    await tester.advance('1s');
    expect(chunkSignal.aborted).toBe(false);
    await tester.advance('9s');
    expect(outcomesOf(await ran)).toEqual(['failed', 'retried']);
    expect(chunkSignal.aborted).toBe(true);
  });
});

describe('the async context of a chunk', () => {
  it('has only the saved values that all of its jobs share, and a child gets the context of its own parent', async () => {
    const storage = new AsyncLocalStorage<object | undefined>();
    const seen: unknown[] = [];
    const { provider } = chunkHandler(Save, { size: 2 }, async ([, second]) => {
      seen.push(storage.getStore());
      await second?.ctx.enqueue(Other, { no: 0 });
    });
    class Children {
      @Job(Other)
      run() {
        seen.push(storage.getStore());
      }
    }
    const { tester, scheduler } = await kit.boot([provider, Children], {
      context: {
        capture: () => storage.getStore(),
        run: (saved, _, next) => storage.run(saved as object, next),
      },
    });
    for (const [no, tenant] of ['a', 'a', 'a', 'b'].entries())
      await storage.run({ tenant, request: no }, () => scheduler.enqueue(Save, { no }));
    await storage.run({ tenant: 'caller' }, () => tester.drain());
    expect(seen).toEqual([
      { tenant: 'a' },
      undefined,
      { tenant: 'a', request: 1 },
      { tenant: 'b', request: 3 },
    ]);
  });

  it('gives a request-scoped provider and an interceptor one call, whose REQUEST shows no single job', async () => {
    const seen: unknown[] = [];
    const interceptor = {
      intercept(context: ExecutionContext, next: CallHandler) {
        seen.push(context.getArgByIndex<unknown[]>(0).length);
        return next.handle();
      },
    };
    @Injectable({ scope: Scope.REQUEST })
    class Scoped {
      constructor(@Inject(REQUEST) private readonly request: JobContext) {}

      @UseInterceptors(interceptor)
      @Job(Save, { chunk: { size: 2 } })
      async save(items: ChunkItem<Row>[]) {
        seen.push(this.request.payload, currentJob() === this.request);
        await expect(this.request.enqueue(Other, { no: 0 })).rejects.toMatchObject({
          code: 'NEEDS_CHUNK_ITEM',
        });
        return items.map(({ payload }) => payload.no);
      }
    }
    const { tester, scheduler } = await kit.boot([Scoped], { enhancers: { interceptors: true } });
    await scheduler.enqueueMany(
      Save,
      rows(4, (no) => 'aaab'.charAt(no)),
    );
    expect((await tester.drain()).map(({ result }) => result)).toEqual([0, 1, 2, 3]);
    expect(seen).toEqual([2, { tenant: 'a' }, true, 2, undefined, true]);
  });
});

describe('a handler with chunk', () => {
  it('gets the job of its @Recurring together with enqueued jobs', async () => {
    const calls: number[][] = [];
    class Scheduled {
      @Recurring('0 0 1 1 *', { id: 'yearly', payload: { no: 7 } })
      @Job(Save, { chunk: { size: 5 } })
      save(items: ChunkItem<Row>[]) {
        calls.push(items.map(({ payload }) => payload.no));
      }
    }
    const { tester, scheduler } = await kit.boot([Scheduled]);
    await scheduler.enqueue(Save, { no: 1 });
    await tester.fire('yearly');
    await tester.drain();
    expect(sizesOf(calls)).toEqual([2]);
  });

  it.each([
    [{ chunk: 100 }, 'chunk must be an object such as { size: 100'],
    [{ chunk: {} }, 'chunk.size must be an integer from 1 to 10000'],
    [{ chunk: { size: 0 } }, 'chunk.size must be an integer from 1 to 10000'],
    [{ chunk: { size: 2, wait: 'soon' } }, 'chunk.wait must be'],
    [{ chunk: { size: 2, key: 'tenant' } }, 'chunk.key must be a function of the payload'],
    [{ chunk: { size: 2, split: 'half' } }, 'chunk.split must be'],
    [{ chunk: { size: 2, wiat: 1 } }, 'Did you mean'],
    [{ chunk: { size: 2 }, transactional: true }, 'chunk cannot be combined with transactional'],
  ])('is rejected with the options %j', (options, message) => {
    expect(() => Job(Save, options as never)).toThrow(message);
    expect(() => Job('row.inline', options as never)).toThrow(message);
  });
});

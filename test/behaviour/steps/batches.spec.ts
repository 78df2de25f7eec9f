import { once } from 'node:events';
import { describe, expect, it, jest } from '@jest/globals';
import { type BatchItems, defineJob, type JobContext, UnrecoverableError } from 'nestjs-ratchet';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { itWithTransactions } from '../../support/test-store.js';
import { until } from '../../support/until.js';
import { Answered, bootFlow, failureOf, hasLeft } from './support.js';

const apps = new HandlerApps();
const Square = defineJob<number, number>('square');

async function* numbers(count: number): AsyncGenerator<number> {
  for (let number = 0; number < count; number += 1) yield number;
}

async function resultsOf(batch: BatchItems<number>): Promise<unknown[]> {
  const results = [];
  for await (const { result, status } of batch) results.push(result ?? status);
  return results;
}

/** Negative numbers fail while `broken`; 100 and more wait for a signal, and have something to undo. */
function squares(undone: number[] = []) {
  const state = { broken: true };
  const square = async (number: number, ctx: JobContext): Promise<number> => {
    if (number < 0 && state.broken) throw new UnrecoverableError('negative');
    if (number >= 10_000) {
      await ctx.step('hold', () => number, { compensate: (held) => undone.push(held) });
      await ctx.waitForSignal('answer', Answered);
    }
    return number * number;
  };
  return { state, more: { square: [Square, square] } as const };
}

describe('ctx.all', () => {
  it('runs children on all nodes, wakes the parent once, and gives results in order', async () => {
    const { more } = squares();
    await apps.boot(more);
    const { start, scheduler } = await bootFlow(apps, async (ctx) => {
      const batch = await ctx.all('squares', Square, numbers(2_500));
      return { total: batch.total, succeeded: batch.succeeded, results: await resultsOf(batch) };
    });
    const job = await start();
    expect(await job.result()).toEqual({
      total: 2_500,
      succeeded: 2_500,
      results: Array.from({ length: 2_500 }, (_, number) => number * number),
    });
    expect((await scheduler.executions(job.id)).length).toBeLessThanOrEqual(2);
    expect(await scheduler.count({ parentId: job.id })).toBe(2_500);
  });

  it('rejects a call of ctx.step inside its payload generator', async () => {
    const flow = (ctx: JobContext) =>
      ctx.all(
        'squares',
        Square,
        (async function* () {
          yield* await ctx.step('page', () => [1, 2]);
        })(),
      );
    const { start, scheduler } = await bootFlow(apps, flow);
    expect(await failureOf(scheduler, await start())).toContain('cannot be used inside the step "squares"');
  });

  it('accepts an empty list of payloads', async () => {
    const { start } = await bootFlow(apps, async (ctx) => (await ctx.all('none', Square, [])).total);
    expect(await (await start()).result()).toBe(0);
  });

  it('enqueues only the remaining children when an execution failed partway through the payloads', async () => {
    const { more } = squares();
    const { start, scheduler } = await bootFlow(
      apps,
      async (ctx) => {
        async function* brokenOnce(): AsyncGenerator<number> {
          for await (const number of numbers(1_500))
            yield number === 1_200 && ctx.execution === 1 ? Promise.reject(new Error('cursor lost')) : number;
        }
        return (await ctx.all('squares', Square, brokenOnce())).succeeded;
      },
      { more },
    );
    expect(await (await start()).result()).toBe(1_500);
    expect(await scheduler.count({ name: 'square' })).toBe(1_500);
  });

  function* cutOff(): Generator<number> {
    yield* Array<number>(1_200).fill(1);
    throw new Error('cursor lost');
  }
  const shared = cutOff();

  it('fails the job when a retry passes the generator of an earlier execution', async () => {
    const { start, scheduler } = await bootFlow(apps, (ctx) => ctx.all('squares', Square, shared), squares());
    expect(await failureOf(scheduler, await start())).toMatch(/an iterator that was already read/);
  });

  it('does not let the handler catch an enqueue error, because a replay would not throw that error', async () => {
    const { start, scheduler, done } = await bootFlow(
      apps,
      async (ctx, did) => {
        await ctx.step('charge', () => did('charge'), { compensate: () => did('refund') });
        await ctx
          .all('squares', Square, [Number.NaN])
          .catch(() => ctx.step('fallback', () => did('fallback')));
      },
      { ...squares(), policy: { maxRetries: 0 } },
    );
    expect(await failureOf(scheduler, await start())).toContain('NaN');
    expect(done).toEqual(['charge', 'refund']);
  });

  it.each([
    ['cannot be opened', 'steps', 'openBatch', 'unavailable'],
    ['loses the reply to its jobs', 'jobs', 'insert', 'unknown'],
  ] as const)('snoozes the job without using a retry when the batch %s', async (_, part, method, kind) => {
    const outage = new StoreError(kind, 'STORE_FAULT: cut off', undefined);
    let spy: { mockRestore(): void } | undefined;
    const { app, start, scheduler } = await bootFlow(
      apps,
      async (ctx) => {
        spy?.mockRestore();
        spy ??= jest
          .spyOn(connectionOf(app)[part] as unknown as Record<string, () => Promise<unknown>>, method)
          .mockRejectedValue(outage);
        return (await ctx.all('squares', Square, [2])).succeeded;
      },
      { ...squares(), policy: { maxRetries: 0 } },
    );
    const job = await start();
    await until(async () => (await scheduler.executions(job.id))[0]?.outcome === 'snoozed');
    await scheduler.reschedule(job.id, { delay: 0 });
    expect(await job.result()).toBe(1);
  });

  it('rejects children that would wait behind their parent in an ordered queue', async () => {
    const Split = defineJob<number>('split', { concurrency: { limit: 1, key: (number) => number % 2 } });
    const { scheduler } = await apps.boot({
      split: [Split, (number: number, ctx) => (number > 0 ? ctx.all('rest', Split, [1 - number, 0]) : 0)],
    });
    await expect((await scheduler.enqueue(Split, 1)).result()).resolves.toMatchObject({ succeeded: 2 });
    expect(await failureOf(scheduler, await scheduler.enqueue(Split, 2))).toContain('wait for each other');
  });

  it('fails the parent when a child fails, and succeeds after both are redriven', async () => {
    const { more, state } = squares();
    const { start, scheduler } = await bootFlow(
      apps,
      async (ctx) => resultsOf(await ctx.all('squares', Square, [1, -2, 3])),
      { more },
    );
    const job = await start();
    expect(await failureOf(scheduler, job)).toMatch(
      /BATCH_FAILED: step "squares": In batch \S+, 1 of 3 jobs failed/,
    );
    state.broken = false;
    await scheduler.redrive({ parentId: job.id });
    await scheduler.redrive(job.id);
    expect(await scheduler.handle(job.id).result()).toEqual([1, 4, 9]);
  });

  it('cancels and undoes the live children before a canceled parent is undone', async () => {
    const undone: number[] = [];
    const { more } = squares(undone);
    const { start, scheduler } = await bootFlow(
      apps,
      async (ctx) => {
        await ctx.step('own', () => 0, { compensate: (own) => undone.push(own) });
        await ctx.all('squares', Square, [10_000, 2]);
      },
      { more },
    );
    const job = await start();
    await hasLeft(scheduler, job);
    await until(async () => (await scheduler.count({ status: 'waiting' })) === 2);
    await scheduler.cancel(job.id);
    await expect(job.result()).rejects.toThrow('JOB_CANCELED');
    expect(undone).toEqual([10_000, 0]);
  });

  it('cancels the children of a canceled parent although they occupy every slot', async () => {
    let started = 0;
    const square = (_: number, { signal }: JobContext) => ((started += 1), once(signal, 'abort'));
    const { start, scheduler } = await bootFlow(apps, (ctx) => ctx.all('squares', Square, numbers(20)), {
      more: { square: [Square, square] },
      options: { concurrency: 2 },
    });
    const job = await start();
    await until(() => started === 2);
    await scheduler.cancel(job.id);
    await expect(job.result()).rejects.toThrow('JOB_CANCELED');
    expect(await scheduler.count({ name: 'square', status: 'canceled' })).toBe(20);
    expect(started).toBe(2);
  });
});

describe('enqueueBatch', () => {
  async function boot() {
    const { more, state } = squares();
    await apps.boot(more);
    return { state, ...(await apps.boot({}, { worker: false })) };
  }

  it("reports progress, counts and pages, and continues after a failure with onFailure: 'continue'", async () => {
    const { scheduler } = await boot();
    const batch = await scheduler.enqueueBatch(Square, [2, -1, 10_000], { onFailure: 'continue' });
    await until(async () => (await batch.progress()).live === 1);
    expect(await batch.progress()).toMatchObject({
      status: 'running',
      total: 3,
      succeeded: 1,
      failed: 1,
      canceled: 0,
    });
    await scheduler.signal(Answered, { by: 'me' });
    expect(await scheduler.batch(batch.id).result()).toMatchObject({ total: 3, succeeded: 2, failed: 1 });
    expect(await batch.page({ from: 1, limit: 1 })).toMatchObject({
      items: [{ index: 1, status: 'failed', error: expect.stringContaining('negative') }],
      next: 2,
    });
  });

  it.each([
    [{ onFailure: 'failFast' }, [-1]],
    [{ maxFailures: 1 }, [-1, -2]],
  ] as const)('cancels the remaining jobs after too many failures with %j', async (options, bad) => {
    const { scheduler } = await boot();
    const batch = await scheduler.enqueueBatch(Square, [10_000, 10_001, ...bad], options);
    await expect(batch.result()).rejects.toMatchObject({
      code: 'BATCH_FAILED',
      counts: { failed: bad.length, canceled: 2 },
    });
  });

  it('runs the redriven jobs of a batch that has failed fast', async () => {
    const { scheduler, state } = await boot();
    const batch = await scheduler.enqueueBatch(Square, [10_000, -3], { onFailure: 'failFast' });
    await expect(batch.result()).rejects.toThrow('BATCH_FAILED');
    state.broken = false;
    await scheduler.redrive({ batchId: batch.id });
    await expect(batch.result()).rejects.toMatchObject({ counts: { failed: 0, canceled: 1 } });
    expect(await resultsOf(batch)).toEqual(['canceled', 9]);
  });

  it('never lets a batch succeed whose payload generator threw, even after a redrive', async () => {
    const { scheduler, state } = await boot();
    async function* cutShort(): AsyncGenerator<number> {
      yield* [-1, ...Array<number>(999).fill(2)];
      await until(async () => (await scheduler.count({ status: ['pending', 'running'] })) === 0);
      throw new Error('the cursor broke');
    }
    await expect(scheduler.enqueueBatch(Square, cutShort())).rejects.toThrow('the cursor broke');
    const [failed] = (await scheduler.find({ status: 'failed' })).jobs;
    const batch = scheduler.batch(failed!.parentId!);
    await expect(batch.result()).rejects.toThrow('BATCH_FAILED');
    state.broken = false;
    await scheduler.redrive({ batchId: batch.id });
    await scheduler.handle(failed!.id).result();
    await expect(batch.result()).rejects.toThrow('BATCH_FAILED');
  });

  it('lets a failed batch succeed after its failed jobs are redriven', async () => {
    const { scheduler, state } = await boot();
    const batch = await scheduler.enqueueBatch(Square, [-3, 4]);
    await expect(batch.result()).rejects.toThrow('BATCH_FAILED');
    state.broken = false;
    await scheduler.redrive({ batchId: batch.id });
    expect(await resultsOf(await batch.result())).toEqual([9, 16]);
  });

  itWithTransactions("saves the batch only when the caller's transaction commits", async () => {
    const data = await apps.testStore.appData();
    const { scheduler } = await boot();
    const first = await data.begin();
    const undone = await scheduler.enqueueBatch(Square, numbers(1_100), { transaction: first.handle });
    await first.rollback();
    await expect(undone.progress()).rejects.toThrow('BATCH_NOT_FOUND');
    const second = await data.begin();
    const kept = await scheduler.enqueueBatch(Square, numbers(3), { transaction: second.handle });
    await second.commit();
    expect(await resultsOf(await kept.result())).toEqual([0, 1, 4]);
    expect(await scheduler.count()).toBe(3);
  });

  it('names the index of an invalid payload, and cancels the jobs that were already enqueued', async () => {
    const { scheduler } = await boot();
    const payloads = [...Array<number>(1_000).fill(1), Number.NaN];
    await expect(scheduler.enqueueBatch(Square, payloads, { lane: 'unserved' })).rejects.toThrow(
      'payloads[1000]',
    );
    await until(async () => (await scheduler.count({ status: 'canceled' })) === 1_000);
  });
});

describe('an unknown option of enqueueBatch', () => {
  it.each(['retry', 'delay'])('is rejected with a list of only the options that work: %s', async (option) => {
    const { scheduler } = await apps.boot({}, { worker: false });
    await expect(scheduler.enqueueBatch(Square, [1], { [option]: 3 })).rejects.toMatchObject({
      code: 'INVALID_STEP',
      message: expect.not.stringMatching(/onFailure.*\b(retry|delay)\b/),
    });
  });
});

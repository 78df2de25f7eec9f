import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import {
  defineJob,
  defineSignal,
  Job,
  type JobContext,
  StepFailedError,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { type DrainJobsOptions } from 'nestjs-ratchet/testing';
import pg from 'pg';
import { DatabaseKit, type Kit, ListKit, MemoryKit } from '../../support/testing/app.js';

const backoff = { type: 'fixed', delay: '1m', jitter: 0 } as const;
const Flow = defineJob('flow', { backoff, maxRetries: 1 });
const Limited = defineJob('limited', { concurrency: 1 });
const Double = defineJob<number, number>('double', { maxRetries: 0 });
const Delivered = defineSignal<string>('delivered');

type Body = (ctx: JobContext, did: (what: string) => string) => Promise<unknown>;

/** An app whose jobs run `body`; one of them is enqueued. */
async function boot(kit: Kit, body: Body, definition: typeof Flow = Flow) {
  const done: string[] = [];
  const broken = new Set<number>();
  const did = (what: string): string => (done.push(what), what);

  @Injectable()
  class Handlers {
    @Job(Flow)
    flow(_: unknown, ctx: JobContext) {
      return body(ctx, did);
    }

    @Job(Limited)
    limited(_: unknown, ctx: JobContext) {
      return body(ctx, did);
    }

    @Job(Double)
    double(number: number) {
      if (broken.has(number)) throw new Error(`${number} is broken`);
      return number * 2;
    }
  }

  const { app, tester, scheduler } = await kit.boot([Handlers]);
  const { id } = await scheduler.enqueue(definition);
  const drain = async (within?: DrainJobsOptions['within']): Promise<string> =>
    (await tester.drain({ within })).map(({ outcome }) => outcome).join(' ');
  return { app, tester, scheduler, id, done, broken, drain, job: () => scheduler.get(id) };
}

const order: Body = async (ctx, did) => {
  await ctx.step('charge', () => did('charge'), { compensate: (charge) => did(`refund ${charge}`) });
  const end = await ctx.waitForAny('delivery', { delivered: Delivered.for('7'), late: ctx.timer('3d') });
  if (end.key !== 'delivered') throw new UnrecoverableError('late');
  await ctx.commit('delivered');
  await ctx.sleep('before the review', '7d');
  return ctx.step('review', () => did(`review ${end.value}`));
};

const sum: Body = async (ctx) => {
  let total = 0;
  for await (const { result = 0 } of await ctx.all('doubles', Double, [1, 2, 3])) total += result;
  return total;
};

describe.each([new ListKit(), new MemoryKit(), new DatabaseKit()])('steps in $name', (kit) => {
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  it('reviews an order a week after its delivery', async () => {
    const { tester, scheduler, id, done, drain, job } = await boot(kit, order);
    expect(await drain('2d')).toBe('waited');
    expect(await job()).toMatchObject({ status: 'waiting', version: 1, waitingFor: { reason: 'step' } });

    await scheduler.signal(Delivered, 'elsewhere', { key: '8' });
    expect(await drain()).toBe('');
    await scheduler.signal(Delivered, 'at the door', { key: '7' });
    expect(await drain('6d')).toBe('waited');
    await tester.advance('7d');

    expect(await tester.runNext()).toMatchObject({ outcome: 'succeeded', result: 'review at the door' });
    expect(done).toEqual(['charge', 'review at the door']);
    expect((await scheduler.steps(id)).map(({ name, state }) => `${name}: ${state}`)).toEqual(
      ['charge', 'delivery', 'delivered', 'before the review', 'review'].map((name) => `${name}: succeeded`),
    );
    expect((await scheduler.executions(id)).map(({ outcome }) => outcome)).toEqual([
      'waited',
      'waited',
      'succeeded',
    ]);
  });

  it('refunds an order after three days, and charges anew after a redrive', async () => {
    const { tester, scheduler, id, done, drain, job } = await boot(kit, order);

    const runs = await tester.drain({ within: '4d' });

    expect(runs.map(({ outcome }) => outcome)).toEqual(['waited', 'undoing', 'failed']);
    expect(runs[1]?.error).toBeInstanceOf(UnrecoverableError);
    expect(runs[2]?.error).toBe(runs[1]?.error);
    expect(await job()).toMatchObject({ status: 'failed', error: expect.stringContaining('late') });

    await scheduler.redrive(id);
    await scheduler.signal(Delivered, 'at last', { key: '7' });
    expect(await drain('8d')).toBe('waited succeeded');
    expect(done).toEqual(['charge', 'refund charge', 'charge', 'review at last']);
  });

  it('lets the timer win over a signal that came after it', async () => {
    const { tester, scheduler, drain } = await boot(kit, order);
    await drain();
    await tester.advance('4d');
    await scheduler.signal(Delivered, 'too late', { key: '7' });
    expect(await drain()).toBe('undoing failed');
  });

  it('delivers early signals once each and in order, and then times out', async () => {
    const { tester, scheduler } = await boot(kit, async (ctx) => {
      const got: unknown[] = [];
      for (const name of ['a', 'b', 'c'])
        got.push(await ctx.waitForSignal(name, Delivered.for('7'), { timeout: '1h' }));
      return got;
    });
    for (const id of ['first', 'first', 'second']) await scheduler.signal(Delivered, id, { key: '7', id });

    expect(await tester.drain({ within: '2h' })).toMatchObject([
      { outcome: 'waited', againInMs: undefined },
      { result: ['first', 'second', null] },
    ]);
  });

  it('never ends a wait without a timer, and names the awaited signal', async () => {
    const { tester, drain } = await boot(kit, (ctx) => ctx.waitForSignal('delivery', Delivered.for('9')));
    const before = (await tester.now()).getTime();

    expect(await drain('36000d')).toBe('waited');

    expect(Math.round(((await tester.now()).getTime() - before) / 86_400_000)).toBe(36_000);
    await expect(tester.runNext()).rejects.toThrow('waits at "delivery" for signal "delivered", key "9"');
  });

  it('retries a step on the test clock, and reports its last failure', async () => {
    const { tester, done, drain } = await boot(kit, (ctx, did) =>
      ctx.step('call', () => Promise.reject(new Error(did('call'))), { maxRetries: 2 }),
    );
    expect(await drain()).toBe('waited');
    await expect(tester.runNext()).rejects.toThrow('waits at "call" for its next attempt in');

    const runs = await tester.drain({ within: '3m' });

    expect(runs.map(({ outcome }) => outcome)).toEqual(['waited', 'failed']);
    expect(runs[1]?.error).toBeInstanceOf(StepFailedError);
    expect(done).toHaveLength(3);
  });

  it('retries a step earlier after a reschedule', async () => {
    const { scheduler, id, done, drain } = await boot(kit, (ctx, did) =>
      ctx.step('call', () => Promise.reject(new Error(did('call'))), { maxRetries: 1 }),
    );
    expect(await drain()).toBe('waited');
    await scheduler.reschedule(id, { delay: 0 });
    expect(await drain()).toBe('failed');
    expect(done).toHaveLength(2);
  });

  it('resets the failure count of a job after each completed step', async () => {
    const failed = new Set<string>();
    const { done, drain } = await boot(kit, async (ctx, did) => {
      for (const name of ['a', 'b', 'c']) {
        await ctx.step(name, () => did(name));
        if (!failed.has(name)) throw new Error([...failed.add(name)].join());
      }
    });
    expect(await drain('1h')).toBe('retried retried retried succeeded');
    expect(done).toEqual(['a', 'b', 'c']);
  });

  it('keeps the position of a job in its key queue while the job sleeps', async () => {
    const { scheduler, drain } = await boot(kit, (ctx) => ctx.sleep('nap', '1d'), Limited);
    expect(await drain()).toBe('waited');
    await scheduler.enqueue(Limited);
    expect(await drain('2d')).toBe('succeeded waited succeeded');
  });

  it('wakes the parent of a batch once', async () => {
    const { drain, job } = await boot(kit, sum);
    expect(await drain()).toBe('waited succeeded succeeded succeeded succeeded');
    expect(await job()).toMatchObject({ result: 12 });
  });

  it('completes a batch after its failed job is redriven', async () => {
    const { scheduler, id, broken, drain, job } = await boot(kit, sum);
    broken.add(2);
    expect(await drain()).toMatch(/^waited succeeded failed succeeded (undoing )?failed$/);

    broken.clear();
    await scheduler.redrive({ parentId: id });
    await scheduler.redrive(id);
    await drain();

    expect(await job()).toMatchObject({ status: 'succeeded', result: 12 });
  });

  it('reports the progress of a batch without a parent, and cancels the remaining jobs with failFast', async () => {
    const { tester, scheduler, broken, drain } = await boot(kit, () => Promise.resolve());
    await drain();
    broken.add(2);
    const batch = await scheduler.enqueueBatch(Double, [1, 2, 3, 4], { onFailure: 'failFast' });
    await tester.runNext();
    expect(await batch.progress()).toMatchObject({ status: 'running', total: 4, live: 3, succeeded: 1 });

    expect(await drain()).toBe('failed');

    expect(await batch.progress()).toMatchObject({ status: 'failed', succeeded: 1, failed: 1, canceled: 2 });
    expect(await scheduler.count({ batchId: batch.id })).toBe(4);
    await expect(batch.result()).rejects.toMatchObject({ code: 'BATCH_FAILED' });
  });

  it('undoes a canceled job before it ends, its children first', async () => {
    const { tester, scheduler, id, done, drain, job } = await boot(kit, async (ctx, did) => {
      for (const name of ['a', 'b'])
        await ctx.step(name, () => did(name), { compensate: () => did(`undo ${name}`) });
      return sum(ctx, did);
    });
    await tester.runNext();

    expect(await scheduler.cancel(id)).toBe(true);
    expect(await scheduler.cancel(id)).toBe(false);
    expect(await job()).toMatchObject({ status: 'pending', undoing: true });
    await tester.runNext(Flow);
    await drain();

    expect(done).toEqual(['a', 'b', 'undo b', 'undo a']);
    expect(await job()).toMatchObject({ status: 'canceled' });
    expect((await scheduler.executions(id)).at(-1)).toMatchObject({ outcome: 'undone' });
    expect(await scheduler.count({ parentId: id, status: 'canceled' })).toBe(3);
  });

  it('abandons a job without its undo', async () => {
    const { scheduler, id, done, drain, job } = await boot(kit, order);
    await drain();
    expect(await scheduler.abandon(id)).toBe(true);
    expect(await job()).toMatchObject({ status: 'canceled' });
    expect([await drain(), done]).toEqual(['', ['charge']]);
  });

  it('continues a failed undo after a redrive', async () => {
    let isDown = true;
    const { scheduler, id, done, drain, job } = await boot(kit, async (ctx, did) => {
      const compensate = () => (isDown ? Promise.reject(new Error('down')) : did('refund'));
      await ctx.step('charge', () => did('charge'), { compensate });
      await ctx.sleep('nap', '1d');
    });
    await drain();
    await scheduler.cancel(id);
    expect(await drain('1h')).toBe('waited failed');
    expect((await job())?.error).toMatch(/undo failed/i);

    isDown = false;
    await scheduler.redrive(id);

    expect(await drain()).toBe('undone');
    expect(done).toEqual(['charge', 'refund']);
  });

  it('clears steps, signals and batches', async () => {
    const { tester, scheduler, id, drain } = await boot(kit, (ctx) =>
      ctx.waitForSignal('delivery', Delivered.for('cleared'), { since: '1h' }),
    );
    await scheduler.signal(Delivered, 'old', { key: 'cleared' });
    const batch = await scheduler.enqueueBatch(Double, [1]);
    await drain();

    await tester.clear();

    expect(await scheduler.steps(id)).toEqual([]);
    await expect(batch.progress()).rejects.toMatchObject({ code: 'BATCH_NOT_FOUND' });
    await scheduler.enqueue(Flow);
    expect(await drain()).toBe('waited');
  });
});

describe('steps on a database', () => {
  const kit = new DatabaseKit();
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());
  const wait: Body = (ctx) => ctx.waitForSignal('delivery', Delivered.for('7'));

  it('sees a signal of a transaction after its commit, and none after a rollback', async () => {
    const { tester, scheduler, drain } = await boot(kit, wait);
    await drain();
    const transaction = new pg.Client(kit.database.url);
    await transaction.connect();
    try {
      for (const end of ['rollback', 'commit']) {
        await transaction.query('begin');
        await scheduler.signal(Delivered, end, { key: '7', transaction });
        expect(await drain()).toBe('');
        await transaction.query(end);
      }
    } finally {
      await transaction.end();
    }
    expect(await tester.runNext()).toMatchObject({ result: 'commit' });
  });

  it('leaves no signal in the future of the next test', async () => {
    const first = await boot(kit, wait);
    await first.tester.advance('3d');
    await first.scheduler.signal(Delivered, 'of the first', { key: '7' });
    await kit.clear();

    expect(await (await boot(kit, wait)).drain()).toBe('waited');
  });
});

describe('steps without a database', () => {
  const kit = new ListKit();
  afterEach(() => kit.clear());

  it('rejects a transactional step, and leaves the job pending', async () => {
    const { tester, done, job } = await boot(kit, (ctx, did) =>
      ctx.step('reserve', () => did('reserve'), { transactional: true }),
    );
    await expect(tester.runNext()).rejects.toThrow(
      /TESTING_NEEDS_DATABASE: .*step "reserve" is transactional/,
    );
    expect(done).toEqual([]);
    expect(await job()).toMatchObject({ status: 'pending', failures: 0 });
  });
});

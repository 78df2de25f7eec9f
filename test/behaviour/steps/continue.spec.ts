import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it, jest } from '@jest/globals';
import { defineJob, type JobContext, RatchetEvents } from 'nestjs-ratchet';
import { createJobContext } from 'nestjs-ratchet/testing';
import { z } from 'zod';
import { testKey } from '../../support/encryption-key.js';
import { deferred } from '../../support/engine-node.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { until } from '../../support/until.js';
import { bootAccounts, Event, KEY, upTo } from './accounts.js';
import { failureOf } from './support.js';

describe('ctx.continue', () => {
  const apps = new HandlerApps();
  const Count = defineJob<number, string>('count', { maxRetries: 0 });
  const count = (left: number, ctx: JobContext) => (left === 0 ? 'done' : ctx.continue(left - 1));

  describe.each([
    ['by default', {}],
    ['with encryption', { options: { encryption: { keys: { first: testKey('first') } } } }],
    ["with history: 'drop' and an ordered limit", { policy: { history: 'drop', concurrency: 1 } }],
  ] as const)('%s', (_, loop) => {
    it('hands the unread signals of signalOrStart to its successors', async () => {
      const { send, handled, hasHandled } = await bootAccounts(apps, {
        ...loop,
        continueAfter: 2,
        idle: '1h',
      });
      const sent = [];
      for (const event of upTo(15)) sent.push(await send(event));
      await hasHandled(15);
      expect([handled, sent.filter(({ created }) => created).length]).toEqual([upTo(15), 1]);
    });

    it('hands over the unread signals of scheduler.signal, and repeats none', async () => {
      const opened = deferred();
      const onEvent = () => opened.promise;
      const { scheduler, Account, handled, hasHandled } = await bootAccounts(apps, {
        ...loop,
        onEvent,
        continueAfter: 2,
        idle: '1h',
      });
      await scheduler.signal(Event, 0);
      await scheduler.enqueue(Account, { round: 0 }, { delay: 20 });
      await until(async () => (await scheduler.count({ status: 'waiting' })) === 1);
      for (const event of upTo(5)) await scheduler.signal(Event, event, { id: event });
      opened.resolve();
      await hasHandled(5);
      for (const event of [1, 6, 4, 7]) await scheduler.signal(Event, event, { id: event });
      await hasHandled(7);
      expect(handled).toEqual(upTo(7));
    });
  });

  it('gives a handle the result of the last successor, and shows the chain', async () => {
    const { app, scheduler } = await apps.boot({ count: [Count, count] });
    const enqueued: unknown[] = [];
    app.get(RatchetEvents).on('job.enqueued', ({ jobId }) => void enqueued.push(jobId));
    const first = await scheduler.enqueue(Count, 2);
    expect(await first.result({ timeout: '10s' })).toBe('done');
    const [last, middle] = (await scheduler.find()).jobs;
    expect(await scheduler.get(first.id)).toMatchObject({
      status: 'succeeded',
      continuedAs: middle!.id,
      result: undefined,
    });
    expect(last).toMatchObject({ payload: 0, parentId: middle!.id, result: 'done', metadata: undefined });
    expect(await scheduler.explain(middle!.id)).toMatchObject({ continuedAs: last!.id });
    for await (const { data } of scheduler.watch(first.id))
      expect(data).toMatchObject({ continuedAs: middle!.id });
    expect(enqueued).toEqual([first.id, middle!.id, last!.id]);
  });

  it('keeps the unread signals for the redrive of a successor that fails at once', async () => {
    const seen: unknown[] = [];
    let isBroken = true;
    const handler = async (round: number, ctx: JobContext) => {
      if (round === 1 && isBroken) throw new Error('broken');
      const event = await ctx.waitForSignal('wait', Event);
      await ctx.step('handle', () => seen.push([round, event]));
      return round === 0 ? ctx.continue(1) : 'done';
    };
    const sender = await apps.boot({}, { worker: false });
    const first = await sender.scheduler.enqueue(Count, 0, { businessKey: KEY });
    for (const event of [1, 2])
      await sender.scheduler.signalOrStart(Event, event, { job: Count, payload: 0, businessKey: KEY });
    const { app, scheduler } = await apps.boot({ count: [Count, handler] });
    await expect(first.result()).rejects.toThrow('broken');
    await until(async () => !(await connectionOf(app).steps.isInUse()));
    isBroken = false;
    await scheduler.redrive({ status: 'failed' });
    expect([await first.result(), seen]).toEqual([
      'done',
      [
        [0, 1],
        [1, 2],
      ],
    ]);
  });

  it('is canceled by its business key, and by the id of its first job, in a loop without an end', async () => {
    let looping = deferred();
    const loop = (round: number, ctx: JobContext) => {
      if (round === 3) looping.resolve();
      return ctx.continue(round + 1);
    };
    const { scheduler } = await apps.boot({ count: [Count, loop] });
    const start = async () => {
      looping = deferred();
      const job = await scheduler.enqueue(Count, 0, { businessKey: KEY });
      return await looping.promise.then(() => job);
    };
    const live = () => scheduler.count({ status: ['pending', 'running'] });
    for (const _ of upTo(4)) {
      await start();
      expect([await scheduler.cancel({ businessKey: KEY }), await live()]).toMatchObject([{ changed: 1 }, 0]);
      expect([await scheduler.cancel((await start()).id), await live()]).toEqual([true, 0]);
    }
  });

  it('pauses the successor of a job that was paused while it ran', async () => {
    const [started, paused] = [deferred(), deferred()];
    const handler = async (left: number, ctx: JobContext) => (
      started.resolve(),
      await paused.promise,
      await count(left, ctx)
    );
    const { scheduler } = await apps.boot({ count: [Count, handler] });
    const first = await scheduler.enqueue(Count, 1);
    await started.promise;
    await scheduler.pause(first.id);
    paused.resolve();
    await until(async () => (await scheduler.count({ status: 'paused' })) === 1);
    await scheduler.resume({ status: 'paused' });
    expect(await first.result()).toBe('done');
  });

  it('never frees the business key between two jobs', async () => {
    const stop = deferred();
    let isStopped = false;
    const Loop = defineJob<number>('loop');
    let rounds = 0;
    const loop = (round: number, ctx: JobContext) => (
      (rounds = round),
      isStopped ? stop.resolve() : ctx.continue(round + 1)
    );
    const { scheduler } = await apps.boot({ loop: [Loop, loop] });
    await scheduler.enqueue(Loop, 0, { businessKey: KEY });
    const created = new Set<boolean>();
    await until(async () => {
      created.add((await scheduler.enqueue(Loop, 0, { businessKey: KEY, onConflict: 'return' })).created);
      return rounds > 60;
    });
    isStopped = true;
    await stop.promise;
    expect([...created]).toEqual([false]);
  });

  it("keeps the job's options, tenant and context, with a large payload", async () => {
    const storage = new AsyncLocalStorage<unknown>();
    const run = (saved: unknown, _job: unknown, work: () => Promise<unknown>) => storage.run(saved, work);
    const Text = defineJob<string>('text');
    const text = (given: string, ctx: JobContext) => {
      if (given === '') return storage.run({ tenantId: 'south' }, () => ctx.continue('x'.repeat(200_000)));
      const { businessKey, tenant, priority, tags, metadata, maxRetries } = ctx;
      return {
        length: given.length,
        businessKey,
        tenant,
        priority,
        tags,
        metadata,
        maxRetries,
        context: storage.getStore(),
      };
    };
    const { scheduler } = await apps.boot(
      { text: [Text, text] },
      { context: { capture: () => storage.getStore(), run, tenant: 'tenantId' } },
    );
    const options = {
      businessKey: KEY,
      priority: 'high',
      tags: ['a'],
      metadata: { z: 1, a: 2 },
      maxRetries: 9,
    } as const;
    const context = { tenantId: 'north', user: 7 };
    const result = await storage.run(context, async () =>
      (await scheduler.enqueue(Text, '', options)).result(),
    );
    expect(result).toEqual({ ...options, length: 200_000, tenant: 'north', context });
  });

  it('ends the handler at the call, runs deferred functions, and undoes nothing', async () => {
    const [after, cleanup, compensate] = [jest.fn(), jest.fn(), jest.fn()];
    const handler = async (left: number, ctx: JobContext) => {
      if (left === 0) throw new Error('the successor fails');
      ctx.defer(cleanup);
      await ctx.step('book', () => 'booked', { compensate });
      await ctx.continue(0);
      after();
    };
    const { scheduler } = await apps.boot({ count: [Count, handler] });
    await expect((await scheduler.enqueue(Count, 1)).result()).rejects.toThrow('the successor fails');
    expect([after, cleanup, compensate].map(({ mock }) => mock.calls.length)).toEqual([0, 1, 0]);
  });

  it('creates one successor if the handler forgets to return the call', async () => {
    const handler = (left: number, ctx: JobContext) => {
      if (left > 0) for (const _ of [1, 2]) void ctx.continue(left - 1);
      return `returned ${left}`;
    };
    const { scheduler } = await apps.boot({ count: [Count, handler] });
    expect(await (await scheduler.enqueue(Count, 2)).result()).toBe('returned 0');
    expect(await scheduler.count()).toBe(3);
  });

  it('creates no successor for a job that was canceled', async () => {
    const [started, canceled, continued] = [deferred(), deferred(), deferred()];
    const handler = async (_: number, ctx: JobContext) => {
      ctx.defer(() => continued.resolve());
      started.resolve();
      await canceled.promise;
      return await ctx.continue(0);
    };
    const { app, scheduler } = await apps.boot({ count: [Count, handler] });
    const { id } = await scheduler.enqueue(Count, 1);
    await started.promise;
    await scheduler.cancel(id);
    canceled.resolve();
    await continued.promise;
    await app.close();
    expect((await (await apps.boot({}, { worker: false })).scheduler.find()).jobs).toMatchObject([
      { id, status: 'canceled' },
    ]);
  });

  it('fails the job for an invalid payload, whatever the handler catches', async () => {
    const Checked = defineJob('checked', { schema: z.object({ n: z.number() }), maxRetries: 0 });
    const { scheduler } = await apps.boot({
      checked: [Checked, (_, ctx) => ctx.continue({ n: 'x' }).catch(() => 'caught')],
    });
    expect(await failureOf(scheduler, await scheduler.enqueue(Checked, { n: 1 }))).toContain(
      'PAYLOAD_INVALID',
    );
    expect(await scheduler.count()).toBe(1);
  });

  it('is refused inside a step, and in a job of a batch', async () => {
    const InStep = defineJob('in-step', { maxRetries: 0 });
    const { scheduler } = await apps.boot({
      count: [Count, count],
      inStep: [InStep, (_, ctx) => ctx.step('inner', () => ctx.continue(undefined))],
    });
    expect(await failureOf(scheduler, await scheduler.enqueue(InStep))).toContain('inside the step "inner"');
    const batch = await scheduler.enqueueBatch(Count, [1], { onFailure: 'continue' });
    expect((await (await batch.result()).page()).items).toMatchObject([
      { error: expect.stringContaining('start that job with ctx.enqueue') },
    ]);
  });

  it('works in a long chain, although some ids look like those of a batch', async () => {
    const { scheduler } = await apps.boot({ count: [Count, count] });
    const { id } = await scheduler.enqueue(Count, 250);
    await until(
      async () =>
        (await scheduler.count({ status: ['pending', 'running'] })) === 0 && (await scheduler.count()) > 250,
    );
    expect([(await scheduler.get(id))?.status, await scheduler.count({ status: 'succeeded' })]).toEqual([
      'succeeded',
      251,
    ]);
  });

  it('is recorded by the context for direct calls', async () => {
    const ctx = createJobContext();
    await count(3, ctx);
    expect(ctx.recorded.continued).toEqual({ payload: 2 });
  });
});

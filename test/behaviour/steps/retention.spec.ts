import { describe, expect, it } from '@jest/globals';
import { defineJob, type JobHandle, RatchetLimits, UnrecoverableError } from 'nestjs-ratchet';
import { type StoreConnection } from '../../../lib/store/store.js';
import { HandlerApps } from '../../support/handler-app.js';
import { until } from '../../support/until.js';
import { hasRecord } from './flows.js';
import { DAY_MS, retain } from './retain.js';
import { Answered, bootFlow, hasLeft } from './support.js';

const apps = new HandlerApps();

async function stepNames(store: StoreConnection, jobs: readonly JobHandle[]): Promise<string[]> {
  const steps = await Promise.all(jobs.map(({ id }) => store.steps.steps(id)));
  return steps
    .flat()
    .map(({ name }) => name)
    .toSorted();
}

describe('retention of data that is still needed', () => {
  const fail = () => Promise.reject(new UnrecoverableError('no'));
  const kept = async ({ jobs, reasons }: StoreConnection) => {
    const later = new Date(Number(await jobs.now()) + 2 * DAY_MS);
    return reasons.examination.kept({ history: later, deadLetter: later, signals: later });
  };

  it('keeps a failed job while it owes an undo or blocks its key', async () => {
    const store = await apps.testStore.open();
    const Held = defineJob<null>('held', { concurrency: { limit: 1, onFailure: 'hold' } });
    const { app, scheduler } = await apps.boot({
      held: [Held, fail],
      flow: (owes: boolean, ctx) =>
        ctx.step('charge', () => 1, { compensate: owes ? fail : () => {} }).then(fail),
    });
    const [owing, undone] = [
      await scheduler.enqueueNamed('flow', true),
      await scheduler.enqueueNamed('flow', false),
    ];
    const held = await scheduler.enqueue(Held, null);
    await Promise.allSettled([owing, undone, held].map((job) => job.result()));

    await retain(store, 1, { deadLetterMs: 1_000 });
    expect(await scheduler.count({ status: 'failed' })).toBe(2);
    expect(new Set((await kept(store)).jobs)).toEqual(
      new Set([
        { id: owing.id, need: 'undo' },
        { id: held.id, need: 'order' },
      ]),
    );
    expect(await stepNames(store, [owing])).toContain('charge');

    await app.get(RatchetLimits).unblock('held');
    await retain(store, 1, { deadLetterMs: 1_000 });
    expect(await scheduler.count({ status: 'failed' })).toBe(1);
  });

  it('keeps what a failed workflow has done, so that a redrive after the history has expired repeats nothing', async () => {
    const store = await apps.testStore.open();
    const Child = defineJob<number, number>('child');
    const ran: number[] = [];
    let isBroken = true;
    const { scheduler, done, start } = await bootFlow(
      apps,
      async (ctx, did) => {
        const results: unknown[] = [await ctx.step('charge', () => did('charge'))];
        for await (const { result } of await ctx.all('children', Child, [1, 2])) results.push(result);
        if (isBroken) await fail();
        return results;
      },
      { more: { child: [Child, (n: number) => (ran.push(n), n * 10)] } },
    );
    const job = await start();
    await expect(job.result()).rejects.toThrow('no');

    await retain(store, 9);
    isBroken = false;
    await scheduler.redrive(job.id);
    await until(async () => (await scheduler.get(job.id))?.endedAt !== undefined);
    expect(await scheduler.get(job.id)).toMatchObject({ status: 'succeeded', result: ['charge', 10, 20] });
    expect([done, ran.toSorted((a, b) => a - b)]).toEqual([['charge'], [1, 2]]);
  });

  it('keeps the results and signals that a waiting job reads later, and deletes them after its end', async () => {
    const store = await apps.testStore.open();
    const Child = defineJob<number, number>('child');
    const { scheduler } = await apps.boot({
      child: [Child, (n: number) => n],
      parent: async (_, ctx) => {
        const batch = await ctx.all('children', Child, [1, 2]);
        await ctx.waitForSignal('wait', Answered.for('late'));
        const results = [];
        for await (const { result } of batch) results.push(result);
        return [results, await ctx.waitForSignal('early', Answered)];
      },
    });
    store.jobs.travel(-31 * DAY_MS);
    await store.steps.signal({ name: 'answered', key: '', id: 'too old', payload: '{}' });
    store.jobs.travel(0);
    const [parent, other] = [await scheduler.enqueueNamed('parent', null), await scheduler.enqueue(Child, 3)];
    await Promise.all([other.result(), hasRecord(scheduler, parent.id, 'wait')]);
    await scheduler.signal(Answered, { by: 'Ada' });

    await retain(store, 40);
    expect(await scheduler.get(other.id)).toBeUndefined();
    expect(await kept(store)).toMatchObject({
      jobs: [{ need: 'result' }, { need: 'result' }],
      signals: 1,
      oldestJob: { id: parent.id, createdAt: expect.any(Date) },
    });
    await scheduler.signal(Answered, { by: 'Bob' }, { key: 'late' });
    expect(await parent.result()).toEqual([[1, 2], { by: 'Ada' }]);

    await retain(store, 40);
    expect([await scheduler.count({ name: 'child' }), (await kept(store)).signals]).toEqual([0, 0]);
  });
});

describe('retention of steps, signals and batches', () => {
  it('keeps steps as long as their job', async () => {
    const store = await apps.testStore.open();
    const { app, scheduler } = await apps.boot({
      flow: async (how: string, ctx) => {
        await ctx.step(how, () => 1);
        if (how === 'failed') throw new UnrecoverableError('no');
        if (how === 'live') await ctx.waitForSignal('wait', Answered);
      },
    });
    const jobs = await Promise.all(
      ['live', 'succeeded', 'failed'].map((how) => scheduler.enqueueNamed('flow', how)),
    );
    await Promise.allSettled(jobs.slice(1).map((job) => job.result()));
    await hasLeft(scheduler, jobs[0]!);
    await app.close();

    await retain(store, 2);
    expect(await stepNames(store, jobs)).toEqual(['failed', 'live', 'succeeded', 'wait']);
    await retain(store, 9);
    expect(await stepNames(store, jobs)).toEqual(['failed', 'live', 'wait']);
    await retain(store, 31, { historyMs: 90 * DAY_MS });
    expect(await stepNames(store, jobs)).toEqual(['live', 'wait']);
    expect(await store.steps.isAwaited({ name: 'answered', key: '' })).toBe(true);
  });

  it("deletes the steps of a job with history: 'drop' only when the job succeeds", async () => {
    const { scheduler, start } = await bootFlow(
      apps,
      async (ctx) => {
        await ctx.step('one', () => 1);
        await ctx.waitForSignal('wait', Answered);
      },
      { policy: { history: 'drop' } },
    );
    const [store, job] = [await apps.testStore.open(), await start()];
    await hasLeft(scheduler, job);
    expect(await stepNames(store, [job])).toEqual(['one', 'wait']);
    await scheduler.signal(Answered, { by: 'Ada' });
    await until(async () => (await stepNames(store, [job])).length === 0);
  });

  it('keeps signals for 30 days', async () => {
    const store = await apps.testStore.open();
    for (const [by, days] of [
      ['old', 4],
      ['young', 2],
    ] as const) {
      store.jobs.travel(-days * DAY_MS);
      await store.steps.signal({ name: 'answered', key: '', id: by, payload: JSON.stringify({ by }) });
    }
    const { start } = await bootFlow(apps, (ctx) => ctx.waitForSignal('oldest', Answered, { since: '7d' }));
    await retain(store, 25);
    expect(await (await start()).result()).toEqual({ by: 'old' });
    await retain(store, 27);
    expect(await (await start()).result()).toEqual({ by: 'young' });
  });

  it('keeps the failed jobs of a batch until the batch has ended and counted them', async () => {
    const store = await apps.testStore.open();
    const Child = defineJob<boolean>('child');
    const { scheduler } = await apps.boot({
      child: [
        Child,
        (fails: boolean, ctx) =>
          fails ? Promise.reject(new UnrecoverableError('no')) : ctx.waitForSignal('wait', Answered),
      ],
    });
    const batch = await scheduler.enqueueBatch(Child, [true, false]);
    await until(async () => (await batch.progress()).failed === 1);
    await retain(store, 1, { deadLetterMs: 1_000 });
    await scheduler.signal(Answered, { by: 'late' });
    await expect(batch.result()).rejects.toThrow('1 of 2 jobs failed');
    await retain(store, 1, { deadLetterMs: 1_000 });
    expect(await scheduler.count({ status: 'failed' })).toBe(0);
  });

  it('keeps a batch while one of its jobs is kept, or while its parent can still continue', async () => {
    const job = (name: string) => defineJob<number>(name);
    const [Good, Bad, Canceled, Open] = [job('good'), job('bad'), job('canceled'), job('open')];
    const [OfLive, OfFailed] = [job('of-live'), job('of-failed')];
    const ids: string[] = [];
    const { app, scheduler } = await apps.boot({
      good: [Good, () => 1],
      bad: [Bad, () => Promise.reject(new UnrecoverableError('no'))],
      ofLive: [OfLive, () => 1],
      ofFailed: [OfFailed, () => 1],
      parent: async (fails: boolean, ctx) => {
        ids.push((await ctx.all('children', fails ? OfFailed : OfLive, [1])).id);
        if (fails) throw new UnrecoverableError('no');
        await ctx.waitForSignal('wait', Answered);
      },
    });
    const canceled = await scheduler.enqueueBatch(Canceled, [1, 2, 3]);
    await canceled.cancel();
    const open = await scheduler.enqueueBatch(Open, [1]);
    const [good, bad] = [await scheduler.enqueueBatch(Good, [1]), await scheduler.enqueueBatch(Bad, [1])];
    const [live, failed] = [
      await scheduler.enqueueNamed('parent', false),
      await scheduler.enqueueNamed('parent', true),
    ];
    await Promise.allSettled([canceled, good, bad, failed].map((handle) => handle.result()));
    await hasRecord(scheduler, live.id, 'wait');
    ids.push(canceled.id, open.id, good.id, bad.id);
    await app.close();

    const store = await apps.testStore.open();
    const batchNames = async () => {
      const batches = await Promise.all([...new Set(ids)].map((id) => store.steps.batch(id)));
      return batches.flatMap((batch) => batch?.name ?? []).toSorted();
    };
    await retain(store, 6);
    expect(await batchNames()).toHaveLength(6);
    expect(await store.steps.batchProgress(canceled.id)).toMatchObject({ canceled: 3 });
    await retain(store, 9);
    expect(await batchNames()).toEqual(['bad', 'of-failed', 'of-live', 'open']);
    await retain(store, 31);
    expect(await batchNames()).toEqual(['of-live', 'open']);
  });
});

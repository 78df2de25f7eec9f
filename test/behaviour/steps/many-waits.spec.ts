import { describe, expect, it } from '@jest/globals';
import { type JobContext } from 'nestjs-ratchet';
import { HandlerApps } from '../../support/handler-app.js';
import { StoreKit } from '../../support/store-kit.js';
import { itWithTransactions } from '../../support/test-store.js';
import { until } from '../../support/until.js';
import { ListKit } from '../../support/testing/app.js';
import { startInKit, useKit } from './flows.js';
import { bootFlow } from './support.js';
import { takeTicks, Tick, upTo } from './ticks.js';

describe.each([new ListKit(), new StoreKit()])('the signals of one key in $name', (kit) => {
  useKit(kit);

  async function start(handler: (ctx: JobContext) => Promise<unknown>) {
    const flow = await startInKit(kit, handler);
    const send = async (...ticks: number[]): Promise<void> => {
      for (const tick of ticks) await flow.scheduler.signal(Tick, tick, { key: flow.id, id: tick });
      await flow.tester.drain();
    };
    return { ...flow, send };
  }

  it('are consumed in order, and a repeated id is skipped however long ago it was consumed', async () => {
    const { send, finish } = await start((ctx) => takeTicks(ctx, 32));
    await send(...upTo(30).flatMap((tick) => [tick, tick]));
    await send(0, 29, 30);
    await send(30, 1, 31);
    expect(await finish()).toMatchObject({ result: upTo(32) });
  });

  it('go to parallel waits in the order of the calls, one each', async () => {
    const { send, finish } = await start((ctx) =>
      Promise.all(upTo(20).map((index) => ctx.waitForSignal(`tick ${index}`, Tick.for(ctx.jobId)))),
    );
    await send(0, 0, 1, 2);
    await send(...upTo(20));
    expect(await finish()).toMatchObject({ result: upTo(20) });
  });

  it('are not used up by a waitForAny that another signal has ended', async () => {
    const { send, finish, scheduler, id } = await start(async (ctx) => {
      const waits = { own: Tick.for(ctx.jobId), other: Tick.for(`other ${ctx.jobId}`) };
      const taken: unknown[] = [];
      for (const index of upTo(3)) taken.push((await ctx.waitForAny(`any ${index}`, waits)).value);
      return taken;
    });
    await send();
    await scheduler.signal(Tick, 7, { key: `other ${id}` });
    await send(0, 1);
    expect(((await finish())!.result as number[]).toSorted()).toEqual([0, 1, 7]);
  });
});

describe('a job with several waits on a real node', () => {
  const apps = new HandlerApps();

  itWithTransactions(
    'receives a signal whose transaction commits after later signals were consumed',
    async () => {
      const data = await apps.testStore.appData();
      const { start, scheduler } = await bootFlow(apps, (ctx) => takeTicks(ctx, 4));
      const job = await start();
      const transaction = await data.begin();
      await scheduler.signal(Tick, 0, { key: job.id, transaction: transaction.handle });
      for (const tick of [1, 2]) await scheduler.signal(Tick, tick, { key: job.id });
      await until(async () => (await scheduler.steps(job.id)).some(({ name }) => name === 'tick 2'));
      await transaction.commit();
      await scheduler.signal(Tick, 3, { key: job.id });
      expect(await job.result()).toEqual([1, 2, 0, 3]);
    },
  );

  itWithTransactions(
    'skips a repeated signal id that commits late, although that signal was sent first',
    async () => {
      const data = await apps.testStore.appData();
      const { start, scheduler } = await bootFlow(apps, (ctx) => takeTicks(ctx, 2));
      const job = await start();
      const transaction = await data.begin();
      await scheduler.signal(Tick, 0, { key: job.id, id: 'same', transaction: transaction.handle });
      await scheduler.signal(Tick, 1, { key: job.id, id: 'same' });
      await until(async () => (await scheduler.steps(job.id)).some(({ name }) => name === 'tick 1'));
      await transaction.commit();
      await scheduler.signal(Tick, 2, { key: job.id });
      expect(await job.result()).toEqual([1, 2]);
    },
  );

  it('receives an old signal in a wait with since, although an earlier wait has consumed a newer signal', async () => {
    const { start, scheduler } = await bootFlow(apps, async (ctx) => [
      await ctx.waitForSignal('new', Tick.for('key')),
      await ctx.waitForSignal('old', Tick.for('key', { since: '1h' })),
    ]);
    const earlier = await apps.testStore.open();
    earlier.jobs.travel(-60_000);
    await earlier.steps.signal({ name: 'tick', key: 'key', id: 'old', payload: '0' });
    const job = await start();
    await scheduler.signal(Tick, 1, { key: 'key' });
    expect(await job.result()).toEqual([1, 0]);
  });
});

import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import {
  defineJob,
  defineLimit,
  type JobDefinition,
  RatchetBuckets,
  RatchetLimits,
  RatchetStatistics,
} from 'nestjs-ratchet';
import { byKey, type Work, work } from '../limits/support.js';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps } from '../../support/handler-app.js';
import { StoreKit } from '../../support/store-kit.js';
import { ListKit } from '../../support/testing/app.js';
import { fail, Stage } from '../../support/testing/limited-jobs.js';

const InOrder = defineJob<Work>('in-order', {
  backoff: { delay: '1h' },
  concurrency: { limit: 1, key: byKey },
});
const Holding = defineJob<Work>('holding', {
  maxRetries: 0,
  concurrency: { limit: 1, key: byKey, onFailure: 'hold' },
});
const Rated = defineJob<Work>('rated', {
  concurrency: { limit: 2, key: byKey },
  rateLimit: { max: 3, duration: '1h' },
});
const Api = defineLimit('api', { concurrency: 3 });
const Charge = defineJob<Work>('charge', { concurrency: { limit: 1, key: byKey }, limits: [Api] });
const Refund = defineJob<Work>('refund', { limits: [Api], lane: 'money' });
const Sleepy = defineJob<Work>('sleepy', { concurrency: 5 });

describe.each([new ListKit(), new StoreKit()])('the backlog of jobs with limits, with $name', (kit) => {
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  async function boot() {
    const stage = new Stage();
    const { app, tester, scheduler } = await kit.boot(
      stage.providers([InOrder, Holding, Rated, Charge, Refund, Sleepy]),
    );
    const statistics = app.get(RatchetStatistics);
    /** One job for each letter, which is its key. */
    const enqueue = (definition: JobDefinition<Work>, keys: string) =>
      scheduler.enqueueMany(
        definition,
        keys.split('').flatMap((key) => work(key, 1)),
      );
    const backlog = () => {
      statistics.refresh();
      return statistics.backlog();
    };
    /** Pairs of `due` and `heldByLimit`, by lane. */
    const counts = async () => (await backlog()).map(({ due, heldByLimit }) => [due, heldByLimit]);
    return { stage, tester, scheduler, limits: app.get(RatchetLimits), enqueue, backlog, counts };
  }

  it('counts the first job of each idle key as due, and takes the age from those only', async () => {
    const { stage, tester, scheduler, enqueue, backlog } = await boot();
    await enqueue(InOrder, 'aaa');
    await tester.advance('1h');
    expect(await backlog()).toMatchObject([
      { due: 1, waiting: 2, oldestDueMs: expect.closeTo(3_600_000, -5) },
    ]);

    const running = await stage.start(tester);
    expect((await backlog()).map(({ due, oldestDueMs }) => [due, oldestDueMs])).toEqual([[0, undefined]]);
    await scheduler.enqueueMany(
      InOrder,
      Array.from({ length: 270 }, (_, no) => ({ payload: { key: `k${no}`, no } })),
    );
    expect(await backlog()).toMatchObject([
      {
        due: 270,
        waiting: 2,
        heldByLimit: 2,
        atWait: 0,
        running: 1,
        oldestDueMs: expect.closeTo(0, -5),
        estimated: false,
      },
    ]);
    await running.end();
  });

  it('counts nothing as due behind a job that waits for its retry or blocks its key', async () => {
    const { stage, tester, limits, enqueue, counts } = await boot();
    stage.act = fail(new Error('no'));
    await enqueue(InOrder, 'aa');
    await enqueue(Holding, 'aa');
    await tester.drain();
    expect(await counts()).toEqual([[0, 2]]);
    await limits.unblock(Holding, 'a');
    expect(await counts()).toEqual([[1, 1]]);
  });

  it('follows rates, holds, pauses and numbers that are set at run time', async () => {
    const { tester, limits, enqueue, counts } = await boot();
    await enqueue(Rated, 'aaaabbbb');
    expect(await counts()).toEqual([[3, 5]]);
    await tester.runNext();
    expect(await counts()).toEqual([[2, 5]]);
    await limits.set(Rated, { rateLimit: { max: 100, duration: '1h' } });
    expect(await counts()).toEqual([[4, 3]]);
    await limits.hold(Rated, '1h', { key: 'a' });
    expect(await counts()).toEqual([[2, 5]]);
    await limits.hold(Rated, '1h');
    expect(await counts()).toEqual([[0, 7]]);
    await limits.resume(Rated);
    await limits.pause(Rated);
    expect(await counts()).toEqual([[0, 7]]);
  });

  it('counts several jobs of a key as due when its limit of 1 is raised', async () => {
    const { limits, enqueue, counts } = await boot();
    await enqueue(InOrder, 'aaaab');
    await limits.set(InOrder, { concurrency: 3 });
    expect(await counts()).toEqual([[4, 1]]);
  });

  it('gives each permit of a shared limit to one job, across names and lanes', async () => {
    const { tester, enqueue, counts } = await boot();
    await enqueue(Charge, 'aaab');
    await tester.advance('1s');
    await enqueue(Refund, 'xxx');
    expect(await counts()).toEqual([
      [2, 2],
      [1, 2],
    ]);
  });

  it('counts a permit as taken while a canceled handler keeps it', async () => {
    const { stage, tester, scheduler, enqueue, counts } = await boot();
    const [started, end] = [deferred(), deferred()];
    stage.act = () => {
      started.resolve();
      return end.promise;
    };
    const [first] = await enqueue(InOrder, 'aa');
    const ran = tester.runNext();
    await started.promise;
    await scheduler.cancel(first!.id);
    await ran;
    expect(await counts()).toEqual([[0, 1]]);
    await tester.advance('2m');
    expect(await counts()).toEqual([[1, 0]]);
    end.resolve();
  });

  it('distinguishes jobs that wait at a step from jobs that wait for a limit', async () => {
    const { stage, tester, enqueue, backlog } = await boot();
    stage.act = (ctx) => ctx.sleep('rest', '1h');
    await enqueue(Sleepy, 'a');
    await enqueue(InOrder, 'aaa');
    await tester.drain();
    expect(await backlog()).toMatchObject([{ due: 0, waiting: 4, atWait: 2, heldByLimit: 2, delayed: 0 }]);
    await tester.advance('1h');
    expect(await backlog()).toMatchObject([{ due: 2, waiting: 2, atWait: 0, heldByLimit: 2 }]);
  });
});

describe('the backlog of jobs with limits, before any worker has run', () => {
  const apps = new HandlerApps();

  it('counts one job of each ordered key as due, in a process without handlers', async () => {
    const { app, scheduler } = await apps.boot({}, { worker: false });
    await scheduler.enqueueMany(InOrder, [...work('a', 50), ...work('b', 2)]);
    expect(await app.get(RatchetStatistics).backlog()).toMatchObject([{ due: 2, heldByLimit: 50 }]);
  });

  it("uses the limits of the process's handlers, and gives permits to paused lanes last", async () => {
    const { app, scheduler } = await apps.boot({ charge: [Charge, () => undefined] }, { worker: false });
    await scheduler.enqueueMany(Refund, work('a', 5));
    await scheduler.enqueueMany(Charge, [...work('a', 1), ...work('b', 1)]);
    await app.get(RatchetBuckets).pauseLane('money');
    expect(await app.get(RatchetStatistics).backlog()).toMatchObject([
      { lane: 'default', due: 2, heldByLimit: 0 },
      { lane: 'money', due: 1, heldByLimit: 4 },
    ]);
  });
});

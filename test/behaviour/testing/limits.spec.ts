import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Test } from '@nestjs/testing';
import {
  defineJob,
  defineLimit,
  type JobDefinition,
  RatchetLimits,
  RatchetModule,
  RatchetStatistics,
  RecurringScheduler,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { manualRatchet, RatchetTester } from 'nestjs-ratchet/testing';
import { byKey, type Work } from '../limits/support.js';
import { deferred } from '../../support/engine-node.js';
import { StoreKit } from '../../support/store-kit.js';
import { type Kit, ListKit, MemoryKit } from '../../support/testing/app.js';
import { fail, serviceDown, Stage } from '../../support/testing/limited-jobs.js';

const backoff = { type: 'fixed', delay: '1m', jitter: 0 } as const;
const Plain = defineJob<Work>('plain', { backoff, maxRetries: 0 });
const InOrder = defineJob<Work>('in-order', { backoff, concurrency: { limit: 1, key: byKey } });
const Passing = defineJob<Work>('passing', {
  backoff,
  concurrency: { limit: 1, key: byKey, ordered: false },
});
const Holding = defineJob<Work>('holding', { concurrency: { limit: 1, key: byKey, onFailure: 'hold' } });
const Rated = defineJob<Work>('rated', { rateLimit: { max: 2, duration: '1m' } });
const Hourly = defineJob<Work>('hourly', { rateLimit: { max: 1, duration: '1h', key: byKey } });
const Api = defineLimit('api', { concurrency: 2 });
const Call = defineJob<Work>('call', { limits: [Api] });
const Refund = defineJob<Work>('refund', { limits: [Api], lane: 'money' });
const ALL = [Plain, InOrder, Passing, Holding, Rated, Hourly, Call, Refund];

async function boot(kit: Kit, definitions: readonly JobDefinition<Work>[] = ALL) {
  const stage = new Stage();
  const { app, tester, scheduler } = await kit.boot(stage.providers(definitions));
  /** `'a0 b0'`; returns their ids. */
  const enqueue = async (definition: JobDefinition<Work>, labels: string): Promise<string[]> => {
    const ids: string[] = [];
    for (const label of labels.split(' ')) {
      ids.push(
        (await scheduler.enqueue(definition, { key: label.slice(0, 1), no: Number(label.slice(1)) })).id,
      );
    }
    return ids;
  };
  /** What starts from now on, or within so long. */
  const drain = async (within?: '1m' | '1h' | '1d'): Promise<string> => {
    stage.started.length = 0;
    await tester.drain({ within });
    return stage.started.join(' ');
  };
  return { app, tester, scheduler, stage, enqueue, drain, limits: app.get(RatchetLimits) };
}

describe.each([new ListKit(), new MemoryKit(), new StoreKit()])('limits with $name', (kit) => {
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  it('shows a job as pending until it is due, and then as waiting with the reason', async () => {
    const { app, tester, scheduler, enqueue } = await boot(kit);
    const [first, second] = await enqueue(InOrder, 'a0 a1');
    const later = await scheduler.enqueue(InOrder, { key: 'b', no: 0 }, { delay: '1h' });
    expect(await tester.enqueued(InOrder)).toMatchObject([
      { status: 'waiting', waitingFor: { reason: 'limit', limit: 'in-order', key: 'a', cause: 'claim' } },
      { status: 'waiting', waitingFor: { cause: 'order', behind: [first] } },
      { status: 'pending' },
    ]);
    expect(
      (await scheduler.find({ status: 'waiting', limit: 'in-order', limitKey: 'a' })).jobs,
    ).toMatchObject([{ id: second, waitingFor: { cause: 'order' } }, { id: first }]);
    expect(await scheduler.count({ limit: 'in-order', limitKey: 'b' })).toBe(1);
    expect(await scheduler.count({ limit: 'api' })).toBe(0);
    expect(await app.get(RatchetStatistics).backlog()).toMatchObject([{ due: 1, waiting: 1, delayed: 1 }]);
    await tester.advance('1h');
    expect(await scheduler.get(later.id)).toMatchObject({ status: 'waiting' });
  });

  it('keeps the order of a key through a retry and a snooze, and holds up no other key', async () => {
    const { tester, stage, enqueue, drain } = await boot(kit);
    stage.act = (ctx, { key, no }) => {
      if (key !== 'a' || no > 0) return;
      if (ctx.execution === 1) throw new Error('once');
      if (ctx.execution === 2) ctx.snooze('10m');
    };
    const [head, next] = await enqueue(InOrder, 'a0 a1 b0 b1');
    expect(await drain()).toBe('a0 b0 b1');
    await expect(tester.runNext()).rejects.toThrow(
      `Job "in-order" (${next}) waits for limit "in-order", key "a". The job is queued behind ${head}`,
    );
    expect(await drain('1h')).toBe('a0 a0 a1');
  });

  it('lets later jobs overtake a retry with ordered: false', async () => {
    const { stage, enqueue, drain } = await boot(kit);
    stage.act = (ctx, { no }) => no === 0 && ctx.execution === 1 && fail(new Error('once'))();
    await enqueue(Passing, 'a0 a1');
    expect(await drain('1h')).toBe('a0 a1 a0');
  });

  it("blocks a key queue behind a failed or paused job only with onFailure: 'hold'", async () => {
    const { tester, scheduler, stage, enqueue, drain, limits } = await boot(kit);
    stage.act = (ctx, { no }) => no === 0 && ctx.execution === 1 && fail(new UnrecoverableError('no'))();
    await enqueue(InOrder, 'x0 x1');
    const [failed = '', , , , paused = ''] = await enqueue(Holding, 'a0 a1 b0 b1 c1 c2');
    await scheduler.pause(paused);
    expect(await drain('1d')).toBe('x0 a0 b0 x1');
    await expect(tester.runNext()).rejects.toThrow(
      `key "a". The key queue is blocked by a failed or paused job (${failed})`,
    );
    expect(await limits.keys(Holding, { key: 'a' })).toMatchObject([{ waiting: 1, heldBy: failed }]);
    await scheduler.redrive(failed);
    expect(await drain()).toBe('a0 a1');
    expect([await limits.unblock(Holding, 'b'), await limits.unblock(Holding, 'b')]).toEqual([true, false]);
    expect(await drain()).toBe('b1');
    await scheduler.resume(paused);
    expect(await drain()).toBe('c1 c2');
  });

  it('does not let a job overtake an older job without limits because another key has a backlog', async () => {
    const { tester, enqueue, drain } = await boot(kit);
    for (const [definition, labels] of [
      [Passing, 'a0 a1'],
      [Plain, 'p2'],
      [Passing, 'b3'],
    ] as const) {
      await enqueue(definition, labels);
      await tester.advance('1s');
    }
    expect(await drain()).toBe('a0 p2 b3 a1');
  });

  it('enforces a shared concurrency limit across job names and lanes', async () => {
    const { tester, stage, enqueue, drain, limits } = await boot(kit);
    await enqueue(Call, 'a0 a1');
    await enqueue(Refund, 'b0');
    const [one, other] = [await stage.start(tester), await stage.start(tester)];
    await expect(tester.runNext()).rejects.toThrow(
      /waits for limit "api"\. All permits are held by \S+, \S+$/,
    );
    expect(await limits.get(Api)).toMatchObject({
      jobs: ['call', 'refund'],
      concurrency: 2,
      running: 2,
      waiting: 1,
    });
    await one.end();
    expect(await drain()).toBe('b0');
    await other.end();
  });

  it.each([
    ['its timeout', 'it ends'],
    ['its timeout', 'permitGrace is over'],
    ['a cancel', 'it ends'],
    ['a cancel', 'permitGrace is over'],
  ])('lets a handler that ignores %s keep its permit until %s', async (how, until) => {
    const { tester, scheduler, stage, enqueue, drain, limits } = await boot(kit);
    const [started, ending] = [deferred(), deferred()];
    stage.act = (_, { no }) => no === 0 && (started.resolve(), ending.promise);
    const { id } = await scheduler.enqueue(InOrder, { key: 'a', no: 0 }, { timeout: '1s', maxRetries: 0 });
    await enqueue(InOrder, 'a1');
    const ran = tester.runNext();
    await started.promise;
    await (how === 'a cancel' ? scheduler.cancel(id) : tester.advance('1s'));
    await ran;

    await expect(tester.runNext()).rejects.toThrow(
      `The handler of ${id} is still running after a timeout or cancel`,
    );
    expect(await limits.get('in-order')).toMatchObject({ running: 1, waiting: 1 });
    if (until === 'it ends') {
      ending.resolve();
      await new Promise(setImmediate);
    } else await tester.advance('1m');
    expect(await drain()).toBe('a1');
    ending.resolve();
  });

  it('starts up to max jobs at once, and more as the rate window slides', async () => {
    const { tester, enqueue, drain, limits } = await boot(kit);
    await enqueue(Rated, 'a0');
    expect(await drain()).toBe('a0');
    await tester.advance('30s');
    await enqueue(Rated, 'a1 a2 a3 a4');
    expect(await drain()).toBe('a1');
    await expect(tester.runNext()).rejects.toThrow(
      /waits for limit "rated"\. The rate limit is used up for (30s|2\ds)/,
    );
    await tester.advance('30s');
    expect(await drain()).toBe('a2');
    const { nextFreeAt = new Date(NaN) } = await limits.get(Rated);
    await tester.travelTo(nextFreeAt);
    expect(await drain()).toBe('a3');
    expect(await drain('1m')).toBe('a4');
  });

  it('drain stops at each rate window, and passes a paused limit', async () => {
    const { tester, stage, enqueue, drain, limits } = await boot(kit);
    const from = Number(await tester.now());
    const hours: number[] = [];
    stage.act = async () => hours.push(Math.floor((Number(await tester.now()) - from) / 3_600_000));
    await limits.pause(Api);
    await enqueue(Call, 'c0');
    await enqueue(Hourly, 'a0 a1 a2 b0');
    expect(await drain('1d')).toBe('a0 b0 a1 a2');
    expect(hours).toEqual([0, 0, 1, 2]);
    expect(Math.floor((Number(await tester.now()) - from) / 3_600_000)).toBe(24);
  });

  it('holds a limit from within a handler, and snoozes on retryAfter', async () => {
    const { tester, scheduler, stage, enqueue, drain } = await boot(kit);
    const [id = ''] = await enqueue(Call, 'a0 a1');
    stage.act = (ctx) => {
      void ctx.limit(Api).hold('10m');
      throw serviceDown('600');
    };
    expect(await tester.runNext()).toMatchObject({ outcome: 'snoozed', againInMs: 600_000 });
    expect(await scheduler.get(id)).toMatchObject({ failures: 0, error: expect.stringContaining('429') });
    stage.act = () => undefined;
    await expect(tester.runNext()).rejects.toThrow('waits for limit "api". The limit is on hold for');
    expect(await drain('1m')).toBe('');
    expect(await drain('1h')).toBe('a1 a0');
  });

  it('fails a job that has been snoozed by retryAfter for more than a day', async () => {
    const { tester, stage, enqueue } = await boot(kit);
    stage.act = fail(serviceDown('10h'));
    await enqueue(Plain, 'a0');
    const ran = await tester.drain({ within: '7d' });
    expect(ran.map(({ outcome }) => outcome)).toEqual(['snoozed', 'snoozed', 'snoozed', 'failed']);
  });

  it('can be listed, paused, overridden and held through RatchetLimits', async () => {
    const { tester, enqueue, drain, limits } = await boot(kit);
    expect((await limits.list()).map(({ name }) => name)).toEqual([
      'api',
      'holding',
      'hourly',
      'in-order',
      'passing',
      'rated',
    ]);
    await enqueue(Rated, 'a0 a1 a2 a3');
    expect([await limits.pause(Rated), await limits.pause(Rated)]).toEqual([true, false]);
    await expect(tester.runNext()).rejects.toThrow('waits for limit "rated". The limit is paused');
    expect([await limits.resume(Rated), await limits.resume(Rated)]).toEqual([true, false]);
    const three = { rateLimit: { max: 3, duration: '1m' } } as const;
    expect([await limits.set(Rated, three), await limits.set(Rated, three)]).toEqual([true, false]);
    expect(await drain()).toBe('a0 a1 a2');
    expect(await limits.get(Rated)).toMatchObject({
      rateLimit: { max: 3 },
      declared: { rateLimit: { max: 2, durationMs: 60_000 } },
      changed: { rateLimit: { max: 3 } },
      waiting: 1,
    });
    expect([await limits.clear(Rated), await limits.clear(Rated)]).toEqual([true, false]);

    await limits.hold(InOrder, '1h', { key: 'b' });
    await enqueue(InOrder, 'b0 b1 c0');
    expect(await limits.keys(InOrder)).toMatchObject([
      { key: 'b', waiting: 2, heldUntil: expect.any(Date) },
      { key: 'c', waiting: 1, heldUntil: undefined },
    ]);
    expect(await drain()).toBe('c0');
    expect(await limits.resume(InOrder)).toBe(true);
    expect(await drain()).toBe('b0 b1');
    await expect(limits.get('apo')).rejects.toMatchObject({ code: 'LIMIT_NOT_FOUND' });
  });

  it('uses the option limitKey in enqueue and enqueueNamed', async () => {
    const { scheduler, drain } = await boot(kit);
    await scheduler.enqueue(Hourly, { key: 'a', no: 0 }, { limitKey: 'same' });
    await scheduler.enqueueNamed('hourly', { key: 'b', no: 0 }, { limitKey: 'same' });
    await scheduler.enqueueNamed('hourly', { key: 'c', no: 0 });
    expect(await drain()).toBe('a0 c0');
  });

  it('applies limits to the jobs of a schedule without counting an execution', async () => {
    const { app, tester, scheduler, drain } = await boot(kit);
    await app
      .get(RecurringScheduler)
      .create({ id: 'yearly', expression: '0 0 1 7 *', job: Hourly, payload: { key: 'a', no: 0 } });
    const [, second] = [await tester.fire('yearly'), await tester.fire('yearly')];
    expect(await tester.drain()).toMatchObject([{ outcome: 'succeeded', execution: 1 }]);
    expect(await scheduler.get(second.id)).toMatchObject({
      executions: 0,
      waitingFor: { cause: 'rate', key: 'a' },
    });
    expect(await scheduler.executions(second.id)).toEqual([]);
    expect(await drain('1d')).toBe('a0');
  });

  it('fails the job of a schedule for which no key can be found', async () => {
    const { app, tester, stage } = await boot(kit);
    await app
      .get(RecurringScheduler)
      .create({ id: 'keyless', expression: '0 0 1 7 *', job: Hourly, payload: { key: '', no: 0 } });
    await tester.fire('keyless');
    expect(await tester.runNext()).toMatchObject({
      outcome: 'failed',
      error: { name: 'InvalidLimitKeyError' },
    });
    expect(stage.started).toEqual([]);
  });

  it('runs a job whose handler lacks the limits that it was enqueued with', async () => {
    const { enqueue, drain } = await boot(kit, [defineJob<Work>('rated')]);
    await enqueue(Rated, 'a0 a1 a2');
    expect(await drain()).toBe('a0 a1 a2');
  });

  it('resets rates and holds at clear()', async () => {
    const { tester, enqueue, drain, limits } = await boot(kit);
    await enqueue(Hourly, 'a0');
    await drain();
    await limits.hold(Hourly, '1d');
    await tester.clear();
    await enqueue(Hourly, 'a1');
    expect(await drain()).toBe('a1');
  });
});

describe('limits of tests that share a database', () => {
  const kit = new StoreKit();
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  it("leave no start or hold in the future, and keep another test's hold on a different key", async () => {
    const [earlier, beside] = [await boot(kit), await boot(kit)];
    await beside.limits.hold(Hourly, '1h', { key: 'b' });
    await beside.enqueue(Hourly, 'b0');
    await earlier.enqueue(Hourly, 'a0 a1 a2');
    await earlier.drain('1d');
    await earlier.limits.hold(Hourly, '1d', { key: 'a' });
    await earlier.app.close();

    await beside.enqueue(Hourly, 'a3');
    expect(await beside.drain()).toBe('a3');
  });

  it("skip another test's due jobs in a key queue, and name its job that holds the permit", async () => {
    const [other, own] = [await boot(kit), await boot(kit)];
    await other.enqueue(InOrder, 'a0 a1');
    await own.enqueue(InOrder, 'a2');
    expect(await own.drain()).toBe('a2');

    const running = await other.stage.start(other.tester);
    await own.enqueue(InOrder, 'a3');
    await expect(own.tester.runNext()).rejects.toThrow(
      new RegExp(`A job from another test[^]*${running.id}`),
    );
    await running.end();
  });

  it("find a job behind rate-limited key queues, with jobs: 'all'", async () => {
    const other = await boot(kit);
    await other.enqueue(Hourly, 'a0 b0 c0 a1 b1 c1 d0');
    const stage = new Stage();
    const ratchet = RatchetModule.forRoot({ store: kit.testStore.store });
    const builder = Test.createTestingModule({ imports: [ratchet], providers: stage.providers(ALL) });
    const app = await (await manualRatchet(builder, { jobs: 'all' }).compile()).init();
    try {
      expect(await RatchetTester.of(app).drain()).toHaveLength(4);
      await RatchetTester.of(app).drain({ within: '1d' });
      expect(stage.started.join(' ')).toBe('a0 b0 c0 d0 a1 b1 c1');
    } finally {
      await app.close();
    }
  });
});

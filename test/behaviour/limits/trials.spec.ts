import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it, jest } from '@jest/globals';
import { Logger } from '@nestjs/common';
import {
  defineJob,
  defineLimit,
  type JobContext,
  type JobDefinition,
  RatchetLimits,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { StoreKit } from '../../support/store-kit.js';
import { ListKit } from '../../support/testing/app.js';
import { Stage } from '../../support/testing/limited-jobs.js';
import { isVirtualTime, nowMs, sleep } from '../../support/time.js';
import { until } from '../../support/until.js';
import { byKey, work, type Work } from './support.js';

const breaker = { failures: 1, window: '1m', hold: '10m' } as const;
const policy = { maxRetries: 1, backoff: { type: 'fixed', delay: '1m', jitter: 0 } } as const;
const Api = defineLimit('api', { breaker });
const Call = defineJob<Work>('call', { ...policy, limits: [Api] });
const Once = defineJob<Work>('once', { ...policy, maxRetries: 0, limits: [Api] });
const Urgent = defineJob<Work>('urgent', { ...policy, priority: 'critical', limits: [Api] });
const Ordered = defineJob<Work>('ordered', {
  ...policy,
  concurrency: { limit: 1, key: byKey },
  limits: [Api],
});
const Hook = defineJob<Work>('hook', { ...policy, breaker: { ...breaker, key: byKey } });

type Act = (ctx: JobContext) => unknown;
const nothing = (): void => undefined;
const down = (): never => {
  throw new Error('down');
};
const KINDS: [string, (call: () => unknown) => Act][] = [
  ['a plain job', (call) => call],
  ['a step', (call) => (ctx) => ctx.step('call', call)],
];

describe.each([new ListKit(), new StoreKit()])('the trials of a breaker with $name', (kit) => {
  beforeAll(() => kit.open());
  beforeEach(() => void jest.spyOn(Logger.prototype, 'warn').mockImplementation(nothing));
  afterEach(() => kit.clear());
  afterEach(() => void jest.restoreAllMocks());
  afterAll(() => kit.close());

  async function boot() {
    const stage = new Stage();
    const willRetry: boolean[] = [];
    const { app, tester, scheduler } = await kit.boot(stage.providers([Call, Once, Urgent, Ordered]), {
      onError: (_error, _ctx, attempt) => void willRetry.push(attempt.willRetry),
    });
    /** Runs what is due with the given handler, and returns the jobs that started. */
    const drain = async (act: Act): Promise<string> => {
      stage.act = act;
      stage.started.length = 0;
      await tester.drain();
      return stage.started.join(' ');
    };
    const enqueue = async (definition: JobDefinition<Work>, key: string, count = 1) =>
      (await scheduler.enqueueMany(definition, work(key, count)))[0]!.id;
    const open = async (): Promise<void> => {
      await enqueue(Once, 'opener');
      await drain(down);
    };
    const trials = async (count: number, act: Act): Promise<string> => {
      const started = [];
      for (let round = 0; round < count; round += 1) {
        await tester.advance('10m');
        started.push(await drain(act));
      }
      return started.join(' ');
    };
    const state = async () => (await app.get(RatchetLimits).get(Api)).breaker?.state;
    const statusOf = async (id: string) => (await scheduler.get(id))?.status;
    return { stage, tester, scheduler, willRetry, drain, enqueue, open, trials, state, statusOf };
  }

  describe.each(KINDS)('of %s', (_, calling) => {
    it('take turns, and use no retry even if none is left', async () => {
      const { scheduler, willRetry, drain, enqueue, trials } = await boot();
      await enqueue(Call, 'a', 3);
      expect(await drain(calling(down))).toBe('a0');
      expect(await trials(7, calling(down))).toBe('a1 a2 a0 a1 a2 a0 a1');
      expect(willRetry).toEqual(Array(8).fill(true));
      await trials(1, calling(nothing));
      expect(await scheduler.count({ status: 'succeeded' })).toBe(3);
    });

    it('take turns among keys, and keep the order of each key', async () => {
      const { drain, enqueue, trials } = await boot();
      for (const key of ['a', 'b']) await enqueue(Ordered, key, 2);
      expect(await drain(calling(down))).toBe('a0');
      expect(await trials(5, calling(down))).toBe('b0 a0 b0 a0 b0');
      expect((await trials(1, calling(nothing))).match(/a\d/g)).toEqual(['a0', 'a1']);
    });

    it('take turns whatever their priority', async () => {
      const { scheduler, enqueue, open, trials } = await boot();
      await open();
      await enqueue(Call, 'a');
      await scheduler.enqueue(Call, { key: 'low', no: 0 }, { priority: 'low' });
      await enqueue(Urgent, 'urgent', 2);
      expect(await trials(8, calling(down))).toBe('a0 low0 urgent0 urgent1 a0 low0 urgent0 urgent1');
    });

    it('use retries again after 24 hours', async () => {
      const { tester, enqueue, open, trials, statusOf } = await boot();
      await open();
      const id = await enqueue(Call, 'a');
      await trials(1, calling(down));
      await tester.advance('23h');
      await trials(3, calling(down));
      await tester.advance('1h');
      await trials(1, calling(down));
      expect(await statusOf(id)).not.toBe('failed');
      await trials(2, calling(down));
      expect(await statusOf(id)).toBe('failed');
    });
  });

  it.each<[string, JobDefinition<Work>, Act]>([
    ['the job allows no retry', Once, down],
    ['the step allows no retry', Call, (ctx) => ctx.step('call', down, { maxRetries: 0 })],
    ['the error is unrecoverable', Call, () => Promise.reject(new UnrecoverableError('no such account'))],
  ])('fail permanently if %s', async (_, definition, act) => {
    const { enqueue, open, trials, statusOf } = await boot();
    await open();
    const id = await enqueue(definition, 'a');
    await trials(1, act);
    expect(await statusOf(id)).toBe('failed');
  });

  it('repeat a compensation until the service is back, even if its step allows no retry', async () => {
    const { scheduler, drain, enqueue, trials, state } = await boot();
    const booking = (compensate: () => void) => async (ctx: JobContext) => {
      await ctx.step('book', nothing, { compensate });
      await ctx.step('pay', down);
    };
    const id = await enqueue(Once, 'a');
    await drain(booking(down));
    expect(await trials(3, booking(down))).toBe('a0 a0 a0');
    const refund = jest.fn(nothing);
    await trials(1, booking(refund));
    expect([refund.mock.calls.length, await state()]).toEqual([1, 'closed']);
    expect((await scheduler.get(id))?.error).not.toMatch(/UndoFailed|undo failed/);
  });

  it('do not close the breaker by a compensation if the replayed handler has failed again', async () => {
    const { drain, enqueue, trials, state } = await boot();
    const compensate = jest.fn(nothing);
    const booking: Act = (ctx) => ctx.step('book', nothing, { compensate }).then(down);
    await enqueue(Once, 'a');
    await drain(booking);
    await trials(1, booking);
    expect([compensate.mock.calls.length, await state()]).toEqual([1, 'half-open']);
    await enqueue(Call, 'b');
    expect([await drain(nothing), await state()]).toEqual(['b0', 'closed']);
  });

  it.each<[string, Act]>([
    ['sleeps', (ctx) => ctx.sleep('nap', '1d')],
    ['snoozes', (ctx) => ctx.snooze('1d')],
    ['cancels itself', (ctx) => ctx.cancel('declined')],
  ])('close the breaker if the job runs a step and then %s', async (_, then) => {
    const { enqueue, open, trials, state } = await boot();
    await open();
    await enqueue(Call, 'a');
    await trials(1, (ctx) => ctx.step('call', nothing).then(() => then(ctx)));
    expect(await state()).toBe('closed');
  });

  it.each<[string, (ctx: JobContext) => string, boolean]>([
    ['fixed names', () => '', false],
    ['names that differ between jobs', ({ jobId }) => jobId, false],
    ['an earlier failure of the local step', () => '', true],
  ])(
    'close the breaker only once by a local step, so that an outage undoes no workflow, with %s',
    async (_, suffixOf, hasFailedBefore) => {
      const { scheduler, tester, enqueue, drain, open, state } = await boot();
      const order =
        (reserve: () => unknown, charge: () => unknown): Act =>
        async (ctx) => {
          await ctx.step(`reserve${suffixOf(ctx)}`, reserve);
          await ctx.sleep('nap', '1m');
          await ctx.step(`charge${suffixOf(ctx)}`, charge, { maxRetries: 2 });
        };
      const rounds = async (count: number, act: Act): Promise<void> => {
        for (let round = 0; round < count; round += 1) {
          await enqueue(Call, `order ${round}`);
          for (const wait of ['10m', '1m'] as const) await tester.advance(wait).then(() => drain(act));
        }
      };
      if (hasFailedBefore) await enqueue(Call, 'first').then(() => drain(order(down, nothing)));
      else await open();
      await rounds(12, order(nothing, down));
      expect(await scheduler.count({ name: 'call', status: 'failed' })).toBe(0);
      const warned = jest
        .spyOn(Logger.prototype, 'warn')
        .mock.calls.filter(([line]) => /no longer closes/.test(String(line)));
      expect(warned).toHaveLength(1);
      await rounds(3, order(nothing, nothing));
      expect(await state()).toBe('closed');
    },
  );

  it.each(KINDS)(
    'close the breaker only once by a local step, if %s of another name calls the service',
    async (_, calling) => {
      const { stage, scheduler, tester, enqueue, open, state } = await boot();
      const rounds = async (count: number, call: () => unknown): Promise<void> => {
        stage.act = (ctx, { key }) =>
          key === 'caller'
            ? calling(call)(ctx)
            : ctx.step('load', nothing).then(() => ctx.sleep('nap', '1d'));
        for (let round = 0; round < count; round += 1) {
          await enqueue(Once, 'workflow');
          await tester.advance('10m');
          await tester.drain();
        }
      };
      await open();
      await enqueue(Call, 'caller');
      await rounds(8, down);
      await rounds(2, nothing);
      expect([await scheduler.count({ name: 'call', status: 'succeeded' }), await state()]).toEqual([
        1,
        'closed',
      ]);
    },
  );

  it('warn once if they keep snoozing without a step, because that never closes the breaker', async () => {
    const { enqueue, open, trials } = await boot();
    await open();
    await enqueue(Call, 'a', 7);
    await trials(1, (ctx) => ctx.snooze('1d'));
    const warnings = jest.mocked(Logger.prototype).warn.mock.calls.map(([line]) => String(line));
    expect(warnings.filter((line) => line.includes('half-open'))).toEqual([
      expect.stringContaining('ctx.snooze'),
    ]);
  });

  it.each<[string, () => never, string]>([
    ['fails', down, 'open'],
    [
      'fails for a reason of its own',
      () => {
        throw new UnrecoverableError('no such account');
      },
      'half-open',
    ],
  ])('do not close the breaker if a later step %s', async (_, fail, expected) => {
    const { enqueue, open, trials, state } = await boot();
    await open();
    await enqueue(Call, 'a');
    await trials(1, (ctx) => ctx.step('load', nothing).then(() => ctx.step('call', fail)));
    expect(await state()).toBe(expected);
  });

  it('do not close the breaker with a replay that runs no step', async () => {
    const { drain, enqueue, open, trials, state, statusOf } = await boot();
    const workflow: Act = (ctx) => ctx.step('call', nothing).then(() => ctx.sleep('nap', '5m'));
    const id = await enqueue(Call, 'a');
    await drain(workflow);
    await open();
    await trials(1, workflow);
    expect([await statusOf(id), await state()]).toEqual(['succeeded', 'half-open']);
  });

  describe('that run no step', () => {
    const afterNap = (call: Act) => async (ctx: JobContext) => {
      await ctx.sleep('nap', '5m');
      await call(ctx);
    };

    it.each<[string, (call: Act) => Act]>([
      ['after a sleep', afterNap],
      ['before a sleep', (call) => async (ctx) => (await call(ctx), ctx.sleep('nap', '5m'))],
    ])('close the breaker if the job has failed outside steps, %s', async (_, calling) => {
      const { enqueue, trials, state } = await boot();
      await enqueue(Call, 'a');
      await trials(2, calling(down));
      expect(await state()).toBe('open');
      await trials(2, calling(nothing));
      expect(await state()).toBe('closed');
    });

    it('leave the breaker to a new job if the handler has steps', async () => {
      const { drain, enqueue, trials, state } = await boot();
      const afterStep = (call: Act) => (ctx: JobContext) => ctx.step('load', nothing).then(() => call(ctx));
      await enqueue(Call, 'a');
      await drain(afterStep(down));
      expect([await trials(1, afterStep(nothing)), await state()]).toEqual(['a0', 'half-open']);
      await enqueue(Call, 'b');
      expect([await drain(afterStep(nothing)), await state()]).toEqual(['b0', 'closed']);
    });

    it('close the breaker if another job of the name has failed in a replay without steps', async () => {
      const { enqueue, trials, state } = await boot();
      await enqueue(Once, 'a', 2);
      expect(await trials(2, afterNap(down))).toBe('a0 a1 a0');
      expect([await trials(1, afterNap(nothing)), await state()]).toEqual(['a1', 'closed']);
    });

    it.each<[string, Act, Act]>([
      ['before any replay', down, afterNap(nothing)],
      ['in a step', afterNap((ctx) => ctx.step('call', down)), afterNap(nothing)],
      [
        'after the steps of its workflow',
        (ctx) => ctx.step('call', nothing).then(() => afterNap(down)(ctx)),
        afterNap(nothing),
      ],
      [
        'before the steps of its workflow',
        afterNap(down),
        (ctx) => ctx.step('call', nothing).then(() => afterNap(nothing)(ctx)),
      ],
    ])('never close it, and warn once, if another job has failed %s', async (_, failing, waking) => {
      const { stage, tester, scheduler, enqueue, state } = await boot();
      await enqueue(Once, 'opener');
      await scheduler.enqueueMany(Once, work('a', 12));
      stage.act = (ctx, { key }) => (key === 'a' ? waking(ctx) : failing(ctx));
      for (let round = 0; round < 4; round += 1) {
        await tester.drain();
        await tester.advance('10m');
      }
      expect([await scheduler.count({ status: 'succeeded' }), await state()]).toEqual([12, 'half-open']);
      const warnings = jest.mocked(Logger.prototype).warn.mock.calls.map(([line]) => String(line));
      expect(warnings.filter((line) => line.includes('ctx.step'))).toEqual([
        expect.stringContaining('"once"'),
      ]);
    });
  });
});

describe('a breaker on a real node', () => {
  const apps = new HandlerApps();
  const quick = { maxRetries: 1, backoff: { type: 'none' }, breaker: { ...breaker, hold: 100 } } as const;

  it('uses no retry for a trial that times out', async () => {
    const Slow = defineJob('slow', { ...quick, timeout: 200 });
    const handler = (_: unknown, { execution, signal }: JobContext) =>
      execution > 3 ? undefined : sleep(20_000, { signal });
    const { scheduler } = await apps.boot({ slow: [Slow, handler] });
    const handle = await scheduler.enqueue(Slow);
    await handle.result();
    expect(await scheduler.get(handle.id)).toMatchObject({ executions: 4, failures: 1 });
    const trialOf = async () => (await scheduler.executions(handle.id)).find(({ number }) => number === 2);
    await until(async () => (await trialOf())?.lateOutcome);
    expect(await trialOf()).toMatchObject({
      outcome: 'snoozed',
      error: expect.stringContaining('JobTimeoutError'),
    });
  });

  it('lets a job of another lane be the trial after a workflow that keeps failing', async () => {
    const Shared = defineLimit('shared', { breaker: { ...breaker, hold: 500 } });
    const Broken = defineJob('broken', { ...quick, breaker: undefined, limits: [Shared] });
    const Healthy = defineJob('healthy', { lane: 'other', limits: [Shared] });
    let calls = 0;
    const call = (): never => ((calls += 1), down());
    const { scheduler } = await apps.boot(
      { broken: [Broken, (_, ctx) => ctx.step('call', call)], healthy: [Healthy, () => calls] },
      { lanes: { other: {} } },
    );
    await scheduler.enqueue(Broken);
    await until(() => calls >= 2);
    const handle = await scheduler.enqueue(Healthy);
    const callsBefore = calls;
    expect(await handle.result()).toBeLessThanOrEqual(callsBefore + 2);
  });

  it.each([
    ['its own lane', 'default'],
    ['another lane', 'other'],
  ])('lets a less urgent job of %s be the trial after jobs that keep failing', async (_, lane) => {
    const Rows = defineJob<Work>('rows', quick);
    let calls = 0;
    const handler = ({ key }: Work): number => (key === 'bad' ? ((calls += 1), down()) : calls);
    const { scheduler } = await apps.boot({ rows: [Rows, handler] }, { lanes: { other: {} } });
    for (const no of [0, 1, 2]) await scheduler.enqueue(Rows, { key: 'bad', no }, { priority: 'high' });
    await until(() => calls >= 6);
    const handle = await scheduler.enqueue(Rows, { key: 'good', no: 0 }, { priority: 'low', lane });
    const callsBefore = calls;
    expect(await handle.result()).toBeLessThanOrEqual(callsBefore + 6);
  });

  it('does not let two lanes leave a shared permit to each other while both have a possible trial', async () => {
    const Shared = defineLimit('shared', { rateLimit: { max: 1, duration: '1s' } });
    const Rows = defineJob<Work>('rows', { ...quick, maxRetries: 0, limits: [Shared] });
    const Plain = defineJob('plain', { limits: [Shared] });
    const started = deferred<string>();
    const { app, scheduler } = await apps.boot(
      {
        rows: [Rows, ({ key }: Work) => (key === 'bad' ? down() : started.resolve(key))],
        plain: [Plain, () => started.resolve('plain')],
      },
      { lanes: { other: {} } },
    );
    const limits = app.get(RatchetLimits);
    await scheduler.enqueue(Rows, { key: 'bad', no: 0 });
    await until(async () => (await limits.get('rows')).breaker?.state === 'half-open');
    await limits.hold(Shared, '2s');
    await scheduler.enqueue(Rows, { key: 'oldest', no: 0 }, { priority: 'lowest', lane: 'other' });
    await scheduler.enqueue(Plain, undefined, { delay: 100 });
    await scheduler.enqueue(Rows, { key: 'newest', no: 0 }, { delay: 200 });
    await until(async () => !(await limits.get(Shared)).heldUntil);
    const freedMs = nowMs();
    expect(await started.promise).toBe('plain');
    // A permit that is left to another lane stays unused for 1.25 s.
    if (isVirtualTime()) expect(nowMs() - freedMs).toBeLessThan(1_000);
  });

  it('does not keep an urgent job waiting because the trial has a low priority', async () => {
    const Plain = defineJob('plain');
    const [began, gate] = [deferred(), deferred()];
    const started: string[] = [];
    const Rows = defineJob<Work>('rows', quick);
    const { app, scheduler } = await apps.boot(
      {
        rows: [Rows, ({ key }: Work) => (key === 'bad' ? down() : void started.push(key))],
        plain: [Plain, () => (started.push('plain'), began.resolve(), gate.promise)],
      },
      { concurrency: 1 },
    );
    await scheduler.enqueue(Rows, { key: 'bad', no: 0 }, { maxRetries: 0 });
    await until(async () => (await app.get(RatchetLimits).get(Rows)).breaker?.state === 'half-open');
    await scheduler.enqueue(Plain);
    await began.promise;
    await scheduler.enqueue(Rows, { key: 'low', no: 0 }, { priority: 'low' });
    await scheduler.enqueue(Rows, { key: 'urgent', no: 0 }, { priority: 'critical' });
    await scheduler.enqueue(Plain);
    gate.resolve();
    await until(() => started.length === 4);
    expect(started.slice(0, 2)).toEqual(['plain', 'low']);
  });

  it.each([
    ['this execution', 0],
    ['an earlier execution', 300],
  ])('holds the retry of a step that failed in %s while a parallel step runs', async (_, napMs) => {
    const Both = defineJob<Work>('both', {
      ...quick,
      backoff: { type: 'fixed', delay: 1_000, jitter: 0 },
      breaker: { ...breaker, failures: 2 },
    });
    let calls = 0;
    const call = (): unknown => (calls += 1) === 1 && down();
    const [began, ended] = [deferred(), deferred()];
    const slow = () => (began.resolve(), sleep(2_000).then(ended.resolve));
    const handler = ({ no }: Work, ctx: JobContext) =>
      no === 1
        ? down()
        : Promise.all([ctx.step('call', call), ctx.sleep('nap', napMs).then(() => ctx.step('slow', slow))]);
    const { app, scheduler } = await apps.boot({ both: [Both, handler] });
    const handle = await scheduler.enqueue(Both, { key: 'a', no: 0 });
    await began.promise;
    await scheduler.enqueue(Both, { key: 'a', no: 1 }, { maxRetries: 0 });
    await ended.promise;
    await until(async () => (await scheduler.get(handle.id))?.status !== 'running');
    expect(calls).toBe(1);
    await app.get(RatchetLimits).resume(Both);
    await handle.result();
    expect(calls).toBe(2);
  });

  it.each([
    ['stays closed', 9, 1],
    ['opens, and uses no retry for that', 1, 2],
  ])(
    'retries a step whose result a parallel step awaits if the breaker %s',
    async (_, failures, failedCalls) => {
      const Both = defineJob('both', { ...quick, breaker: { ...quick.breaker, failures } });
      let calls = 0;
      const handler = (_payload: unknown, ctx: JobContext) => {
        const first = ctx.step('call', () => ((calls += 1) > failedCalls ? 'answer' : down()));
        return ctx.step('use', () => first);
      };
      const { scheduler } = await apps.boot({ both: [Both, handler] });
      expect(await (await scheduler.enqueue(Both)).result()).toBe('answer');
    },
    40_000,
  );

  it('does not repeat the failed step of a trial while a parallel step is running', async () => {
    const Both = defineJob<Work>('both', quick);
    const executions: number[] = [];
    const handler = ({ no }: Work, ctx: JobContext) => {
      const call = (): unknown => executions.push(ctx.execution) < 3 && down();
      if (no === 0) throw new Error('down');
      return Promise.all([ctx.step('call', call), ctx.step('slow', () => sleep(600))]);
    };
    const { app, scheduler } = await apps.boot({ both: [Both, handler] });
    await scheduler.enqueue(Both, { key: 'a', no: 0 }, { maxRetries: 0 });
    await until(async () => (await app.get(RatchetLimits).get(Both)).breaker?.state === 'half-open');
    await (await scheduler.enqueue(Both, { key: 'a', no: 1 })).result();
    expect(executions).toEqual([1, 2, 3]);
  });

  describe('with a compensation that began while the breaker was closed', () => {
    /** Returns a function that lets the first call of the compensation fail, and waits for the end of the job. */
    async function bootUndo(
      definition: JobDefinition<Work>,
      limit: typeof Api | typeof Hook,
      timeout?: number,
    ) {
      const [began, outage] = [deferred(), deferred()];
      let calls = 0;
      const handler = async ({ no }: Work, ctx: JobContext) => {
        const compensate = async (): Promise<void> => {
          began.resolve();
          if ((calls += 1) > 1) return;
          await (timeout ? sleep(20_000, { signal: ctx.signal }) : outage.promise.then(down));
        };
        if (no === 1) down();
        await ctx.step('book', nothing, { compensate, backoff: { type: 'none' } });
        ctx.cancel('declined');
      };
      const { app, scheduler } = await apps.boot({ book: [definition, handler] });
      const limits = app.get(RatchetLimits);
      const options = { maxRetries: 0, backoff: { type: 'none' }, timeout } as const;
      const { id } = await scheduler.enqueue(definition, { key: 'a', no: 0 }, options);
      await began.promise;
      const open = async (): Promise<void> => {
        await scheduler.enqueue(definition, { key: 'a', no: 1 });
        await until(async () => (await limits.get(limit, { key: 'a' })).breaker?.state === 'open');
      };
      const fail = async () => {
        outage.resolve();
        await until(async () => (await scheduler.get(id))?.status !== 'running');
        await limits.resume(limit);
        await until(async () => (await scheduler.get(id))?.endedAt);
        return [(await scheduler.get(id))?.status, calls];
      };
      return { store: connectionOf(app).limits, open, fail };
    }

    describe.each([
      ['shared', Call, Api],
      ['keyed', Hook, Hook],
    ])('and a %s breaker', (_, definition, limit) => {
      it('uses no retry once the breaker is open, and counts no jobs to find that out', async () => {
        const { store, open, fail } = await bootUndo(definition, limit);
        await open();
        const counts = [jest.spyOn(store, 'list'), jest.spyOn(store, 'keys')];
        expect(await fail()).toEqual(['canceled', 2]);
        expect(counts.flatMap(({ mock }): unknown[] => mock.calls)).toEqual([]);
      });
    });

    it('uses no retry for a timeout once the breaker is open', async () => {
      const { open, fail } = await bootUndo(Call, Api, 2_000);
      await open();
      expect(await fail()).toEqual(['canceled', 2]);
    });

    const Tolerant = defineJob<Work>('tolerant', { breaker: { ...breaker, failures: 5 } });

    it.each([
      ['an error', undefined],
      ['a timeout', 1_000],
    ])('uses a retry for %s while the breaker stays closed', async (_, timeout) => {
      const { fail } = await bootUndo(Tolerant, Tolerant, timeout);
      expect(await fail()).toEqual(['failed', 1]);
    });

    it('uses no retry if the breaker cannot be read', async () => {
      const { store, fail } = await bootUndo(Tolerant, Tolerant);
      Object.assign(store, { isBreakerOpen: () => Promise.reject(new Error('timed out')) });
      expect(await fail()).toEqual(['canceled', 2]);
    });
  });

  it.each([
    [Call, Api, undefined],
    [Hook, Hook, 'a'],
  ])('is reported by diagnose while it is open (%#)', async (definition, limit, key) => {
    const handler = (payload: Work): unknown => payload.no === 9 && down();
    const { app, scheduler } = await apps.boot({ call: [definition, handler] });
    const found = async (code: string) => (await scheduler.diagnose()).find((each) => each.code === code);
    await scheduler.enqueue(definition, { key: 'a', no: 9 }, { maxRetries: 0 });
    await until(async () => (await found('breaker_open')) && found('jobs_failed'));
    expect(await found('breaker_open')).toMatchObject({ severity: 'info', data: { count: 0 } });

    const held = await scheduler.enqueueMany(definition, work('a', 3));
    const finding = await found('breaker_open');
    expect(finding).toMatchObject({ severity: 'warning', data: { limit: limit.name, count: 3 } });
    expect([finding?.data['key'], finding?.sentence]).toEqual([key, expect.stringContaining('3 jobs are')]);
    expect(await found('jobs_failed')).toMatchObject({
      fix: expect.stringContaining('until the breaker has closed'),
      data: { openBreakers: [limit.name] },
    });

    await app.get(RatchetLimits).resume(limit);
    await Promise.all(held.map((handle) => handle.result()));
    expect(await found('breaker_open')).toBeUndefined();
    expect((await found('jobs_failed'))?.data).toEqual({ count: 1, names: [definition.name] });
  });
});

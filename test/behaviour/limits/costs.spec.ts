import { describe, expect, it } from '@jest/globals';
import {
  type ChunkContext,
  type ChunkItem,
  defineJob,
  defineLimit,
  defineSignal,
  Job,
  type JobContext,
  type JobHandle,
  type JobScheduler,
  RatchetLimits,
  RatchetStatistics,
  RecurringScheduler,
} from 'nestjs-ratchet';
import { testKey } from '../../support/encryption-key.js';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps } from '../../support/handler-app.js';
import { isVirtualTime, monotonicMs, sleep, tookMs } from '../../support/time.js';
import { until } from '../../support/until.js';
import { allEnded } from './support.js';

const apps = new HandlerApps();

interface Ask {
  readonly tokens: number;
  readonly key?: string;
  readonly actual?: number;
}

const cost = ({ tokens }: Ask): number => tokens;
const byKey = ({ key = '-' }: Ask): string => key;
const HOURLY = { max: 100, duration: '1h', cost } as const;
const asks = (...costs: number[]): { payload: Ask }[] => costs.map((tokens) => ({ payload: { tokens } }));
const reports = ({ actual }: Ask, ctx: JobContext): Promise<void> => ctx.reportCost(actual);

/** Resolves to what the job waits for, once that is a budget. */
async function waitsForBudget(scheduler: JobScheduler, { id }: JobHandle) {
  const read = async () => (await scheduler.get(id))?.waitingFor;
  await until(async () => 'cost' in ((await read()) ?? {}));
  return await read();
}

/** Notes the cost of each start. */
class Ledger {
  readonly starts: { readonly atMs: number; readonly tokens: number }[] = [];
  readonly handler = ({ tokens }: Ask): void => void this.starts.push({ atMs: monotonicMs(), tokens });

  get costs(): number[] {
    return this.starts.map(({ tokens }) => tokens);
  }

  mostWithin(ms: number): number {
    const from = (startMs: number) =>
      this.starts.filter(({ atMs }) => atMs >= startMs && atMs < startMs + ms);
    return Math.max(...this.starts.map(({ atMs }) => from(atMs).reduce((sum, one) => sum + one.tokens, 0)));
  }
}

describe('a rate with a cost', () => {
  it('starts jobs in their order, and never more than max in one window, on two nodes', async () => {
    const Chat = defineJob<Ask>('chat', { rateLimit: { max: 100, duration: 300, cost } });
    const ledger = new Ledger();
    const { scheduler } = await apps.boot({ chat: [Chat, ledger.handler] });
    await apps.boot({ chat: [Chat, ledger.handler] });
    const handles = await scheduler.enqueueMany(Chat, asks(30, 30, 30, 90, 5, 5, 100, 60, 40, 1));
    const ms = await tookMs(allEnded(handles));
    expect(ledger.mostWithin(298)).toBe(100);
    expect(ledger.costs.indexOf(100)).toBe(6);
    if (isVirtualTime()) expect(ms).toBeLessThan(4 * 300 + 50);
  });

  it('adds up fractions exactly, and millions as cheaply', async () => {
    const Cents = defineJob<Ask>('cents', { rateLimit: { ...HOURLY, max: 3 } });
    const Tokens = defineJob<Ask>('tokens', { rateLimit: { ...HOURLY, max: 1e9 } });
    const { app, scheduler } = await apps.boot({ cents: [Cents, () => 0], tokens: [Tokens, () => 0] });
    await allEnded(await scheduler.enqueueMany(Cents, asks(...Array<number>(30).fill(0.1), 0)));
    await allEnded(await scheduler.enqueueMany(Tokens, asks(6e8, 4e8)));
    expect(await app.get(RatchetLimits).list()).toMatchObject([
      { name: 'cents', hasCost: true, usedCost: 3, nextFreeAt: expect.any(Date) },
      { name: 'tokens', usedCost: 1e9 },
    ]);
  });

  it('gives each key its own budget, and takes the max that was set for a key', async () => {
    const Chat = defineJob<Ask>('chat', { rateLimit: { ...HOURLY, key: byKey } });
    const { app, scheduler } = await apps.boot({ chat: [Chat, () => 0] });
    const limits = app.get(RatchetLimits);
    const ask = (key: string, tokens: number) => scheduler.enqueue(Chat, { key, tokens });
    await (await ask('a', 70)).result();
    const waiting = await ask('a', 70);
    await (await ask('b', 80)).result();
    expect(await waitsForBudget(scheduler, waiting)).toMatchObject({
      cause: 'rate',
      key: 'a',
      cost: { needed: 70, used: 70, max: 100 },
    });
    expect((await scheduler.explain(waiting.id)).sentence).toMatch(/costs 70.*70 of 100/);
    expect((await limits.get(Chat)).usedCost).toBeUndefined();
    await limits.set(Chat, { rateLimit: { max: 140, duration: '1h' } }, { key: 'a' });
    await waiting.result();
    expect(await limits.get(Chat, { key: 'a' })).toMatchObject({ usedCost: 140, rateLimit: { max: 140 } });
    expect(await limits.keys(Chat, { key: 'b' })).toMatchObject([{ usedCost: 80 }]);
  });

  it('lets no tenant that has used up its own budget keep a share of the common budget', async () => {
    const Plan = defineLimit<Ask>('plan', { perTenant: true, rateLimit: HOURLY });
    const Provider = defineLimit<Ask>('provider', { rateLimit: { ...HOURLY, max: 150 } });
    const Chat = defineJob<Ask>('chat', { limits: [Provider, Plan] });
    const context = {
      tenant: 'id',
      capture: () => undefined,
      run: (_: unknown, __: unknown, next: () => unknown) => next(),
    };
    const { app, scheduler } = await apps.boot({ chat: [Chat, reports] }, { context });
    await (await scheduler.forTenant('a').enqueue(Chat, { tokens: 90, actual: 100 })).result();
    const waiting = await scheduler.forTenant('a').enqueue(Chat, { tokens: 100 });
    await waitsForBudget(scheduler.forAllTenants(), waiting);
    await (await scheduler.forTenant('b').enqueue(Chat, { tokens: 50 })).result();
    expect(await app.get(RatchetLimits).get(Plan, { tenant: 'a' })).toMatchObject({
      usedCost: 100,
      waiting: 1,
    });
  });

  it('keeps the cost and the max of an override from the configuration', async () => {
    const Chat = defineJob<Ask>('chat', { rateLimit: HOURLY });
    const overrides = { jobs: { chat: { rateLimit: { max: '500' } } } };
    const { app, scheduler } = await apps.boot({ chat: [Chat, () => 0] }, { overrides });
    await (await scheduler.enqueue(Chat, { tokens: 400 })).result();
    expect(await app.get(RatchetLimits).get(Chat)).toMatchObject({ usedCost: 400 });
  });

  it('does not count the jobs that wait for it as due', async () => {
    const Chat = defineJob<Ask>('chat', { rateLimit: HOURLY });
    const { app, scheduler } = await apps.boot({ chat: [Chat, () => 0] });
    await (await scheduler.enqueue(Chat, { tokens: 60 })).result();
    await scheduler.enqueueMany(Chat, asks(60, 1, 1));
    await until(async () => (await app.get(RatchetStatistics).backlog())[0]?.due === 0);
  });

  it('lets other jobs start behind many keys that have used up their budgets', async () => {
    const Chat = defineJob<Ask>('chat', { rateLimit: { ...HOURLY, key: byKey } });
    const { scheduler } = await apps.boot({ chat: [Chat, () => 0] }, { concurrency: 1 });
    const all = Array.from({ length: 30 }, (_, no) => ({ payload: { key: `k${no}`, tokens: 60 } }));
    await allEnded(await scheduler.enqueueMany(Chat, all));
    await scheduler.enqueueMany(Chat, all);
    const ms = await tookMs((await scheduler.enqueue(Chat, { key: 'new', tokens: 60 })).result());
    if (isVirtualTime()) expect(ms).toBeLessThan(50);
  });
});

describe('cheap jobs do not starve an expensive job', () => {
  it.each([
    ['of their own name', 'cheap', 'default', undefined],
    ['of another name', 'big', 'default', undefined],
    ['of another lane and node', 'big', 'other', undefined],
    ['if each job has its own concurrency key', 'big', 'default', { limit: 2, key: byKey }],
  ])('%s', async (_, name, lane, concurrency) => {
    const limits = [defineLimit<Ask>('model', { concurrency, rateLimit: { max: 100, duration: 400, cost } })];
    const Cheap = defineJob<Ask>('cheap', { limits });
    const Big = name === 'cheap' ? Cheap : defineJob<Ask>(name, { limits, lane });
    const ledger = new Ledger();
    const big = { [name]: [Big, ledger.handler] } as const;
    const { scheduler } = await apps.boot({ cheap: [Cheap, ledger.handler], ...(lane === 'default' && big) });
    if (lane !== 'default') await apps.boot(big);
    const flooding = new AbortController();
    const flood = (async () => {
      for (let no = 0; !flooding.signal.aborted; no += 1) {
        await scheduler.enqueue(Cheap, { tokens: 10, key: `k${no}` });
        await sleep(50);
      }
    })();
    await until(() => ledger.starts.length >= 5);
    const handle = await scheduler.enqueue(Big, { tokens: 95 });
    const before = ledger.starts.length;
    await handle.result().finally(() => flooding.abort());
    await flood;
    expect(ledger.costs.indexOf(95) - before).toBeLessThan(isVirtualTime() ? 1 : 10);
    expect(ledger.mostWithin(398)).toBeLessThanOrEqual(100);
  });

  it('but a more urgent job that fits starts first, and a canceled job holds back nobody', async () => {
    const limits = [defineLimit<Ask>('model', { rateLimit: HOURLY })];
    const [Big, Cheap] = [defineJob<Ask>('big', { limits }), defineJob<Ask>('cheap', { limits })];
    const { scheduler } = await apps.boot({ big: [Big, () => 0], cheap: [Cheap, () => 0] });
    await (await scheduler.enqueue(Cheap, { tokens: 50 })).result();
    const big = await scheduler.enqueue(Big, { tokens: 90 });
    const cheap = await scheduler.enqueue(Cheap, { tokens: 10 });
    expect(await waitsForBudget(scheduler, cheap)).toMatchObject({ behind: [big.id] });
    await (await scheduler.enqueue(Cheap, { tokens: 10 }, { priority: 'critical' })).result();
    await scheduler.cancel(big.id);
    const ms = await tookMs(cheap.result());
    if (isVirtualTime()) expect(ms).toBeLessThan(1_100);
  });
});

describe('the first job that waits for a budget', () => {
  const Model = defineLimit<Ask>('model', { rateLimit: HOURLY });
  const Cheap = defineJob<Ask>('cheap', { limits: [Model] });

  it.each([
    ['its enqueue', 'big', undefined, 1_500],
    ['its definition', 'big', 1_500, undefined],
    ['its enqueue, in the queue of the other jobs', 'cheap', undefined, 1_500],
  ])('fails and frees its share when it expires by the option of %s', async (_, name, ofJob, expiresIn) => {
    const Big = name === 'cheap' ? Cheap : defineJob<Ask>(name, { limits: [Model], expiresIn: ofJob });
    const { app, scheduler } = await apps.boot({ cheap: [Cheap, () => 0], [name]: [Big, () => 0] });
    await (await scheduler.enqueue(Cheap, { tokens: 50 })).result();
    const big = await scheduler.enqueue(Big, { tokens: 90 }, { expiresIn });
    const cheap = await scheduler.enqueue(Cheap, { tokens: 5 });
    expect(await tookMs(cheap.result({ timeout: 10_000 }))).toBeLessThan(isVirtualTime() ? 1_700 : 10_000);
    await expect(big.result()).rejects.toThrow('JOB_EXPIRED');
    expect(await app.get(RatchetLimits).get(Model)).toMatchObject({ usedCost: 55 });
  });

  it.each<[string, (limits: RatchetLimits) => Promise<unknown>]>([
    ['its other limit is paused', (limits) => limits.pause('own')],
    ['its other limit is on hold', (limits) => limits.hold('own', '1h')],
    ['its key is on hold', (limits) => limits.hold('own', '1h', { key: 'a' })],
  ])('frees its share while %s', async (_, stop) => {
    const Own = defineLimit<Ask>('own', { concurrency: { limit: 5, key: byKey } });
    const Big = defineJob<Ask>('big', { limits: [Model, Own] });
    const { app, scheduler } = await apps.boot({ cheap: [Cheap, () => 0], big: [Big, () => 0] });
    await (await scheduler.enqueue(Cheap, { tokens: 50 })).result();
    const big = await scheduler.enqueue(Big, { tokens: 90, key: 'a' });
    // After its first check, a waiter that holds back nobody is not checked again for a long time.
    await sleep(1_500);
    const cheap = await scheduler.enqueue(Cheap, { tokens: 5 });
    expect(await waitsForBudget(scheduler, cheap)).toMatchObject({ behind: [big.id] });
    await stop(app.get(RatchetLimits));
    expect(await tookMs(cheap.result({ timeout: 10_000 }))).toBeLessThan(isVirtualTime() ? 1_100 : 10_000);
  });

  it('is not starved by jobs with an estimate of 0 that report a cost', async () => {
    const limits = [defineLimit<Ask>('model', { rateLimit: { max: 100, duration: 400, cost } })];
    const [Chat, Big] = [defineJob<Ask>('chat', { limits }), defineJob<Ask>('big', { limits })];
    const { app, scheduler } = await apps.boot({ chat: [Chat, reports], big: [Big, () => 0] });
    const flooding = new AbortController();
    const flood = (async () => {
      for (; !flooding.signal.aborted; await sleep(50))
        await scheduler.enqueue(Chat, { tokens: 0, actual: 10 });
    })();
    await until(async () => ((await app.get(RatchetLimits).get('model')).usedCost ?? 0) >= 20);
    const big = await scheduler.enqueue(Big, { tokens: 95 });
    await big.result({ timeout: 10_000 }).finally(() => flooding.abort());
    await flood;
  });

  it('can be a job with an estimate of 0, if reports have brought the sum above max', async () => {
    const { scheduler } = await apps.boot({ cheap: [Cheap, reports] });
    await (await scheduler.enqueue(Cheap, { tokens: 0, actual: 120 })).result();
    const job = await scheduler.enqueue(Cheap, { tokens: 0 });
    await expect(job.result({ timeout: 300 })).rejects.toThrow();
    expect(await waitsForBudget(scheduler, job)).toMatchObject({ cost: { needed: 0, used: 120 } });
  });
});

describe('ctx.reportCost', () => {
  it('frees the rest of the estimate for a waiting job on another node, while the handler still runs', async () => {
    const limits = [defineLimit<Ask>('model', { rateLimit: HOURLY })];
    const [First, Second] = [defineJob<Ask>('first', { limits }), defineJob<Ask>('second', { limits })];
    const [hasStarted, mayReport, mayEnd] = [deferred(), deferred(), deferred()];
    const first = async (_: Ask, ctx: JobContext): Promise<void> => {
      hasStarted.resolve();
      await mayReport.promise;
      await ctx.reportCost(20);
      await mayEnd.promise;
    };
    const { scheduler } = await apps.boot({ first: [First, first] });
    await apps.boot({ second: [Second, () => 0] });
    await scheduler.enqueue(First, { tokens: 100 });
    await hasStarted.promise;
    const second = await scheduler.enqueue(Second, { tokens: 80 });
    await waitsForBudget(scheduler, second);
    await sleep(100);
    mayReport.resolve();
    const ms = await tookMs(second.result()).finally(mayEnd.resolve);
    if (isVirtualTime()) expect(ms).toBeLessThan(50);
  });

  it('charges more than the estimate before the next job starts, even if it is not awaited', async () => {
    const Chat = defineJob<Ask>('chat', { rateLimit: HOURLY, concurrency: 1 });
    const { scheduler } = await apps.boot({ chat: [Chat, (ask: Ask, ctx) => void reports(ask, ctx)] });
    const [first, second] = await scheduler.enqueueMany(Chat, [
      { payload: { tokens: 10, actual: 250 } },
      ...asks(10),
    ]);
    await first!.result();
    expect(await waitsForBudget(scheduler, second!)).toMatchObject({ cost: { used: 250 } });
  });

  it('keeps the last of several reports, ignores an unknown cost, and leaves a rate without a cost alone', async () => {
    const Requests = defineLimit('requests', { rateLimit: { max: 2, duration: '1h' } });
    const Chat = defineJob<Ask>('chat', { rateLimit: HOURLY, limits: [Requests] });
    const chat = async (_: Ask, ctx: JobContext): Promise<void> => {
      for (const actual of [90, 5, 70, 30, undefined, null]) await ctx.reportCost(actual);
    };
    const { app, scheduler } = await apps.boot({ chat: [Chat, chat] });
    for (const tokens of [50, 1]) await (await scheduler.enqueue(Chat, { tokens })).result();
    expect(await app.get(RatchetLimits).get(Chat)).toMatchObject({ usedCost: 60 });
    const third = await scheduler.enqueue(Chat, { tokens: 1 });
    expect((await scheduler.get(third.id))?.waitingFor).toMatchObject({ cause: 'rate', limit: 'requests' });
  });

  it('needs the name of the limit if the rates count different things, and rejects what is no cost', async () => {
    const Output = defineLimit('output', { rateLimit: { ...HOURLY, cost: () => 40 } });
    const Chat = defineJob<Ask>('chat', { rateLimit: HOURLY, limits: [Output], maxRetries: 0 });
    const Plain = defineJob('plain', { maxRetries: 0 });
    const chat = async (_: Ask, ctx: JobContext): Promise<void> => {
      expect(() => ctx.reportCost(1)).toThrow(/INVALID_COST.*10 for "chat", 40 for "output".*ctx.limit/);
      for (const bad of [NaN, -1, Infinity, '5'])
        expect(() => ctx.limit(Output).reportCost(bad as number)).toThrow(
          'must be a finite number of 0 or more',
        );
      await ctx.limit(Output).reportCost(7);
    };
    const { app, scheduler } = await apps.boot({
      chat: [Chat, chat],
      plain: [Plain, (_, ctx) => ctx.reportCost(1)],
    });
    await (await scheduler.enqueue(Chat, { tokens: 10 })).result();
    expect(await app.get(RatchetLimits).list()).toMatchObject([{ usedCost: 10 }, { usedCost: 7 }]);
    await expect((await scheduler.enqueue(Plain)).result()).rejects.toThrow('has no rate with a cost');
  });

  it('is offered by each job of a chunk, and a chunk only takes the jobs that fit', async () => {
    const Embed = defineJob<Ask>('embed', { rateLimit: HOURLY });
    const sizes: number[] = [];
    class Embedder {
      @Job(Embed, { chunk: { size: 10 } })
      embed(items: ChunkItem<Ask>[], chunk: ChunkContext): void {
        sizes.push(items.length);
        expect(() => (chunk as JobContext).reportCost(1)).toThrow('NEEDS_CHUNK_ITEM');
        for (const { ctx } of items) void ctx.reportCost(10);
      }
    }
    const { app, scheduler } = await apps.boot({}, {}, { providers: [Embedder] });
    await allEnded(await scheduler.enqueueMany(Embed, asks(30, 30, 30, 30, 30)));
    expect(Math.max(...sizes)).toBe(3);
    expect(await app.get(RatchetLimits).get(Embed)).toMatchObject({ usedCost: 50 });
  });
});

describe('a job whose cost is above max', () => {
  it('fails at once without a retry, blocks nobody, and runs after max is raised', async () => {
    const Chat = defineJob<Ask>('chat', { rateLimit: HOURLY, concurrency: 1 });
    const ledger = new Ledger();
    const { app, scheduler } = await apps.boot({ chat: [Chat, ledger.handler] });
    const [big, small] = await scheduler.enqueueMany(Chat, asks(101, 100));
    await small!.result();
    await expect(big!.result()).rejects.toMatchObject({
      failure: {
        code: 'COST_ABOVE_LIMIT',
        message: expect.stringMatching(/cost of 101.*"chat".*max of 100/),
      },
    });
    await app.get(RatchetLimits).set(Chat, { rateLimit: { max: 201, duration: '1h' } });
    await scheduler.redrive(big!.id);
    await until(() => ledger.costs.length === 2);
    expect(await app.get(RatchetLimits).get(Chat)).toMatchObject({ usedCost: 201 });
  });

  it('fails when the max of its key is lowered while it waits', async () => {
    const Chat = defineJob<Ask>('chat', { rateLimit: { ...HOURLY, key: byKey } });
    const { app, scheduler } = await apps.boot({ chat: [Chat, () => 0] });
    await (await scheduler.enqueue(Chat, { key: 'a', tokens: 20 })).result();
    const big = await scheduler.enqueue(Chat, { key: 'a', tokens: 90 });
    const small = await scheduler.enqueue(Chat, { key: 'a', tokens: 10 });
    await waitsForBudget(scheduler, small);
    await app.get(RatchetLimits).set(Chat, { rateLimit: { max: 50, duration: '1h' } }, { key: 'a' });
    await expect(big.result()).rejects.toThrow('max of 50 for the key');
    await small.result();
  });
});

describe('a workflow with a cost', () => {
  const Go = defineSignal('go');

  it('continues after its waits for nothing, ahead of waiting jobs, and reports nothing twice', async () => {
    const Flow = defineJob<Ask>('flow', { rateLimit: HOURLY });
    const flow = async (_: Ask, ctx: JobContext): Promise<void> => {
      await ctx.step('first', () => ctx.reportCost(40));
      for (const name of ['second', 'third']) await ctx.reportCost(await ctx.step(name, () => 30));
      await ctx.waitForSignal('go', Go);
      await ctx.sleep('nap', 1_200);
      await ctx.reportCost(await ctx.step('last', () => 5));
    };
    const { app, scheduler } = await apps.boot({ flow: [Flow, flow] });
    const running = await scheduler.enqueue(Flow, { tokens: 80 });
    await until(async () => (await scheduler.get(running.id))?.waitingFor?.reason === 'step');
    expect(await waitsForBudget(scheduler, await scheduler.enqueue(Flow, { tokens: 80 }))).toMatchObject({
      cost: { used: 100 },
    });
    await app.get(RatchetLimits).set(Flow, { rateLimit: { max: 90, duration: '1h' } });
    await scheduler.signal(Go);
    await running.result();
    expect(await app.get(RatchetLimits).get(Flow)).toMatchObject({ usedCost: 105 });
  });

  it('pays for each retry of its handler, before and after a wait, but not for the wait that follows a retry', async () => {
    const Flow = defineJob<Ask>('flow', { rateLimit: HOURLY, backoff: { type: 'none' } });
    let calls = 0;
    const flow = async (_: Ask, ctx: JobContext): Promise<void> => {
      if (ctx.execution === 1) throw new Error('before');
      await ctx.waitForSignal('go', Go);
      if ((calls += 1) === 1) throw new Error('after');
    };
    const { app, scheduler } = await apps.boot({ flow: [Flow, flow] });
    const job = await scheduler.enqueue(Flow, { tokens: 10 });
    await until(async () => (await scheduler.get(job.id))?.waitingFor?.reason === 'step');
    await scheduler.signal(Go);
    await job.result();
    expect(await app.get(RatchetLimits).get(Flow)).toMatchObject({ usedCost: 30 });
  });

  it('waits for the budget before it retries a step, and pays its estimate again', async () => {
    const Flow = defineJob<Ask>('flow', { rateLimit: HOURLY, backoff: { type: 'none' } });
    const mayFail = deferred();
    const flow = ({ key }: Ask, ctx: JobContext): Promise<void> =>
      ctx.step('model', async ({ attempt }) => {
        if (key !== 'fails' || attempt > 1) return;
        await mayFail.promise;
        await ctx.reportCost(0);
        await until(async () => (await app.get(RatchetLimits).get(Flow)).usedCost === 80);
        throw new Error('overloaded');
      });
    const { app, scheduler } = await apps.boot({ flow: [Flow, flow] });
    const limits = app.get(RatchetLimits);
    const [job, other] = await scheduler.enqueueMany(Flow, [
      { payload: { tokens: 90, key: 'fails' } },
      ...asks(80),
    ]);
    mayFail.resolve();
    await other!.result();
    expect(await waitsForBudget(scheduler, job!)).toMatchObject({ cost: { needed: 90 } });
    await limits.set(Flow, { rateLimit: { max: 170, duration: '1h' } });
    await job!.result();
    expect(await limits.get(Flow)).toMatchObject({ usedCost: 170 });
  });

  it('pays for the retry of a step after a wait, but not for a later wait or for the retry of a compensation', async () => {
    const Flow = defineJob<Ask>('flow', { rateLimit: HOURLY, backoff: { type: 'none' }, maxRetries: 1 });
    const failOnce = ({ attempt }: { attempt: number }): void => {
      if (attempt === 1) throw new Error('overloaded');
    };
    const flow = async (_: Ask, ctx: JobContext): Promise<void> => {
      await ctx.sleep('before', 1_200);
      await ctx.step('model', failOnce, { compensate: (_result, step) => failOnce(step) });
      await ctx.sleep('after', 1_200);
      await ctx.step('last', () => Promise.reject(new Error('broken')), { maxRetries: 0 });
    };
    const { app, scheduler } = await apps.boot({ flow: [Flow, flow] });
    await expect((await scheduler.enqueue(Flow, { tokens: 10 })).result()).rejects.toThrow('broken');
    expect(await app.get(RatchetLimits).get(Flow)).toMatchObject({ usedCost: 20 });
  });

  it('waits with the retry of a step beyond expiresIn, because a job with steps does not expire', async () => {
    const Flow = defineJob<Ask>('flow', { rateLimit: HOURLY, backoff: { type: 'none' }, expiresIn: 1_000 });
    const flow = (_: Ask, ctx: JobContext): Promise<void> =>
      ctx.step('model', ({ attempt }) => {
        if (attempt === 1) throw new Error('overloaded');
      });
    const { scheduler } = await apps.boot({ flow: [Flow, flow] });
    const job = await scheduler.enqueue(Flow, { tokens: 60 });
    await expect(job.result({ timeout: 2_500 })).rejects.toThrow('RESULT_TIMEOUT');
    expect(await scheduler.get(job.id)).toMatchObject({ executions: 1 });
  });

  it('pays for the retry of a step that a parallel step waits for', async () => {
    const Flow = defineJob<Ask>('flow', { rateLimit: HOURLY, backoff: { type: 'none' } });
    const flow = async (_: Ask, ctx: JobContext): Promise<void> => {
      const model = ctx.step('model', ({ attempt }) => {
        if (attempt === 1) throw new Error('overloaded');
        hasRetried.resolve();
        return ctx.reportCost(7);
      });
      await Promise.all([model, ctx.step('watch', () => hasRetried.promise)]);
    };
    const hasRetried = deferred();
    const { app, scheduler } = await apps.boot({ flow: [Flow, flow] });
    await (await scheduler.enqueue(Flow, { tokens: 10 })).result();
    expect(await app.get(RatchetLimits).get(Flow)).toMatchObject({ usedCost: 17 });
  }, 20_000);

  it('replaces its estimate by the first report after its waits, and only once', async () => {
    const Flow = defineJob<Ask>('flow', { rateLimit: { ...HOURLY, max: 500 } });
    const flow = async ({ actual }: Ask, ctx: JobContext): Promise<void> => {
      if (actual === undefined) return;
      await ctx.sleep('first', 300);
      await ctx.sleep('second', 300);
      await ctx.step('model', () => ctx.reportCost(actual));
      await ctx.sleep('third', 300);
      await ctx.reportCost(5);
    };
    const { app, scheduler } = await apps.boot({ flow: [Flow, flow] });
    await allEnded(
      await scheduler.enqueueMany(Flow, [{ payload: { tokens: 100, actual: 30 } }, ...asks(200)]),
    );
    expect(await app.get(RatchetLimits).get(Flow)).toMatchObject({ usedCost: 235 });
  });

  it('counts a report in full if its estimate has expired during the wait', async () => {
    const Flow = defineJob<Ask>('flow', { rateLimit: { max: 100, duration: 1_000, cost } });
    const flow = async (_: Ask, ctx: JobContext): Promise<unknown> => {
      await ctx.sleep('nap', 1_200);
      await ctx.reportCost(30);
      return (await app.get(RatchetLimits).get(Flow)).usedCost;
    };
    const { app, scheduler } = await apps.boot({ flow: [Flow, flow] });
    expect(await (await scheduler.enqueue(Flow, { tokens: 100 })).result()).toBe(30);
  });

  it('pays for each child of ctx.call and ctx.all, sees a child that is too expensive fail, and pays for a fork', async () => {
    const Model = defineJob<Ask>('model', { rateLimit: HOURLY });
    const Agent = defineJob<Ask, string>('agent', { rateLimit: HOURLY });
    const agent = async (_: Ask, ctx: JobContext): Promise<string> => {
      await ctx.call('one', Model, { tokens: 50, actual: 20 });
      await ctx.all('many', Model, [{ tokens: 30 }, { tokens: 5 }]);
      const text = await ctx.call('huge', Model, { tokens: 500 }).then(() => '', String);
      return ctx.step('end', () => text);
    };
    const { app, scheduler } = await apps.boot({ model: [Model, reports], agent: [Agent, agent] });
    const job = await scheduler.enqueue(Agent, { tokens: 7 });
    expect(await job.result()).toMatch('COST_ABOVE_LIMIT');
    await (await scheduler.fork(job.id, { from: 'end' })).result();
    expect(await app.get(RatchetLimits).list()).toMatchObject([{ usedCost: 14 }, { usedCost: 55 }]);
  });
});

describe('the cost of a job', () => {
  it.each([
    ['NaN', () => NaN, 'but it returned NaN'],
    ['a negative number', () => -1, 'must return a finite number of 0 or more'],
    ['a promise', () => Promise.reject(new Error('late')), 'must return a finite number'],
    ['an error', () => JSON.parse('{') as number, 'threw an error'],
  ])(
    'is rejected by enqueue if the function gives %s, and fails a job that was enqueued by name',
    async (_, bad, text) => {
      const Chat = defineJob('chat', { rateLimit: { ...HOURLY, cost: bad as () => number } });
      const { scheduler: producer } = await apps.boot({});
      const named = await producer.enqueueNamed('chat', undefined);
      const { scheduler } = await apps.boot({ chat: [Chat, () => 0] });
      await expect(scheduler.enqueue(Chat)).rejects.toMatchObject({
        code: 'INVALID_COST',
        message: expect.stringContaining(text),
      });
      await expect(named.result()).rejects.toMatchObject({ failure: { code: 'INVALID_COST' } });
    },
  );

  it.each([
    ['plain', {}],
    ['encrypted', { encryption: { keys: { first: testKey() } } }],
  ])(
    'is computed by the worker for %s jobs of a schedule and of producers that do not know it',
    async (_, options) => {
      const Chat = defineJob<Ask>('chat', { rateLimit: HOURLY });
      const Before = defineJob<Ask>('chat', { rateLimit: { max: 5, duration: '1h' } });
      const seen: unknown[] = [];
      const { app, scheduler } = await apps.boot(
        { chat: [Chat, (_: Ask, ctx) => void seen.push(ctx.metadata)] },
        options,
      );
      const { scheduler: producer } = await apps.boot({}, options);
      await (await producer.enqueueNamed('chat', { tokens: 1 }, { metadata: [1] })).result();
      await (await producer.enqueue(Before, { tokens: 2 }, { metadata: { b: 1, a: 2 } })).result();
      await (await scheduler.enqueue(Chat, { tokens: 4 })).result();
      const recurring = app.get(RecurringScheduler);
      await recurring.create({ id: 'daily', job: Chat, payload: { tokens: 8 }, every: '1d' });
      await recurring.trigger('daily');
      await until(() => seen.length === 4);
      expect(seen.slice(0, 3)).toEqual([[1], { b: 1, a: 2 }, undefined]);
      await waitsForBudget(scheduler, await producer.enqueueNamed('chat', { tokens: 86 }));
      expect(await app.get(RatchetLimits).get(Chat)).toMatchObject({ usedCost: 15 });
    },
  );

  it('is checked when a schedule is created', async () => {
    const Chat = defineJob<Ask>('chat', { rateLimit: HOURLY });
    const { app } = await apps.boot({ chat: [Chat, () => 0] });
    const schedule = { id: 'daily', job: Chat, payload: { tokens: -1 }, every: '1d' } as const;
    await expect(app.get(RecurringScheduler).create(schedule)).rejects.toThrow('INVALID_COST');
  });

  it('is that of the last payload after a debounce or a replace', async () => {
    const limits = [defineLimit<Ask>('model', { rateLimit: HOURLY })];
    const Index = defineJob<Ask>('index', { limits, debounce: { key: byKey, period: 500 } });
    const Chat = defineJob<Ask>('chat', { limits });
    const { app, scheduler } = await apps.boot({ index: [Index, () => 0], chat: [Chat, () => 0] });
    await scheduler.enqueue(Index, { tokens: 90 });
    await (await scheduler.enqueue(Index, { tokens: 20 })).result();
    await waitsForBudget(scheduler, await scheduler.enqueue(Chat, { tokens: 95 }, { businessKey: 'k' }));
    await (
      await scheduler.enqueue(Chat, { tokens: 3 }, { businessKey: 'k', onConflict: 'replace' })
    ).result();
    expect(await app.get(RatchetLimits).get('model')).toMatchObject({ usedCost: 23 });
  });

  it('is not charged if the job has expired before its handler was called', async () => {
    const Chat = defineJob<Ask>('chat', { rateLimit: HOURLY, expiresIn: 50 });
    const job = await (await apps.boot({})).scheduler.enqueue(Chat, { tokens: 90 });
    await sleep(100);
    const { app } = await apps.boot({ chat: [Chat, () => 0] });
    await expect(job.result()).rejects.toThrow('JOB_EXPIRED');
    expect(await app.get(RatchetLimits).get(Chat)).toMatchObject({ usedCost: 0 });
  });

  it('is computed again when a job that was too expensive is redriven after a fix', async () => {
    const Wrong = defineJob<Ask>('chat', { rateLimit: { ...HOURLY, cost: () => 1e6 } });
    const Fixed = defineJob<Ask>('chat', { rateLimit: HOURLY });
    const before = await apps.boot({ chat: [Wrong, () => 0] });
    const job = await before.scheduler.enqueue(Wrong, { tokens: 9 });
    await expect(job.result()).rejects.toThrow('COST_ABOVE_LIMIT');
    await before.app.close();
    const ledger = new Ledger();
    await (await apps.boot({ chat: [Fixed, ledger.handler] })).scheduler.redrive(job.id);
    await until(() => ledger.costs.length === 1);
  });
});

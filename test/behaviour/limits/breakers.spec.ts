import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it, jest } from '@jest/globals';
import { Logger } from '@nestjs/common';
import {
  defineJob,
  defineLimit,
  type JobContext,
  type JobDefinition,
  RatchetBuckets,
  RatchetEvents,
  RatchetLimits,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { TRIAL_REPORT_MS } from '../../../lib/store/rules/breaker.js';
import { z } from 'zod';
import { chunkHandler, type Row, rows } from '../handlers/chunk-handler.js';
import { HandlerApps } from '../../support/handler-app.js';
import { StoreKit } from '../../support/store-kit.js';
import { until } from '../../support/until.js';
import { ListKit } from '../../support/testing/app.js';
import { Stage } from '../../support/testing/limited-jobs.js';
import { monotonicMs } from '../../support/time.js';
import { byKey, work, type Work } from './support.js';

const breaker = { failures: 2, window: '1m', hold: '10m' } as const;
const policy = { maxRetries: 5, backoff: { type: 'fixed', delay: '1d', jitter: 0 } } as const;
const Api = defineLimit('api', { breaker });
const Call = defineJob<Work>('call', { ...policy, limits: [Api] });
const Expiring = defineJob<Work>('expiring', { ...policy, limits: [Api], expiresIn: '1s' });
const Hook = defineJob<Work>('hook', { ...policy, breaker: { ...breaker, key: byKey } });
const perKey = { ...policy, concurrency: { limit: 5, key: byKey } };
const rateLimit = { max: 1_000, duration: '1s' } as const;
const Keyed = defineJob<Work>('keyed', { ...perKey, breaker });
const SharedRate = defineJob<Work>('shared-rate', { ...perKey, rateLimit, breaker });
const Scoped = defineJob<Work>('scoped', { ...perKey, rateLimit, breaker: { ...breaker, scope: 'key' } });
const JOBS = [Call, Expiring, Hook, Keyed, SharedRate, Scoped];

const down = (): never => {
  throw new Error('down');
};

describe.each([new ListKit(), new StoreKit()])('a circuit breaker with $name', (kit) => {
  let warnings: string[];
  beforeAll(() => kit.open());
  beforeEach(() => {
    warnings = [];
    jest.spyOn(Logger.prototype, 'warn').mockImplementation((line) => void warnings.push(String(line)));
  });
  afterEach(() => kit.clear());
  afterEach(() => void jest.restoreAllMocks());
  afterAll(() => kit.close());

  async function boot() {
    const stage = new Stage();
    const { app, tester, scheduler } = await kit.boot(stage.providers(JOBS));
    const limits = app.get(RatchetLimits);
    /** Runs what is due with the given handler, and returns the jobs that started. */
    const drain = async (act: (ctx: JobContext) => unknown = () => undefined): Promise<string> => {
      stage.act = act;
      stage.started.length = 0;
      await tester.drain();
      return stage.started.join(' ');
    };
    const enqueue = (definition: JobDefinition<Work>, key: string, count: number) =>
      scheduler.enqueueMany(definition, work(key, count));
    const state = async () => (await limits.get(Api)).breaker?.state;
    return { app, tester, scheduler, limits, drain, enqueue, state };
  }

  it('opens, lets one trial through after each hold, and closes when a trial succeeds', async () => {
    const { app, tester, scheduler, drain, enqueue, state } = await boot();
    const events: unknown[] = [];
    for (const type of ['breaker.opened', 'breaker.closed'] as const)
      app.get(RatchetEvents).on(type, (event) => void events.push({ type, ...event }));
    const handles = await enqueue(Call, 'a', 6);
    expect([await drain(down), await state()]).toEqual(['a0 a1', 'open']);
    expect(warnings.join()).toContain('The circuit breaker of limit "api" has opened after 2 failures');
    expect((await scheduler.explain(handles[5]!.id)).sentence).toContain(
      'circuit breaker of limit "api" is open',
    );

    await tester.advance('10m');
    expect([await state(), await drain(down), await state()]).toEqual(['half-open', 'a2', 'open']);
    await tester.advance('10m');
    expect([await drain(), await state()]).toEqual(['a3 a4 a5', 'closed']);
    expect(await scheduler.get(handles[5]!.id)).toMatchObject({ executions: 1, failures: 0 });
    expect(events).toMatchObject([
      { type: 'breaker.opened', limit: 'api', afterTrial: false, forMs: 600_000 },
      { type: 'breaker.opened', afterTrial: true, jobId: handles[2]!.id },
      { type: 'breaker.closed', jobId: handles[3]!.id },
    ]);
  });

  it('ignores outcomes that say nothing about the service, and then lets the next trial through', async () => {
    const { tester, drain, enqueue, state } = await boot();
    const neutral: ((ctx: JobContext) => unknown)[] = [
      (ctx) => ctx.snooze('1d'),
      (ctx) => ctx.sleep('nap', '1d'),
      (ctx) => ctx.cancel('declined'),
      () => Promise.reject(new UnrecoverableError('no such account')),
    ];
    const runAll = async (): Promise<void> => {
      await enqueue(Expiring, 'e', 2);
      await tester.advance('2s');
      await drain();
      for (const act of neutral) {
        await enqueue(Call, 'a', 2);
        expect(await drain(act)).toBe('a0 a1');
      }
    };
    await runAll();
    expect(await state()).toBe('closed');
    await enqueue(Call, 'b', 2);
    await drain(down);
    await tester.advance('10m');
    await runAll();
    expect(await state()).toBe('half-open');
  });

  it.each<[string, (ctx: JobContext) => unknown]>([
    ['a step that is retried', (ctx) => ctx.step('call', down)],
    ['a step without retries', (ctx) => ctx.step('call', down, { maxRetries: 0 })],
    [
      'an error with retryAfter',
      () => Promise.reject(Object.assign(new Error('busy'), { retryAfter: '3600' })),
    ],
  ])('counts %s as one failure', async (_, act) => {
    const { drain, enqueue } = await boot();
    await enqueue(Call, 'a', 3);
    expect(await drain(act)).toBe('a0 a1');
  });

  it.each([
    ['hook', Hook, 'b0'],
    ['keyed', Keyed, 'b0'],
    ['scoped', Scoped, 'b0'],
    ['shared-rate', SharedRate, ''],
  ])(
    'of the limit %s stops the right keys, until an operator resumes the limit',
    async (_, definition, free) => {
      const { limits, drain, enqueue } = await boot();
      await enqueue(definition, 'a', 4);
      expect(await drain(down)).toBe('a0 a1');
      await enqueue(definition, 'b', 1);
      expect(await drain()).toBe(free);
      expect((await limits.get(definition, { key: 'a' })).breaker?.state).toBe('open');
      expect([await limits.resume(definition), await drain()]).toEqual([
        true,
        expect.stringMatching(/a2.*a3/),
      ]);
    },
  );
});

describe('defineLimit', () => {
  it.each<[object, string]>([
    [{ breaker: { failures: 5 } }, 'window'],
    [{ breaker: { ...breaker, failures: 0 } }, 'breaker.failures'],
    [{ breaker: { ...breaker, scope: 'key' } }, 'the limit has no key function'],
    [{ breaker: { ...breaker, key: byKey }, concurrency: 2 }, 'give the breaker a limit of its own'],
  ])('rejects %j', (given, words) => {
    expect(() => defineLimit('api', given)).toThrow(words);
  });

  it.each(['#feature', 'mail#debounce'])('rejects the reserved name %s', (name) => {
    expect(() => defineLimit(name, { concurrency: 1 })).toThrow('Ratchet uses such limits itself');
  });
});

describe('defineJob', () => {
  const scoped = { breaker: { ...breaker, scope: 'key' } } as const;

  it("rejects the breaker scope 'key' only if no job can have a key", () => {
    const limits = [defineLimit('tenant', { concurrency: { limit: 1, key: byKey } })];
    expect(() => defineJob<Work>('call', { ...scoped, limits })).toThrow('own limit has no key function');
    expect(() => defineJob('keyed by limitKey', scoped)).not.toThrow();
  });
});

describe('a circuit breaker on a real node', () => {
  const apps = new HandlerApps();

  it.each(['released', 'canceled'])(
    'starts the next trial at once if a trial is %s before it starts',
    async (how) => {
      const limits = { maxRetries: 0, breaker: { ...breaker, failures: 1, hold: 1 } };
      const Save = defineJob<Row>('save', limits);
      // A trial stays claimed, but does not start, for as long as its payload is being decoded.
      let isDecoded = Promise.resolve(true);
      const schema = z.object({ no: z.number() }).refine(() => isDecoded);
      const { provider } = chunkHandler(
        defineJob('save', { ...limits, schema }),
        { size: 2, wait: '1h' },
        down,
      );
      const { app, scheduler } = await apps.boot({}, {}, { providers: [provider] });
      await scheduler.enqueueMany(Save, rows(2));
      await until(async () => (await app.get(RatchetLimits).get(Save)).breaker?.state === 'half-open');
      isDecoded = new Promise(() => undefined);
      const [trial] = await scheduler.enqueueMany(Save, rows(2));
      const isClaimed = async () => (await scheduler.count({ status: 'running' })) === 1;
      await until(isClaimed);
      const fromMs = monotonicMs();
      if (how === 'canceled') await scheduler.cancel(trial!.id);
      else {
        await app.get(RatchetBuckets).pauseLane('default');
        await until(async () => !(await isClaimed()));
        await app.get(RatchetBuckets).resumeLane('default');
      }
      await until(isClaimed);
      expect(monotonicMs() - fromMs).toBeLessThan(TRIAL_REPORT_MS);
    },
  );

  it.each([1, 100])('holds back even the retry of a step after %d ms', async (delay) => {
    const Charge = defineJob('charge', { breaker: { ...breaker, failures: 1 } });
    let calls = 0;
    const charge = (): never => {
      calls += 1;
      return down();
    };
    const handler = (_: unknown, ctx: JobContext) =>
      ctx.step('charge', charge, { backoff: { type: 'fixed', delay } });
    const { scheduler } = await apps.boot({ charge: [Charge, handler] });
    const { id } = await scheduler.enqueue(Charge);
    await until(async () => calls > 1 || (await scheduler.get(id))?.waitingFor?.cause === 'breaker');
    expect(calls).toBe(1);
  });
});

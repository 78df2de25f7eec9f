import { afterAll, afterEach, beforeAll, describe, expect, it, jest } from '@jest/globals';
import { Logger } from '@nestjs/common';
import { defineJob, defineLimit, type HoldOptions, type JobContext, RatchetLimits } from 'nestjs-ratchet';
import { StoreKit } from '../../support/store-kit.js';
import { ListKit } from '../../support/testing/app.js';
import { Stage } from '../../support/testing/limited-jobs.js';
import { byKey, type Work } from './support.js';

const policy = { maxRetries: 0, backoff: { delay: '1m', jitter: 0 } } as const;
const rate = { max: 1_000, duration: '1s' } as const;
const SharedRate = defineJob<Work>('shared-rate', {
  ...policy,
  concurrency: { limit: 2, key: byKey },
  rateLimit: rate,
});
const Keyed = defineJob<Work>('keyed', { ...policy, concurrency: { limit: 2, key: byKey } });
const Unkeyed = defineJob<Work>('unkeyed', { ...policy, concurrency: 2 });
const TwoKeys = defineJob<Work>('two-keys', {
  ...policy,
  concurrency: { limit: 2, key: byKey },
  rateLimit: { ...rate, key: ({ no }) => (no === 0 ? 'a' : 'other') },
});
const Api = defineLimit('api', { rateLimit: rate });
const Tenant = defineLimit<Work>('tenant', { concurrency: { limit: 2, key: byKey } });
const perKey = { ...policy, concurrency: { limit: 2, key: byKey } };
const OneOtherKey = defineJob<Work>('one-other-key', { ...perKey, limits: [Api] });
const TwoOtherKeys = defineJob<Work>('two-other-keys', { ...perKey, limits: [Api, Tenant] });
const JOBS = {
  'shared-rate': SharedRate,
  keyed: Keyed,
  unkeyed: Unkeyed,
  'two-keys': TwoKeys,
  'one-other-key': OneOtherKey,
  'two-other-keys': TwoOtherKeys,
};
const DAY_MS = 86_400_000;

describe.each([new ListKit(), new StoreKit()])('ctx.limit().hold() with $name', (kit) => {
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterEach(() => void jest.restoreAllMocks());
  afterAll(() => kit.close());

  async function boot() {
    const stage = new Stage();
    const { app, tester, scheduler } = await kit.boot(stage.providers(Object.values(JOBS)));
    const limits = app.get(RatchetLimits);
    /** Runs one job of the key `a`. */
    const run = async (definition: typeof Keyed, body: (ctx: JobContext) => unknown) => {
      stage.act = body;
      const { id } = await scheduler.enqueue(definition, { key: 'a', no: 0 });
      const ran = await tester.runNext();
      stage.act = () => undefined;
      stage.started.length = 0;
      return { id, ran };
    };
    const warn = jest.spyOn(Logger.prototype, 'warn').mockImplementation(() => undefined);
    const warnings = (): string => warn.mock.calls.map(([line]) => String(line)).join('\n');
    return { stage, tester, scheduler, limits, run, warnings };
  }

  it.each<[keyof typeof JOBS, HoldOptions['scope'], string[]]>([
    ['shared-rate', 'key', ['b1']],
    ['shared-rate', undefined, []],
    ['keyed', undefined, ['b1']],
    ['keyed', 'all', []],
    ['unkeyed', 'key', []],
    ['two-keys', 'key', ['a1', 'b1']],
  ])('holding the limit %s with the scope %s lets only %j start', async (name, scope, free) => {
    const { stage, tester, scheduler, run } = await boot();
    await run(JOBS[name], (ctx) => ctx.limit(name).hold('10m', { scope }));
    for (const key of ['a', 'b']) await scheduler.enqueue(JOBS[name], { key, no: 1 });
    await tester.drain({ within: '9m' });
    expect(stage.started).toEqual(free);
    await tester.drain({ within: '11m' });
    expect(stage.started.toSorted()).toEqual(['a1', 'b1']);
  });

  it.each<[keyof typeof JOBS, string, string[], RegExp]>([
    ['one-other-key', 'api', ['b1'], /^$/],
    ['two-other-keys', 'api', [], /holds all jobs.*"(tenant|two-other-keys)" or "(tenant|two-other-keys)"/],
    ['unkeyed', 'unkeyed', [], /holds all jobs.*give the job a concurrency limit with a key/],
  ])(
    "when the job %s holds the unkeyed limit %s with the scope 'key', only %j start",
    async (name, limit, free, warning) => {
      const { stage, tester, scheduler, run, warnings } = await boot();
      await run(JOBS[name], (ctx) => ctx.limit(limit).hold('10m', { scope: 'key' }));
      for (const key of ['a', 'b']) await scheduler.enqueue(JOBS[name], { key, no: 1 });
      await tester.drain({ within: '9m' });
      expect(stage.started).toEqual(free);
      expect(warnings()).toMatch(warning);
    },
  );

  it.each<[string | number, HoldOptions | undefined, number, RegExp]>([
    ['7d', undefined, 7, /^$/],
    [7 * DAY_MS, { scope: 'key' }, 7, /^$/],
    ['7d', { scope: 'key' }, 1, /held for one day.*milliseconds.*resume-limit.*--key.*run-now/],
    ['7d', { scope: 'all' }, 1, /held for one day.*resume-limit(?!.*--key).*run-now/],
  ])('a hold of %j with the options %j lasts %d days', async (duration, options, days, warning) => {
    const { tester, limits, run, warnings } = await boot();
    await run(Keyed, (ctx) => ctx.limit('keyed').hold(duration, options));
    const [key] = await limits.keys(Keyed, { key: 'a' });
    expect((key!.heldUntil!.getTime() - (await tester.now()).getTime()) / DAY_MS).toBeCloseTo(days);
    expect(warnings()).toMatch(warning);
  });

  it('resume with a key ends the hold of that key only, and does not end a pause', async () => {
    const { stage, tester, scheduler, limits } = await boot();
    for (const key of ['a', 'ab']) {
      await limits.hold(Keyed, '1h', { key });
      await scheduler.enqueue(Keyed, { key, no: 0 });
    }
    await tester.drain();
    expect(await limits.resume(Keyed, { key: 'a' })).toBe(true);
    await tester.drain();
    expect(stage.started).toEqual(['a0']);

    await limits.pause(Keyed);
    expect(await limits.resume(Keyed, { key: 'a' })).toBe(false);
    expect((await limits.get(Keyed)).pausedAt).toBeDefined();
  });

  it('a hold of a concurrency key shows in waitingFor and in keys() until the limit is resumed', async () => {
    const { stage, tester, scheduler, limits } = await boot();
    await limits.hold(SharedRate, '1h', { key: 'a' });
    const { id } = await scheduler.enqueue(SharedRate, { key: 'a', no: 0 });
    await tester.drain();
    const until = expect.any(Date);
    expect((await scheduler.get(id))?.waitingFor).toMatchObject({ cause: 'hold', key: 'a', until });
    expect(await limits.keys(SharedRate)).toMatchObject([{ key: 'a', heldUntil: until, nextFreeAt: until }]);
    expect(await limits.keys(SharedRate, { key: 'b' })).toMatchObject([{ heldUntil: undefined }]);
    expect((await limits.get(SharedRate)).heldUntil).toBeUndefined();
    await limits.resume(SharedRate);
    await tester.drain();
    expect(stage.started).toEqual(['a0']);
  });

  it('a hold lasts at most a day and the job uses no retry, for any Retry-After value', async () => {
    const { tester, scheduler, limits, run } = await boot();
    const cases: [string | number | null | undefined, heldMs: number, againInMs: number][] = [
      ['120', 120_000, 120_000],
      ['soon', 60_000, 60_000],
      ['', 60_000, 60_000],
      [null, 60_000, 60_000],
      [undefined, 60_000, 60_000],
      ['-5', 60_000, 60_000],
      ['30, 30', 60_000, 60_000],
      [Number.NaN, 60_000, 60_000],
      ['0', 0, 60_000],
      ['Wed, 21 Oct 2015 07:28:00 GMT', 0, 60_000],
      ['2893456000', DAY_MS, DAY_MS],
      ['1445412480', 0, 60_000],
      ['30000000', DAY_MS, DAY_MS],
      ['300d', DAY_MS, DAY_MS],
      ['9'.repeat(400), DAY_MS, DAY_MS],
      ['Fri, 31 Dec 9999 23:59:59 GMT', DAY_MS, DAY_MS],
    ];
    for (const [retryAfter, heldMs, againInMs] of cases) {
      const { id, ran } = await run(SharedRate, async (ctx) => {
        await ctx.limit('shared-rate').hold(retryAfter, { scope: 'key' });
        throw Object.assign(new Error('too many requests'), { retryAfter });
      });
      const [key] = await limits.keys(SharedRate, { key: 'a' });
      const leftMs = key?.heldUntil ? key.heldUntil.getTime() - (await tester.now()).getTime() : 0;
      expect([retryAfter, ran, leftMs]).toMatchObject([
        retryAfter,
        { outcome: 'snoozed', againInMs },
        expect.closeTo(heldMs, -4),
      ]);
      await scheduler.cancel(id);
      await limits.resume(SharedRate);
    }
  });

  it('an unrelated error still fails the job after a hold without a duration', async () => {
    const { run } = await boot();
    const { ran } = await run(Keyed, async (ctx) => {
      await ctx.limit('keyed').hold(undefined);
      throw new Error('a bug');
    });
    expect(ran.outcome).toBe('failed');
  });

  it('rejects an unknown scope', async () => {
    const { scheduler, run } = await boot();
    const { id } = await run(Keyed, (ctx) => ctx.limit('keyed').hold('1s', { scope: 'keys' as never }));
    expect((await scheduler.get(id))?.error).toMatch(/INVALID_LIMIT.*scope.*"keys"/);
  });
});

/** A custom store needs only what the published types require. These tests say what an app keeps and loses with it. */
import { describe, expect, it, jest } from '@jest/globals';
import { defineJob, RatchetLimits, RatchetStatistics } from 'nestjs-ratchet';
import { memoryStore } from 'nestjs-ratchet/memory';
import type { Store, StoreConnection } from 'nestjs-ratchet/store';
import { withMembers } from '../../../lib/support/with-members.js';
import { HandlerApps, type Options } from '../../support/handler-app.js';
import { useVirtualTime } from '../../support/time.js';

useVirtualTime();
const apps = new HandlerApps();
const Double = defineJob<number>('double', { tags: () => ['numbers'], backoff: { type: 'none' } });
const Limited = defineJob('limited', { concurrency: { limit: 1, key: () => 'a' } });
const double = { double: [Double, (n: number) => 2 * n] } as const;

type OptionalKey<Part> = { [Key in keyof Part]-?: undefined extends Part[Key] ? Key : never }[keyof Part];

/** The compiler asks for every optional member, so a new member is left out too. */
function without<Part extends object>(part: Part | undefined, members: Record<OptionalKey<Part>, 0>): Part {
  const removed = Object.keys(members).map((key) => [key, undefined]);
  return withMembers(part!, Object.fromEntries(removed) as Partial<Part>);
}

// prettier-ignore
function requiredParts(full: StoreConnection): StoreConnection {
  return {
    name: 'minimal',
    jobs: without(full.jobs, {
      features: 0, restore: 0, restoredIds: 0, progressOfBatches: 0, cancelWithin: 0, holdersWithin: 0,
      countWorkflows: 0, discard: 0, addTags: 0, declareScopes: 0, removeTenant: 0, holderOf: 0,
      failedWorkflows: 0,
    }),
    queue: without(full.queue, { features: 0, insertClaimed: 0, probe: 0, foreign: 0, watchFailovers: 0 }),
    nodes: without(full.nodes, { updateNode: 0, activateFeatures: 0, reservations: 0, isInProcess: 0 }),
    locks: without(full.locks, { fencedLeases: 0 }),
    open: () => full.open(),
    close: () => full.close(),
  };
}

// prettier-ignore
function requiredMethods(full: StoreConnection): StoreConnection {
  return {
    ...requiredParts(full),
    limits: without(full.limits, {
      forgetQueues: 0, fullPermits: 0, changeKey: 0, within: 0, reportToBreakers: 0, isBreakerOpen: 0,
      removeTenant: 0, declarationOf: 0, queueFronts: 0, successorsOf: 0, hasWaitingJobs: 0,
    }),
    steps: without(full.steps, { noteCommitted: 0, isAwaitedPerTenant: 0, removeTenant: 0, removeBatches: 0 }),
    waitGraph: full.waitGraph,
    statistics: without(full.statistics, { payloads: 0, jobNames: 0 }),
  };
}

function storeWith(reduce: (full: StoreConnection) => StoreConnection): Store {
  const store = memoryStore();
  return { connect: async (context) => reduce(await store.connect(context)) };
}

describe.each([
  ['the required parts', requiredParts],
  ['the required methods of its parts', requiredMethods],
])('a store with only %s', (_, reduce) => {
  it('runs and retries a job, and logs no warning about the store', async () => {
    const flaky = jest.fn(async (n: number) => n).mockRejectedValueOnce(new Error('once'));
    const { scheduler } = await apps.boot({ double: [Double, flaky] }, { store: storeWith(reduce) });
    expect(await (await scheduler.enqueue(Double, 2)).result()).toBe(2);
    expect(flaky).toHaveBeenCalledTimes(2);
    expect(apps.lines(/UNSUPPORTED|is not a function/)).toEqual([]);
  });

  it('finds, explains and cancels jobs', async () => {
    const { scheduler } = await apps.boot(double, { store: storeWith(reduce) });
    const { id } = await scheduler.enqueue(Double, 1, { delay: '1h' });
    expect(await scheduler.count({ tag: 'numbers' })).toBe(1);
    expect(await scheduler.explain(id)).toMatchObject({ reason: 'not_due' });
    expect(await scheduler.cancel({ tag: 'numbers' }, { preview: true })).toEqual({ matched: 1 });
    expect(await scheduler.cancel({ tag: 'numbers' })).toMatchObject({ changed: 1 });
  });

  it('rejects the calls that it cannot serve, and keeps the job', async () => {
    const { scheduler } = await apps.boot(double, { store: storeWith(reduce) });
    const job = await scheduler.enqueue(Double, 1);
    await job.result();
    for (const call of [
      () => scheduler.discard(job.id),
      () => scheduler.discard({ name: Double }, { preview: true }),
      () => scheduler.move(job.id, { lane: 'slow' }),
      () => scheduler.move({ name: Double }, { priority: 'low' }, { preview: true }),
      () => scheduler.restore('not even an entry'),
      () => scheduler.enqueue(Double, 1, { transaction: {} as never }),
    ])
      await expect(call()).rejects.toMatchObject({ code: 'STORE_UNSUPPORTED' });
    await expect(scheduler.count({ started: false })).rejects.toMatchObject({ code: 'INVALID_JOB_FILTER' });
    expect(await scheduler.count({ name: Double })).toBe(1);
  });

  it.each<[string, Options]>([
    ['spool', { spool: { put: () => Promise.resolve() } }],
    ['encryption', { encryption: { keys: { first: Buffer.alloc(32, 1) } } }],
    ['retention.archive', { retention: { archive: () => undefined } }],
  ])('fails the boot with the option %s, and is closed', async (option, options) => {
    const close = jest.fn(() => Promise.resolve());
    const store = storeWith((full) => ({ ...reduce(full), close }));
    await expect(apps.boot(double, { ...options, store })).rejects.toMatchObject({
      code: 'STORE_UNSUPPORTED',
      message: expect.stringContaining(`the module option ${option} needs`),
    });
    expect(close).toHaveBeenCalled();
  });
});

describe('a store whose limits, steps and statistics have no optional method', () => {
  it('runs a limited job with a step, and counts it', async () => {
    const { app, scheduler } = await apps.boot(
      { limited: [Limited, (_, ctx) => ctx.step('one', () => 'done')] },
      { store: storeWith(requiredMethods) },
    );
    expect(await (await scheduler.enqueue(Limited)).result()).toBe('done');
    expect(await app.get(RatchetStatistics).count({ status: 'succeeded' })).toMatchObject({ count: 1 });
  });

  it('changes a whole limit, but not a single key', async () => {
    const { app } = await apps.boot({ limited: [Limited, () => 1] }, { store: storeWith(requiredMethods) });
    const limits = app.get(RatchetLimits);
    expect(await limits.set('limited', { concurrency: 2 })).toBe(true);
    await expect(limits.set('limited', { concurrency: 3 }, { key: 'a' })).rejects.toMatchObject({
      code: 'LIMITS_UNSUPPORTED',
    });
  });

  it('fails the boot of a handler with a circuit breaker', async () => {
    const Guarded = defineJob('guarded', { breaker: { failures: 1, window: '1m', hold: '1m' } });
    await expect(
      apps.boot({ guarded: [Guarded, () => 1] }, { store: storeWith(requiredMethods) }),
    ).rejects.toMatchObject({ code: 'LIMITS_UNSUPPORTED' });
  });
});

import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { defineJob, RatchetLimits, RatchetStatistics } from 'nestjs-ratchet';
import { StoreKit } from '../../support/store-kit.js';
import { ListKit } from '../../support/testing/app.js';
import { Stage } from '../../support/testing/limited-jobs.js';
import { byKey, work, type Work } from './support.js';

const Report = defineJob<Work>('report', {
  concurrency: 50,
  rateLimit: { max: 1, duration: '1h', key: byKey },
});
const Export = defineJob<Work>('export', { concurrency: { limit: 1, key: byKey } });

describe.each([new ListKit(), new StoreKit()])('the numbers of one key with $name', (kit) => {
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  async function boot() {
    const stage = new Stage();
    const booted = await kit.boot(stage.providers([Report, Export]));
    return { ...booted, stage, limits: booted.app.get(RatchetLimits) };
  }

  it('apply to that key only, can be read, and can be cleared', async () => {
    const { tester, scheduler, stage, limits } = await boot();
    const rateLimit = { max: 3, durationMs: 3_600_000 };
    expect(await limits.set(Report, { rateLimit: { max: 3, duration: '1h' } }, { key: 42 })).toBe(true);
    await scheduler.enqueueMany(Report, [...work('42', 4), ...work('b', 2)]);
    await tester.drain();
    expect(stage.started.sort()).toEqual(['420', '421', '422', 'b0']);
    expect(await limits.get(Report, { key: '42' })).toMatchObject({
      rateLimit,
      changed: { rateLimit },
      waiting: 1,
    });
    expect(await limits.get(Report)).toMatchObject({ rateLimit: { max: 1 }, changedKeys: 1, waiting: 2 });
    expect([await limits.clear(Report), await limits.clear(Report, { key: 42n })]).toEqual([false, true]);
    expect(await limits.get(Report, { key: 42 })).toMatchObject({
      rateLimit: { max: 1 },
      changed: undefined,
    });
  });

  it('count in the backlog', async () => {
    const { app, scheduler, limits } = await boot();
    await limits.set(Export, { concurrency: 3 }, { key: 'a' });
    expect(await limits.get(Export, { key: 'a' })).toMatchObject({ concurrency: 3 });
    await limits.set(Report, { rateLimit: { max: 2, duration: '1h' } }, { key: 'a' });
    for (const job of [Export, Report]) await scheduler.enqueueMany(job, [...work('a', 5), ...work('b', 5)]);
    expect(await app.get(RatchetStatistics).backlog()).toMatchObject([{ due: 7, heldByLimit: 13 }]);
  });

  it('are rejected for a setting that all keys share, and for a key that is undefined', async () => {
    const { limits } = await boot();
    await expect(limits.set(Report, { concurrency: 2 }, { key: 'a' })).rejects.toThrow(
      'all jobs share the concurrency',
    );
    await expect(limits.set(Export, { concurrency: 2 }, { key: undefined })).rejects.toThrow('is undefined');
    await expect(limits.set('export#debounce', { concurrency: 2 })).rejects.toThrow(
      'Ratchet uses such limits',
    );
  });
});

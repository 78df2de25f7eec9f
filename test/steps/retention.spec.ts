import { describe, expect, it } from '@jest/globals';
import { defineJob, UnrecoverableError } from 'nestjs-ratchet';
import { type RetentionRequest } from '../../lib/store/job-store.js';
import { PostgresApps } from '../support/postgres-apps.js';
import { createStore } from '../support/store.js';
import { until } from '../support/until.js';
import { Answered, bootFlow, hasLeft } from './support.js';

const apps = new PostgresApps();
const DAY_MS = 86_400_000;

/** One round, so many days from now. History is kept for 7 days, the dead letter for 30. */
async function retain(days: number, more: Partial<RetentionRequest> = {}): Promise<void> {
  const store = createStore(apps.database.url);
  try {
    store.travel(days * DAY_MS);
    const ages = { historyMs: 7 * DAY_MS, executionMs: 90 * DAY_MS, deadLetterMs: 30 * DAY_MS };
    expect((await store.retain({ ...ages, ...more })).failed).toBeUndefined();
  } finally {
    await store.close();
  }
}

const left = async (table: string, column = 'name') =>
  (await apps.database.query<{ it: string }>(`select ${column} as it from ratchet.${table} order by 1`)).map(
    ({ it }) => it,
  );

describe('retention', () => {
  it('keeps steps as long as their job', async () => {
    const { app, scheduler } = await apps.boot({
      flow: async (how: string, ctx) => {
        await ctx.step(how, () => 1);
        if (how === 'failed') throw new UnrecoverableError('no');
        if (how === 'live') await ctx.waitForSignal('wait', Answered);
      },
    });
    for (const how of ['succeeded', 'failed', 'deleted by hand'])
      await Promise.allSettled([(await scheduler.enqueueNamed('flow', how)).result()]);
    await hasLeft(scheduler, await scheduler.enqueueNamed('flow', 'live'));
    await app.close();
    await apps.database.query(`
      delete from ratchet.job_history where payload = '"deleted by hand"';
      insert into ratchet.step_wait (job_id, step, branch) select id, 'stray', '' from ratchet.dead_letter`);

    await retain(2);
    expect(await left('step')).toHaveLength(5);
    expect(await left('step_wait', 'step')).toEqual(['wait']);
    await retain(2, { historyBytes: 1 });
    expect(await left('step')).toEqual(['deleted by hand', 'failed', 'live', 'wait']);
    await retain(9);
    expect(await left('step')).toEqual(['failed', 'live', 'wait']);
    await retain(31, { historyMs: 90 * DAY_MS });
    expect(await left('step')).toEqual(['live', 'wait']);
  });

  it("takes the steps of a job with history: 'drop' when it succeeds, and not before", async () => {
    const { scheduler, start } = await bootFlow(
      apps,
      async (ctx) => {
        await ctx.step('one', () => 1);
        await ctx.waitForSignal('wait', Answered);
      },
      { policy: { history: 'drop' } },
    );
    await hasLeft(scheduler, await start());
    expect(await left('step')).toEqual(['one', 'wait']);
    await scheduler.signal(Answered, { by: 'Ada' });
    await until(async () => (await left('step')).length === 0);
  });

  it('keeps signals for 30 days', async () => {
    await apps.database.query(`
      insert into ratchet.signal (name, key, id, payload, at)
      select case when n <= 2500 then 'old' else 'young' end, '', n, '1', now() + (n / 2501) * interval '2 days'
        from generate_series(1, 2501) n`);
    await retain(29);
    expect(await left('signal')).toHaveLength(2501);
    await retain(31);
    expect(await left('signal')).toEqual(['young']);
  });

  it('keeps the failed jobs of a batch that has not ended, which counts them then', async () => {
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
    await retain(1, { deadLetterMs: 1_000 });
    await scheduler.signal(Answered, { by: 'late' });
    await expect(batch.result()).rejects.toThrow('1 failed');
    await retain(1, { deadLetterMs: 1_000 });
    expect(await left('dead_letter')).toEqual([]);
  });

  it('keeps a batch while one of its jobs is kept, or its parent may go on', async () => {
    const job = (name: string) => defineJob<number>(name);
    const [Good, Bad, Canceled, Open] = [job('good'), job('bad'), job('canceled'), job('open')];
    const [OfLive, OfFailed] = [job('of-live'), job('of-failed')];
    const { app, scheduler } = await apps.boot({
      good: [Good, () => 1],
      bad: [Bad, () => Promise.reject(new UnrecoverableError('no'))],
      ofLive: [OfLive, () => 1],
      ofFailed: [OfFailed, () => 1],
      parent: async (fails: boolean, ctx) => {
        await ctx.all('children', fails ? OfFailed : OfLive, [1]);
        if (fails) throw new UnrecoverableError('no');
        await ctx.waitForSignal('wait', Answered);
      },
    });
    const canceled = await scheduler.enqueueBatch(Canceled, Array<number>(1_200).fill(1));
    await canceled.cancel();
    await scheduler.enqueueBatch(Open, [1]);
    await scheduler.enqueueNamed('parent', false);
    await Promise.allSettled([
      canceled.result(),
      (await scheduler.enqueueBatch(Good, [1])).result(),
      (await scheduler.enqueueBatch(Bad, [1])).result(),
      (await scheduler.enqueueNamed('parent', true)).result(),
    ]);
    await until(async () => (await left('step_wait', 'step')).includes('wait'));
    await app.close();

    await retain(6);
    expect(await left('batch')).toHaveLength(6);
    expect(await left('batch_canceled', 'job_id')).toHaveLength(1_200);
    await retain(9);
    expect(await left('batch')).toEqual(['bad', 'of-failed', 'of-live', 'open']);
    expect(await left('batch_canceled', 'job_id')).toEqual([]);
    await retain(31);
    expect(await left('batch')).toEqual(['of-live', 'open']);
  });
});

/** What retention leaves in the tables. test/behaviour/steps/retention.spec.ts has the rules for every store. */
import { describe, expect, it } from '@jest/globals';
import { defineJob, UnrecoverableError } from 'nestjs-ratchet';
import { DAY_MS, retain } from '../../behaviour/steps/retain.js';
import { Answered, hasLeft } from '../../behaviour/steps/support.js';
import { PostgresApps } from '../../support/postgres-apps.js';

const apps = new PostgresApps();

const left = async (table: string, column = 'name') =>
  (await apps.database.query<{ it: string }>(`select ${column} as it from ratchet.${table} order by 1`)).map(
    ({ it }) => it,
  );

describe('retention', () => {
  it('keeps steps as long as their job', async () => {
    const store = await apps.testStore.open();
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

    await retain(store, 2);
    expect(await left('step')).toHaveLength(5);
    expect(await left('step_wait', 'step')).toEqual(['wait']);
    await retain(store, 2, { historyBytes: 1 });
    expect(await left('step')).toEqual(['deleted by hand', 'failed', 'live', 'wait']);
    await retain(store, 9);
    expect(await left('step')).toEqual(['failed', 'live', 'wait']);
    await retain(store, 31, { historyMs: 90 * DAY_MS });
    expect(await left('step')).toEqual(['live', 'wait']);
  });

  it('keeps signals for 30 days', async () => {
    const store = await apps.testStore.open();
    await apps.database.query(`
      insert into ratchet.signal (name, key, id, payload, at)
      select case when n <= 2500 then 'old' else 'young' end, '', n, '1', now() + (n / 2501) * interval '2 days'
        from generate_series(1, 2501) n`);
    await retain(store, 29);
    expect(await left('signal')).toHaveLength(2501);
    await retain(store, 31);
    expect(await left('signal')).toEqual(['young']);
  });

  it('keeps the ids of the canceled jobs of a batch as long as the batch', async () => {
    const store = await apps.testStore.open();
    const { app, scheduler } = await apps.boot({ other: () => 1 });
    const batch = await scheduler.enqueueBatch(defineJob<number>('canceled'), Array<number>(1_200).fill(1));
    await batch.cancel();
    await Promise.allSettled([batch.result()]);
    await app.close();

    await retain(store, 6);
    expect(await left('batch_canceled', 'job_id')).toHaveLength(1_200);
    await retain(store, 9);
    expect(await left('batch')).toEqual([]);
    expect(await left('batch_canceled', 'job_id')).toEqual([]);
  });
});

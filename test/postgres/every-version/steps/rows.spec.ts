/** What the view `jobs` and the tables show of a job with steps. */
import { expect, it } from '@jest/globals';
import { defineLimit } from 'nestjs-ratchet';
import { Answered, bootFlow, hasLeft } from '../../../behaviour/steps/support.js';
import { PostgresApps } from '../../../support/postgres-apps.js';

const apps = new PostgresApps();

it.each([
  ['without limits', {}],
  ['with limits', { limits: [defineLimit('api', { concurrency: 2 })] }],
])(
  'a waiting job %s has the status waiting in the jobs view, and canceling it deletes its wait rows',
  async (_, policy) => {
    const { start, scheduler } = await bootFlow(
      apps,
      (ctx) => ctx.waitForAny('answer', { yes: Answered.for('k'), late: ctx.timer('1h') }),
      { policy },
    );
    const job = await start();
    await hasLeft(scheduler, job);
    expect(
      await apps.database.query('select status, version from ratchet.jobs where id = $1', [job.id]),
    ).toEqual([{ status: 'waiting', version: 1 }]);
    await scheduler.cancel(job.id);
    expect(await apps.database.query('select from ratchet.step_wait')).toEqual([]);
  },
);

it('the jobs view shows the declared version of a job whose steps were undone', async () => {
  const { start, scheduler } = await bootFlow(apps, async (ctx) => {
    await ctx.step('a', () => 1, { compensate: () => undefined });
    await ctx.sleep('long', '1d');
  });
  const job = await start();
  await hasLeft(scheduler, job);
  await scheduler.cancel(job.id);
  await expect(job.result()).rejects.toThrow('JOB_CANCELED');
  expect(await apps.database.query('select version, undoing from ratchet.jobs')).toEqual([
    { version: 1, undoing: false },
  ]);
});

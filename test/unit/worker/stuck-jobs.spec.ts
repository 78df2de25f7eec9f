import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from '@jest/globals';
import {
  defineJob,
  defineLimit,
  type JobContext,
  type JobScheduler,
  RatchetLimits,
  RatchetMonitor,
  RecurringScheduler,
} from 'nestjs-ratchet';
import { degradations } from '../../../lib/health/health-rules.js';
import { realTime, sleep } from '../../../lib/support/timing/clock.js';
import { deferred } from '../../support/engine-node.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { VirtualTime } from '../../support/virtual-time.js';

const time = new VirtualTime();
beforeAll(() => void time.install());
afterAll(() => time.uninstall());
const apps = new HandlerApps();
const passMinutes = (count: number) => sleep(realTime, count * 60_000);
const found = async (scheduler: JobScheduler, wanted: string) =>
  (await scheduler.diagnose()).filter(({ code }) => code === wanted);

describe('handlers that await their children in every slot', () => {
  async function boot(childOptions: { lane?: string; delay?: '1h' }) {
    const booted = await apps.boot(
      {
        parent: async (_, { signal }): Promise<unknown> =>
          (await booted.scheduler.enqueueNamed('child', {}, childOptions)).result({ signal }),
        child: () => {},
      },
      { concurrency: 2, lanes: { default: {}, other: {} } },
    );
    await Promise.all([1, 2, 3].map(() => booted.scheduler.enqueueNamed('parent', {})));
    await passMinutes(0.5);
    return booted;
  }

  it.each(['default', 'other'])('are a critical finding if the children are due in lane %s', async (lane) => {
    const { app, scheduler } = await boot({ lane });
    expect(await found(scheduler, 'lane_blocked')).toMatchObject([
      {
        severity: 'critical',
        fix: expect.stringContaining('ctx.all'),
        runbook: 'node_modules/nestjs-ratchet/docs/operations.md#lane_blocked',
        data: { lane, handlers: ['parent'], awaited: ['child'] },
      },
    ]);
    expect(degradations(app.get(RatchetMonitor).snapshot())).toEqual([
      expect.stringMatching(/seconds by parent/),
    ]);
    expect(apps.lines(/is blocked/)[0]).toContain('docs/operations.md#lane_blocked');
    await scheduler.cancel({ name: 'parent' });
    await passMinutes(0.5);
    expect(await found(scheduler, 'lane_blocked')).toEqual([]);
  });

  it('are not reported early if the children are not due', async () => {
    const { scheduler } = await boot({ delay: '1h' });
    expect(await found(scheduler, 'lane_blocked')).toEqual([]);
  });
});

describe('the finding job_stuck', () => {
  let end = deferred();
  const hang = () => end.promise;
  beforeEach(() => void (end = deferred()));
  afterEach(() => end.resolve());

  it('names a job that has run for an hour without a timeout, progress or a finished step', async () => {
    const halfway = (act: (ctx: JobContext) => unknown) => (_: never, ctx: JobContext) =>
      passMinutes(30)
        .then(() => act(ctx))
        .then(hang);
    const { scheduler } = await apps.boot({
      hang,
      reports: halfway((ctx) => ctx.progress(1)),
      steps: halfway((ctx) => ctx.step('one', () => 1)),
    });
    const { id } = await scheduler.enqueueNamed('hang', {});
    await scheduler.enqueueNamed('hang', {}, { timeout: '5h' });
    for (const name of ['reports', 'steps']) await scheduler.enqueueNamed(name, {});
    await passMinutes(59);
    expect(await found(scheduler, 'job_stuck')).toEqual([]);
    await passMinutes(5);
    expect(await found(scheduler, 'job_stuck')).toMatchObject([{ severity: 'warning', data: { jobId: id } }]);
    expect((await scheduler.explain(id)).sentence).toContain('may be stuck');
    expect(apps.lines(/may be stuck/)).toEqual([expect.stringContaining(id)]);
    end.resolve();
    await passMinutes(0.5);
    expect(await found(scheduler, 'job_stuck')).toEqual([]);
  }, 120_000);

  it('leaves out a job while it is in a step that has a timeout', async () => {
    const { scheduler } = await apps.boot({
      render: (_, ctx) => ctx.step('render', hang, { timeout: '5h' }),
    });
    await scheduler.enqueueNamed('render', {});
    await passMinutes(64);
    expect(await found(scheduler, 'job_stuck')).toEqual([]);
  }, 120_000);

  it('names a sleeping job that makes its schedule skip, even if the earlier skips are deleted', async () => {
    const job = defineJob('nap');
    const { app, scheduler } = await apps.boot({ nap: [job, (_, ctx) => ctx.sleep('nap', '1d')] });
    await app.get(RecurringScheduler).create({ job, id: 'report', every: '2m' });
    await passMinutes(7.9);
    expect(await found(scheduler, 'job_stuck')).toEqual([]);
    await connectionOf(app).schedules.forget(0);
    await passMinutes(1.5);
    expect(await found(scheduler, 'job_stuck')).toMatchObject([
      { data: { schedule: 'report', status: 'waiting' } },
    ]);
    expect(apps.lines(/may be stuck/)).toEqual([expect.stringContaining('explain')]);
    await scheduler.cancel({ name: 'nap' });
    await passMinutes(1.5);
    expect(await found(scheduler, 'job_stuck')).toEqual([]);
  });

  it.each([
    ['a slot', { concurrency: 1 }, {}],
    ['a permit', {}, { limits: [defineLimit('one', { concurrency: 1 })] }],
  ])('leaves out the job of a schedule that only waits for %s', async (_, options, policy) => {
    const job = defineJob('report', policy);
    const busy = defineJob('busy', { ...policy, timeout: '1h' });
    const { app, scheduler } = await apps.boot({ report: [job, () => {}], busy: [busy, hang] }, options);
    await scheduler.enqueue(busy, undefined);
    await app.get(RecurringScheduler).create({ job, id: 'report', every: '2m' });
    await passMinutes(12);
    expect((await app.get(RecurringScheduler).occurrences('report')).length).toBeGreaterThan(4);
    expect(await found(scheduler, 'job_stuck')).toEqual([]);
    expect(apps.lines(/may be stuck/)).toEqual([]);
  });

  it('names the job of a schedule whose limit is paused', async () => {
    const job = defineJob('report', { concurrency: 1 });
    const { app, scheduler } = await apps.boot({ report: [job, () => {}] });
    await app.get(RatchetLimits).pause('report');
    await app.get(RecurringScheduler).create({ job, id: 'report', every: '2m' });
    await passMinutes(12);
    expect(await found(scheduler, 'job_stuck')).toMatchObject([{ data: { schedule: 'report' } }]);
  });

  it('names a job that has made its schedule skip three runs in a row', async () => {
    const job = defineJob('hang');
    const { app, scheduler } = await apps.boot({ hang: [job, hang] });
    const recurring = app.get(RecurringScheduler);
    await recurring.create({ job, id: 'report', every: '2m' });
    await recurring.create({ job, id: 'queued', every: '2m', overlap: 'queue' });
    await passMinutes(7.9);
    expect(await found(scheduler, 'job_stuck')).toEqual([]);
    await passMinutes(1.5);
    expect(await found(scheduler, 'job_stuck')).toMatchObject([{ data: { schedule: 'report' } }]);
    expect(apps.lines(/may be stuck/)).toEqual([expect.stringContaining('"report"')]);
  });
});

/** Tests workflows whose steps a deploy has changed. A replay needs 5 s to notice a renamed step, and no time to notice a changed kind. */
import { randomBytes } from 'node:crypto';
import { describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import {
  defineJob,
  defineLimit,
  type JobContext,
  type JobHandle,
  type JobPolicy,
  OnJobFailure,
  RatchetLimits,
  RatchetMonitor,
} from 'nestjs-ratchet';
import { connectionOf, HandlerApps, type Options } from '../../support/handler-app.js';
import { ListKit } from '../../support/testing/app.js';
import { until } from '../../support/until.js';
import { type FlowHandler, startInKit, useKit } from './flows.js';
import { Answered, AT_ONCE, hasLeft } from './support.js';

const apps = new HandlerApps();
const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;

const flowWith =
  (first: FlowHandler): FlowHandler =>
  async (ctx, did) => {
    try {
      await first(ctx, did);
      await ctx.waitForSignal('approval', Answered.for(ctx.jobId));
    } catch (error) {
      did('caught');
      throw error;
    }
    await ctx.step('publish', () => did('publish'));
  };
const scanNamed = (name: string): FlowHandler =>
  flowWith((ctx, did) => ctx.step(name, () => did(name), { compensate: () => did('undo') }));
const GOOD = scanNamed('scan');
const RENAMED = scanNamed('check');
const OTHER_KIND = flowWith((ctx) => ctx.sleep('scan', '1s'));

async function boot({ policy, options }: { policy?: JobPolicy; options?: Options } = {}) {
  const Flow = defineJob('flow', { backoff: AT_ONCE, ...policy });
  const done: string[] = [];
  const did = (what: string): string => (done.push(what), what);
  let handler = GOOD;

  @Injectable()
  class Failures {
    @OnJobFailure(Flow)
    failed() {
      did('failure handler');
    }
  }

  const { app, scheduler } = await apps.boot(
    { flow: [Flow, (_, ctx: JobContext) => handler(ctx, did)] },
    options,
    { providers: [Failures] },
  );
  const { jobs } = connectionOf(app);
  const holdsOf = async ({ id }: JobHandle) =>
    (await scheduler.executions(id)).filter(({ outcome, error }) => outcome === 'snoozed' && error).length;
  const isHeld = (job: JobHandle, times = 1) => until(async () => (await holdsOf(job)) >= times, 20_000);
  /** Starts a job with the good code, and wakes it after a deploy of `bad`. */
  const hold = async (bad: FlowHandler) => {
    const job = await scheduler.enqueue(Flow);
    await hasLeft(scheduler, job);
    handler = bad;
    await scheduler.signal(Answered, { by: 'ada' }, { key: job.id });
    return job;
  };
  return {
    app,
    scheduler,
    jobs,
    done,
    hold,
    isHeld,
    start: () => scheduler.enqueue(Flow),
    deploy: (next: FlowHandler): void => void (handler = next),
    runNow: ({ id }: JobHandle) => scheduler.reschedule(id, { delay: 0 }),
    findings: async () => (await scheduler.diagnose()).filter(({ code }) => code === 'steps_changed'),
  };
}

describe('a workflow whose recorded step was renamed', () => {
  it('is held without a retry, an undo, a failure handler or its catch block, and succeeds after a rollback', async () => {
    const { app, scheduler, done, hold, isHeld, deploy, runNow, findings } = await boot({
      policy: { maxRetries: 0, timeout: '2s' },
      options: { maxCrashRedeliveries: 0 },
    });
    const job = await hold(RENAMED);
    await isHeld(job);

    expect(await scheduler.get(job.id)).toMatchObject({ status: 'pending', failures: 0 });
    expect(await scheduler.explain(job.id)).toMatchObject({ reason: 'steps_changed', step: 'scan' });
    expect(await findings()).toMatchObject([
      { severity: 'critical', data: { name: 'flow', step: 'scan', count: 1, exampleId: job.id } },
    ]);
    expect(app.get(RatchetMonitor).snapshot().changedSteps).toEqual([
      { name: 'flow', step: 'scan', jobId: job.id },
    ]);
    expect(apps.lines(/is held/)).toEqual([
      expect.stringMatching(/recorded step "scan"\. If ctx.step\("check"\)/),
    ]);
    expect(apps.lines(/redrive/)).toEqual([]);

    deploy(GOOD);
    await runNow(job);
    await job.result();
    expect(done).toEqual(['scan', 'publish']);
    expect(await findings()).toEqual([]);
  });

  it('waits with its undo for code that has the compensation', async () => {
    const { scheduler, done, start, isHeld, deploy, runNow } = await boot({ policy: { timeout: '2s' } });
    const job = await start();
    await hasLeft(scheduler, job);
    deploy(RENAMED);
    await scheduler.cancel(job.id);
    await isHeld(job);
    expect(await scheduler.explain(job.id)).toMatchObject({ reason: 'undoing', meanwhile: 'steps_changed' });

    deploy(GOOD);
    await runNow(job);
    await expect(job.result()).rejects.toMatchObject({ code: 'JOB_CANCELED' });
    expect(done.filter((what) => what !== 'caught')).toEqual(['scan', 'undo']);
  });
});

it('a workflow is held if its step has lost the compensation, although the handler then throws', async () => {
  const { scheduler, done, hold, isHeld, deploy, runNow } = await boot({ policy: { maxRetries: 0 } });
  const job = await hold(async (ctx) => {
    await ctx.step('scan', () => 'scan');
    await ctx.waitForSignal('approval', Answered.for(ctx.jobId));
    throw new Error('rejected');
  });
  await isHeld(job);
  expect(await scheduler.explain(job.id)).toMatchObject({ reason: 'undoing', meanwhile: 'steps_changed' });

  deploy(GOOD);
  await runNow(job);
  await expect(job.result()).rejects.toThrow('rejected');
  expect(done).toContain('undo');
}, 30_000);

describe('a held workflow', () => {
  it('is replayed after delays that double from a minute to an hour, and fails after a day without an undo', async () => {
    const { scheduler, jobs, done, hold, isHeld, runNow } = await boot();
    const job = await hold(OTHER_KIND);
    const minutes: number[] = [];
    let offsetMs = 0;
    for (let times = 1; times <= 8; times += 1) {
      await isHeld(job, times);
      const why = await scheduler.explain(job.id);
      minutes.push(why.reason === 'steps_changed' ? Math.round(why.dueInMs / MINUTE_MS) : NaN);
      offsetMs += (minutes.at(-1) ?? 0) * MINUTE_MS;
      jobs.travel(times < 8 ? offsetMs : 23.5 * HOUR_MS);
      await runNow(job);
    }
    expect(minutes.slice(0, 4)).toEqual([1, 2, 4, 8]);
    expect(minutes.slice(-2)).toEqual([60, 60]);
    await isHeld(job, 9);
    expect(await scheduler.explain(job.id)).toMatchObject({ dueInMs: expect.closeTo(HOUR_MS / 2, -6) });

    jobs.travel(24 * HOUR_MS + MINUTE_MS);
    await runNow(job);
    await expect(job.result()).rejects.toThrow(/STEPS_CHANGED.*Then redrive the job/);
    await until(() => done.includes('failure handler'));
    expect(done).not.toContain('undo');
    expect(await scheduler.explain(job.id)).toMatchObject({ reason: 'failed', undoOwed: true });
  });

  it('gets its whole day although a service had been down for a day before', async () => {
    const { scheduler, jobs, hold, isHeld, deploy, runNow } = await boot();
    const job = await hold(() => Promise.reject(Object.assign(new Error('down'), { retryAfterMs: HOUR_MS })));
    await isHeld(job);
    deploy(OTHER_KIND);
    jobs.travel(25 * HOUR_MS);
    await runNow(job);
    await isHeld(job, 2);
    expect(await scheduler.explain(job.id)).toMatchObject({
      reason: 'steps_changed',
      dueInMs: expect.closeTo(MINUTE_MS, -5),
    });
  });

  it('keeps its ordered key, so that a later job runs only after it', async () => {
    const { scheduler, done, hold, isHeld, start, deploy, runNow, findings } = await boot({
      policy: { concurrency: { limit: 1, key: () => 'one', ordered: true } },
    });
    const job = await hold(OTHER_KIND);
    await isHeld(job);
    deploy(GOOD);
    const later = await start();
    expect(await scheduler.explain(later.id)).toMatchObject({ reason: 'limit', behind: [job.id] });
    expect(await scheduler.explain(job.id)).toMatchObject({ reason: 'steps_changed' });
    expect(await findings()).toHaveLength(1);

    await runNow(job);
    await hasLeft(scheduler, later);
    expect(done).toEqual(['scan', 'publish', 'scan']);
  });

  it('is found behind a backlog, although errors are encrypted', async () => {
    const encryption = { keys: { one: randomBytes(32).toString('base64') } };
    const { hold, isHeld, scheduler, findings } = await boot({ options: { encryption } });
    await isHeld(await hold(OTHER_KIND));
    await scheduler.enqueueMany(
      defineJob('unhandled'),
      Array.from({ length: 5_100 }, () => ({ payload: undefined })),
    );

    expect(await findings()).toMatchObject([{ data: { step: 'scan' } }]);
  });

  it('fits the old code again although the bad deploy has recorded a false ctx.changed', async () => {
    const { hold, isHeld, deploy, runNow, done } = await boot();
    const job = await hold(async (ctx, did) => {
      did(String(await ctx.changed('new')));
      await OTHER_KIND(ctx, did);
    });
    await isHeld(job);
    deploy(GOOD);
    await runNow(job);
    await job.result();
    expect(done).toEqual(['scan', 'false', 'publish']);
  });
});

it('a job passes the workflows of its limit that have yet to be held, and those are all held too', async () => {
  const limits = [defineLimit('shared', { concurrency: 2 })];
  const [Flow, Other] = [defineJob('flow', { limits }), defineJob<undefined, number>('other', { limits })];
  let [handler, replays] = [GOOD, 0];
  const { app, scheduler } = await apps.boot({
    flow: [Flow, (_, ctx: JobContext) => ((replays += 1), handler(ctx, String))],
    other: [Other, () => replays],
  });
  const jobs = await scheduler.enqueueMany(
    Flow,
    Array.from({ length: 20 }, () => ({ payload: undefined })),
  );
  for (const job of jobs) await hasLeft(scheduler, job);
  const limitsOfApp = app.get(RatchetLimits);
  await limitsOfApp.pause('shared');
  [handler, replays] = [OTHER_KIND, 0];
  for (const { id } of jobs) await scheduler.signal(Answered, { by: 'ada' }, { key: id });
  const other = await scheduler.enqueue(Other);
  await limitsOfApp.resume('shared');

  expect(await other.result()).toBeLessThan(jobs.length / 2);
  await until(() => replays === jobs.length);
});

describe('in the test kit', () => {
  const kit = new ListKit();
  useKit(kit);

  it('changed steps fail a job at once', async () => {
    const { tester, scheduler, id, deploy } = await startInKit(kit, GOOD);
    await tester.drain();
    deploy(OTHER_KIND);
    await scheduler.signal(Answered, { by: 'ada' }, { key: id });
    await tester.drain();
    expect(await scheduler.get(id)).toMatchObject({
      status: 'failed',
      error: expect.stringContaining('STEPS_CHANGED'),
    });
  });
});

import { describe, expect, it, jest } from '@jest/globals';
import {
  defineJob,
  defineLimit,
  type JobContext,
  RatchetBuckets,
  type RatchetEvent,
  RatchetEvents,
  RatchetLimits,
  RatchetMonitor,
  RatchetStatistics,
} from 'nestjs-ratchet';
import { degradations } from '../../../lib/health/health-rules.js';
import { measured, reaches, scrape } from '../metrics/scrape.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { useRealTime } from '../../support/time.js';
import { allEnded, byKey, Witness, type Work, work } from './support.js';

const apps = new HandlerApps();
const Api = defineLimit<Work>('api', { concurrency: { limit: 1, key: byKey } });
const Call = defineJob<Work>('call', { limits: [Api] });

describe('statistics of jobs with limits', () => {
  it('count a delayed job as pending, and the due jobs of a paused limit as waiting', async () => {
    const { app, scheduler } = await apps.boot({ call: [Call, () => undefined] });
    await app.get(RatchetLimits).pause(Api);
    await scheduler.enqueueMany(Call, [...work('a', 2), ...work('b', 1)]);
    const later = await scheduler.enqueue(Call, { key: 'c', no: 0 }, { delay: '1h' });
    const statistics = app.get(RatchetStatistics);
    expect(await statistics.backlog()).toEqual([
      {
        lane: 'default',
        priority: 'normal',
        due: 0,
        waiting: 3,
        heldByLimit: 3,
        atWait: 0,
        delayed: 1,
        running: 0,
        paused: 0,
        estimated: false,
      },
    ]);
    for (const where of [{}, { lane: 'default' }, { limit: 'api' }]) {
      expect((await statistics.search({ ...where, status: 'pending' })).jobs).toMatchObject([
        { id: later.id, status: 'pending' },
      ]);
      expect(await statistics.count({ ...where, status: 'waiting' })).toEqual({ count: 3, estimated: false });
      expect(await statistics.count(where)).toMatchObject({ count: 4 });
    }
    expect((await statistics.search({ limit: 'api', limitKey: 'b' })).jobs).toMatchObject([
      { status: 'waiting', waitingFor: { limit: 'api' } },
    ]);
    expect(await statistics.count({ lane: 'default' }, 'cancel')).toMatchObject({ count: 4 });
    expect(degradations(app.get(RatchetMonitor).snapshot()).join()).not.toMatch(/lane|limit/);
  });
});

describe('jobs with limits in a lane that no node serves', () => {
  const astray = () => work('a', 3).map((job) => ({ ...job, options: { lane: 'astray' } }));

  it('make the lane appear in lanes(), and run in order after moveLane', async () => {
    const seen = new Witness();
    const { app, scheduler } = await apps.boot({ call: [Call, seen.handler()] });
    const handles = await scheduler.enqueueMany(Call, astray());
    const buckets = app.get(RatchetBuckets);
    expect((await buckets.lanes()).map(({ name }) => name)).toEqual(['astray', 'default']);
    expect(await buckets.moveLane('astray', 'default')).toBe(3);
    await allEnded(handles);
    expect(seen.started).toEqual(['a0', 'a1', 'a2']);
  });

  it('cannot be moved to a lane in which their priority is disabled', async () => {
    const { app, scheduler } = await apps.boot({}, { worker: false });
    await scheduler.enqueue(Call, { key: 'a', no: 0 }, { lane: 'astray', priority: 'low' });
    const picky = { id: 'other', host: 'test', pid: 1, version: '0', lanes: ['picky'], handlers: [] };
    await connectionOf(app).nodes.registerNode({ ...picky, disabled: { picky: [1] } });
    await expect(app.get(RatchetBuckets).moveLane('astray', 'picky')).rejects.toThrow(/\blow\b/);
  });

  it('run in a fallback bucket and still obey their limit', async () => {
    const seen = new Witness();
    const { scheduler } = await apps.boot({ call: [Call, seen.handler()] }, { fallbackAfter: '1s' });
    await allEnded(await scheduler.enqueueMany(Call, astray()));
    expect([seen.started, seen.most['*']]).toEqual([['a0', 'a1', 'a2'], 1]);
  });
});

describe('the metrics of limits', () => {
  useRealTime();

  it('show job counts, the current settings, a pause and a hold, but no limit key', async () => {
    const seen = new Witness();
    const { app, scheduler } = await apps.boot({ call: [Call, seen.handler()] }, {}, measured());
    seen.hold('secret0');
    await scheduler.enqueueMany(Call, work('secret', 3));
    await seen.starts('secret0');
    const limits = app.get(RatchetLimits);
    await limits.pause(Api);
    await limits.set(Api, { concurrency: 4, rateLimit: { max: 10, duration: '1m' } });
    await limits.hold(Api, '1h');
    const values = await reaches(app, 'limit_held{limit="api"}', 1).finally(() => seen.letGo());
    expect(values).toMatchObject({
      'backlog_jobs{lane="default",priority="normal",state="waiting"}': 2,
      'backlog_waiting_jobs{lane="default",priority="normal",reason="limit"}': 2,
      'backlog_waiting_jobs{lane="default",priority="normal",reason="step"}': 0,
      'backlog_oldest_age_seconds{lane="default",priority="normal"}': 0,
      'limit_jobs{limit="api",state="running"}': 1,
      'limit_jobs{limit="api",state="waiting"}': 2,
      'limit_concurrency{limit="api"}': 4,
      'limit_rate_max{limit="api"}': 10,
      'limit_rate_window_seconds{limit="api"}': 60,
      'limit_paused{limit="api"}': 1,
    });
    expect(await scrape(app)).not.toContain('secret');
  });

  it('use the label _other for limits beyond maxNames', async () => {
    const { app, scheduler } = await apps.boot(
      { call: [Call, () => undefined] },
      {},
      measured({ maxNames: 0 }),
    );
    await app.get(RatchetLimits).pause(Api);
    await scheduler.enqueueMany(Call, work('a', 2));
    await reaches(app, 'limit_jobs{limit="_other",state="waiting"}', 2);
    expect(await scrape(app)).not.toContain('limit="api"');
  });

  it('are left out with one warning when limits cannot be read, while the backlog is still reported', async () => {
    const { app } = await apps.boot({}, { worker: false }, measured());
    jest.spyOn(connectionOf(app).limits, 'names').mockRejectedValue(new Error('The limits are gone.'));
    await reaches(app, 'backlog_reporter', 1);
    expect(apps.lines(/metrics do not include/)).toEqual([
      expect.stringMatching(/^The metrics do not include the limits,/),
    ]);
  });
});

describe('events of limits and outages', () => {
  useRealTime();

  it('each change that this process makes to a limit emits an event, and a call that changes nothing emits none', async () => {
    const Step = defineJob<Work>('step', {
      maxRetries: 0,
      concurrency: { limit: 1, key: byKey, onFailure: 'hold' },
    });
    const step = async (_: Work, context: JobContext) => {
      await context.limit('step').hold('1s');
      throw new Error('no');
    };
    const { app, scheduler } = await apps.boot({ step: [Step, step] });
    const told: RatchetEvent[] = [];
    app.get(RatchetEvents).events$.subscribe((event) => event.type.startsWith('limit.') && told.push(event));
    await expect((await scheduler.enqueue(Step, { key: 'a', no: 0 })).result()).rejects.toThrow('no');
    const limits = app.get(RatchetLimits);
    await limits.unblock(Step, 'a');
    await limits.pause(Step);
    await limits.pause(Step);
    await limits.hold(Step, '1m');
    await limits.hold(Step, '2m', { key: 7 });
    await limits.resume(Step);
    await limits.set(Step, { concurrency: 2 });
    await limits.clear(Step);
    const [held, changed] = ['limit.held', 'limit.changed'].map((type) => ({ type, limit: 'step' }));
    expect(told).toEqual([
      { ...held, key: 'a', forMs: 1_000 },
      { ...changed, change: 'unblock', key: 'a' },
      { ...changed, change: 'pause' },
      { ...held, forMs: 60_000 },
      { ...held, key: '7', forMs: 120_000 },
      { ...changed, change: 'resume' },
      { ...changed, change: 'set' },
      { ...changed, change: 'clear' },
    ]);
  });

  it('events and metrics distinguish a snooze for an outage from a call of ctx.snooze', async () => {
    const ask = (_: unknown, context: JobContext) => {
      if (context.execution === 1) context.snooze(1);
      if (context.execution === 2) throw Object.assign(new Error('429'), { retryAfter: 1 });
    };
    const { app, scheduler } = await apps.boot({ ask }, {}, measured());
    const errors: (string | undefined)[] = [];
    app.get(RatchetEvents).on('job.snoozed', ({ error }) => errors.push(error));
    await (await scheduler.enqueueNamed('ask', null)).result();
    const values = await reaches(
      app,
      'executions_ended_total{name="ask",lane="default",outcome="snoozed"}',
      2,
    );
    expect(values['executions_outages_total{name="ask",lane="default"}']).toBe(1);
    expect(errors).toEqual([undefined, expect.stringMatching(/^Error: 429/)]);
  });
});

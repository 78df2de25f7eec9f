/** A `@Recurring` runs exactly while some node declares it, and a deleted schedule's job does not start again. */
import { describe, expect, it, jest } from '@jest/globals';
import type { INestApplicationContext as App, Type } from '@nestjs/common';
import { Cron } from '@nestjs/schedule';
import { Test } from '@nestjs/testing';
import {
  defineJob,
  Job,
  type JobContext,
  JobScheduler,
  RatchetStatistics,
  Recurring,
  type RecurringContext,
  RecurringScheduler,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { RatchetHealthIndicator, RatchetHealthModule } from 'nestjs-ratchet/health';
import { RatchetMetrics } from 'nestjs-ratchet/metrics';
import { RatchetTester, RatchetTestingModule } from 'nestjs-ratchet/testing';
import { uuidv7 } from 'uuidv7';
import { Operator } from '../../../lib/admin/operator/operator.js';
import { DebugPoints } from '../../../lib/events/engine-events.js';
import { deferred } from '../../support/engine-node.js';
import { connectionOf, HandlerApps, type Options } from '../../support/handler-app.js';
import { pollOption } from '../../support/poll.js';
import { until } from '../../support/until.js';
import { measured, valuesOf } from '../metrics/scrape.js';

const apps = new HandlerApps();
const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
const Purge = defineJob('purge', { maxRetries: 5, backoff: { type: 'fixed', delay: '100ms' } });
const Probe = defineJob('probe');

type Run = (ctx: JobContext) => unknown;
type Settings = Pick<NonNullable<Parameters<typeof Recurring>[1]>, 'misfire' | 'overlap' | 'enabled'>;

/** Returns the provider of the job `purge`, with the schedule `purge` unless `settings` is undefined. */
function purging(run: Run, settings?: Settings): Type {
  class Purges {
    @Job(Purge)
    purge(_: unknown, ctx: JobContext): unknown {
      return run(ctx);
    }
  }
  const method = Object.getOwnPropertyDescriptor(Purges.prototype, 'purge')!;
  const decorator = settings && Recurring({ every: '1h' }, { id: 'purge', ...settings });
  (decorator as MethodDecorator | undefined)?.(Purges.prototype, 'purge', method);
  return Purges;
}

async function boot(providers: Type[] = [], options: Options = {}): Promise<App> {
  const all = { poll: pollOption('100ms'), ...options };
  return (await apps.boot({ probe: [Probe, () => {}] }, all, { providers })).app;
}
const recurring = (app: App) => app.get(RecurringScheduler);
const info = async (app: App, id = 'purge') => (await recurring(app).get(id))!;
const outcomes = async (app: App, id = 'purge') =>
  (await recurring(app).occurrences(id)).map(({ outcome }) => outcome).reverse();
const reaches = (app: App, jobId: string, reason: string) =>
  until(async () => (await app.get(JobScheduler).explain(jobId)).reason === reason, 10_000).catch(async () =>
    expect(await app.get(JobScheduler).explain(jobId)).toEqual({ reason }),
  );
const trigger = async (app: App, id = 'purge') => (await recurring(app).trigger(id)).job!.id;

/** Moves the due time into the past, as if that much time had gone by. */
async function makeDue(app: App, agoMs: number, id = 'purge'): Promise<void> {
  const store = connectionOf(app).schedules;
  const { now, schedules } = await store.byIds([id]);
  const [spec, nextAt] = [schedules[0]!, new Date(now.getTime() - agoMs)];
  await store.write([{ spec, revision: spec.revision, anchor: new Date(Number(nextAt) - HOUR_MS), nextAt }]);
}

/** Resolves after the app has fired a run-time schedule and run its job, so it has passed over whatever was due before. */
async function afterRound(app: App): Promise<void> {
  const id = uuidv7();
  await recurring(app).create({ id, every: '1s', job: Probe });
  const hasRun = async () =>
    (await recurring(app).occurrences(id)).some((one) => one.jobStatus === 'succeeded');
  await until(hasRun, 10_000);
  await recurring(app).delete(id);
}

describe('a schedule whose decorator a deploy has deleted', () => {
  it('creates no jobs once the last node with the decorator has stopped, although the handler remains', async () => {
    let runs = 0;
    const old = await boot([purging(() => (runs += 1), {})]);
    const app = await boot([purging(() => (runs += 1))]);
    expect(await info(app)).toMatchObject({ dormant: false, dormantSince: undefined });
    await old.close();
    await makeDue(app, 1_000);
    await afterRound(app);
    expect([runs, await outcomes(app)]).toEqual([0, []]);
    expect(await info(app)).toMatchObject({ dormant: true, dormantSince: expect.any(Date), enabled: true });
  });

  it('does not run what became due while all nodes were down', async () => {
    await (await boot([purging(() => {}, {})])).close();
    const client = await boot([purging(() => {}, {})], { worker: false });
    expect((await info(client)).dormant).toBe(true);
    await makeDue(client, 2.5 * HOUR_MS);
    await afterRound(await boot([purging(() => {})]));
    expect(await outcomes(client)).toEqual([]);
  });

  it('becomes dormant when its node is declared dead', async () => {
    await (await boot([purging(() => {}, {})])).close();
    const client = await boot([], { worker: false });
    const killed = { id: 'killed', host: 'h', pid: 1, version: '1', lanes: [], handlers: [], graceMs: 3_000 };
    await connectionOf(client).nodes.registerNode({ ...killed, schedules: ['purge'] });
    const app = await boot([purging(() => {})], { heartbeat: { interval: '1s', grace: '3s' } });
    await until(async () => (await info(app)).dormantSince, 15_000);
    await makeDue(app, 1_000);
    await afterRound(app);
    expect(await outcomes(app)).toEqual([]);
  });

  it('holds a retry and a queued run without a backlog, and continues both after a rollback', async () => {
    const [started, fails] = [deferred(), deferred()];
    const attempts: string[] = [];
    const run: Run = async ({ jobId }) => {
      if (attempts.push(jobId) > 1) return;
      started.resolve();
      await fails.promise;
      throw new Error('busy');
    };
    const old = await boot([purging(run, { overlap: 'queue' })]);
    const jobId = await trigger(old);
    await started.promise;
    await recurring(old).trigger('purge');
    const app = await boot([purging(run)]);
    const closing = old.close();
    await until(async () => (await info(app)).dormantSince);
    fails.resolve();
    await closing;
    await reaches(app, jobId, 'schedule_dormant');
    await afterRound(app);
    expect([attempts, await outcomes(app)]).toEqual([[jobId], ['enqueued', 'waiting']]);
    expect(await app.get(JobScheduler).explain(jobId)).toMatchObject({ schedule: 'purge' });
    const codes = (await app.get(JobScheduler).diagnose()).map(({ code }) => code);
    expect(codes.filter((code) => /backlog|handler|lane/.test(code))).toEqual([]);
    expect((await app.get(RatchetStatistics).backlog()).filter(({ due }) => due > 0)).toEqual([]);

    await boot([purging(run, { overlap: 'queue' })]);
    await until(() => attempts.length === 3, 10_000);
    expect(attempts.slice(0, 2)).toEqual([jobId, jobId]);
  });

  it('reports an overdue job as paused, with no backlog in the metrics and a healthy node', async () => {
    await (await boot([purging(() => {}, {})])).close();
    const client = await boot([], { worker: false });
    const jobId = await trigger(client);
    const { now } = await connectionOf(client).schedules.byIds([]);
    connectionOf(client).jobs.travel(-2 * HOUR_MS);
    await client.get(JobScheduler).reschedule(jobId, { runAt: new Date(Number(now) - HOUR_MS) });
    connectionOf(client).jobs.travel(0);
    const imports = [...measured({ prometheus: { path: false } }).imports, RatchetHealthModule];
    const { app } = await apps.boot({ probe: [Probe, () => {}] }, {}, { imports });
    const page = async () => Object.entries(valuesOf((await app.get(RatchetMetrics).page()).text));
    const aboveZero = (values: Awaited<ReturnType<typeof page>>) =>
      values.flatMap(([series, value]) =>
        /^(backlog_(?!reporter)|lane_blocked)/.test(series) && value ? series : [],
      );
    await until(async () => aboveZero(await page()).length > 0, 20_000);
    expect(aboveZero(await page())).toEqual([
      'backlog_jobs{lane="default",priority="normal",state="paused"}',
    ]);
    const { status, degraded = [] } = app.get(RatchetHealthIndicator).isReady().ratchet;
    expect([status, degraded]).toEqual(['up', []]);
  });

  it.each(['by its id', 'by a filter'])(
    'holds a failed job that is redriven %s, until the rollback',
    async (how) => {
      let runs = 0;
      const run: Run = () => {
        if ((runs += 1) === 1) throw new UnrecoverableError('no');
      };
      const old = await boot([purging(run, {})]);
      const jobId = await trigger(old);
      await reaches(old, jobId, 'failed');
      const app = await boot([purging(run)]);
      await old.close();
      await afterRound(app);
      const scheduler = app.get(JobScheduler);
      await (how === 'by its id' ? scheduler.redrive(jobId) : scheduler.redrive({ name: 'purge' }));
      expect(await scheduler.explain(jobId)).toMatchObject({ reason: 'schedule_dormant' });
      await boot([purging(run, {})]);
      await reaches(app, jobId, 'succeeded');
    },
  );

  it('holds a job that a shutdown has released', async () => {
    const started = deferred();
    let runs = 0;
    const run: Run = ({ signal }) => {
      runs += 1;
      started.resolve();
      return new Promise((resolve) => signal.addEventListener('abort', resolve));
    };
    const old = await boot([purging(run, {})], { drainTimeout: '200ms' });
    const jobId = await trigger(old);
    await started.promise;
    const app = await boot([purging(run)]);
    await old.close();
    await reaches(app, jobId, 'schedule_dormant');
    await afterRound(app);
    expect(runs).toBe(1);
  });

  it('holds a triggered run, and leaves a job paused that an operator had paused', async () => {
    await (await boot([purging(() => {}, { overlap: 'allow' })])).close();
    const client = await boot([], { worker: false });
    const paused = await trigger(client);
    await client.get(JobScheduler).pause(paused);
    await boot([purging(() => {})]);
    const held = await trigger(client);
    await reaches(client, held, 'schedule_dormant');
    await boot([purging(() => {}, { overlap: 'allow' })]);
    await reaches(client, held, 'succeeded');
    await reaches(client, paused, 'paused');
  });

  it('runs neither twice after a rename, nor in a burst after the rollback', async () => {
    const runs: string[] = [];
    const digest = (id: string): Type => {
      class Digests {
        @Recurring({ every: '1h' }, { id, overlap: 'allow' })
        digest({ scheduleId, missed }: RecurringContext): void {
          runs.push(`${scheduleId} ${missed}`);
        }
      }
      return Digests;
    };
    const old = await boot([digest('old')]);
    const renamed = await boot([digest('new')]);
    await old.close();
    await makeDue(renamed, 45.5 * HOUR_MS, 'old');
    await afterRound(renamed);
    const back = await boot([digest('old')]);
    await renamed.close();
    await until(() => runs.length > 0, 10_000);
    await afterRound(back);
    expect(runs).toEqual(['old 45']);
    expect([(await info(back, 'old')).dormant, (await info(back, 'new')).dormant]).toEqual([false, true]);
  });

  it('is dormant too if it was an adopted @Cron', async () => {
    class Adopted {
      @Cron('0 6 * * *', { name: 'purge' })
      purge(): void {}
    }
    await (await boot([Adopted], { adoptCron: true })).close();
    const app = await boot([Adopted]);
    await makeDue(app, 1_000);
    await afterRound(app);
    expect([(await info(app)).dormant, await outcomes(app)]).toEqual([true, []]);
  });
});

describe('a schedule whose service is down, while another service uses the schema', () => {
  async function down(settings: Settings): Promise<App> {
    const other = await boot();
    await (await boot([purging(() => {}, settings)])).close();
    await makeDue(other, 2.5 * HOUR_MS);
    return other;
  }
  /** Runs the cleanup as it would run later, with the default of `recurring.convergence`. */
  async function sweepAfter(ms: number): Promise<readonly string[]> {
    const { jobs, schedules } = connectionOf(await boot([], { worker: false }));
    jobs.travel(ms);
    return schedules.sweep(30 * DAY_MS).finally(() => jobs.travel(0));
  }

  it.each([
    ['once', ['missed', 'missed', 'enqueued']],
    ['skip', ['missed', 'missed', 'missed']],
    [{ catchUp: 2 }, ['missed', 'enqueued', 'enqueued']],
  ] as const)('follows the misfire %j when the service returns', async (misfire, expected) => {
    const other = await down({ misfire });
    await afterRound(other);
    await boot([purging(() => {}, { misfire })]);
    await until(async () => (await outcomes(other)).join() === expected.join(), 10_000);
  });

  const every = (interval: string): Options => ({
    overrides: { schedules: { purge: { expression: `@every ${interval}` } } },
  });

  it.each<[string, Settings, Options]>([
    ['with enabled: false', { enabled: false }, {}],
    ['disabled by its configuration', {}, { overrides: { schedules: { purge: { enabled: false } } } }],
    ['with another interval', {}, every('5h')],
  ])('does not fire with its old settings while the service returns %s', async (_, settings, options) => {
    const misfire = { catchUp: 100 };
    const other = await down({ misfire });
    const app = await apps.create(
      apps.module({}, options, { providers: [purging(() => {}, { misfire, ...settings })] }),
    );
    const [registered, passed] = [deferred(), deferred()];
    app.get(DebugPoints).at('start.rescued', () => (registered.resolve(), passed.promise));
    const starting = app.init();
    await registered.promise;
    await afterRound(other).finally(passed.resolve);
    await starting;
    await afterRound(other);
    expect([await outcomes(other), await info(other)]).toMatchObject([[], { dormantSince: undefined }]);
  });

  it.each(['skip', 'once'] as const)(
    'runs only the latest due time of a short dormancy with the misfire %s, although an older node fires it',
    async (misfire) => {
      const other = await boot([], { heartbeat: { interval: '1s' } });
      const provider = () => [purging(() => {}, { misfire })];
      await (await boot(provider(), every('1s'))).close();
      const { schedules } = connectionOf(other);
      const since = await schedules.now();
      await until(async () => Number(await schedules.now()) - Number(since) > 4_000, 10_000);
      const before = await schedules.now();
      await boot(provider(), every('1s'));
      const decided = async () =>
        (await recurring(other).occurrences('purge', { since, before })).map(({ outcome }) => outcome);
      await until(async () => (await decided()).length >= 4, 10_000);
      expect(new Set((await decided()).slice(1))).toEqual(new Set(['missed']));
    },
  );

  it('is not deleted if the service returns between the check and the deletion', async () => {
    const other = await down({});
    const { schedules } = connectionOf(other);
    const remove = schedules.delete.bind(schedules);
    jest.spyOn(schedules, 'delete').mockImplementationOnce(async (...request) => {
      await boot([purging(() => {}, {})]);
      return remove(...request);
    });
    await expect(recurring(other).delete('purge')).rejects.toMatchObject({
      code: 'RECURRING_SCHEDULE_ANNOTATED',
    });
    expect(await info(other)).toMatchObject({ dormant: false });
  });

  it('is saved again if its deletion commits just after the returning service has read it', async () => {
    const other = await down({});
    const app = await apps.create(apps.module({}, {}, { providers: [purging(() => {}, {})] }));
    const { nodes } = connectionOf(app);
    const update = nodes.updateNode.bind(nodes);
    jest.spyOn(nodes, 'updateNode').mockImplementationOnce(async (...request) => {
      await connectionOf(other).schedules.delete(['purge']);
      return update(...request);
    });
    await app.init();
    expect([await info(other), await outcomes(other)]).toMatchObject([{ dormant: false }, []]);
  });

  it('cannot be deleted by a tenant', async () => {
    await down({});
    const context = {
      capture: () => undefined,
      run: (_saved: unknown, _job: unknown, work: () => Promise<unknown>) => work(),
      tenant: 'org',
    };
    const schedules = recurring(await boot([], { worker: false, context }));
    await expect(schedules.forTenant('north').delete('purge')).rejects.toMatchObject({
      code: 'TENANT_CONFLICT',
      message: expect.stringContaining('forAllTenants()'),
    });
    expect(await schedules.forAllTenants().delete('purge')).toEqual({ canceledJobs: 0 });
  });

  it('never catches up on the time of a pause', async () => {
    const other = await down({});
    await recurring(other).pause('purge');
    await recurring(other).resume('purge');
    await afterRound(await boot([purging(() => {}, {})]));
    expect(await outcomes(other)).toEqual([]);
    expect((await info(other)).nextOccurrence).toBeDefined();
  });

  it('stays paused when the service returns', async () => {
    const other = await down({});
    await recurring(other).pause('purge');
    await afterRound(await boot([purging(() => {}, {})]));
    expect([await info(other), await outcomes(other)]).toMatchObject([
      { paused: true, dormant: false, nextOccurrence: undefined },
      [],
    ]);
  });

  it('is removed only after 30 days', async () => {
    const other = await down({});
    const jobId = await trigger(other);
    expect([await sweepAfter(29 * DAY_MS), await sweepAfter(31 * DAY_MS)]).toEqual([[], ['purge']]);
    await reaches(other, jobId, 'canceled');
  });

  it('can be deleted at once, but not while a node declares it', async () => {
    const other = await down({});
    const jobId = await trigger(other);
    const by = { actor: 'ann', via: 'cli' } as const;
    await other.get(Operator).act({ kind: 'delete_schedule', id: 'purge' }, by);
    await reaches(other, jobId, 'canceled');
    expect(await recurring(other).get('purge')).toBeUndefined();
    await boot([purging(() => {}, {})]);
    await expect(recurring(other).delete('purge')).rejects.toMatchObject({
      code: 'RECURRING_SCHEDULE_ANNOTATED',
    });
  });
});

describe('a dormant schedule that the configuration of its last node had disabled', () => {
  const EVERY_SECOND = { overrides: { schedules: { purge: { expression: '@every 1s' } } } };
  const OFF = {
    overrides: { schedules: { purge: { enabled: false } } },
    heartbeat: { interval: '1s' },
  } as const;
  const provider = () => [purging(() => {}, { misfire: { catchUp: 100 } })];

  it('does not catch up on the time in which it was disabled', async () => {
    await (await boot(provider(), EVERY_SECOND)).close();
    const off = await boot(provider(), OFF);
    const { schedules } = connectionOf(off);
    const since = await schedules.now();
    await until(async () => Number(await schedules.now()) - Number(since) > 2_000, 10_000);
    const before = await schedules.now();
    await off.close();
    const on = await boot(provider(), EVERY_SECOND);
    await afterRound(on);
    expect(await recurring(on).occurrences('purge', { since, before })).toEqual([]);
  });

  it('follows misfire if that node was only the last to stop in a shutdown of the cluster', async () => {
    const on = await boot(provider());
    const off = await boot(provider(), OFF);
    await on.close();
    await until(async () => !(await info(off)).enabled, 10_000);
    await off.close();
    const client = await boot([], { worker: false });
    await makeDue(client, 1.5 * HOUR_MS);
    expect(await info(client)).toMatchObject({ dormant: true, enabled: true });
    await boot(provider());
    await until(async () => (await outcomes(client)).join() === 'enqueued,enqueued', 10_000);
  });
});

describe('a schedule that was created at run time', () => {
  it('is never dormant, and fires without any node that has its handler', async () => {
    const app = await boot();
    await recurring(app).create({ id: 'purge', every: '1s', job: Purge });
    await until(async () => (await outcomes(app)).length > 0, 10_000);
    expect(await info(app)).toMatchObject({ dormant: undefined, handlerMissing: true });
  });

  /** Deletes the schedule while its job runs, and then lets the attempt end with `end`. */
  async function deleteWhileRunning(end: Run, options: Options = {}) {
    const [started, deleted] = [deferred(), deferred()];
    const seen = { runs: 0 };
    const provider = purging(async (ctx) => {
      seen.runs += 1;
      started.resolve();
      await deleted.promise;
      return end(ctx);
    });
    const app = await boot([provider], options);
    await recurring(app).create({ id: 'purge', every: '1h', job: Purge });
    const jobId = await trigger(app);
    await started.promise;
    expect(await recurring(app).delete('purge')).toEqual({ canceledJobs: 0 });
    return { app, jobId, seen, provider, finish: deleted.resolve };
  }

  it.each<[string, string, Run]>([
    ['a success', 'succeeded', () => {}],
    ['a retry', 'canceled', () => Promise.reject(new Error('busy'))],
    ['a snooze', 'canceled', (ctx) => ctx.snooze('1h')],
    ['a sleep', 'canceled', (ctx) => ctx.sleep('nap', '1h')],
  ])('ends its running job after its deletion and %s as %s', async (_, status, end) => {
    const { app, jobId, seen, finish } = await deleteWhileRunning(end);
    await recurring(app).create({ id: 'purge', every: '1h', job: Purge });
    finish();
    await reaches(app, jobId, status);
    expect([seen.runs, (await info(app)).liveJobs]).toEqual([1, 0]);
  });

  it('cancels its running job after its deletion and a release', async () => {
    const { app, jobId, seen, provider, finish } = await deleteWhileRunning(() => {}, {
      drainTimeout: '200ms',
    });
    await app.close();
    finish();
    await reaches(await boot([provider]), jobId, 'canceled');
    expect(seen.runs).toBe(1);
  });

  it.each([
    ['a retry', 'canceled', 5],
    ['its last attempt', 'failed', 0],
  ])('undoes the steps of its running job after its deletion and %s', async (_, status, maxRetries) => {
    const [started, deleted] = [deferred(), deferred()];
    const done: string[] = [];
    const app = await boot([
      purging(async (ctx) => {
        await ctx.step('charge', () => done.push('charge'), { compensate: () => done.push('refund') });
        await ctx.step('ship', async () => {
          done.push('ship');
          started.resolve();
          await deleted.promise;
          throw new Error('busy');
        });
      }),
    ]);
    await recurring(app).create({
      id: 'purge',
      every: '1h',
      job: Purge,
      maxRetries,
      backoff: { type: 'fixed', delay: '1h' },
    });
    const jobId = await trigger(app);
    await started.promise;
    await recurring(app).delete('purge');
    deleted.resolve();
    await reaches(app, jobId, status);
    expect(done).toEqual(['charge', 'ship', 'refund']);
  });

  it('cancels a job that deletes its own schedule and fails, in the test kit too', async () => {
    const provider = purging(async () => {
      await recurring(app).delete('purge');
      throw new Error('busy');
    });
    const imports = [RatchetTestingModule.forRoot({})];
    const app: App = await Test.createTestingModule({ imports, providers: [provider] }).compile();
    await app.init();
    await recurring(app).create({ id: 'purge', every: '1h', job: Purge });
    const jobId = await trigger(app);
    await RatchetTester.of(app)
      .drain({ within: '1m' })
      .catch(() => undefined);
    expect(await app.get(JobScheduler).get(jobId)).toMatchObject({ status: 'canceled', executions: 1 });
    await app.close();
  });
});

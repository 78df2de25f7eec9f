// @heartbeat-thread: Some of these tests depend on heartbeats.
import { NestFactory } from '@nestjs/core';
import { ExpressAdapter } from '@nestjs/platform-express';
import { FastifyAdapter } from '@nestjs/platform-fastify';
import { Test } from '@nestjs/testing';
import { metrics, ValueType } from '@opentelemetry/api';
import {
  AggregationTemporality,
  type DataPoint,
  DataPointType,
  type Histogram,
  MeterProvider,
  MetricReader,
} from '@opentelemetry/sdk-metrics';
import { JobScheduler, RatchetStatistics } from 'nestjs-ratchet';
import { RatchetMetricProducer } from 'nestjs-ratchet/metric-producer';
import { RatchetMetrics, RatchetMetricsModule, type RatchetMetricsOptions } from 'nestjs-ratchet/metrics';
import { RatchetTestingModule } from 'nestjs-ratchet/testing';
import { Gauge, type OpenMetricsContentType, Registry } from 'prom-client';
import { EngineEvents } from '../../../lib/events/engine-events.js';
import { readPage } from '../../unit/docs/markdown.js';
import { PostgresApps } from '../../support/postgres-apps.js';
import { until } from '../../support/until.js';
import { measured, ODD_LANE, reaches, scrape, valuesOf, workedApp } from '../../behaviour/metrics/scrape.js';

const apps = new PostgresApps();
const web = (options?: RatchetMetricsOptions) => apps.boot({}, { worker: false }, measured(options));
const withoutDatabase = async (...imports: ReturnType<typeof measured>['imports']) =>
  (
    await Test.createTestingModule({ imports: [RatchetTestingModule.forRoot(), ...imports] }).compile()
  ).init();

describe('the Prometheus metrics', () => {
  it('do not count a job whose savepoint was rolled back on a plain pg client', async () => {
    const { app, scheduler } = await web();
    const transaction = await apps.database.connect();
    await transaction.query('begin; savepoint s');
    await scheduler.enqueueNamed('undone', null, { transaction });
    await transaction.query('rollback to s');
    await scheduler.enqueueNamed('kept', null, { transaction });
    await transaction.query('commit');
    await reaches(app, 'jobs_enqueued_total{name="kept",lane="default"}', 1);
    expect(await scrape(app)).not.toContain('undone');
  });

  it('count jobs under the metric names that the manual lists', async () => {
    const page = await scrape(await workedApp(apps));
    const values = valuesOf(page);
    expect(values).toMatchObject({
      'jobs_enqueued_total{name="third",lane="default"}': 1,
      'executions_started_total{name="third",lane="default"}': 3,
      'executions_ended_total{name="third",lane="default",outcome="snoozed"}': 1,
      'executions_ended_total{name="third",lane="default",outcome="retried"}': 1,
      'executions_ended_total{name="third",lane="default",outcome="succeeded"}': 1,
      'executions_ended_total{name="third",lane="default",outcome="failed"}': 0,
      'executions_ended_total{name="never",lane="default",outcome="failed"}': 1,
      'execution_duration_seconds_count{name="third",lane="default"}': 3,
      'execution_wait_seconds_bucket{lane="default",priority="high",le="60"}': 0,
      'execution_wait_seconds_bucket{lane="default",priority="high",le="300"}': 1,
      'execution_wait_seconds_bucket{lane="default",priority="high",le="+Inf"}': 1,
      [`backlog_jobs{lane=${JSON.stringify(ODD_LANE)},priority="normal",state="delayed"}`]: 1,
    });
    expect(values['wakeups_total']).toBeGreaterThan(0);
    expect(values['heartbeat_age_seconds']).toBeLessThan(values['heartbeat_grace_seconds']!);
    for (const operation of ['claim', 'record', 'service', 'app'])
      expect(values[`database_duration_seconds_sum{operation="${operation}"}`]).toBeGreaterThan(0);

    expect(readPage('docs/metrics.md').match(/(?<=^\| `)ratchet_\w+/gm)).toEqual(
      page.match(/(?<=^# TYPE )\w+/gm),
    );
  });

  it('show a running job, count it as lost after a cancel, and ignore a duplicate enqueue', async () => {
    const { app, scheduler } = await apps.boot(
      { hang: (_, ctx) => new Promise((end) => ctx.signal.addEventListener('abort', end)) },
      {},
      measured(),
    );
    await reaches(app, 'jobs_dead_total{name="hang",lane="default"}', 0);
    const { id } = await scheduler.enqueueNamed('hang', null, { idempotencyKey: 'one' });
    await scheduler.enqueueNamed('hang', null, { idempotencyKey: 'one' });
    await reaches(app, 'executions_running{lane="default"}', 1);
    await scheduler.cancel(id);
    expect(await reaches(app, 'executions_running{lane="default"}', 0)).toMatchObject({
      'jobs_enqueued_total{name="hang",lane="default"}': 1,
      'executions_ended_total{name="hang",lane="default",outcome="lost"}': 1,
    });
  });

  it('count crashes and rescues', async () => {
    await apps.database.query(
      `insert into ratchet.job (id, name, version, lane, priority, scheduled_at, created_at, status, claim_seq, bucket, begun_at, crashes)
       select gen_random_uuid(), 'left', 1, 'default', 2, now(), now(), 1, 1, gen_random_uuid(), now(), unnest('{0,0,99}'::int[])`,
    );
    const { app } = await apps.boot({ left: () => undefined }, {}, measured());
    expect(await reaches(app, 'crashes_total', 3)).toMatchObject({
      jobs_rescued_total: 2,
      'jobs_dead_total{name="left",lane="default"}': 1,
    });
  });

  it('count database errors and the buffered jobs that were not saved', async () => {
    const { app, scheduler } = await web({ backlogLease: false });
    await apps.database.query('alter table ratchet.job rename to away');
    const { saved } = await scheduler.enqueueNamed('any', null, { durability: 'buffered' });
    await expect(saved).rejects.toThrow();
    expect(await reaches(app, 'jobs_unsaved_total', 1)).toMatchObject({
      'database_errors_total{kind="fatal"}': 1,
      'database_errors_total{kind="unknown"}': 0,
    });
  });

  it('count names and lanes above the maximum as "_other", and warn once for each maximum', async () => {
    const { app, scheduler } = await web({ maxLanes: 1, maxNames: 1 });
    await Promise.all(
      Array.from({ length: 50 }, (_, n) => scheduler.enqueueNamed(`job${n}`, null, { lane: `lane${n}` })),
    );
    const values = await reaches(app, 'backlog_jobs{lane="_other",priority="normal",state="due"}', 49);
    expect(Object.entries(values).filter(([series]) => series.startsWith('jobs_enqueued'))).toEqual([
      ['jobs_enqueued_total{name="job0",lane="lane0"}', 1],
      ['jobs_enqueued_total{name="_other",lane="_other"}', 49],
    ]);
    expect(apps.lines(/The metrics count .* as "_other"/)).toHaveLength(2);
  });
});

describe('the backlog metric', () => {
  const DUE = 'backlog_jobs{lane="mail",priority="low",state="due"}';
  const OLDEST = 'backlog_oldest_age_seconds{lane="mail",priority="low"}';

  it('is reported only by the process that holds the lease, and returns to 0', async () => {
    const [first, second] = [await web(), await web()];
    const { id } = await first.scheduler.enqueueNamed('any', null, {
      lane: 'mail',
      priority: 'low',
      runAt: new Date(Date.now() - 100_000),
    });
    expect(await apps.database.query('select from ratchet.lease')).toEqual([]);
    expect((await reaches(first.app, DUE, 1))[OLDEST]).toBeCloseTo(100, -2);
    expect(await scrape(second.app)).not.toMatch(/^ratchet_backlog_(jobs|oldest)/m);

    await apps.database.query('update ratchet.lease set expires_at = now()');
    await reaches(second.app, DUE, 1);
    expect((await reaches(first.app, DUE, undefined))[OLDEST]).toBeUndefined();

    await second.app.close();
    await reaches(first.app, DUE, 1);
    await first.scheduler.cancel(id);
    first.app.get(RatchetStatistics).refresh();
    expect((await reaches(first.app, DUE, 0))[OLDEST]).toBe(0);
  });

  it('does not delay the metrics page while the database does not reply', async () => {
    const { app } = await web();
    const holder = await apps.database.connect();
    await holder.query('begin; lock table ratchet.lease');
    expect(valuesOf(await scrape(app))).toMatchObject({ backlog_reporter: 0 });
    await apps.database.somebodyWaits();
    await holder.query('rollback');
    await reaches(app, 'backlog_reporter', 1);
  });
});

describe('the metrics page', () => {
  it.each(['express', 'fastify'])('is served by %s, outside of the global prefix', async (platform) => {
    const imports = [
      RatchetMetricsModule.forRootAsync({ useFactory: () => ({ prometheus: { path: ' ops/metrics/' } }) }),
    ];
    const app = await NestFactory.create(
      apps.module({}, { worker: false, isGlobal: false }, { imports }),
      platform === 'fastify' ? new FastifyAdapter() : new ExpressAdapter(),
    );
    try {
      await app.setGlobalPrefix('api').listen(0, '127.0.0.1');
      const response = await fetch(`${await app.getUrl()}/ops/metrics`);
      expect(response.headers.get('content-type')).toMatch(/^text\/plain.*version=0.0.4/);
      expect(await response.text()).toContain('\nratchet_crashes_total 0\n');
    } finally {
      await app.close();
    }
  });

  it("uses the app's registry, returns 500 when a collector fails, and unregisters at shutdown", async () => {
    const registry = new Registry<OpenMetricsContentType>();
    registry.setContentType(Registry.OPENMETRICS_CONTENT_TYPE);
    registry.setDefaultLabels({ app: 'shop' });
    const { app } = await web({ prometheus: { registry, port: 0 } });
    const url = app.get(RatchetMetrics).url!;
    registry.resetMetrics();
    expect(await registry.metrics()).toContain('\nratchet_crashes_total{app="shop"} 0\n');
    expect((await fetch(`${url}/else`)).status).toBe(404);
    new Gauge({
      name: 'own',
      help: 'Fails.',
      registers: [registry],
      collect: () => Promise.reject(new Error('broken')),
    });
    expect((await fetch(`${url}/?a=b`)).status).toBe(500);
    expect(apps.lines(/could not be served: broken/)).toHaveLength(1);
    await expect(withoutDatabase(RatchetMetricsModule.forRoot({ prometheus: { registry } }))).rejects.toThrow(
      /registry already contains the metric ratchet_/,
    );
    await expect(
      withoutDatabase(RatchetMetricsModule.forRoot({ prometheus: { port: Number(new URL(url).port) } })),
    ).rejects.toThrow(/prometheus.port \d+ cannot be opened.*EADDRINUSE/);
    await app.close();
    expect(registry.getMetricsAsArray().map(({ name }) => name)).toEqual(['own']);
  });

  it('counts jobs with RatchetTestingModule', async () => {
    const app = await withoutDatabase(RatchetMetricsModule.forRoot({ prometheus: { path: false } }));
    await app.get(JobScheduler).enqueueNamed('any');
    expect(valuesOf((await app.get(RatchetMetrics).page()).text)).toMatchObject({
      'jobs_enqueued_total{name="any",lane="default"}': 1,
    });
    await app.close();
  });
});

describe('OpenTelemetry metrics', () => {
  class Reader extends MetricReader {
    protected async onShutdown() {}
    protected async onForceFlush() {}
  }
  afterEach(() => metrics.disable());

  it('export histograms only through the producer when one is given, in the format of the SDK', async () => {
    const producer = new RatchetMetricProducer();
    const reader = new Reader({ metricProducers: [producer] });
    metrics.setGlobalMeterProvider(new MeterProvider({ readers: [reader] }));
    expect((await reader.collect()).resourceMetrics.scopeMetrics).toEqual([]);
    await workedApp(apps, { openTelemetry: { traces: false, producer } });
    const all = (await reader.collect()).resourceMetrics.scopeMetrics.flatMap((scope) => scope.metrics);
    const waits = all.filter(({ descriptor }) => descriptor.name === 'ratchet.execution.wait');
    expect(waits).toMatchObject([
      {
        descriptor: { unit: 's', valueType: ValueType.DOUBLE },
        aggregationTemporality: AggregationTemporality.CUMULATIVE,
        dataPointType: DataPointType.HISTOGRAM,
        dataPoints: [
          { attributes: { priority: 'normal' }, value: { count: 3 } },
          { value: { count: 1, sum: expect.closeTo(100, -2) } },
        ],
      },
    ]);
    const { boundaries, counts } = (waits[0]!.dataPoints[1]!.value as Histogram).buckets;
    expect(counts).toEqual([...boundaries.map((bound) => Number(bound === 300)), 0]);
  });

  it('match the Prometheus metrics, follow the messaging conventions, and leave no stale backlog', async () => {
    const reader = new Reader();
    metrics.setGlobalMeterProvider(new MeterProvider({ readers: [reader] }));
    const collect = async () => (await reader.collect()).resourceMetrics.scopeMetrics[0]!.metrics;
    const points = async (name: string): Promise<DataPoint<unknown>[]> =>
      (await collect()).find(({ descriptor }) => descriptor.name === name)!.dataPoints;
    const app = await workedApp(apps, { openTelemetry: { traces: false } });
    // OpenTelemetry leaves out a metric that has no series, such as that of circuit breakers in this app.
    expect(await collect()).toHaveLength((await scrape(app)).match(/^# TYPE.*\n(?=[a-z])/gm)!.length);
    const attributes = {
      'messaging.system': 'ratchet',
      'messaging.operation.name': 'process',
      'messaging.destination.name': 'third',
      'ratchet.lane': 'default',
    };
    expect((await points('messaging.process.duration')).slice(0, 2)).toMatchObject([
      { attributes, value: { count: 2, buckets: { boundaries: expect.arrayContaining([0.005, 3_600]) } } },
      { attributes: { ...attributes, 'error.type': '_OTHER' }, value: { count: 1 } },
    ]);
    const hasBacklog = async () => (await points('ratchet.backlog.jobs')).some(({ value }) => value !== 0);
    expect(await hasBacklog()).toBe(true);
    await apps.database.query("update ratchet.lease set node_id = 'another'");
    await until(async () => !(await hasBacklog()));
    await app.close();
    expect((await points('messaging.client.consumed.messages'))[0]).toMatchObject({ attributes, value: 3 });
  });
});

describe('the options of RatchetMetricsModule', () => {
  it('install no meter or tracer when everything is turned off', async () => {
    const { app } = await web({ prometheus: false });
    expect(app.get(EngineEvents)).toMatchObject({ meter: undefined, tracer: undefined });
    await expect(app.get(RatchetMetrics).page()).rejects.toThrow(/prometheus is not set/);
  });

  it('cause a warning when the HTTP server, MeterProvider or context manager is missing', async () => {
    const { scheduler } = await web({ prometheus: true, openTelemetry: true });
    await scheduler.enqueueNamed('any');
    expect(
      apps.lines(/no HTTP server|No OpenTelemetry MeterProvider|No OpenTelemetry context manager/),
    ).toHaveLength(3);
    expect(await apps.database.query('select trace from ratchet.job')).toEqual([{ trace: null }]);
  });

  it('are rejected with the fix when they are invalid', async () => {
    for (const [options, message] of [
      [undefined, /RatchetMetricsModule: options must set prometheus or openTelemetry/],
      [{ opentelemetry: true }, /Did you mean openTelemetry/],
      [{ prometheus: 'yes' }, /true, false or an object/],
      [{ prometheus: { registry: {}, port: -1, path: '/:id' } }, /\.registry.*\.port.*\.path/s],
      [{ prometheus: { host: '::' } }, /must be combined with prometheus.port/],
    ] as const)
      expect(() => RatchetMetricsModule.forRoot(options as never)).toThrow(message);
    const twice = [{ prometheus: true }, { openTelemetry: true }].map((options) =>
      RatchetMetricsModule.forRoot(options),
    );
    await expect(withoutDatabase(...twice)).rejects.toThrow(/called twice/);
    await expect((await Test.createTestingModule(measured()).compile()).init()).rejects.toThrow(
      /Import RatchetModule/,
    );
  });
});

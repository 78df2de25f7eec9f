/**
 * What metrics and traces cost a worker that drains no-op jobs: `npm run bench:metrics -- [rounds] [jobs]`.
 *
 * Each variant is a process of its own, since the SDK is global. They take turns, and each drain is compared with that of a process
 * without the module in the same round. `off` therefore shows the noise. Every job has a trace of its own; spans pass the SDK's
 * batch processor and are then dropped, so an exporter's cost comes on top.
 */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { setTimeout } from 'node:timers/promises';
import { metrics } from '@opentelemetry/api';
import { MeterProvider, MetricReader } from '@opentelemetry/sdk-metrics';
import * as sdk from '@opentelemetry/sdk-trace';
import pg from 'pg';
import { RatchetBuckets } from '../dist/index.js';
import { RatchetMetrics, RatchetMetricsModule } from '../dist/metrics/index.js';
import { RatchetMetricProducer } from '../dist/metrics/metric-producer.js';
import { registerTracing } from '../test/support/tracing.ts';
import { Noop, startApp } from './app.mjs';
import { median } from './measures.mjs';
import { freshDatabase, startServer } from './server.mjs';

const producer = new RatchetMetricProducer();
const traces = { openTelemetry: { metrics: false } };
const VARIANTS = {
  'without the module': {},
  off: { options: { prometheus: false } },
  Prometheus: { options: { prometheus: { path: false } } },
  'OTel metrics': { options: { openTelemetry: { traces: false } } },
  'OTel metrics, producer': { options: { openTelemetry: { traces: false, producer } } },
  'tracing SDK alone': { sampled: 0.01 },
  'traces, 1 %': { options: traces, sampled: 0.01 },
  'traces, 100 %': { options: traces, sampled: 1 },
};
const AT_ONCE = 1_000;

function startTracing(sampled) {
  const exporter = { export: (_, done) => done({ code: 0 }), shutdown: async () => {} };
  const provider = registerTracing({
    sampler: new sdk.ParentBasedSampler({ root: new sdk.TraceIdRatioBasedSampler(sampled) }),
    spanProcessors: [new sdk.BatchSpanProcessor({ exporter })],
  });
  // The first span loads and warms up the SDK, which must not count as time of the jobs.
  provider.getTracer('bench').startActiveSpan('first', (span) => span.end());
}

async function timed(jobs, work) {
  const [began, cpu] = [performance.now(), process.cpuUsage()];
  await work();
  const { user, system } = process.cpuUsage(cpu);
  return { rate: (jobs / (performance.now() - began)) * 1_000, cpuUs: (user + system) / jobs };
}

/** Fills and drains its lane each time that it is sent a number of jobs. */
async function serve(variant, url, schema) {
  const { options, sampled } = VARIANTS[variant];
  const reader = new MetricReader({ metricProducers: [producer] });
  metrics.setGlobalMeterProvider(new MeterProvider({ readers: [reader] }));
  if (sampled) startTracing(sampled);
  let left, finish;
  const beside = options ? [RatchetMetricsModule.forRoot(options)] : [];
  const { app, scheduler, close } = await startApp(url, { schema, concurrency: 100, beside }, () => {
    if (--left === 0) finish();
  });
  const buckets = app.get(RatchetBuckets);
  const pool = new pg.Pool({ connectionString: url });
  process.on('disconnect', () => Promise.all([close(), pool.end()]));
  process.on('message', async (jobs) => {
    await buckets.pauseLane('default');
    const enqueue = await timed(jobs, async () => {
      for (let at = 0; at < jobs; at += AT_ONCE)
        await Promise.all(
          Array.from({ length: Math.min(AT_ONCE, jobs - at) }, (_, n) => scheduler.enqueue(Noop, { n })),
        );
    });
    await pool.query(`vacuum analyze ${schema}.job`);
    left = jobs;
    const drain = await timed(jobs, async () => {
      await Promise.all([new Promise((resolve) => (finish = resolve)), buckets.resumeLane('default')]);
    });
    while ((await pool.query(`select from ${schema}.job limit 1`)).rowCount > 0) await setTimeout(5);
    // Outside the drain, which is far shorter than the time between two collections.
    await (options?.prometheus ? app.get(RatchetMetrics).page() : reader.collect());
    // Autovacuum would run into the turn of another variant.
    await pool.query(`truncate ${schema}.job, ${schema}.job_history`);
    process.send({ enqueue, drain });
  });
  process.send('ready');
}

async function compare(rounds = 9, jobs = 20_000) {
  const server = await startServer();
  const { url, version } = await freshDatabase(server.url, 'bench_metrics');
  const all = Object.keys(VARIANTS).map((name, index) => {
    const child = fork(new URL(import.meta.url), [name, url, `variant_${index}`]);
    return { name, child, exited: once(child, 'exit'), runs: [] };
  });
  const answerOf = async ({ name, child, exited }) => {
    const died = exited.then(() => Promise.reject(new Error(`${name}: the process ended`)));
    return (await Promise.race([once(child, 'message'), died]))[0];
  };
  try {
    await Promise.all(all.map(answerOf));
    // Round 0 warms up.
    for (let round = 0; round <= rounds; round++) {
      for (const turn of all.keys()) {
        const variant = all[(turn + round) % all.length];
        variant.child.send(jobs);
        const run = await answerOf(variant);
        if (round > 0) variant.runs.push(run);
      }
    }
  } finally {
    for (const { child } of all) if (child.connected) child.disconnect();
    await Promise.all(all.map(({ exited }) => exited));
    await server.stop();
  }
  console.log(`Node ${process.version}, PostgreSQL ${version}, medians of ${rounds} rounds of ${jobs} jobs`);
  for (const phase of ['drain', 'enqueue']) {
    console.log(phase);
    console.table(Object.fromEntries(all.map(({ name, runs }) => [name, row(runs, all[0].runs, phase)])));
  }
}

function row(runs, bare, phase) {
  const of = (digits, figure) =>
    Number(median(runs.map((run, round) => figure(run[phase], bare[round][phase]))).toFixed(digits));
  return {
    'jobs/s': of(0, (own) => own.rate),
    'paired ratio': of(3, (own, other) => own.rate / other.rate),
    'CPU µs/job': of(1, (own) => own.cpuUs),
    'paired extra µs': of(1, (own, other) => own.cpuUs - other.cpuUs),
  };
}

const given = process.argv.slice(2);
await (process.send ? serve(...given) : compare(...given.map(Number)));

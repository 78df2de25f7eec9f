/**
 * An app on the memory store, for memory-app.spec.ts. Its argument is the URL of the compiled library.
 * It uses each feature once, closes, and prints what it has seen as JSON when the process ends by itself.
 */
import 'reflect-metadata';
import { createRequire } from 'node:module';
import { setImmediate, setTimeout as sleep } from 'node:timers/promises';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';

const load = (path) => import(`${process.argv[2]}/${path}index.js`);
const {
  defineJob,
  defineSignal,
  Job,
  JobScheduler,
  RatchetBuckets,
  RatchetModule,
  RatchetStatistics,
  Recurring,
} = await load('');
const { memoryStore } = await load('stores/memory/');
const { RatchetHealthIndicator, RatchetHealthModule } = await load('health/');
const { RatchetMetrics, RatchetMetricsModule } = await load('metrics/');

const Double = defineJob('double');
const Limited = defineJob('limited', { concurrency: 2 });
const Order = defineJob('order');
const Paid = defineSignal('paid');

const seen = { problems: [], occurrences: 0, mostAtOnce: 0, reservations: 0 };
let running = 0;

class Jobs {
  double(number) {
    return number * 2;
  }

  tick() {
    seen.occurrences += 1;
  }

  async limited() {
    running += 1;
    seen.mostAtOnce = Math.max(seen.mostAtOnce, running);
    await until(() => seen.mostAtOnce > 1);
    await setImmediate();
    running -= 1;
  }

  async order(_, ctx) {
    const seat = await ctx.step('reserve', () => `seat ${++seen.reservations}`);
    return { seat, paid: await ctx.waitForSignal('payment', Paid.for(ctx.jobId)) };
  }
}
for (const [name, decorate] of Object.entries({
  double: Job(Double),
  tick: Recurring({ every: '1s' }, { id: 'tick' }),
  limited: Job(Limited),
  order: Job(Order),
}))
  decorate(Jobs.prototype, name, Object.getOwnPropertyDescriptor(Jobs.prototype, name));

class App {}
Module({
  imports: [
    RatchetModule.forRoot({ store: memoryStore() }),
    RatchetHealthModule,
    RatchetMetricsModule.forRoot({ prometheus: { port: 0 } }),
  ],
  providers: [Jobs],
})(App);

const noteProblem = (line) => seen.problems.push(String(line));
const logger = { log() {}, warn: noteProblem, error: noteProblem };
const app = await NestFactory.createApplicationContext(App, { logger, abortOnError: false });
const scheduler = app.get(JobScheduler);

seen.doubled = await (await scheduler.enqueue(Double, 21)).result();

const limited = await scheduler.enqueueMany(Limited, Array(6).fill({ payload: null }));
await Promise.all(limited.map((job) => job.result()));

const order = await scheduler.enqueue(Order);
await until(async () => (await scheduler.get(order.id)).status === 'waiting');
seen.explanation = await scheduler.explain(order.id);
await scheduler.signal(Paid, 12, { key: order.id });
seen.order = await order.result();

await until(() => seen.occurrences > 0);

await app.get(RatchetBuckets).pauseLane('default');
await scheduler.enqueue(Double, 1, { priority: 'low' });
seen.findings = await scheduler.diagnose();
seen.backlog = await app.get(RatchetStatistics).backlog();
seen.health = await app.get(RatchetHealthIndicator).isReady();
seen.metrics = await (await globalThis.fetch(app.get(RatchetMetrics).url)).text();

await app.close();

process.once('beforeExit', async () => {
  seen.pgFiles = loadedPgFiles();
  await import('pg');
  seen.pgFilesAfterImport = loadedPgFiles();
  console.log(JSON.stringify(seen));
});

/** `pg` and its packages are CommonJS, so they are in this cache also after an `import`. */
function loadedPgFiles() {
  const files = Object.keys(createRequire(import.meta.url).cache);
  return files.filter((file) => /[/\\]node_modules[/\\]pg(-[\w-]+)?[/\\]/.test(file));
}

async function until(holds) {
  while (!(await holds())) await sleep(10);
}

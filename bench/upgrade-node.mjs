/**
 * A process of upgrade.mjs. Its arguments are its role, the URL of the database, and the URL of the library that it runs.
 * A `worker` runs jobs, a `producer` enqueues them and times each call, and an `upgrader` only boots.
 */
import 'reflect-metadata';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { KEEP_EVERYTHING } from './aged-database.mjs';

const ENQUEUE_EVERY_MS = 20;
const [role, connection, library] = process.argv.slice(2);
const { defineJob, Job, JobScheduler, RatchetModule } = await import(library);

// The jobs have their own lane, so that the stored backlog stays as it is.
const Plain = defineJob('bench.plain', { lane: 'bench' });
const Limited = defineJob('bench.limited', {
  lane: 'bench',
  concurrency: { limit: 1, key: ({ key }) => key },
});
let ran = 0;
const providers = [Plain, Limited].map((definition) => {
  class Handlers {
    run() {
      ran += 1;
    }
  }
  Job(definition)(Handlers.prototype, 'run', Object.getOwnPropertyDescriptor(Handlers.prototype, 'run'));
  return Handlers;
});

const isWorker = role === 'worker';
const options = isWorker ? { lanes: { bench: {} }, serveLanes: ['bench'] } : { worker: false };
class App {}
Module({
  imports: [RatchetModule.forRoot({ connection, retention: KEEP_EVERYTHING, ...options })],
  providers: isWorker ? providers : [],
})(App);
const report = (line) => process.send({ line: String(line) });
process.on('disconnect', () => process.exit());
process.send({ isBooting: true });
const app = await NestFactory.createApplicationContext(App, {
  logger: { log() {}, warn: report, error: report },
});

let calls = [];
if (role === 'producer') {
  const scheduler = app.get(JobScheduler);
  let count = 0;
  // A call does not wait for the call before, as the requests of an app do not.
  setInterval(() => {
    const began = performance.now();
    count += 1;
    const keys = count % 3 === 0 ? { idempotencyKey: `bench-${count}` } : {};
    const enqueued = scheduler.enqueue(count % 2 ? Plain : Limited, { key: `key-${count % 50}` }, keys);
    const end = (hasFailed) => () => ({ ms: performance.now() - began, hasFailed });
    enqueued.catch(report);
    calls.push(enqueued.then(end(false), end(true)));
  }, ENQUEUE_EVERY_MS);
}
// Each message asks for the figures since the message before.
process.on('message', async () => {
  const [began, jobs] = [calls, ran];
  [calls, ran] = [[], 0];
  process.send({ figures: { calls: await Promise.all(began), jobs } });
});
process.send({ isReady: true });

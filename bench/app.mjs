/** The app that is measured: a Nest application context with one no-op job. Plain JavaScript: decorators are called by hand. */
import 'reflect-metadata';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { defineJob, Job, JobScheduler, RatchetModule } from '../dist/index.js';
import { postgresStore } from '../dist/stores/postgres/index.js';

export const Noop = defineJob('bench.noop');

/**
 * Starts an app, with the modules `beside` and a handler for each of `jobs`; `onRun(payload, context)` is called by each execution, which
 * ends with what it returns.
 */
export async function startApp(url, { beside = [], jobs = [Noop], ...options } = {}, onRun = () => {}) {
  const providers = jobs.map((definition) => {
    class Handlers {
      async run(payload, context) {
        await onRun(payload, context);
      }
    }
    Job(definition)(Handlers.prototype, 'run', Object.getOwnPropertyDescriptor(Handlers.prototype, 'run'));
    return Handlers;
  });
  class App {}
  Module({
    imports: [RatchetModule.forRoot({ connection: url, ...options }), ...beside],
    providers,
  })(App);
  const app = await NestFactory.createApplicationContext(App, { logger: ['error', 'warn'] });
  return { app, scheduler: app.get(JobScheduler), close: () => app.close() };
}

/** Works like `startApp`, and also returns the part `jobs` of the app's store, whose methods a benchmark can time. */
export async function startAppWithJobs(url, options, onRun) {
  let connection;
  const inner = postgresStore({ connection: url });
  const store = { connect: async (context) => (connection = await inner.connect(context)) };
  const started = await startApp(url, { ...options, connection: undefined, store }, onRun);
  return { ...started, jobs: connection.jobs };
}

/**
 * A node of an old release, for old-node-cases.ts and fill.mjs. Each message enqueues a job, and the node reports each job that it starts.
 * argv: the URLs of the database and of the compiled library, and module options as JSON.
 */
import 'reflect-metadata';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { isMongoUrl, ownConnection } from './app-database.mjs';

const [url, library, options] = process.argv.slice(2);
const { defineJob, Job, JobScheduler, RatchetModule } = await import(library);
const { mongoStore } = isMongoUrl(url) ? await import(new URL('stores/mongodb/index.js', library).href) : {};

const Work = defineJob('deploy.work');
class Handlers {
  async work({ hangs }, ctx) {
    process.send({ started: ctx.jobId });
    if (hangs) await new Promise(() => {});
  }
}
Job(Work)(Handlers.prototype, 'work', Object.getOwnPropertyDescriptor(Handlers.prototype, 'work'));

class App {}
Module({
  imports: [RatchetModule.forRoot({ ...ownConnection(url, mongoStore), ...JSON.parse(options) })],
  providers: [Handlers],
})(App);
const report = (message) => process.send({ problem: String(message) });
const logger = { log() {}, warn: report, error: report };
process.on('disconnect', () => process.exit());
await NestFactory.createApplicationContext(App, { logger, abortOnError: false }).then(
  (app) => {
    process.on('message', (payload) => app.get(JobScheduler).enqueue(Work, payload));
    process.send({ isReady: true });
  },
  (error) => process.send({ bootError: String(error) }, () => process.exit(1)),
);

/**
 * A process of version 0.1.0 for rolling-deploy.spec.ts. Each message boots a node, closes it or calls its scheduler.
 * The process reports each job that it runs. argv: the URL of the compiled library.
 */
import 'reflect-metadata';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';

const { defineJob, Job, JobScheduler, OnJobFailure, RatchetModule } = await import(process.argv[2]);

class Handlers {}
function handle(key, decorator) {
  const value = (_, ctx) => void process.send({ ran: ctx.jobId });
  Object.defineProperty(Handlers.prototype, key, { value });
  decorator(Handlers.prototype, key, { value });
}
for (const name of ['deploy.work', 'deploy.fresh', 'deploy.index']) handle(name, Job(defineJob(name)));
handle('failed', OnJobFailure(defineJob('deploy.work')));

let app;
const errors = [];
const logger = { log() {}, warn() {}, error: (message) => errors.push(String(message)) };
const COMMANDS = {
  async boot(options) {
    class App {}
    Module({ imports: [RatchetModule.forRoot(options)], providers: [Handlers] })(App);
    app = await NestFactory.createApplicationContext(App, { logger, abortOnError: false });
  },
  close: () => app?.close(),
  redrive: (id) => app.get(JobScheduler).redrive(id),
  errors: () => errors.splice(0),
};

process.on('message', async ({ no, command, argument }) => {
  try {
    process.send({ no, value: await COMMANDS[command](argument) });
  } catch (error) {
    process.send({ no, error: error.message });
  }
});
process.on('disconnect', () => process.exit());

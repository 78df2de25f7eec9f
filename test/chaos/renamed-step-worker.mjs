/**
 * A node with one workflow, which scans a document, waits for an approval and publishes. It prints each thing that it really does.
 *
 * argv: as of worker.mjs. Among the options is `firstStep`, the name that this version of the code gives to the first step.
 */
import 'reflect-metadata';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';

const [url, nodeId, options, library] = process.argv.slice(2);
const { firstStep, ...settings } = JSON.parse(options);
const { defineJob, defineSignal, Job, OnJobFailure, RatchetModule } = await import(library);
const say = (event, detail = {}) => console.log(JSON.stringify({ event, ...detail }));
const did = (job, name) => say('begin', { job, name });

const Upload = defineJob('upload');
const Approved = defineSignal('approved');

class Handlers {
  async upload(_payload, ctx) {
    await ctx.step(firstStep, () => did(ctx.jobId, firstStep), {
      compensate: () => did(ctx.jobId, 'compensation'),
    });
    await ctx.waitForSignal('approval', Approved.for(ctx.jobId));
    await ctx.step('publish', () => did(ctx.jobId, 'publish'));
  }

  failed() {
    say('failed');
  }
}
for (const [method, decorate] of Object.entries({ upload: Job(Upload), failed: OnJobFailure(Upload) }))
  decorate(Handlers.prototype, method, Object.getOwnPropertyDescriptor(Handlers.prototype, method));

async function storeOptions() {
  if (!url.startsWith('mongodb')) return { connection: url };
  const { mongoStore } = await import(new URL('stores/mongodb/index.js', library).href);
  return { store: mongoStore({ url }) };
}

class App {}
Module({
  imports: [RatchetModule.forRoot({ ...(await storeOptions()), nodeId, ...settings })],
  providers: [Handlers],
})(App);
const app = await NestFactory.createApplicationContext(App, { logger: ['error', 'warn'] });
app.enableShutdownHooks();
say('ready');

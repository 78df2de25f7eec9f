/**
 * A worker whose job takes a step at each SIGUSR2. Its subscribers of `events$` and of a channel throw at every event; what Node raises
 * is printed as `failed`.
 *
 * argv: as test/chaos/worker.mjs.
 */
import { subscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import 'reflect-metadata';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';

const [url, nodeId, options, library] = process.argv.slice(2);
const { Job, RatchetEvents, RatchetModule } = await import(library);
const say = (event, detail) => process.stdout.write(`${JSON.stringify({ event, ...detail })}\n`);
const fail = (reason) => () => {
  throw new Error(reason);
};

class Jobs {
  async report(_, ctx) {
    for (const page of [1, 2]) {
      const step = once(process, 'SIGUSR2');
      ctx.logger.log(`page ${page}`);
      ctx.progress({ page });
      await step;
    }
    return { pages: 2 };
  }
}
Job('report')(Jobs.prototype, 'report', Object.getOwnPropertyDescriptor(Jobs.prototype, 'report'));
class App {}
Module({
  imports: [RatchetModule.forRoot({ connection: url, nodeId, ...JSON.parse(options) })],
  providers: [Jobs],
})(App);

process.on('uncaughtException', ({ message }) => say('failed', { reason: message }));
const app = await NestFactory.createApplicationContext(App, { logger: ['error'] });
app.enableShutdownHooks(['SIGTERM']);
app.get(RatchetEvents).events$.subscribe(fail('stream'));
subscribe('nestjs-ratchet:job.succeeded', fail('channel'));
say('ready');

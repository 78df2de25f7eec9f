/**
 * A node whose handler takes chunks. Each call writes its jobs to `side`, on a connection outside the product. A job
 * with `poison` kills the process, and a job with `failsOnce` is failed in its first attempt.
 *
 * argv: as of worker.mjs.
 */
import 'reflect-metadata';
import { setTimeout } from 'node:timers/promises';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import pg from 'pg';

const [url, nodeId, options, library, sideUrl] = process.argv.slice(2);
const { Job, RatchetModule } = await import(library);
const side = new pg.Pool({ connectionString: sideUrl, application_name: 'ratchet-test' });
side.on('error', () => {});
const say = (event, detail = {}) =>
  process.stdout.write(`${JSON.stringify({ event, pid: process.pid, ...detail })}\n`);

const { chunk, workMs = 0, ...moduleOptions } = JSON.parse(options);

class Handlers {
  async save(items) {
    if (items.some(({ payload }) => payload.poison)) process.kill(process.pid, 'SIGKILL');
    await side.query('insert into side (job, seq, pid) select unnest($1::uuid[]), unnest($2::bigint[]), $3', [
      items.map(({ ctx }) => ctx.jobId),
      items.map(({ ctx }) => ctx.claimSeq),
      process.pid,
    ]);
    say('begin');
    await setTimeout(workMs);
    for (const { payload, ctx, fail } of items)
      if (payload.failsOnce && ctx.failures === 0) fail(new Error('once'));
    return items.map(({ ctx }) => `${ctx.jobId}/${ctx.claimSeq}`);
  }
}
const policy = { chunk: { ...chunk, key: ({ key }) => key }, backoff: { type: 'fixed', delay: 0 } };
Job('chaos.row', policy)(
  Handlers.prototype,
  'save',
  Object.getOwnPropertyDescriptor(Handlers.prototype, 'save'),
);
process.on('unhandledRejection', (reason) => say('unhandledRejection', { reason: String(reason) }));

class App {}
Module({
  imports: [RatchetModule.forRoot({ connection: url, nodeId, ...moduleOptions })],
  providers: [Handlers],
})(App);
await NestFactory.createApplicationContext(App, { logger: ['error', 'warn'] });
say('ready');

/**
 * A node that runs a debounced job. Each run is written to `side_run`, on a connection outside the product. The run holds
 * an advisory lock on its key meanwhile, so the database itself notices two runs that overlap. The process also writes its
 * ticks to `side_tick`, which debounce.spec.ts explains.
 *
 * argv: as of worker.mjs.
 */
import 'reflect-metadata';
import { setTimeout } from 'node:timers/promises';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import pg from 'pg';

const [url, nodeId, options, library, sideUrl] = process.argv.slice(2);
const { defineJob, Job, RatchetModule } = await import(library);
const side = new pg.Pool({ connectionString: sideUrl, application_name: 'ratchet-test' });
side.on('error', () => {});
const say = (event, detail = {}) =>
  process.stdout.write(`${JSON.stringify({ event, pid: process.pid, ...detail })}\n`);

const { debounce, tickMs, ...moduleOptions } = JSON.parse(options);
const Index = defineJob('chaos.index', { debounce: { ...debounce, key: ({ key }) => key } });

class Handlers {
  async index({ key, no, workMs }, ctx) {
    const client = await side.connect();
    try {
      await client.query('insert into side_run values (default, $1, $2, $3, pg_try_advisory_lock($1::int))', [
        key,
        no,
        ctx.jobId,
      ]);
      if (workMs > 0) say('begin', { job: ctx.jobId });
      await setTimeout(workMs);
      await client.query('select pg_advisory_unlock_all()');
    } finally {
      client.release();
    }
  }
}
Job(Index)(Handlers.prototype, 'index', Object.getOwnPropertyDescriptor(Handlers.prototype, 'index'));
process.on('unhandledRejection', (reason) => say('unhandledRejection', { reason: String(reason) }));

async function tick() {
  for (;;) {
    await side.query('insert into side_tick values ($1)', [process.pid]);
    await setTimeout(tickMs);
  }
}
// The database is dropped at the end of the test.
tick().catch(() => {});

class App {}
Module({
  imports: [RatchetModule.forRoot({ connection: url, nodeId, ...moduleOptions })],
  providers: [Handlers],
})(App);
const app = await NestFactory.createApplicationContext(App, { logger: ['error', 'warn'] });
app.enableShutdownHooks();
say('ready');

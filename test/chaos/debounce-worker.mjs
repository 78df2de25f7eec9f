/**
 * A node that runs a debounced job. Each run is written to `side_run`, on a connection outside the product. The run holds
 * an advisory lock on its key meanwhile, so the database itself notices two runs that overlap.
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

/** The time that a run takes. It is longer than the period, so that the next job of a key becomes due meanwhile. */
const WORK_MS = 400;

const { debounce, ...moduleOptions } = JSON.parse(options);
const Index = defineJob('chaos.index', { debounce: { ...debounce, key: ({ key }) => key } });

class Handlers {
  async index({ key, no }, ctx) {
    const client = await side.connect();
    try {
      await client.query('insert into side_run values (default, $1, $2, $3, pg_try_advisory_lock($1::int))', [
        key,
        no,
        ctx.jobId,
      ]);
      say('begin', { job: ctx.jobId });
      await setTimeout(WORK_MS);
      await client.query('select pg_advisory_unlock_all()');
    } finally {
      client.release();
    }
  }
}
Job(Index)(Handlers.prototype, 'index', Object.getOwnPropertyDescriptor(Handlers.prototype, 'index'));
process.on('unhandledRejection', (reason) => say('unhandledRejection', { reason: String(reason) }));

class App {}
Module({
  imports: [RatchetModule.forRoot({ connection: url, nodeId, ...moduleOptions })],
  providers: [Handlers],
})(App);
const app = await NestFactory.createApplicationContext(App, { logger: ['error', 'warn'] });
app.enableShutdownHooks();
say('ready');

/**
 * A node of the spare instance, which moves entries to the main database. With `killAt`, the process kills itself when it
 * has committed that many jobs, before the spare learns of the last commit.
 *
 * The arguments are the same as those of worker.mjs. `sideUrl` is the database of the spare.
 */
import 'reflect-metadata';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';

const [url, nodeId, options, library, sideUrl] = process.argv.slice(2);
const { RatchetEvents, RatchetModule } = await import(library);
const { killAt } = JSON.parse(options);

class App {
  constructor(events) {
    let moved = 0;
    events.on('job.enqueued', () => ++moved === killAt && process.kill(process.pid, 'SIGKILL'));
  }
}
Reflect.defineMetadata('design:paramtypes', [RatchetEvents], App);
Module({
  imports: [
    RatchetModule.forRoot({ connection: url, worker: false, spool: { instance: 'spare' } }),
    RatchetModule.forRoot({ name: 'spare', connection: sideUrl, nodeId }),
  ],
})(App);
await NestFactory.createApplicationContext(App, { logger: ['error', 'warn'] });

/**
 * A worker with instant jobs that stops itself with SIGSTOP after every `jobsPerFreeze` jobs. The parent sends SIGCONT.
 * The freezes follow the count of jobs, so a fast machine and a busy machine get the same number of them.
 *
 * argv: as of worker.mjs.
 */
import 'reflect-metadata';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';

const [connection, nodeId, options, library] = process.argv.slice(2);
const { defineJob, Job, RatchetModule } = await import(library);
const { jobsPerFreeze, ...settings } = JSON.parse(options);
const say = (event) => process.stdout.write(`${JSON.stringify({ event, pid: process.pid })}\n`);

let count = 0;
class Handlers {
  quick() {
    if (++count % jobsPerFreeze !== 0) return;
    say('freezing');
    process.kill(process.pid, 'SIGSTOP');
  }
}
const { prototype } = Handlers;
Job(defineJob('chaos.quick'))(prototype, 'quick', Object.getOwnPropertyDescriptor(prototype, 'quick'));

class App {}
Module({ imports: [RatchetModule.forRoot({ connection, nodeId, ...settings })], providers: [Handlers] })(App);
await NestFactory.createApplicationContext(App, { logger: ['error', 'warn'] });
say('ready');

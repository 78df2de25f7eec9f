/**
 * A node of limits-mix.ts. A handler's first and last act is a line in a file of its process, written synchronously, so that a kill
 * loses no start: `n claim time`, on the clock that all processes of the machine share.
 *
 * argv: as of worker.mjs. Among the options are `folder`, for that file, and `jobs`, the URL of limited-jobs.mjs.
 */
import { openSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import 'reflect-metadata';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';

const [url, nodeId, options, library] = process.argv.slice(2);
const { folder, jobs, isOrderedOnly, ...settings } = JSON.parse(options);
const ratchet = await import(library);
const { defineLimitedJobs } = await import(jobs);
/** The module options that name the store. */
const storeOptions = url.startsWith('mongodb:')
  ? { store: (await import(new URL('stores/mongodb/index.js', library).href)).mongoStore({ url }) }
  : { connection: url };
const file = openSync(join(folder, String(process.pid)), 'a');

async function run({ n, ms, first }, ctx) {
  const note = () => writeSync(file, `${n} ${ctx.claimSeq} ${Number(process.hrtime.bigint()) / 1e6}\n`);
  note();
  await sleep(ms);
  note();
  if (ctx.execution > 1) return;
  if (first === 'failure') throw new Error('failed on purpose');
  if (first === 'snooze') ctx.snooze(50);
}

class Handlers {}
for (const definition of defineLimitedJobs(ratchet, isOrderedOnly)) {
  // A function of its own: the decorator marks it.
  const method = { value: run.bind(undefined) };
  Object.defineProperty(Handlers.prototype, definition.name, method);
  ratchet.Job(definition)(Handlers.prototype, definition.name, method);
}
class App {}
Module({
  imports: [ratchet.RatchetModule.forRoot({ ...storeOptions, nodeId, ...settings })],
  providers: [Handlers],
})(App);
await NestFactory.createApplicationContext(App, { logger: ['error', 'warn'] });
process.stdout.write(`${JSON.stringify({ event: 'ready', pid: process.pid })}\n`);

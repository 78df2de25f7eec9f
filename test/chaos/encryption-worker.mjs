/**
 * A node of this release or the last one, whose handlers report every value that they receive. With the option
 * `rotates`, the process calls `rotateKey` after its boot.
 *
 * argv: as of worker.mjs.
 */
import 'reflect-metadata';
import { setTimeout } from 'node:timers/promises';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';

const [url, nodeId, options, library] = process.argv.slice(2);
const ratchet = await import(library);
const { defineJob, defineSignal, Job, OnJobFailure, RatchetEncryption, RatchetModule } = ratchet;
const { rotates, ...moduleOptions } = JSON.parse(options);
const say = (event, detail = {}) =>
  process.stdout.write(`${JSON.stringify({ event, pid: process.pid, ...detail })}\n`);
const report = (ctx, ...values) =>
  say('begin', { job: ctx.jobId, name: ctx.name, answer: JSON.stringify(values) });

/** The time that a step takes, so that a kill finds running jobs. */
const WORK_MS = 20;
const Failing = defineJob('secret.failing', { maxRetries: 0 });
const Go = defineSignal('secret.go');

class Handlers {}
function handle(key, decorator, value) {
  Object.defineProperty(Handlers.prototype, key, { value });
  decorator(Handlers.prototype, key, { value });
}
handle('echo', Job(defineJob('secret.echo')), (payload, ctx) => {
  report(ctx, payload, ctx.metadata);
  return payload;
});
handle('steps', Job(defineJob('secret.steps')), async (payload, ctx) => {
  const recorded = await ctx.step('record', () => setTimeout(WORK_MS, payload));
  await ctx.sleep('replay', 1);
  report(ctx, payload, recorded);
  return recorded;
});
handle('waiting', Job(defineJob('secret.waiting')), async (payload, ctx) => {
  const signal = await ctx.waitForSignal('go', Go.for(ctx.jobId, { since: '1h' }));
  report(ctx, payload, signal);
  return signal;
});
handle('failing', Job(Failing), (payload, ctx) => {
  report(ctx, payload);
  throw new Error(`failed for ${payload}`);
});
handle('failed', OnJobFailure(Failing), (payload, error, ctx) => void report(ctx, payload, error.message));
process.on('unhandledRejection', (reason) => say('unhandledRejection', { reason: String(reason) }));

class App {}
Module({
  imports: [RatchetModule.forRoot({ connection: url, nodeId, ...moduleOptions })],
  providers: [Handlers],
})(App);
const app = await NestFactory.createApplicationContext(App, {
  logger: ['error', 'warn'],
  abortOnError: false,
});
app.enableShutdownHooks();
say('ready');
if (rotates) await app.get(RatchetEncryption).rotateKey();

/**
 * A node for last-release.spec.ts, which runs it on the last release and on today's code by turns. The job `chaos.relay` has legs, and
 * leaves its handler in the middle of each: at a signal, and at the long retry of a step.
 *
 * argv: as of worker.mjs. Among the options is `turn`, which the steps return and write to the table `side_call`.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import 'reflect-metadata';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { DataSource } from 'typeorm';

const [url, nodeId, options, library] = process.argv.slice(2);
const { turn, ...settings } = JSON.parse(options);
const { defineJob, defineSignal, Job, RatchetModule, UnrecoverableError } = await import(library);
const source = await new DataSource({ type: 'postgres', url }).initialize();

const Relay = defineJob('chaos.relay', { backoff: { type: 'fixed', delay: '1h', jitter: 0 } });
const Notice = defineJob('chaos.notice');
const Baton = defineSignal('chaos.baton');

async function call(ctx, name, { idempotencyKey, transaction = source }) {
  const row = [ctx.jobId, name, idempotencyKey, turn];
  await transaction.query('insert into side_call values ($1, $2, $3, $4)', row);
  return `${name} in turn ${turn}`;
}

async function runLeg(ctx, leg) {
  const compensate = (result, step) => call(ctx, `undo ${result}`, step);
  const results = await Promise.all([
    ctx.step(`slow ${leg}`, (step) => sleep(20).then(() => call(ctx, `slow ${leg}`, step))),
    ctx.step(`book ${leg}`, (step) => call(ctx, `book ${leg}`, step), { transactional: true, compensate }),
  ]);
  const later = await Promise.all([
    ctx.step(`charge ${leg}`, async (step) => {
      const result = await call(ctx, `charge ${leg}`, step);
      if (step.attempt === 1) throw new Error('failed on purpose');
      return result;
    }),
    ctx.waitForSignal(`baton ${leg}`, Baton.for(ctx.jobId)),
  ]);
  return [...results, ...later];
}

class Handlers {
  async relay({ legs, fails }, ctx) {
    // Each release must take the other's record of this call for its own.
    await ctx.enqueue(Notice, {}, { delay: '1h' });
    const results = [];
    for (let leg = 0; leg < legs; leg += 1) results.push(await runLeg(ctx, leg));
    if (fails) throw new UnrecoverableError('failed on purpose');
    return results;
  }
}
Job(Relay)(Handlers.prototype, 'relay', Object.getOwnPropertyDescriptor(Handlers.prototype, 'relay'));

class App {}
Module({
  imports: [RatchetModule.forRoot({ dataSource: source, nodeId, ...settings })],
  providers: [Handlers],
})(App);
await NestFactory.createApplicationContext(App, { logger: ['error', 'warn'] });
process.stdout.write(`${JSON.stringify({ event: 'ready', pid: process.pid })}\n`);

/**
 * A process whose transactional handler writes through Drizzle, enqueues a child, and in its first execution never returns.
 *
 * argv: as test/chaos/worker.mjs.
 */
import 'reflect-metadata';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { drizzle } from 'drizzle-orm/node-postgres';

const [connection, nodeId, , library] = process.argv.slice(2);
const { defineJob, fromDrizzle, Job, JobScheduler, RatchetModule } = await import(library);
const Pay = defineJob('pay');

class Jobs {
  async pay(_, ctx) {
    await ctx.transaction.execute(`insert into payment values (${ctx.execution})`);
    await ctx.enqueue(defineJob('receipt'), ctx.execution);
    console.log(JSON.stringify({ event: 'begin' }));
    if (ctx.execution === 1) await new Promise(() => {});
  }
}
Job(Pay, { transactional: true })(Jobs.prototype, 'pay', { value: Jobs.prototype.pay });

class App {}
const handlerTransactions = fromDrizzle(drizzle(connection));
Module({ imports: [RatchetModule.forRoot({ connection, nodeId, handlerTransactions })], providers: [Jobs] })(
  App,
);

const app = await NestFactory.createApplicationContext(App, { logger: ['error'] });
const job = await app.get(JobScheduler).enqueue(Pay, undefined, { idempotencyKey: 'once' });
await job.result();
console.log(JSON.stringify({ event: 'ended' }));

/**
 * A node of either release for schedule-dates.spec.ts. It has the job `dates.work`, which reports the context that it
 * runs in. For each row of the table `side_call`, the node calls that method of `RecurringScheduler`.
 *
 * argv: as of worker.mjs.
 */
import 'reflect-metadata';
import { AsyncLocalStorage } from 'node:async_hooks';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import pg from 'pg';

const [url, nodeId, options, library, sideUrl] = process.argv.slice(2);
const { defineJob, Job, RatchetModule, RecurringScheduler } = await import(library);
const { isOld, ...settings } = JSON.parse(options);
const side = new pg.Pool({ connectionString: sideUrl, max: 1, application_name: 'ratchet-test' });
side.on('error', () => {});
const say = (event, detail = {}) =>
  process.stdout.write(`${JSON.stringify({ event, pid: process.pid, ...detail })}\n`);
const tenants = new AsyncLocalStorage();

class Handlers {
  work(_, ctx) {
    say('begin', { job: ctx.jobId, name: ctx.recurrence.scheduleId, answer: tenants.getStore() });
  }
}
const work = Object.getOwnPropertyDescriptor(Handlers.prototype, 'work');
Job(defineJob('dates.work'))(Handlers.prototype, 'work', work);

const context = { capture: () => tenants.getStore(), run: (tenant, _, next) => tenants.run(tenant, next) };
class App {}
Module({
  imports: [RatchetModule.forRoot({ connection: url, nodeId, ...settings, ...(!isOld && { context }) })],
  providers: [Handlers],
})(App);
const app = await NestFactory.createApplicationContext(App, { logger: ['error', 'warn'] });
app.enableShutdownHooks();
say('ready');

while (isOld) {
  const { rows } = await side.query(
    'with gone as (delete from side_call returning *) select * from gone order by no',
  );
  for (const { method, id } of rows) {
    await app.get(RecurringScheduler)[method](id);
    say('ended', { name: method });
  }
  await new Promise((resolve) => setTimeout(resolve, 50));
}

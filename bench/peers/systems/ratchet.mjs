/** Ratchet as an app has it: the packed build in a Nest application context, no option set but `concurrency`. */
import 'reflect-metadata';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { defineJob, Job, JobScheduler, RatchetModule } from 'nestjs-ratchet';
import { sqlStorage } from '../sql-storage.mjs';

export const NAME = 'bench.noop';
const Noop = defineJob(NAME);

export async function open({ url, slots, handler }) {
  class Handlers {
    run() {
      return handler();
    }
  }
  Job(Noop)(Handlers.prototype, 'run', Object.getOwnPropertyDescriptor(Handlers.prototype, 'run'));
  class App {}
  const options = handler ? { concurrency: slots } : { worker: false };
  Module({ imports: [RatchetModule.forRoot({ connection: url, ...options })], providers: [Handlers] })(App);
  const app = await NestFactory.createApplicationContext(App, { logger: ['error', 'warn'] });
  const scheduler = app.get(JobScheduler);
  return {
    enqueue: (payload) => scheduler.enqueue(Noop, payload),
    enqueueMany: (payloads) =>
      scheduler.enqueueMany(
        Noop,
        payloads.map((payload) => ({ payload })),
      ),
    close: () => app.close(),
  };
}

/** Ascending, like the ids that `enqueue` gives. */
const ID = `(lpad(to_hex((extract(epoch from now()) * 1000)::bigint), 12, '0') || '70008' || lpad(to_hex(n), 15, '0'))::uuid`;
const insertJobs = (due) => `
  insert into ratchet.job (id, name, version, lane, priority, scheduled_at, created_at, payload)
  select ${ID}, '${NAME}', 1, 'default', 2, ${due}, now(), json_build_object('n', n)
    from generate_series(1, $1::int) n`;

export async function storage({ url }) {
  await (await open({ url })).close();
  const tables = await sqlStorage(url, {
    table: 'ratchet.job',
    others: ['ratchet.job_history', 'ratchet.execution'],
    insert: insertJobs(`date_trunc('milliseconds', now())`),
  });
  return {
    ...tables,
    finished: async () => (await tables.query('select count(*)::int from ratchet.job_history'))[0].count,
    async addDelayedAndFinished(jobs) {
      await tables.query(insertJobs(`now() + interval '1 day' + n * interval '1 second'`), [jobs]);
      await tables.query(
        `insert into ratchet.job_history (id, name, version, lane, priority, outcome, scheduled_at, created_at,
                                          claim_seq, ended_at, executions, failures, crashes)
         select ${ID}, '${NAME}', 1, 'default', 2, 'succeeded', now(), now(), 1, now(), 1, 0, 0
           from generate_series(1, $1::int) n`,
        [jobs],
      );
      await tables.query('vacuum analyze ratchet.job_history');
    },
  };
}

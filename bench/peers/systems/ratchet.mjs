/** Ratchet as an app has it: the packed build in a Nest application context, no option set but `concurrency`. */
import 'reflect-metadata';
import { Module } from '@nestjs/common';
import { ModulesContainer, NestFactory } from '@nestjs/core';
import { defineJob, Job, JobScheduler, RatchetModule } from 'nestjs-ratchet';
import { fillInBatches, sqlStorage } from '../sql-storage.mjs';

export const NAME = 'bench.noop';
const Noop = defineJob(NAME);
const defineKeyedJob = (keys) =>
  defineJob('bench.keyed', { concurrency: { limit: 1, key: ({ n }) => `key-${n % keys}` } });

export async function open({ url, store, slots, handler, steps, keys, hasLimitedHandler }) {
  const definition = keys ? defineKeyedJob(keys) : Noop;
  async function runWithSteps(payload, context) {
    for (let step = 0; step < steps; step++) await context.step(`step-${step}`, async () => step);
    await handler(payload);
  }
  const providers = [providerOf(definition, steps ? runWithSteps : handler)];
  if (hasLimitedHandler) providers.push(providerOf(defineKeyedJob(1), handler));

  class App {}
  const options = handler ? { concurrency: slots } : { worker: false };
  const database = store ? { store } : { connection: url };
  Module({ imports: [RatchetModule.forRoot({ ...database, ...options })], providers })(App);
  const app = await NestFactory.createApplicationContext(App, { logger: ['error', 'warn'] });
  const scheduler = app.get(JobScheduler);
  return {
    enqueue: (payload) => scheduler.enqueue(definition, payload),
    enqueueMany: (payloads) =>
      scheduler.enqueueMany(
        definition,
        payloads.map((payload) => ({ payload })),
      ),
    enqueueInTransaction: (transaction, payload, key) =>
      scheduler.enqueue(definition, payload, { transaction, ...(key && { idempotencyKey: key }) }),
    /** Calls `listener` with the number of claimed jobs after every request for jobs, including polls that find none. */
    onClaim: (listener) =>
      engineEventsOf(app).on('round_trip', ({ wanted, claimed }) => wanted > 0 && listener(claimed)),
    close: () => app.close(),
  };
}

function providerOf(definition, handler) {
  class Handlers {
    run(payload, context) {
      return handler(payload, context);
    }
  }
  Job(definition)(Handlers.prototype, 'run', Object.getOwnPropertyDescriptor(Handlers.prototype, 'run'));
  return Handlers;
}

/** The package does not export the class of its internal events, so the provider is found by its name. */
function engineEventsOf(app) {
  const providers = [...app.get(ModulesContainer).values()].flatMap((module) => [
    ...module.providers.values(),
  ]);
  const events = providers.find(({ name }) => name === 'EngineEvents');
  if (!events)
    throw new Error('Claims cannot be counted, because Ratchet has no provider named EngineEvents.');
  return events.instance;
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
    others: ['job_history', 'execution', 'idempotency_key', 'line', 'line_change', 'step'].map(
      (table) => `ratchet.${table}`,
    ),
    succeeded: `ratchet.job_history where outcome = 'succeeded'`,
    insert: insertJobs(`date_trunc('milliseconds', now())`),
  });
  return {
    ...tables,
    async fill(jobs, { keys } = {}) {
      if (!keys) return tables.fill(jobs);
      await fillInBatches(await open({ url, keys }), jobs);
      await tables.settle('ratchet.line');
    },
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

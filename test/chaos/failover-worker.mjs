/**
 * A node for the failover tests. Its handlers run the program in their payload (see `Action` in failover-fleet.ts), and write
 * their effects to the table `ledger`. A gate is a file, because a failover must not take it back.
 *
 * argv: as of worker.mjs. Among the options is `folder`, which holds the gates.
 */
import { randomUUID } from 'node:crypto';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import 'reflect-metadata';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import pg from 'pg';

const [url, nodeId, options, library] = process.argv.slice(2);
const { folder, ...settings } = JSON.parse(options);
const { defineJob, defineSignal, fromPg, Job, RatchetModule, UnrecoverableError } = await import(library);

const say = (event, detail = {}) =>
  process.stdout.write(`${JSON.stringify({ event, pid: process.pid, ...detail })}\n`);
process.on('unhandledRejection', (reason) => say('unhandledRejection', { reason: String(reason) }));

const pool = new pg.Pool({ connectionString: url, max: 20 });
pool.on('error', () => {});
pool.on('connect', (client) => client.on('error', () => {}));

/** A transaction that the failover cuts off is a failed attempt, and must not use up the retries. */
const RETRIES = { maxRetries: 50, backoff: { type: 'fixed', delay: 50, jitter: 0 } };
const Flow = defineJob('failover.flow', RETRIES);
const Transactional = defineJob('failover.transactional', RETRIES);
const Ordered = defineJob('failover.ordered', {
  ...RETRIES,
  concurrency: { limit: 1, key: ({ key }) => key },
});
const Limited = defineJob('failover.limited', { ...RETRIES, concurrency: 3 });
const Signal = defineSignal('failover.signal');

/** Ignores `ctx.signal` on purpose: the engine must be right even when a superseded handler carries on. */
async function pass(ctx, gate) {
  say('held', { job: ctx.jobId, name: gate });
  while (!existsSync(join(folder, gate))) await sleep(20);
}

const book = (transaction, ctx, entry, quote = null) =>
  transaction.query('insert into ledger (job, entry, quote) values ($1, $2, $3)', [ctx.jobId, entry, quote]);

/** `result` collects what the steps and waits have answered, by their names. */
const ACTIONS = {
  pass: (ctx, { gate }) => pass(ctx, gate),
  work: (_ctx, { ms }) => sleep(ms),
  insert: (ctx, { name }) => book(ctx.transaction, ctx, ctx.recurrence?.scheduledFor.toISOString() ?? name),
  call: (ctx, { name, gate, ms = 0, undoGate }) =>
    ctx.step(
      name,
      async () => {
        await (gate ? pass(ctx, gate) : sleep(ms));
        return randomUUID();
      },
      undoGate ? { compensate: () => pass(ctx, undoGate) } : {},
    ),
  say: (ctx, { name }) =>
    ctx.step(name, ({ emit }) => {
      const text = randomUUID();
      emit(text);
      return text;
    }),
  book: (ctx, { name, undoable }, result) =>
    ctx.step(name, async ({ transaction }) => void (await book(transaction, ctx, name, result.quote)), {
      transactional: true,
      ...(undoable && {
        compensate: (_, { transaction }) => book(transaction, ctx, `undo ${name}`, result.quote),
      }),
    }),
  enqueue: (ctx, { name, child }) =>
    ctx.step(name, async () => (await ctx.enqueue(Flow, { program: child })).id, { transactional: true }),
  sleep: (ctx, { name, ms }) => ctx.sleep(name, ms),
  signal: (ctx, { name, timeoutMs }) =>
    ctx.waitForSignal(name, Signal.for(ctx.jobId), { timeout: timeoutMs }),
  async batch(ctx, { name, count, child }) {
    return (await ctx.all(name, Flow, Array(count).fill({ program: child }))).succeeded;
  },
  parallel: (ctx, { actions }, result) => Promise.all(actions.map((action) => run(ctx, [action], result))),
  stumble(ctx, { until }) {
    if (ctx.execution < until) throw new Error('failed on purpose');
  },
  fail() {
    throw new UnrecoverableError('failed permanently on purpose');
  },
};

async function run(ctx, program, result) {
  for (const action of program) {
    const answer = await ACTIONS[action.do](ctx, action, result);
    if (action.name && action.do !== 'insert') result[action.name] = answer;
  }
  return result;
}

class Handlers {}
for (const definition of [Flow, Transactional, Ordered, Limited]) {
  const value = async ({ program }, ctx) => {
    const claim = { job: ctx.jobId, seq: ctx.claimSeq };
    say('begin', claim);
    try {
      return await run(ctx, program, {});
    } finally {
      say('ended', claim);
    }
  };
  Object.defineProperty(Handlers.prototype, definition.name, { value });
  Job(definition, definition === Transactional ? { transactional: true } : {})(
    Handlers.prototype,
    definition.name,
    { value },
  );
}
class App {}
Module({
  imports: [
    RatchetModule.forRoot({ connection: url, handlerTransactions: fromPg(pool), nodeId, ...settings }),
  ],
  providers: [Handlers],
})(App);
const app = await NestFactory.createApplicationContext(App, { logger: ['error', 'warn', 'log'] });
app.enableShutdownHooks();
say('ready');

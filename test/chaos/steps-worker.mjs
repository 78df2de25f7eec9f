/**
 * A node for jobs with steps. `chaos.flow` does what its payload says (steps-programs.ts), and notes each call of a step's function and
 * each answer in a file of its process, synchronously, so that a kill loses none. After SIGUSR2 the process dies at one of PLACES.
 *
 * argv: as of worker.mjs. Among the options is `folder`, for that file.
 */
import { randomUUID } from 'node:crypto';
import { openSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import 'reflect-metadata';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import pg from 'pg';
import { DataSource } from 'typeorm';

const [url, nodeId, options, library, sideUrl] = process.argv.slice(2);
const { folder, ...settings } = JSON.parse(options);
const { defineJob, defineSignal, Job, RatchetModule, UnrecoverableError } = await import(library);
const { DebugPoints } = await import(new URL('./events/engine-events.js', library).href);
const file = folder && openSync(join(folder, String(process.pid)), 'a');
const side = new pg.Pool({ connectionString: sideUrl, max: 2 });
// A restart of the server ends the idle connections.
side.on('error', () => {});
const { storeOptions, writeEffect } = await (url.startsWith('mongodb:') ? connectMongo : connectPostgres)();
const say = (event, detail = {}) =>
  process.stdout.write(`${JSON.stringify({ event, pid: process.pid, ...detail })}\n`);
const die = () => process.kill(process.pid, 'SIGKILL');

const ENGINE_PLACES = ['transaction.committing', 'transaction.committed', 'record.sending', 'claim.answered'];
const PLACES = ['called', 'did', 'got', 'undoing', ...ENGINE_PLACES];
let deadly;
process.on('SIGUSR2', () => (deadly = PLACES[process.pid % PLACES.length]));
const reach = (place) => void (place === deadly && die());

async function connectPostgres() {
  return {
    storeOptions: { dataSource: await new DataSource({ type: 'postgres', url, poolSize: 10 }).initialize() },
    writeEffect: (manager, { job, step, nonce }) =>
      manager.query('insert into side_effect values ($1, $2, $3)', [job, step, nonce]),
  };
}

/** The effects must be in the step's transaction, so they stay in MongoDB until the test copies them for the checker. */
async function connectMongo() {
  const { MongoClient } = await import('mongodb');
  const { mongoStore } = await import(new URL('stores/mongodb/index.js', library).href);
  // Ratchet connects the client, because its boot tries again if the primary is killed during the handshake.
  const client = new MongoClient(url);
  return {
    storeOptions: { store: mongoStore({ client, url }) },
    writeEffect: (session, effect) => client.db().collection('app.effect').insertOne(effect, { session }),
  };
}

function note(ctx, what, step, detail) {
  const at = Number(process.hrtime.bigint()) / 1e6;
  if (file)
    writeSync(
      file,
      `${JSON.stringify({ job: ctx.jobId, seq: Number(ctx.claimSeq), what, step, at, ...detail })}\n`,
    );
  reach(what);
}

const AT_ONCE = { type: 'fixed', delay: 5, jitter: 0 };
/** An attempt whose transaction is cut off has failed: cuts must not use up the retries. */
const Flow = defineJob('chaos.flow', { maxRetries: 50, backoff: AT_ONCE });
const Signal = defineSignal('chaos.signal');

/** The function of a step or of its compensation. What it returns is another thing with each call. */
async function work(ctx, part, name, { attempt, idempotencyKey, transaction }) {
  const value = { seq: Number(ctx.claimSeq), nonce: randomUUID(), entry: part.entry };
  note(ctx, 'called', name, { key: idempotencyKey });
  await (transaction && writeEffect(transaction, { job: ctx.jobId, step: name, nonce: value.nonce }));
  if (part.ms) await sleep(part.ms);
  if (attempt <= part.failures) throw new Error('failed on purpose');
  if (part.doom) throw new UnrecoverableError('doomed on purpose');
  note(ctx, 'did', name, { value });
  return value;
}

/** Awaits nothing but the engine, so that a replay is as fast as it can be, and its branches overtake each other. */
async function run(ctx, parts) {
  for (const part of parts) {
    const { kind, name, keys, ms } = part;
    const got = (value) => note(ctx, 'got', name, { value });
    if (kind === 'step') {
      const compensate = (result, step) => {
        got(result);
        reach('undoing');
        return work(ctx, part, `@undo ${name}`, step);
      };
      await ctx
        .step(name, (step) => work(ctx, part, name, step), {
          ...(part.transactional && { transactional: true }),
          ...(part.compensates && { compensate }),
          backoff: { ...AT_ONCE, delay: part.backoffMs },
        })
        .then(got, (error) => {
          if (part.doom !== 'caught') throw error;
        });
    } else if (kind === 'signal') {
      const value = await ctx.waitForSignal(name, Signal.for(keys[0]), { timeout: ms });
      got({ key: value ? 'signal' : 'timeout', value });
    } else if (kind === 'race') {
      const [a, b] = keys.map((key) => Signal.for(key));
      got(await ctx.waitForAny(name, { a, b, ...(ms && { late: ctx.timer(ms) }) }));
    } else if (kind === 'all') {
      const { id, total, succeeded, failed, canceled } = await ctx.all(name, Flow, part.children, {
        onFailure: part.onFailure,
      });
      got({ batchId: id, total, succeeded, failed, canceled });
    } else if (kind === 'sleep') await ctx.sleep(name, ms);
    else if (kind === 'commit') await ctx.commit(name);
    else if (part.arrival) await runByArrival(ctx, part);
    else if (kind === 'parallel') await Promise.all(part.branches.map((branch) => run(ctx, branch)));
    else if (kind === 'fail') throw new UnrecoverableError('failed for good on purpose');
    else if (ctx.execution <= 2) throw new Error('stumbled on purpose');
  }
}

/** Only the failure of a step is an answer. Any other error, such as the reason of an abort, is passed on. */
function requireStepFailure(error) {
  if (error?.code !== 'STEP_FAILED') throw error;
  return error;
}

/** Runs parallel branches, and then steps that depend on the order in which the branches ended. */
async function runByArrival(ctx, { name, branches, arrival: { by, hops, followers } }) {
  const arrived = [];
  const running = branches.map(async (branch, index) => {
    try {
      await run(ctx, branch);
    } finally {
      for (let hop = 0; hop < hops[index]; hop += 1) await Promise.resolve();
    }
    arrived.push(index);
    return index;
  });
  const branchOf = ({ step }) => branches.findIndex((branch) => branch.some((part) => part.name === step));
  const order = await {
    all: () => Promise.all(running).then(() => arrived),
    race: async () => [await Promise.race(running)],
    any: async () => [await Promise.any(running)],
    failure: () => Promise.all(running).catch((error) => [branchOf(requireStepFailure(error))]),
  }[by]();
  note(ctx, 'saw', name, { order });
  const entries = [...order];
  await run(
    ctx,
    followers.map((part) => (part.kind === 'step' ? { ...part, entry: entries.shift() } : part)),
  );
  await Promise.all(running.map((branch) => branch.catch(requireStepFailure)));
}

/** The checker needs every row, so a statement is repeated until the server is back. */
async function insist(statement, parameters) {
  for (;;) {
    try {
      return await side.query(statement, parameters);
    } catch {
      await sleep(20);
    }
  }
}

const effect = (ctx, name) => side.query('insert into side_effect values ($1, $2)', [ctx.jobId, name]);

const handlers = {
  /** A job that is to be redriven finds its mended program in `side_mended`. */
  async 'chaos.flow'({ parts }, ctx) {
    const claim = [ctx.jobId, ctx.claimSeq, process.pid];
    const { rows } = await insist(
      `insert into side values ($1, $2, $3, clock_timestamp()) on conflict (job, seq, pid) do update set began = side.began
       returning (select parts from side_mended where job = $1)`,
      claim,
    );
    try {
      await run(ctx, rows[0].parts ?? parts);
    } finally {
      await insist('update side set ended = clock_timestamp() where (job, seq, pid) = ($1, $2, $3)', claim);
    }
    return { pid: process.pid, seq: ctx.claimSeq };
  },

  /** Ends its process between two steps, whenever it comes there. */
  async 'chaos.poison'(_payload, ctx) {
    for (const name of ['charge', 'reserve'])
      await ctx.step(name, () => effect(ctx, name).then(() => name), {
        compensate: (result) => effect(ctx, `undo ${result}`),
      });
    die();
    await ctx.step('ship', () => effect(ctx, 'ship'));
  },
};

class Handlers {}
for (const [name, value] of Object.entries(handlers)) {
  Object.defineProperty(Handlers.prototype, name, { value });
  Job(name === Flow.name ? Flow : defineJob(name))(Handlers.prototype, name, { value });
}
class App {}
Module({
  imports: [RatchetModule.forRoot({ ...storeOptions, nodeId, ...settings })],
  providers: [Handlers],
})(App);
const app = await NestFactory.createApplicationContext(App, { logger: ['error', 'warn'] });
for (const place of ENGINE_PLACES) app.get(DebugPoints, { strict: false }).at(place, () => reach(place));
say('ready');

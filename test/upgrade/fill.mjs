/**
 * Creates a fixture for this folder. The script fills an empty database with the last release
 * (`test/support/last-release.mjs`), as an app would, and prints the database as SQL that PostgreSQL 15 and later can
 * load.
 *
 *   node test/upgrade/fill.mjs postgres://…/empty > test/upgrade/schema-11.sql
 *
 * Run the script on PostgreSQL 15, with that version's `pg_dump` on the path. Two processes run one after the other,
 * and each is killed while it runs jobs. The second process rescues the jobs of the first. Its own jobs are left for
 * the test that loads the fixture.
 */
import 'reflect-metadata';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import pg from 'pg';
import { DataSource } from 'typeorm';
import { compileRelease, LAST_RELEASE } from '../support/last-release.mjs';
import { defineWorkflows } from './workflows.mjs';

const [url, library, life] = process.argv.slice(2);
const LARGE = { text: 'large '.repeat(400) };

if (library === undefined) await makeFixture();
else await live();

async function makeFixture() {
  const { library: compiled } = compileRelease(LAST_RELEASE, 'fill');
  for (const each of ['first', 'second']) {
    const child = spawn(process.execPath, [fileURLToPath(import.meta.url), url, compiled, each], {
      // What Nest's logger prints is no part of the fixture.
      stdio: ['ignore', 2, 2],
    });
    const [, signal] = await once(child, 'exit');
    if (signal !== 'SIGKILL') throw new Error(`the ${each} process did not come to its end`);
  }
  const client = new pg.Client({ connectionString: url });
  await client.connect();
  // Nothing of the machine that made it.
  await client.query(`update ratchet.node set host = 'host', pid = 1`);
  await client.end();
  const dump = execFileSync(
    'pg_dump',
    [
      '--schema=ratchet',
      '--schema=outside',
      '--rows-per-insert=100',
      '--no-owner',
      '--no-privileges',
      '--no-comments',
      url,
    ],
    { encoding: 'utf8', maxBuffer: 2 ** 28 },
  );
  // The stacks of the engine's own errors name the folder of this checkout.
  const lines = dump
    .replaceAll(new URL('../..', import.meta.url).href, '')
    .replaceAll(fileURLToPath(new URL('../..', import.meta.url)), '')
    .split('\n')
    .filter((line) => !/^(--|\\|SET default_table|$)/.test(line));
  process.stdout.write(`${lines.join('\n')}\n`);
}

/** A life of a node that ends by SIGKILL. */
async function live() {
  const ratchet = await import(library);
  const { defineJob, Job, JobScheduler, OnJobFailure, RatchetBuckets, RatchetModule, Recurring } = ratchet;
  const backoff = { type: 'fixed', delay: 1, jitter: 0 };
  const definitions = {
    sum: defineJob('upgrade.sum'),
    flaky: defineJob('upgrade.flaky', { backoff }),
    broken: defineJob('upgrade.broken', { maxRetries: 1, backoff }),
    hold: defineJob('upgrade.hold'),
    nap: defineJob('upgrade.nap'),
    parent: defineJob('upgrade.parent'),
    ahead: defineJob('upgrade.ahead', { lane: 'ahead' }),
  };
  const running = new Map();
  const fail = (message) => {
    const error = new Error(message);
    error.stack = `Error: ${message}\n    at Handlers (app.js:1:1)`;
    throw error;
  };
  class Handlers {
    sum({ a, b }) {
      return { sum: a + b, ...(a > 100 ? LARGE : {}) };
    }
    flaky(_payload, ctx) {
      if (ctx.failures === 0) fail('not yet');
      return 'at last';
    }
    broken() {
      fail('broken for good');
    }
    brokenFailed(_payload, error) {
      return `told of ${error.jobId}`;
    }
    async hold(_payload, ctx) {
      ctx.progress({ done: 1 });
      running.set(ctx.jobId, ctx);
      await new Promise(() => {});
    }
    nap(_payload, ctx) {
      if (ctx.execution === 1) ctx.snooze('100ms');
      return 'rested';
    }
    async parent(_payload, ctx) {
      const { id } = await ctx.enqueue(definitions.sum, { a: 1, b: 1 });
      return { child: id };
    }
    async ahead({ hold }, ctx) {
      if (hold) await this.hold(undefined, ctx);
    }
    often() {}
    rarely() {}
  }
  const decorate = (decorator, method) =>
    decorator(Handlers.prototype, method, Object.getOwnPropertyDescriptor(Handlers.prototype, method));
  for (const [method, definition] of Object.entries(definitions)) decorate(Job(definition), method);
  decorate(OnJobFailure(definitions.broken), 'brokenFailed');
  decorate(Recurring({ every: '1s' }, { id: 'often', tags: ['kept'] }), 'often');
  decorate(Recurring('0 3 * * *', { id: 'rarely', timeZone: 'Europe/Lisbon' }), 'rarely');

  const dataSource = await new DataSource({ type: 'postgres', url, poolSize: 20 }).initialize();
  const workflows = defineWorkflows(ratchet, dataSource, 'old');

  class App {}
  Module({
    imports: [
      RatchetModule.forRoot({
        dataSource,
        nodeId: `${life}-life`,
        heartbeat: { interval: '500ms', grace: '2s' },
        lanes: {
          ...workflows.lanes,
          ahead: { concurrency: 2, bufferSize: 10 },
          mail: { buckets: { lowest: 0, critical: 1 } },
        },
      }),
    ],
    providers: [Handlers, workflows.Handlers],
  })(App);
  const app = await NestFactory.createApplicationContext(App, { logger: ['error', 'warn'] });
  const scheduler = app.get(JobScheduler);
  const database = new pg.Client({ connectionString: url });
  await database.connect();
  const until = async (sql) => {
    while ((await database.query(sql)).rowCount === 0)
      await new Promise((resolve) => setTimeout(resolve, 50));
  };

  if (life === 'first') {
    await scheduler.enqueue(definitions.hold, { life }, { businessKey: 'crashed-once', tags: ['kept'] });
    while (running.size < 1) await new Promise((resolve) => setTimeout(resolve, 20));
    process.kill(process.pid, 'SIGKILL');
  }
  await until(`select from ratchet.job where crashes = 1 and begun_at is not null`);
  await workflows.start(scheduler, until);
  await fillJobs(scheduler, definitions);
  await fillSchedules(app.get(ratchet.RecurringScheduler), definitions);
  // Paused, with a job in it; nobody has a handler of the other.
  await app.get(RatchetBuckets).pauseLane('mail');
  await scheduler.enqueue(definitions.sum, { a: 5, b: 5 }, { lane: 'mail' });
  await scheduler.enqueueNamed('upgrade.next', { since: 'before' }, { businessKey: 'next' });
  await until(
    `select from ratchet.job where name = 'upgrade.ahead' and progress is not null having count(*) = 2`,
  );
  await until(`select from ratchet.job where progress is not null and status = 1`);
  await until(`select from ratchet.occurrence where outcome = 'waiting'`);
  await until(`select from ratchet.job_history where name = 'often#recurring' having count(*) >= 2`);
  await until(`select from ratchet.job_history where name = 'upgrade.nap'`);
  await until(`select from ratchet.job_history where name = 'upgrade.broken#failed' having count(*) = 2`);
  process.kill(process.pid, 'SIGKILL');
}

async function fillJobs(scheduler, { sum, flaky, broken, hold, nap, parent, ahead }) {
  const expiresIn = '30d';
  await scheduler.enqueue(
    sum,
    { a: 1, b: 2 },
    { idempotencyKey: { key: 'ended', expiresIn }, tags: ['kept'] },
  );
  await scheduler.enqueue(sum, { a: 101, b: 2, ...LARGE }, { metadata: { trace: 'abc' }, priority: 'high' });
  await scheduler.enqueue(flaky, {});
  await scheduler.enqueue(nap, {});
  await scheduler.enqueue(parent, {});
  await scheduler.enqueue(broken, { n: 1 }, { businessKey: 'dead', tags: ['kept'] });
  await scheduler.enqueue(broken, { n: 2, ...LARGE });
  await scheduler.enqueue(hold, LARGE, { businessKey: 'running', metadata: { trace: 'def' } });
  const later = { delay: '20d', tags: ['later'] };
  await scheduler.enqueue(sum, { a: 2, b: 2 }, { ...later, businessKey: 'live' });
  await scheduler.enqueue(sum, { a: 3, b: 3 }, { ...later, idempotencyKey: { key: 'live', expiresIn } });
  await scheduler.pause((await scheduler.enqueue(sum, { a: 4, b: 4, ...LARGE }, { delay: '1h' })).id);
  await scheduler.cancel((await scheduler.enqueue(sum, { a: 0, b: 0 }, { delay: '1h' })).id);
  // Two end, two hold the lane's slots, and two are left behind them.
  await scheduler.enqueueMany(
    ahead,
    [false, false, true, true, false, false].map((each) => ({ payload: { hold: each } })),
  );
}

async function fillSchedules(recurring, { sum, hold }) {
  await recurring.create({ id: 'minutes', job: sum, payload: { a: 6, b: 6 }, expression: '*/5 * * * *' });
  await recurring.create({
    id: 'queue',
    job: hold,
    payload: {},
    every: '1s',
    overlap: 'queue',
    businessKey: 'q',
  });
  await recurring.create({ id: 'paused', job: sum, payload: { a: 7, b: 7, ...LARGE }, every: '1s' });
  await recurring.pause('paused');
}

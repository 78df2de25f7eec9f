/**
 * Creates a fixture for this folder. The script fills an empty database with the last release
 * (`test/support/last-release.mjs`), as an app would, and prints the database.
 *
 *   node test/upgrade/fill.mjs postgres://…/empty > test/upgrade/schema-21.sql
 *   node test/upgrade/fill.mjs mongodb://…/empty > test/upgrade/mongodb-3.jsonl
 *
 * Use the oldest supported server, so that every server can load the fixture. PostgreSQL needs that version's `pg_dump`
 * on the path. The processes of `LIVES` run one after the other, and each is killed. The second process rescues the
 * jobs of the first. The jobs of the other processes are left for the test that loads the fixture.
 */
import 'reflect-metadata';
import { execFileSync, fork, spawn } from 'node:child_process';
import { on, once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { hostname } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { MongoClient } from 'mongodb';
import pg from 'pg';
import {
  compileRelease,
  LAST_RELEASE,
  SCHEMA_11_RELEASE,
  SCHEMA_19_RELEASE,
} from '../support/last-release.mjs';
import { isMongoUrl, openAppDatabase, ownConnection } from './app-database.mjs';
import * as added030 from './features-0.3.0.mjs';
import * as added040 from './features-0.4.0.mjs';
import { defineFeatures, INSTANCE, SECRET } from './features.mjs';
import { dumpDatabase } from './mongodb-dump.mjs';
import { defineWorkflows } from './workflows.mjs';

const [url, library, life, oldestLibrary] = process.argv.slice(2);
const LARGE = { text: 'large '.repeat(400) };
const SCHEMAS = ['ratchet', INSTANCE, added030.INSTANCE, added040.INSTANCE, added040.LEFT_BEHIND];
const HEARTBEAT = { interval: '500ms', grace: '2s' };
const LIVES = {
  first: runJobs,
  second: runJobs,
  outage: spoolJobs,
  features: runFeatures,
  early: enqueueBeforeTenants,
  tenants: runTenants,
  client: callWithoutWorker,
  repairs: runRepairs,
  deploy: leaveDeployUnfinished,
};

if (library === undefined) await makeFixture();
else {
  const { mongoStore } = await import(new URL('stores/mongodb/index.js', library).href);
  await LIVES[life](await import(library), await openAppDatabase(url, mongoStore), mongoStore);
  process.kill(process.pid, 'SIGKILL');
}

async function makeFixture() {
  const { library: compiled } = compileRelease(LAST_RELEASE, 'fill');
  const oldest = compileRelease(
    isMongoUrl(url) ? SCHEMA_19_RELEASE : SCHEMA_11_RELEASE,
    'fill-oldest',
  ).library;
  for (const each of Object.keys(LIVES)) {
    const child = spawn(process.execPath, [fileURLToPath(import.meta.url), url, compiled, each, oldest], {
      // What Nest's logger prints is no part of the fixture.
      stdio: ['ignore', 2, 2],
    });
    const [, signal] = await once(child, 'exit');
    if (signal !== 'SIGKILL') throw new Error(`The process "${each}" did not come to its end.`);
  }
  const dump = await (isMongoUrl(url) ? dumpMongoDb() : dumpPostgres());
  if (dump.includes(SECRET)) throw new Error('A value that must be encrypted is readable.');
  // The stacks of the engine's own errors name the folder of this checkout.
  const root = new URL('../..', import.meta.url);
  const fixture = dump
    .replaceAll(root.href, '')
    .replaceAll(fileURLToPath(root), '')
    // The command line's wakeups carry a node id that starts with the host name.
    .replaceAll(new RegExp(`${hostname()}-\\d+-(?=[\\da-f]{8})`, 'g'), 'host-1-');
  const traces = [`"${hostname()}"`, `'${hostname()}'`, new URL(url).host, 'file:///'];
  const leak = traces.find((text) => fixture.includes(text));
  if (leak) throw new Error(`The fixture names this machine: ${leak}`);
  process.stdout.write(fixture);
}

async function dumpPostgres() {
  const client = new pg.Client({ connectionString: url });
  await client.connect();
  // A fixture must not name the machine that made it.
  for (const schema of SCHEMAS)
    await client.query(
      `update ${schema}.node set host = 'host', pid = 1; update ${schema}.operator_action set actor = 'operator'`,
    );
  await client.end();
  // fixtures.ts splits the text at these comments, and loads only the schemas that a case needs.
  return [...SCHEMAS, 'outside'].map((schema) => `-- Schema ${schema}\n${dumpSchema(schema)}`).join('');
}

function dumpSchema(schema) {
  const dump = execFileSync(
    'pg_dump',
    [`--schema=${schema}`, '--rows-per-insert=100', '--no-owner', '--no-privileges', '--no-comments', url],
    { encoding: 'utf8', maxBuffer: 2 ** 28 },
  );
  const lines = dump.split('\n').filter((line) => !/^(--|\\|SET default_table|$)/.test(line));
  return `${lines.join('\n')}\n`;
}

async function dumpMongoDb() {
  const client = await MongoClient.connect(url);
  const db = client.db();
  for (const schema of SCHEMAS) {
    await db.collection(`${schema}.node`).updateMany({}, { $set: { host: 'host', pid: 1 } });
    await db.collection(`${schema}.operator_action`).updateMany({}, { $set: { actor: 'operator' } });
  }
  return dumpDatabase(db).finally(() => client.close());
}

function boot({ RatchetModule }, instances, providers) {
  class App {}
  Module({ imports: instances.map((options) => RatchetModule.forRoot(options)), providers })(App);
  return NestFactory.createApplicationContext(App, { logger: ['error', 'warn'] });
}

async function until(check) {
  while (!(await check())) await sleep(50);
}

/** Returns the URL of a server that closes every connection. */
async function listenAway() {
  const away = createServer((socket) => socket.destroy()).listen(0, '127.0.0.1');
  await once(away, 'listening');
  return `${new URL(url).protocol}//127.0.0.1:${away.address().port}/away`;
}

/** Enqueues while the database of the named instance is away: into a transport, and into the spare. */
async function spoolJobs(ratchet, database, mongoStore) {
  const awayUrl = await listenAway();
  const features = defineFeatures(ratchet, database, 'old');
  for (const label of ['moved', 'in a transport', 'in the spare']) {
    const put = (key, job) => database.addCall({ job, name: `entry: ${label}`, key, release: 'old' });
    const common = { nodeId: `${life}-life`, worker: false };
    const spare = { ...database.ownConnection(), ...common };
    const instance = {
      ...features.options,
      ...ownConnection(awayUrl, mongoStore),
      ...common,
      migrations: 'off',
      spool: label === 'in the spare' ? { instance: 'default' } : { put },
    };
    const app = await boot(ratchet, [spare, instance], []);
    await features.spool(app.get(ratchet.RatchetInstances).get(INSTANCE), label);
  }
}

async function runFeatures(ratchet, database) {
  const features = defineFeatures(ratchet, database, 'old');
  const instance = {
    ...features.options,
    ...database.ownConnection(),
    nodeId: `${life}-life`,
    heartbeat: HEARTBEAT,
    retention: { archive() {} },
  };
  const app = await boot(ratchet, [instance], [features.Handlers]);
  await features.start(app.get(ratchet.RatchetInstances).get(INSTANCE), until);
}

async function bootInstance(ratchet, options, providers = []) {
  const app = await boot(ratchet, [{ ...options, nodeId: `${life}-life` }], providers);
  return app.get(ratchet.RatchetInstances).get(options.name);
}

async function enqueueBeforeTenants(ratchet, database) {
  await added030
    .defineFeatures(ratchet, database, 'old')
    .beforeTenants((options) =>
      bootInstance(ratchet, { ...options, ...database.ownConnection(), worker: false }),
    );
}

async function runTenants(ratchet, database) {
  const { options, Handlers, start } = added030.defineFeatures(ratchet, database, 'old');
  // A stall of this process must not end its lease, because its jobs would then run twice.
  const heartbeat = { grace: '10s' };
  // With `keepNeeded`, the node would hold the lease of retention for 90 minutes, which may or may not have passed at a load.
  const retention = { keepNeeded: false };
  await start(
    await bootInstance(ratchet, { ...options, ...database.ownConnection(), heartbeat, retention }, [
      Handlers,
    ]),
    until,
  );
}

async function callWithoutWorker(ratchet, database, mongoStore) {
  const { options, spool, withoutWorker } = added030.defineFeatures(ratchet, database, 'old');
  const put = (key, job) => database.addCall({ job, name: 'entry: compressed', key, release: 'old' });
  const away = { ...ownConnection(await listenAway(), mongoStore), migrations: 'off', spool: { put } };
  await spool(await bootInstance(ratchet, { ...options, ...away, worker: false }));

  const { run } = await import(new URL('cli/run.js', library).href);
  const terminal = {
    env: { DATABASE_URL: url },
    out() {},
    err: console.error,
    interruption: () => new AbortController().signal,
  };
  const config = fileURLToPath(new URL('ratchet.config.mjs', library));
  writeFileSync(config, `export const encryption = ${JSON.stringify(options.encryption)};`);
  async function command(...words) {
    if ((await run([...words, '--schema', options.schema, '--config', config], terminal)) !== 0)
      throw new Error(`The command "${words[0]}" failed.`);
  }
  await withoutWorker(
    await bootInstance(ratchet, { ...options, ...database.options, worker: false }),
    command,
  );
}

async function runRepairs(ratchet, database) {
  const { options, Handlers, start } = added040.defineFeatures(ratchet, database, 'old');
  const own = { heartbeat: { grace: '10s' }, retention: { keepNeeded: false } };
  await start(
    await bootInstance(ratchet, { ...options, ...database.ownConnection(), ...own }, [Handlers]),
    until,
  );
}

async function leaveDeployUnfinished(ratchet, database) {
  const settings = {
    schema: added040.LEFT_BEHIND,
    nodeId: 'oldest',
    heartbeat: { interval: '1s', grace: '10s' },
  };
  const oldest = fork(new URL('old-node.mjs', import.meta.url), [
    url,
    oldestLibrary,
    JSON.stringify(settings),
  ]);
  for await (const [{ isReady, bootError }] of on(oldest, 'message')) {
    if (bootError) throw new Error(bootError);
    if (isReady) break;
  }
  const { options, start } = added040.defineLeftBehind(ratchet, 'old');
  await start(
    await bootInstance(ratchet, { ...options, ...database.ownConnection(), worker: false }),
    database,
    until,
  );
  oldest.kill('SIGKILL');
  await once(oldest, 'exit');
}

async function runJobs(ratchet, database) {
  const { defineJob, Job, JobScheduler, OnJobFailure, RatchetBuckets, Recurring } = ratchet;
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

  const workflows = defineWorkflows(ratchet, database, 'old');
  const lanes = {
    ...workflows.lanes,
    // A job that was claimed ahead gets no crash, so the fixture would depend on the speed of the machine.
    default: { bufferSize: 0 },
    ahead: { concurrency: 2, bufferSize: 10 },
    mail: { buckets: { lowest: 0, critical: 1 } },
  };
  const options = { ...database.options, nodeId: `${life}-life`, heartbeat: HEARTBEAT, lanes };
  const app = await boot(ratchet, [options], [Handlers, workflows.Handlers]);
  const scheduler = app.get(JobScheduler);
  const recurring = app.get(ratchet.RecurringScheduler);

  if (life === 'first')
    await scheduler.enqueue(definitions.hold, { life }, { businessKey: 'crashed-once', tags: ['kept'] });
  await until(() => running.size > 0);
  if (life === 'first') return;

  await workflows.start(scheduler, until);
  await fillJobs(scheduler, definitions);
  await fillSchedules(recurring, definitions);
  // Paused, with a job in it; nobody has a handler of the other.
  await app.get(RatchetBuckets).pauseLane('mail');
  await scheduler.enqueue(definitions.sum, { a: 5, b: 5 }, { lane: 'mail' });
  await scheduler.enqueueNamed('upgrade.next', { since: 'before' }, { businessKey: 'next' });
  const withProgress = async (filter) =>
    (await scheduler.find({ ...filter, status: 'running' })).jobs.filter((job) => job.progress && job.begunAt)
      .length;
  const succeeded = (name) => scheduler.count({ name, status: 'succeeded' });
  await until(async () => (await withProgress({ name: 'upgrade.ahead' })) === 2);
  await until(() => withProgress({ businessKey: 'running' }));
  await until(async () => (await recurring.get('queue')).waiting > 0);
  await until(async () => (await succeeded('often#recurring')) >= 2);
  await until(() => succeeded('upgrade.nap'));
  await until(async () => (await succeeded('upgrade.broken#failed')) === 2);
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
  // Two end, two hold the lane's slots, and two are left behind them. The slots must be free first, because a job that
  // was claimed ahead does not count as started.
  const enqueueAhead = (holds) =>
    scheduler.enqueueMany(
      ahead,
      holds.map((each) => ({ payload: { hold: each } })),
    );
  await Promise.all((await enqueueAhead([false, false])).map((job) => job.result()));
  await enqueueAhead([true, true, false, false]);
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

/**
 * `npm run bench:memory -- [--store postgres|mongodb] [--minutes 30]`: runs every kind of job on one node, and shows whether its
 * heap grows. Each round uses new keys and tenants. After each fifth of the time, the script counts the live objects.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { getHeapSnapshot } from 'node:v8';
import {
  defineJob,
  defineSignal,
  RatchetHandlers,
  RecurringScheduler,
  UnrecoverableError,
} from '../dist/index.js';
import { mongoStore } from '../dist/stores/mongodb/index.js';
import { startApp } from './app.mjs';
import { startMongo } from './peers/servers.mjs';
import { freshDatabase, startServer } from './server.mjs';

const SAMPLES = 5;
const ROUND_MS = 1_000;

const { values } = parseArgs({
  options: { store: { type: 'string', default: 'postgres' }, minutes: { type: 'string', default: '30' } },
});
const minutes = Number(values.minutes);
if (!(minutes > 0)) throw new Error(`--minutes must be a number above 0, but it is "${values.minutes}".`);
if (!['postgres', 'mongodb'].includes(values.store))
  throw new Error(`--store must be postgres or mongodb, but it is "${values.store}".`);

const key = ({ round }) => `key ${round}`;
const backoff = { type: 'fixed', delay: 50 };
const Go = defineSignal('go', { perTenant: false });
const Child = defineJob('child');
const fail = () => Promise.reject(new UnrecoverableError('Failed on purpose.'));

/** Each kind has a `policy`, a `handler`, the `options` of its enqueue, and what the client does `afterwards` with the job. */
const KINDS = {
  plain: {},
  delayed: { options: () => ({ delay: 200 }) },
  keyed: { options: (round) => ({ idempotencyKey: `once ${round}`, businessKey: `one ${round}` }) },
  debounced: { policy: { debounce: { key, period: 100 } } },
  ordered: { policy: { concurrency: { limit: 1, key }, limitPerTenant: false } },
  rated: { policy: { rateLimit: { max: 100, duration: '1s', key }, limitPerTenant: false } },
  costly: {
    policy: { rateLimit: { max: 1_000, duration: '1s', key, cost: () => 5 }, limitPerTenant: false },
    handler: (_, ctx) => ctx.reportCost(3),
  },
  broken: {
    policy: {
      maxRetries: 1,
      backoff,
      breaker: { failures: 1, window: '1s', hold: 100, key },
      limitPerTenant: false,
    },
    handler: (_, ctx) => (ctx.execution === 1 ? Promise.reject(new Error('Not yet.')) : undefined),
  },
  snoozed: { handler: (_, ctx) => (ctx.execution === 1 ? ctx.snooze(50) : undefined) },
  timed: { policy: { timeout: 50, maxRetries: 0 }, handler: (_, { signal }) => sleep(60_000, 0, { signal }) },
  once: { policy: { atMostOnce: true } },
  chunked: { register: { chunk: { size: 10, wait: 50 } } },
  redriven: {
    handler: (_, ctx) => (ctx.execution === 1 ? fail() : undefined),
    afterwards: (scheduler, job) => job.result().catch(() => scheduler.redrive(job.id)),
  },
  canceled: { options: () => ({ delay: '1h' }), afterwards: (scheduler, { id }) => scheduler.cancel(id) },
  watched: {
    handler: (_, ctx) => ctx.progress({ done: 1 }),
    afterwards: (scheduler, { id }) => Array.fromAsync(scheduler.watch(id)),
  },
  streamed: {
    handler: (_, ctx) => ['a', 'b'].forEach((token) => ctx.emit(token)),
    afterwards: (scheduler, { id }) => Array.fromAsync(scheduler.stream(id)),
  },
  signaled: {
    async handler(_, ctx) {
      await ctx.step('large', () => 'x'.repeat(70_000));
      await ctx.sleep('nap', 50);
      await ctx.waitForSignal('go', Go, { key: ctx.jobId });
    },
    afterwards: (scheduler, { id }) => scheduler.signal(Go, undefined, { key: id }),
  },
  undone: { handler: (_, ctx) => ctx.step('book', () => 1, { compensate() {} }).then(fail) },
  parent: { handler: (_, ctx) => ctx.all('all', Child, [1, 2]).then(() => ctx.call('one', Child, 3)) },
  continued: { handler: (payload, ctx) => (payload.isNext ? undefined : ctx.continue({ isNext: true })) },
};

const server = await (values.store === 'mongodb' ? startMongo() : startServer());
if (!server) throw new Error('--store mongodb needs mongod on the PATH.');
const database =
  values.store === 'mongodb'
    ? { connection: undefined, store: mongoStore({ url: server.freshUrl(0) }) }
    : { connection: (await freshDatabase(server.url, 'memory')).url };
const storage = new AsyncLocalStorage();
const context = {
  capture: () => storage.getStore(),
  run: (saved, _ctx, next) => storage.run(saved, next),
  tenant: 'tenantId',
};
const { app, scheduler, close } = await startApp(undefined, {
  ...database,
  context,
  jobs: [Child],
  keepLogs: true,
});
app.useLogger(false);
const recurring = app.get(RecurringScheduler);
const kinds = [];
for (const [name, kind] of Object.entries(KINDS)) {
  const definition = defineJob(name, kind.policy);
  await app.get(RatchetHandlers).register(definition, kind.handler ?? (() => {}), kind.register);
  kinds.push({ ...kind, definition });
}

/** Runs one job of each kind to its end, and replaces a schedule. */
async function runRound(round) {
  const client = round % 2 ? scheduler.forTenant(`tenant-${round}`) : scheduler;
  await recurring.create({ id: `schedule-${round}`, job: Child, expression: '* * * * * *' });
  if (round > 1) await recurring.delete(`schedule-${round - 2}`);
  await Promise.all(
    kinds.map(async ({ definition, options, afterwards }) => {
      const job = await client.enqueue(definition, { round }, options?.(round));
      await afterwards?.(client, job);
      await job.result().catch((error) => {
        if (!['JOB_FAILED', 'JOB_CANCELED'].includes(error.code)) throw error;
      });
    }),
  );
}

/** Counts the live objects by kind. Compiled code is left out, because V8 adds and drops that as it sees fit. */
async function countObjects() {
  const { snapshot, nodes, strings } = JSON.parse(await text(getHeapSnapshot()));
  const { node_fields: fields, node_types: types } = snapshot.meta;
  const counts = new Map();
  let bytes = 0;
  for (let at = 0; at < nodes.length; at += fields.length) {
    const type = types[0][nodes[at + fields.indexOf('type')]];
    if (['code', 'object shape', 'hidden'].includes(type)) continue;
    const name = ['object', 'closure'].includes(type) ? strings[nodes[at + fields.indexOf('name')]] : '';
    counts.set(`${type} ${name}`, (counts.get(`${type} ${name}`) ?? 0) + 1);
    bytes += nodes[at + fields.indexOf('self_size')];
  }
  return { counts: JSON.stringify([...counts]), objects: counts.values().reduce((a, b) => a + b), bytes };
}

// The counts wait in files, so that they are not counted themselves.
const folder = mkdtempDisposableSync(join(tmpdir(), 'ratchet-memory-'));
const samples = [];
let round = 0;
while (samples.length < SAMPLES) {
  const untilMs = performance.now() + (minutes * 60_000) / SAMPLES;
  while (performance.now() < untilMs) await Promise.all([runRound(round++), sleep(ROUND_MS)]);
  const { counts, objects, bytes } = await countObjects();
  samples.push(join(folder.path, `${round}.json`));
  writeFileSync(samples.at(-1), counts);
  const jobs = await scheduler.count({});
  console.log(`${round} rounds, ${jobs} jobs: ${objects} objects, ${(bytes / 1e6).toFixed(2)} MB`);
}
const all = samples.map((file) => new Map(JSON.parse(readFileSync(file, 'utf8'))));
folder.remove();
const growth = [...all.at(-1).keys()]
  .map((kind) => ({ kind, counts: all.map((counts) => counts.get(kind) ?? 0) }))
  .map((row) => ({ ...row, added: row.counts.at(-1) - row.counts[1] }))
  .sort((one, other) => other.added - one.added);
console.log('The kinds of objects that have grown most since the second count:');
for (const { kind, counts } of growth.slice(0, 12)) console.log(`  ${kind.padEnd(40)} ${counts.join(' ')}`);
await close();
await server.stop();

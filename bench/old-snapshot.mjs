/**
 * `npm run bench:snapshot -- [--only NAME,…] [--jobs N] [--build FOLDER]`: measures what a job costs PostgreSQL while a snapshot
 * stays open, as that of `pg_dump` does. Each load first runs N jobs (30 000), and then ten single jobs a second for 20 seconds.
 * The figures are those of the single jobs, with and without the snapshot. FOLDER is another checkout that has been built.
 */
import { resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import { parseArgs } from 'node:util';
import pg from 'pg';
import { median } from './peers/numbers.mjs';
import { startPostgres } from './peers/servers.mjs';

const { values } = parseArgs({
  options: {
    only: { type: 'string' },
    jobs: { type: 'string', default: '30000' },
    build: { type: 'string', default: resolve(import.meta.dirname, '..') },
  },
});
const load = (file) => import(pathToFileURL(resolve(values.build, file)).href);
const { startApp } = await load('bench/app.mjs');
const { defineJob } = await load('dist/index.js');

const SINGLE_JOBS = 200;
const JOBS_PER_CALL = 100;
const recurringKey = ({ no }) => `key ${no % 1_000}`;
const newKey = ({ no }) => `key ${no}`;
const keyed = (key) => defineJob('bench.keyed', { concurrency: { limit: 1, key } });
const plain = defineJob('bench.plain');

/**
 * Each load runs jobs of `job`. With `singleJob`, the single jobs are of that other kind. With `blocksKey`, one key has a
 * job that runs all the time, and further jobs that wait.
 */
const LOADS = {
  plain: { job: plain },
  'recurring-keys': { job: keyed(recurringKey) },
  'new-keys': { job: keyed(newKey) },
  'limit-of-2': { job: defineJob('bench.two', { concurrency: { limit: 2, key: recurringKey } }) },
  'keyed-rate': {
    job: defineJob('bench.rate', { rateLimit: { max: 1_000, duration: '1s', key: recurringKey } }),
  },
  'blocked-key': {
    job: keyed((payload) => (payload.blocks ? 'blocked' : recurringKey(payload))),
    blocksKey: true,
  },
  'ten-keys': { job: keyed(({ no }) => `key ${no % 10}`) },
  'shared-limit': { job: defineJob('bench.shared', { concurrency: 50 }) },
  debounce: { job: defineJob('bench.debounced', { debounce: { key: newKey, period: '20ms' } }) },
  steps: { job: plain, run: (context) => context.step('one', () => 1) },
  'plain-beside-keys': { job: keyed(recurringKey), singleJob: plain },
};

const jobCount = Number(values.jobs);
if (!Number.isInteger(jobCount) || jobCount < 0)
  throw new Error(`--jobs must be a whole number, but it is "${values.jobs}".`);
const names = values.only?.split(',') ?? Object.keys(LOADS);
const unknown = names.find((name) => !LOADS[name]);
if (unknown !== undefined)
  throw new Error(`There is no load "${unknown}". Choose from ${Object.keys(LOADS).join(', ')}.`);

const server = await startPostgres();
try {
  console.log('load               server ms for each job      buffers            median wait, ms');
  for (const name of names) {
    const usual = await measure(LOADS[name], false);
    const held = await measure(LOADS[name], true);
    const pair = (figure, digits) => `${usual[figure].toFixed(digits)} → ${held[figure].toFixed(digits)}`;
    const cpu = `${pair('cpuMs', 1)} (${(held.cpuMs / usual.cpuMs).toFixed(1)} times)`;
    console.log(name.padEnd(18), cpu.padEnd(27), pair('buffers', 0).padEnd(18), pair('waitMs', 1));
  }
} finally {
  await server.stop();
}

async function measure({ job, singleJob = job, run, blocksKey }, holdsSnapshot) {
  const url = await server.freshUrl(0);
  const [dump, admin] = [new pg.Client(url), new pg.Client(url)];
  await Promise.all([dump.connect(), admin.connect()]);
  await admin.query('create extension if not exists pg_stat_statements');
  const waitsMs = [];
  let [endedCount, onEnd] = [0, () => {}];
  let unblock;
  const blocked = new Promise((done) => (unblock = done));
  const options = { jobs: [...new Set([job, singleJob])], concurrency: 100 };
  const { scheduler, close } = await startApp(url, options, async ({ at, blocks }, context) => {
    if (blocks) return blocked;
    if (at !== undefined) waitsMs.push(performance.now() - at);
    await run?.(context);
    endedCount += 1;
    onEnd();
  });
  const untilEnded = (count) => new Promise((done) => (onEnd = () => endedCount >= count && done())());
  const readBuffers = async () => {
    const { rows } = await admin.query(
      'select sum(shared_blks_hit + shared_blks_read)::float8 as buffers from pg_stat_statements(false) where toplevel',
    );
    return rows[0].buffers;
  };
  try {
    if (holdsSnapshot) await dump.query('begin isolation level repeatable read; select from ratchet.job');
    for (let first = 0; first < jobCount; first += JOBS_PER_CALL) {
      if (blocksKey) await scheduler.enqueue(job, { blocks: true });
      const length = Math.min(JOBS_PER_CALL, jobCount - first);
      await scheduler.enqueueMany(
        job,
        Array.from({ length }, (_, index) => ({ payload: { no: first + index } })),
      );
      await untilEnded(first + length - JOBS_PER_CALL);
    }
    await untilEnded(jobCount);
    // Autovacuum does this within a minute. Its statistics change the plans, so no run may depend on its timing.
    await admin.query('vacuum analyze');
    const [buffersBefore, microsBefore] = [await readBuffers(), server.cpuMicros()];
    for (let no = jobCount; no < jobCount + SINGLE_JOBS; no += 1) {
      if (blocksKey && no % 10 === 0) await scheduler.enqueue(job, { blocks: true });
      await Promise.all([scheduler.enqueue(singleJob, { no, at: performance.now() }), sleep(100)]);
    }
    await untilEnded(jobCount + SINGLE_JOBS);
    return {
      cpuMs: (server.cpuMicros() - microsBefore) / 1_000 / SINGLE_JOBS,
      buffers: ((await readBuffers()) - buffersBefore) / SINGLE_JOBS,
      waitMs: median(waitsMs),
    };
  } finally {
    unblock();
    await Promise.all([close(), dump.end(), admin.end()]);
    await server.drop(0);
  }
}

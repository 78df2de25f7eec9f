/**
 * `npm run bench:chunks -- [--jobs N] [--slots N] [--size N] [--runs N]`: compares single jobs with chunks, when the
 * handler makes one insert for each call. Both drain a backlog with the same lane settings and the same statement.
 * A drain is timed from its first handler until its last outcome is recorded. Exits with 1 if the goal is missed.
 */
import 'reflect-metadata';
import { parseArgs } from 'node:util';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import pg from 'pg';
import { defineJob, Job, RatchetModule } from '../dist/index.js';
import { startApp } from './app.mjs';
import { median, withClient } from './measures.mjs';
import { freshDatabase, startServer } from './server.mjs';

const GOAL = 5;
/** Chunks drain this many times as many jobs, so that both drains take a similar time. */
const MORE_FOR_CHUNKS = 4;
const SIZES = { jobs: '10000', slots: '10', size: '100', runs: '3' };
const options = Object.fromEntries(
  Object.entries(SIZES).map(([name, value]) => [name, { type: 'string', default: value }]),
);
const { values } = parseArgs({ options });
const [jobs, slots, size, runs] = Object.keys(SIZES).map((name) => Number(values[name]));

const Track = defineJob('bench.track');

async function fill(url, count) {
  const { scheduler, close } = await startApp(url, { worker: false, jobs: [] });
  for (let from = 0; from < count; from += 10_000) {
    const length = Math.min(10_000, count - from);
    await scheduler.enqueueMany(
      Track,
      Array.from({ length }, (_, index) => ({ payload: { no: from + index } })),
    );
  }
  await close();
  await withClient(url, async (client) => {
    await client.query('create table event (no int primary key)');
    await client.query('vacuum analyze ratchet.job');
  });
}

/** Returns the jobs per second, and the average number of jobs in a call. */
async function drain(serverUrl, count, chunk) {
  const { url } = await freshDatabase(serverUrl, 'bench_chunks');
  await fill(url, count);
  const pool = new pg.Pool({ connectionString: url, max: slots });
  // The server can close a connection that the pool is still ending.
  pool.on('error', () => {});
  let [beganMs, saved, calls, finish] = [undefined, 0, 0, undefined];
  const finished = new Promise((resolve) => (finish = resolve));
  class Handlers {
    async track(given) {
      beganMs ??= performance.now();
      const numbers = chunk ? given.map(({ payload }) => payload.no) : [given.no];
      await pool.query('insert into event select unnest($1::int[])', [numbers]);
      calls += 1;
      if ((saved += numbers.length) === count) finish();
    }
  }
  Job(Track, { chunk })(
    Handlers.prototype,
    'track',
    Object.getOwnPropertyDescriptor(Handlers.prototype, 'track'),
  );
  class App {}
  Module({
    imports: [RatchetModule.forRoot({ connection: url, concurrency: slots })],
    providers: [Handlers],
  })(App);
  const app = await NestFactory.createApplicationContext(App, { logger: ['error', 'warn'] });
  await finished;
  while ((await pool.query('select from ratchet.job limit 1')).rowCount > 0);
  const perSecond = count / ((performance.now() - beganMs) / 1_000);
  await app.close();
  await pool.end();
  return { perSecond, perCall: count / calls };
}

const server = await startServer();
try {
  const [single, chunked] = [[], []];
  for (let run = 1; run <= runs; run += 1) {
    const one = await drain(server.url, jobs, undefined);
    const many = await drain(server.url, jobs * MORE_FOR_CHUNKS, { size, wait: '1s' });
    single.push(one.perSecond);
    chunked.push(many.perSecond);
    console.log(
      `run ${run}: single ${Math.round(one.perSecond)} jobs/s, ` +
        `chunks ${Math.round(many.perSecond)} jobs/s with ${many.perCall.toFixed(1)} jobs in a call`,
    );
  }
  const ratio = median(chunked) / median(single);
  console.log(
    `median with ${slots} slots: single ${Math.round(median(single))} jobs/s, chunks of ${size} ` +
      `${Math.round(median(chunked))} jobs/s, ${ratio.toFixed(1)} times as many (goal: at least ${GOAL})`,
  );
  if (ratio < GOAL) process.exitCode = 1;
} finally {
  await server.stop();
}

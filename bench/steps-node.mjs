/** The jobs of bench/steps.mjs and, when forked, one node that makes one measurement and tells its parent. */
import { setTimeout as sleep } from 'node:timers/promises';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { defineJob, defineSignal, RatchetEvents } from '../dist/index.js';
import { Noop, startApp } from './app.mjs';
import { meter } from './peers/meter.mjs';
import { now } from './peers/numbers.mjs';

export const JOBS = {
  plain: Noop,
  step: defineJob('bench.step'),
  wait: defineJob('bench.wait'),
  parent: defineJob('bench.parent'),
};
const Go = defineSignal('bench.go');
/** As a batch sends its jobs. */
const CHUNK = 1_000;
/** Long enough for the node to have come to rest when the signal is sent. */
const REST_MS = 20;

/** What the heap holds after a collection, looked at after each tenth of the jobs: garbage says nothing about growth. */
function heapWatch(jobs) {
  setFlagsFromString('--expose-gc');
  const collect = runInNewContext('gc');
  const every = Math.ceil(jobs / 10);
  const heap = { keptMb: [], peakMb: 0 };
  const usedMb = () => process.memoryUsage().heapUsed / 1e6;
  setInterval(() => (heap.peakMb = Math.max(heap.peakMb, usedMb())), 100);
  return {
    heap,
    look(done) {
      if (done % every !== 0) return;
      heap.peakMb = Math.max(heap.peakMb, usedMb());
      collect();
      heap.keptMb.push(usedMb());
    },
  };
}

/** `boot(handlers)` starts the node, with a handler for each of the named `JOBS`. */
const MEASUREMENTS = {
  /** Every drain has the same handlers, so that only its jobs differ. */
  async drain(boot, { jobs, seconds }) {
    const count = meter(jobs, seconds);
    await boot({
      plain: count,
      step: (_, ctx) => ctx.step('one', () => 1).then(count),
      wait: (key, ctx) => ctx.waitForSignal('go', Go.for(key)),
    });
  },

  /** Runs the jobs up to their wait. */
  async park(boot, { jobs }) {
    const { app, scheduler, close } = await boot({
      wait: (key, ctx) => ctx.waitForSignal('go', Go.for(key)),
    });
    let parked = 0;
    const all = new Promise((resolve) =>
      app.get(RatchetEvents).on('job.waiting', () => ++parked === jobs && resolve()),
    );
    await fill(scheduler, JOBS.wait, jobs);
    await all;
    await close();
    process.send('parked');
  },

  async signal(boot, { signals }) {
    let left, arrive;
    const { app, scheduler } = await boot({
      wait: (key, ctx) => ctx.waitForSignal('go', Go.for(key)).then(() => arrive(now())),
    });
    app.get(RatchetEvents).on('job.waiting', () => left());
    const gaps = [];
    for (let key = 0; key < signals; key++) {
      await Promise.all([new Promise((resolve) => (left = resolve)), scheduler.enqueue(JOBS.wait, key)]);
      await sleep(REST_MS);
      const arrived = new Promise((resolve) => (arrive = resolve));
      const sent = now();
      await scheduler.signal(Go, null, { key });
      gaps.push((await arrived) - sent);
    }
    process.send(gaps);
  },

  /** Timed from the first enqueue: of a batch to the parent's next line, of plain jobs to the last handler. */
  async many(boot, { jobs, asBatch }) {
    const { heap, look } = heapWatch(jobs);
    let done = 0;
    const tell = (more) => process.send({ done, ms: now() - began, ...heap, ...more });
    async function* payloads() {
      for (let n = 0; n < jobs; n++) yield n;
    }
    const { scheduler } = await boot({
      plain() {
        look(++done);
        if (done === jobs && !asBatch) tell();
      },
      async parent(_, ctx) {
        const { succeeded } = await ctx.all('children', Noop, payloads());
        tell({ succeeded, woken: ctx.execution - 1 });
      },
    });
    const began = now();
    await (asBatch ? scheduler.enqueue(JOBS.parent) : fill(scheduler, Noop, jobs));
  },
};

export async function fill(scheduler, definition, count) {
  for (let from = 0; from < count; from += CHUNK) {
    const length = Math.min(CHUNK, count - from);
    await scheduler.enqueueMany(
      definition,
      Array.from({ length }, (_, n) => ({ payload: from + n })),
    );
  }
}

if (process.argv[1] === import.meta.filename) {
  const { url, slots, measurement, ...sizes } = JSON.parse(process.argv[2]);
  const boot = (handlers) => {
    const names = Object.keys(handlers);
    const byJob = new Map(names.map((name) => [JOBS[name].name, handlers[name]]));
    const options = { concurrency: slots, jobs: names.map((name) => JOBS[name]) };
    return startApp(url, options, (payload, ctx) => byJob.get(ctx.name)(payload, ctx));
  };
  process.on('disconnect', () => process.exit());
  await MEASUREMENTS[measurement](boot, sizes);
}

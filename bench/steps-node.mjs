/** The jobs of bench/steps.mjs and, when forked, one node that makes one measurement and tells its parent. */
import { setTimeout as sleep } from 'node:timers/promises';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { defineJob, defineSignal, RatchetEvents } from '../dist/index.js';
import { Noop, startApp } from './app.mjs';
import { meter } from './meter.mjs';
import { median, now } from './peers/numbers.mjs';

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
/** The cost of one more signal is the median of so many. */
const SAMPLES = 9;
/** A job with so many waits runs first and is not measured, because the code is still cold. */
const WARM_UP_WAITS = 50;

function nextEvent(app, name) {
  return new Promise((resolve) => {
    const off = app.get(RatchetEvents).on(name, () => (off(), resolve()));
  });
}

/** Sends a waiting job a signal for each key while the job is paused. Returns the time at which the job was resumed. */
async function resumeWithSignals(scheduler, id, keys) {
  await scheduler.pause(id);
  for (const key of keys) await scheduler.signal(Go, null, { key });
  const resumed = now();
  await scheduler.resume(id);
  return resumed;
}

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

  async call(boot, { calls }) {
    let ended, arrive;
    const { scheduler } = await boot({
      parent: (_, ctx) => ctx.call('child', JOBS.step).then(() => arrive(now())),
      step: () => sleep(REST_MS).then(() => void (ended = now())),
    });
    const gaps = [];
    while (gaps.length < calls) {
      const arrived = new Promise((resolve) => (arrive = resolve));
      await scheduler.enqueue(JOBS.parent);
      gaps.push((await arrived) - ended);
    }
    process.send(gaps);
  },

  /** One job takes `count` signals of one key that are all there, and then some more that each wake it. */
  async loop(boot, { count }) {
    let takenAt;
    const { app, scheduler } = await boot({
      async wait(signals, ctx) {
        for (let n = 0; n < signals + SAMPLES + 1; n++) {
          await ctx.waitForSignal(`go ${n}`, Go.for(ctx.jobId));
          takenAt[n] ??= now();
        }
      },
    });
    const untilWaiting = async (work) => (await Promise.all([nextEvent(app, 'job.waiting'), work()]))[1];
    async function run(signals) {
      takenAt = [];
      const { id } = await untilWaiting(() => scheduler.enqueue(JOBS.wait, signals));
      const resumed = await untilWaiting(() => resumeWithSignals(scheduler, id, Array(signals).fill(id)));
      const wholeMs = takenAt.at(-1) - resumed;
      const last = takenAt.slice(-SAMPLES - 1);
      const wakes = [];
      while (wakes.length < SAMPLES) {
        const sent = now();
        await untilWaiting(() => scheduler.signal(Go, null, { key: id }));
        wakes.push(takenAt.at(-1) - sent);
      }
      return { wholeMs, nextMs: median(last.slice(1).map((at, n) => at - last[n])), wakeMs: median(wakes) };
    }
    await run(WARM_UP_WAITS);
    process.send(await run(count));
  },

  /** One job opens `count` waits at once, each for a key of its own, and goes on when all signals are there. */
  async parallel(boot, { count }) {
    const keysOf = (id, length) => Array.from({ length }, (_, n) => `${id} ${n}`);
    const { app, scheduler } = await boot({
      wait: (waits, ctx) =>
        Promise.all(keysOf(ctx.jobId, waits).map((key) => ctx.waitForSignal(key, Go.for(key)))),
    });
    async function run(waits) {
      const began = now();
      const [, job] = await Promise.all([nextEvent(app, 'job.waiting'), scheduler.enqueue(JOBS.wait, waits)]);
      const openMs = now() - began;
      const resumed = await resumeWithSignals(scheduler, job.id, keysOf(job.id, waits));
      await job.result();
      return { openMs, answerMs: now() - resumed };
    }
    await run(WARM_UP_WAITS);
    process.send(await run(count));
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

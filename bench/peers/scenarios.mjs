/**
 * Who is measured at what, and the goals.
 *
 * A file in systems/ exports `open({ url, mode, slots, idle, handler })`, which gives `enqueue`, `enqueueMany` and
 * `close` and runs jobs if it has a handler, and `storage({ url, mode })`, which gives `fill`, `drained`, `clear` and
 * `close`. An entry of a scenario is `system` or `system/variant`, with a database and processes (`nodes`) of its own.
 * `round(entry)` returns figures; `warmUp(entry)` comes first, is discarded, and is a round unless it is given.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { median, now, quantile, sum } from './numbers.mjs';

export const SYSTEMS = {
  ratchet: { adapter: 'ratchet', server: 'postgres' },
  bare: { adapter: 'bare', server: 'postgres' },
  'graphile-default': { adapter: 'graphile', mode: 'default', server: 'postgres' },
  'graphile-batched': { adapter: 'graphile', mode: 'batched', server: 'postgres' },
  'graphile-2000': { adapter: 'graphile', mode: 'large', server: 'postgres' },
  'pgboss-fetch': { adapter: 'pg-boss', mode: 'fetch', server: 'postgres' },
  'pgboss-worker': { adapter: 'pg-boss', mode: 'worker', server: 'postgres' },
  bullmq: { adapter: 'bullmq', server: 'redis' },
};
const PG_BOSS = ['pgboss-fetch', 'pgboss-worker'];
/** How a system runs its jobs has no bearing on its enqueues, except that pg-boss's worker adds a notification. */
const PRODUCERS = ['graphile-default', 'pgboss-fetch', 'bullmq'];
const BATCHING = ['graphile-batched', 'graphile-2000', 'pgboss-fetch'];

const SLOTS = 24;
const MILLION = 1_000_000;
const PAUSE_MS = 5;
/** For what a worker still loads after its first job. */
const BOOT_MS = 200;
const STALL_MS = 60_000;

const askAll = (nodes, command, argument) => Promise.all(nodes.map((node) => node.ask(command, argument)));

/** Resolves once `jobs` have been handled. It asks seldom while the end is far, since asking takes CPU too. */
async function untilHandled(nodes, jobs, start, watch) {
  for (let last = { handled: 0, at: now() }; ;) {
    const progress = await askAll(nodes, 'progress');
    await watch?.(progress[0]);
    const handled = sum(progress.map((node) => node.handled));
    if (handled >= jobs) return;
    if (handled > last.handled) last = { handled, at: now() };
    if (now() - last.at > STALL_MS) throw new Error(`stalled at ${handled} of ${jobs} jobs`);
    // `bare` counts only at its end.
    const leftMs = handled === 0 ? 40 : ((now() - start) * (jobs - handled)) / handled;
    await sleep(Math.max(2, Math.min(leftMs / 4, (now() - start) / 2, 200)));
  }
}

/** Resolves to the time of the first question that finds no job unfinished: the answer is as of that moment. */
async function untilDrained(storage) {
  for (const start = now(); now() - start < STALL_MS; await sleep(2)) {
    const at = now();
    if (await storage.drained()) return { at };
  }
  throw new Error('jobs were handled, but their outcomes are not recorded');
}

/** Starts the workers, holds their first handlers until all have booted, and times them from then until the server has the outcomes. */
async function work({ nodes, storage, server }, jobs, { slots = SLOTS, watch, end = untilDrained } = {}) {
  async function measure() {
    await askAll(nodes, 'firstJob');
    await sleep(BOOT_MS * Math.ceil(nodes.length / 2));
    const serverBefore = server.cpuMicros();
    const before = await askAll(nodes, 'go');
    const start = Math.min(...before.map(({ at }) => at));
    await untilHandled(nodes, jobs, start, watch);
    const { at, recorded = jobs } = await end(storage);
    const after = await askAll(nodes, 'progress');
    const processCpu = sum(after.map((node, i) => node.cpuMicros - before[i].cpuMicros)) / recorded;
    const serverCpu = (server.cpuMicros() - serverBefore) / recorded;
    return {
      rate: (recorded * 1000) / (at - start),
      processCpu,
      serverCpu,
      cpu: processCpu + serverCpu,
      jobs,
    };
  }
  const [, figures] = await Promise.all([askAll(nodes, 'work', { slots }), measure()]);
  await askAll(nodes, 'close');
  return figures;
}

async function drain(entry, jobs, options = {}) {
  await entry.storage.fill(jobs);
  const run = () => work(entry, jobs, options);
  const figures = await (options.pinned ? entry.storage.pinned(run) : run());
  // At once, or autovacuum would clean up during the round of the next system.
  await entry.storage.clear();
  return figures;
}

/**
 * Rounds of about `seconds` for quick and slow systems alike: a backlog follows from the rate of the drain before.
 * Beside a pinned snapshot it follows from the warm-up, which has none: a smaller backlog would hide the slowdown.
 */
function drains({ seconds, slots, pinned }) {
  async function drainAndResize(entry) {
    const figures = await drain(entry, entry.backlog ?? 3000 * entry.nodes.length, { slots });
    entry.backlog = Math.max(3 * entry.nodes.length, Math.ceil((figures.rate * seconds) / 1000)) * 1000;
    return figures;
  }
  const drainPinned = (entry) => drain(entry, entry.backlog, { slots, pinned: entry.variant !== 'unpinned' });
  return {
    async warmUp(entry) {
      await drainAndResize(entry);
      await drainAndResize(entry);
    },
    round: pinned ? drainPinned : drainAndResize,
  };
}

const drainAt = (slots) => ({
  title: `drain no-op jobs, ${slots} slots`,
  entries: Object.keys(SYSTEMS),
  ...drains({ seconds: 1.5, slots }),
  goals: [
    { figure: 'rate', atLeast: 1.5, of: ['graphile-batched'] },
    { figure: 'rate', atLeast: 1.5, of: ['graphile-2000'] },
    { figure: 'rate', atLeast: 8, of: ['graphile-default'] },
    { figure: 'rate', atLeast: 2, of: PG_BOSS },
    { figure: 'rate', atLeast: 2, of: ['bullmq'] },
    { figure: 'rate', atLeast: 0.85, of: ['bare'] },
    { figure: 'cpu', atMost: 1.3, of: ['bare'] },
  ],
});

const enqueues = (title, { size, bulk, atLeast }) => ({
  title,
  entries: ['ratchet', ...PRODUCERS],
  async round({ nodes: [node], storage }) {
    await node.ask('connect');
    const rate = await node.ask('enqueueRate', { size, bulk, ms: 1000 });
    await node.ask('close');
    await storage.clear();
    return { rate };
  },
  goals: [{ figure: 'rate', atLeast, of: PRODUCERS }],
});

const latency = (where, { processes, atMost }) => ({
  title: `from the call of enqueue to the handler's first line, idle worker in ${where}, ${PAUSE_MS} ms between jobs`,
  entries: ['ratchet', 'graphile-default', 'pgboss-worker', 'bullmq'],
  processes: () => processes,
  async round({ nodes, storage }) {
    const [worker, producer = worker] = nodes;
    await worker.ask('work', { slots: SLOTS, idle: true });
    if (producer !== worker) await producer.ask('connect');
    const calls = [];
    while (calls.length < 220) {
      calls.push(await producer.ask('enqueue', PAUSE_MS));
      await untilHandled([worker], calls.length, calls.at(-1));
    }
    // The first ones open connections and prepare statements.
    const waits = (await worker.ask('starts')).map((at, i) => at - calls[i]).slice(20);
    await askAll(nodes, 'close');
    await storage.clear();
    return { p50: median(waits), p99: quantile(waits, 0.99) };
  },
  goals: ['p50', 'p99'].map((figure) => ({ figure, atMost, of: ['graphile-default'] })),
});

/** The rate over a worker's first 8 000 jobs: a backlog of 10 000 has room for that, so both sizes are timed alike. */
async function sprint(entry) {
  const before = await entry.storage.finished();
  const end = async (storage) => ({ at: now(), recorded: (await storage.finished()) - before });
  return (await work(entry, 8000, { end })).rate;
}

async function deepRound(entry) {
  const { storage } = entry;
  const small = entry.variant === '10k';
  const before = await storage.finished();
  const rates = [];
  while (rates.length < 3) {
    if (small) await storage.fill(10_000);
    rates.push(await sprint(entry));
    if (small) await storage.clear();
  }
  if (!small) await storage.fill((await storage.finished()) - before);
  return { rate: median(rates) };
}

async function memoryRound(entry) {
  // Three looks early and three late, since the number of jobs in flight varies.
  const marks = [0.1, 0.15, 0.2, 0.85, 0.9, 0.95];
  const heaps = [];
  let peak = 0;
  async function watch({ handled, rss }) {
    peak = Math.max(peak, rss);
    if (handled / MILLION >= marks[heaps.length]) heaps.push(await entry.nodes[0].ask('liveHeap'));
  }
  const { rate } = await drain(entry, MILLION, { watch });
  const [early, late] = [heaps.slice(0, 3), heaps.slice(3)].map(median);
  return { peak: peak / 1e6, heap: late / 1e6, growth: late / early, rate };
}

export const SCENARIOS = {
  drain24: drainAt(24),
  drain100: drainAt(100),
  'enqueue-bulk': enqueues('bulk enqueue, 5 000 jobs a call', { size: 5000, bulk: true, atLeast: 1.25 }),
  'enqueue-single': enqueues('1 000 single enqueues at once', { size: 1000, bulk: false, atLeast: 5 }),
  'latency-same': latency('the same process', { processes: 1, atMost: 0.5 }),
  'latency-other': latency('another process', { processes: 2, atMost: 1 }),
  pinned: {
    title: 'drain while a long transaction pins a snapshot',
    entries: ['ratchet', 'ratchet/unpinned', ...BATCHING],
    ...drains({ seconds: 1.5, pinned: true }),
    goals: [
      { figure: 'rate', atLeast: 0.8, of: ['ratchet/unpinned'] },
      { figure: 'rate', atLeast: 2, of: BATCHING },
    ],
  },
  deep: {
    title: '1 M pending + 1 M delayed + 1 M finished jobs, against 10 000 pending',
    entries: ['ratchet', 'ratchet/10k'],
    async warmUp(entry) {
      if (entry.variant !== '10k') {
        await entry.storage.addDelayedAndFinished(MILLION);
        await entry.storage.fill(MILLION);
      }
      await deepRound(entry);
    },
    round: deepRound,
    goals: [{ figure: 'rate', atLeast: 0.8, of: ['ratchet/10k'] }],
  },
  processes8: {
    title: '8 processes on one backlog, all together',
    entries: ['ratchet', 'ratchet/alone', ...BATCHING, 'bullmq'],
    processes: (variant) => (variant === 'alone' ? 1 : 8),
    ...drains({ seconds: 2.5 }),
    goals: [
      { figure: 'rate', atLeast: 0.9, of: ['ratchet/alone'] },
      { figure: 'rate', atLeast: 1, of: [...BATCHING, 'bullmq'] },
    ],
  },
  memory: {
    title: 'memory of a new process over 1 M jobs, one round',
    entries: ['ratchet', 'graphile-batched'],
    rounds: 1,
    warmUp() {},
    round: memoryRound,
    goals: [
      { figure: 'growth', atMost: 1.1 },
      { figure: 'peak', atMost: 1.3, of: ['graphile-batched'] },
    ],
  },
};

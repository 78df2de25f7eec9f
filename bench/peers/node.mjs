/**
 * A process that is measured. It loads one system and runs the commands that the runner sends. The process lives through
 * all rounds of a scenario, so that its code stays compiled. It must hold no connection and no timer while other systems
 * have their rounds.
 */
import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import { makeAgent } from './agent.mjs';
import { now } from './numbers.mjs';
import { cpuMicros, serve, untilClosed } from './processes.mjs';
import { makeWriters, startReaders } from './tokens.mjs';

const { adapter, ...settings } = JSON.parse(process.argv[2]);
const system = await import(`./systems/${adapter}.mjs`);

/** Makes a payload about 340 bytes long. */
const TEXT = 'x'.repeat(300);
/** `jsonb` would change the order of these keys, so PostgreSQL's store keeps that order beside the value. */
const unsortedPayload = (n) => ({ userId: n, to: 'ada@example.com', n });
const GOLDEN_RATIO = (1 + Math.sqrt(5)) / 2;

let queue;
let handled = 0;
let firstJob;
let gate;
let executions = [];
const starts = [];
let claims;
let agent;
let writers;
let readers;
let connections = [];

/** Returns a function that ends the process unless the jobs of each key start in the order in which they were enqueued. */
function orderCheck(keys) {
  const expected = Array.from({ length: keys }, (_, key) => key);
  return ({ n }) => {
    const key = n % keys;
    if (n !== expected[key]) fail(`Job ${n} started, but job ${expected[key]} was the next job of its key.`);
    expected[key] += keys;
  };
}

/** Ends the process. A queue would catch an error from a handler, and retry the job. */
function fail(message) {
  console.error(message);
  process.exit(1);
}

const commands = {
  /**
   * Starts a worker for a backlog. Its handlers do nothing. They wait for the command `go`, unless `isUngated` is set.
   * With `returnsPayload`, each job has its payload as its result.
   * With `sharesKeys`, other processes run jobs of the same keys, so only the runner can check the order (`takeStarts`).
   */
  async drain({ isUngated, sharesKeys, returnsPayload, ...workload }) {
    handled = 0;
    firstJob = Promise.withResolvers();
    gate = isUngated ? undefined : Promise.withResolvers();
    const atGate = () => {
      firstJob.resolve();
      return gate.promise;
    };
    const checkOrder = workload.keys && !workload.limit && !sharesKeys && orderCheck(workload.keys);
    const handler = async (payload) => {
      if (checkOrder) checkOrder(payload);
      if (sharesKeys) starts.push([payload.n, now()]);
      if (gate) await atGate();
      handled += 1;
      return returnsPayload ? payload : undefined;
    };
    queue = await system.open({ ...settings, handler, ...workload });
    if (queue.run) {
      await atGate();
      handled = await queue.run();
    }
  },
  firstJob: () => firstJob.promise,
  takeStarts: () => starts.splice(0),
  go() {
    gate.resolve();
    gate = undefined;
    return { at: now(), cpuMicros: cpuMicros() };
  },

  /** Starts a worker that times each execution. Its handlers take from 0.5 to 1.5 times `handlerMs`. */
  async serve({ handlerMs, ...workload }) {
    handled = 0;
    executions = [];
    const handler = async ({ n, enqueuedAt }) => {
      const startedAt = now();
      // Multiples of the golden ratio spread the durations evenly, and give job `n` the same duration in every system.
      if (handlerMs) await sleep(Math.round(handlerMs * (0.5 + ((n * GOLDEN_RATIO) % 1))));
      executions.push({ enqueuedAt, startedAt, endedAt: now() });
      handled += 1;
    };
    queue = await system.open({ ...settings, handler, ...workload });
    claims = queue.onClaim && { requests: 0, jobs: 0, admissions: 0 };
    queue.onClaim?.((jobs) => {
      claims.requests += 1;
      claims.jobs += jobs;
    });
    queue.onAdmission?.(() => (claims.admissions += 1));
  },
  /** Returns the executions that have ended since the last call. */
  takeExecutions: () => executions.splice(0),

  /** Starts a worker for the conversation of scenarios/turns.mjs. */
  async openAgent(workload) {
    agent = makeAgent(workload);
    queue = await system.open({ ...settings, slots: 4, handler() {}, agent });
  },
  converse: () => agent.converse(queue.startAgent),

  /** Starts the jobs of scenarios/streams.mjs, and returns their ids. */
  async startWriters({ jobs, ...workload }) {
    writers = makeWriters(workload);
    queue = await system.open({ ...settings, slots: jobs, handler() {}, writers });
    return Promise.all(Array.from({ length: jobs }, (_, job) => queue.startWriter(job)));
  },
  emitTokens: () => writers.go(),
  finishWriters: () => writers.finish(),
  async startReaders(workload) {
    queue = await system.open({ ...settings, readsStreams: true });
    readers = await startReaders(queue.readStream, workload);
  },
  untilTokensRead: () => readers.untilComplete(),
  tokenDelays: () => readers.delays(),

  progress: () => ({ handled, claims, cpuMicros: cpuMicros() }),
  rss: () => process.memoryUsage.rss(),
  liveHeap() {
    globalThis.gc();
    return process.memoryUsage().heapUsed;
  },

  /** Opens the queue without a worker, and `connections` connections for the app's own transactions. */
  async connect({ connections: length = 0, ...workload } = {}) {
    queue = await system.open({ ...settings, ...workload });
    connections = Array.from({ length }, () => new pg.Client({ connectionString: settings.url }));
    await Promise.all(connections.map((connection) => connection.connect()));
  },
  async enqueue(pauseMs) {
    await queue.enqueue({ n: 1, enqueuedAt: now() });
    // The pause is here so that the runner sleeps meanwhile, and takes no core from the worker.
    await sleep(pauseMs);
  },
  /** Enqueues each job `n` at its `time`, in milliseconds from now. A slow enqueue does not delay the next one. */
  async enqueueAt(arrivals) {
    const start = now();
    const calls = [];
    for (const { n, time } of arrivals) {
      const waitMs = Math.round(start + time - now());
      if (waitMs > 0) await sleep(waitMs);
      calls.push(queue.enqueue({ n, enqueuedAt: now(), text: TEXT }));
    }
    await Promise.all(calls);
  },
  async enqueueBacklog({ jobs, size, isUnsorted }) {
    const payloadOf = isUnsorted ? unsortedPayload : (n) => ({ n });
    for (let from = 0; from < jobs; from += size)
      await queue.enqueueMany(
        Array.from({ length: Math.min(size, jobs - from) }, (_, n) => payloadOf(from + n)),
      );
  },
  async enqueueRate({ size, bulk, ms, isUnsorted }) {
    const payloads = Array.from({ length: size }, (_, n) => (isUnsorted ? unsortedPayload(n) : { n }));
    const add = (some) => (bulk ? queue.enqueueMany(some) : Promise.all(some.map(queue.enqueue)));
    await add(payloads.slice(0, 100)); // Opens the connections of the pool.
    const start = now();
    let jobs = 0;
    for (; now() - start < ms; jobs += size) await add(payloads);
    return (jobs * 1000) / (now() - start);
  },
  /** Runs one transaction after the other on every connection for `ms`. Each transaction enqueues one job. */
  async runTransactions({ ms, withKey }) {
    const start = now();
    let jobs = 0;
    async function loop(connection) {
      while (now() - start < ms) await commitJob(connection, jobs++, withKey ? randomUUID() : undefined);
    }
    await Promise.all(connections.map(loop));
    return { jobs, tookMs: now() - start };
  },
  async enqueueSameKeyTwice() {
    const key = randomUUID();
    await commitJob(connections[0], 0, key);
    await commitJob(connections[0], 0, key);
  },

  async close() {
    await queue.close();
    await Promise.all(connections.splice(0).map((connection) => connection.end()));
    await untilClosed(adapter, system.leavesTimers ? /^TCP/ : /^(TCP|Timeout)/);
  },
};

async function commitJob(connection, n, key) {
  await connection.query('begin');
  await queue.enqueueInTransaction(connection, { n, text: TEXT }, key);
  await connection.query('commit');
}

serve(commands);

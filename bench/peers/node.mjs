/**
 * A process that is measured: it loads one system and does what the runner asks. It lives through all rounds of a
 * scenario, so that its code stays compiled, but holds no connection and no timer during the rounds of others.
 */
import { writeFileSync } from 'node:fs';
import { Session } from 'node:inspector/promises';
import { now } from './numbers.mjs';

const { adapter, mode, url } = JSON.parse(process.argv[2]);
const system = await import(`./systems/${adapter}.mjs`);
const inspector = new Session();

let queue;
let handled;
let first;
let gate;
let starts;

function cpuMicros() {
  const { user, system } = process.cpuUsage();
  return user + system;
}

const commands = {
  ready() {},

  /** Starts a worker. An `idle` one notes when each job begins; the handlers of others wait for `go`. */
  async work({ slots, idle }) {
    handled = 0;
    starts = [];
    first = Promise.withResolvers();
    gate = idle ? undefined : Promise.withResolvers();
    const atGate = () => {
      first.resolve();
      return gate.promise;
    };
    const handler = async () => {
      if (idle) starts.push(now());
      if (gate) await atGate();
      handled += 1;
    };
    queue = await system.open({ url, mode, slots, idle, handler });
    if (queue.run) {
      await atGate();
      handled = await queue.run();
    }
  },
  firstJob: () => first.promise,
  go() {
    gate.resolve();
    gate = undefined;
    return { at: now(), cpuMicros: cpuMicros() };
  },
  progress: () => ({ handled, cpuMicros: cpuMicros(), rss: process.memoryUsage.rss() }),
  starts: () => starts,
  liveHeap() {
    globalThis.gc();
    return process.memoryUsage().heapUsed;
  },

  /** Opens the queue without a worker. */
  async connect() {
    queue = await system.open({ url, mode });
  },
  /** Resolves to the time of the call. */
  async enqueue(pauseMs) {
    const at = now();
    await queue.enqueue({ n: 1 });
    // The runner sleeps meanwhile, and takes no core from the worker.
    await new Promise((resolve) => setTimeout(resolve, pauseMs));
    return at;
  },
  async enqueueRate({ size, bulk, ms }) {
    const payloads = Array.from({ length: size }, (_, n) => ({ n }));
    const add = (some) => (bulk ? queue.enqueueMany(some) : Promise.all(some.map(queue.enqueue)));
    await add(payloads.slice(0, 100)); // Opens the connections of the pool.
    const start = now();
    let jobs = 0;
    for (; now() - start < ms; jobs += size) await add(payloads);
    return (jobs * 1000) / (now() - start);
  },
  close: () => queue.close(),

  async startProfile() {
    inspector.connect();
    await inspector.post('Profiler.enable');
    await inspector.post('Profiler.start');
  },
  async saveProfile(file) {
    writeFileSync(file, JSON.stringify((await inspector.post('Profiler.stop')).profile));
    inspector.disconnect();
  },
};

// A command that fails ends the process with its error, and the runner fails with it.
process.on('message', async ({ id, command, argument }) =>
  process.send({ id, value: await commands[command](argument) }),
);
process.on('disconnect', () => process.exit());

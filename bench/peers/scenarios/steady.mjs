/**
 * A web process enqueues jobs at random times (a Poisson process), and several worker processes run them. The wait is the
 * time from the call of enqueue to the handler's first line. The CPU time is that of the web process, the workers and the
 * server, including what they do while they are idle. In one round, all systems get the same arrival times.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { median, now, quantile, seededRandom, sum } from '../numbers.mjs';
import {
  askAll,
  checkAndClear,
  costPerJob,
  expectCount,
  handledIn,
  STALL_MS,
  takeSample,
} from './rounds.mjs';

const WORKLOAD = { slots: 20, handlerMs: 20, mostlyIdle: true };
/**
 * At 20 jobs a second, the code would stay uncompiled for minutes. So every system first gets this burst. On two cores,
 * pg-boss with eight workers cannot sustain a higher rate.
 */
const WARM_UP = { rate: 300, seconds: 12 };
/** Each round starts new workers. These jobs are not measured. They open connections and prepare statements. */
const LEAD_IN = { rate: 200, seconds: 0.5 };
/** The time after the last arrival in which outcomes are recorded. graphile-worker's tuned mode takes up to 250 ms. */
const TAIL_MS = 350;

const ALL_PEERS = [
  'graphile-default',
  'graphile-tuned',
  'pgboss-worker',
  'dbos-queue',
  'bullmq',
  'bullmq-postgres',
];
/** Eight workers take long to start, so they run only for the peers that can be the best on PostgreSQL. */
const BEST_PEERS = ['graphile-tuned', 'pgboss-worker'];

export const STEADY = {
  steady20x3: steady({ rate: 20, seconds: 5, workers: 3, peers: ALL_PEERS }),
  steady20x8: steady({ rate: 20, seconds: 5, workers: 8, peers: BEST_PEERS }),
  steady300x3: steady({ rate: 300, seconds: 2.5, workers: 3, peers: ALL_PEERS }),
  steady300x8: steady({ rate: 300, seconds: 2.5, workers: 8, peers: [...BEST_PEERS, 'dbos-queue'] }),
};

function steady({ rate, seconds, workers, peers }) {
  // BullMQ on Redis is measured for information only.
  const onPostgres = peers.filter((name) => name !== 'bullmq');
  const goals = [{ figure: 'p50', atMost: 0.8, of: onPostgres }];
  // At 20 jobs a second, most CPU time is spent outside Ratchet's own code, so the goal is a count instead.
  goals.push(
    rate === 20 ? { figure: 'claims', atMost: 1.3 } : { figure: 'cpu', atMost: 0.8, of: onPostgres },
  );
  // DBOS saves CPU time by letting jobs wait for its next poll, so the peers with wakeups also get a goal of their own.
  if (rate > 20 && peers.includes('dbos-queue')) {
    goals.push({ figure: 'cpu', atMost: 0.8, of: onPostgres.filter((name) => name !== 'dbos-queue') });
  }
  return {
    title: `${rate} jobs a second from another process, ${workers} workers, handlers of ${WORKLOAD.handlerMs} ms`,
    entries: ['ratchet', ...peers],
    ...steadyRounds({ rate, seconds, workers }),
    goals,
  };
}

/** Returns the `processes`, the `warmUp` and the `round` of a scenario. `workloadOf(entry)` adds to `WORKLOAD`. */
export function steadyRounds({ workers, warmUp = WARM_UP, workloadOf = () => ({}), ...load }) {
  return {
    // The last process is the producer, so that `--profile` records a worker.
    processes: () => workers + 1,
    async warmUp(entry) {
      await open(entry, workloadOf(entry));
      const { jobs } = await arrive(entry, warmUp, 0);
      await close(entry, jobs);
    },
    round: (entry, number) => round(entry, workloadOf(entry), load, number),
  };
}

async function round(entry, workload, load, seed) {
  await open(entry, workload);
  const leadIn = await arrive(entry, LEAD_IN, 0);
  await askAll(entry.nodes, 'takeExecutions');
  const { jobs, before, after } = await arrive(entry, load, seed);
  const executions = (await askAll(entry.nodes, 'takeExecutions')).flat();
  await close(entry, leadIn.jobs + jobs);

  const waits = executions.map(({ enqueuedAt, startedAt }) => startedAt - enqueuedAt);
  const figures = { p50: median(waits), p99: quantile(waits, 0.99), ...costPerJob(before, after, jobs) };
  if (!after.progress[0].claims) return figures;
  const total = (sample, what) => sum(sample.progress.map(({ claims }) => claims?.[what] ?? 0));
  const counted = (what) => total(after, what) - total(before, what);
  // If the counted requests did not bring in every job, Ratchet has a way to claim that this benchmark does not see.
  expectCount(entry, 'jobs from the counted claims', Math.min(counted('jobs'), jobs), jobs);
  const admissions = workload.keys && { admissions: counted('admissions') / jobs };
  return { ...figures, claims: counted('requests') / jobs, ...admissions };
}

async function open({ nodes }, workload) {
  await Promise.all([
    askAll(nodes.slice(0, -1), 'serve', { ...WORKLOAD, ...workload }),
    nodes.at(-1).ask('connect', workload),
  ]);
}

async function close(entry, jobs) {
  await askAll(entry.nodes, 'close');
  await checkAndClear(entry, jobs);
}

/** Lets jobs arrive, and returns samples from before the first job and from after the last outcome was recorded. */
async function arrive(entry, { rate, seconds }, seed) {
  // With a given number of arrivals, the times of a Poisson process are independent and uniformly distributed.
  const random = seededRandom(seed);
  const jobs = rate * seconds;
  const times = Array.from({ length: jobs }, () => random() * seconds * 1000).sort((a, b) => a - b);
  // A job's number decides its key, so a random number lets a job sometimes meet a running job of its key.
  const arrivals = times.map((time) => ({ time, n: Math.floor(random() * 1e6) }));

  const before = await takeSample(entry);
  await entry.nodes.at(-1).ask('enqueueAt', arrivals);
  // The runner polls rarely, because the CPU time for the replies would count against the measured system.
  for (const start = now(); now() - start < STALL_MS;) {
    await sleep(TAIL_MS);
    const after = await takeSample(entry);
    const handled = handledIn(after.progress) - handledIn(before.progress);
    if (handled >= jobs && (await entry.storage.drained())) return { jobs, before, after };
  }
  throw new Error(
    `${entry.name}: some jobs were not finished ${STALL_MS / 1000} s after the last one had arrived.`,
  );
}

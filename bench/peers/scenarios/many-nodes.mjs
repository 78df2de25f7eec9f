/**
 * Measures whether a job costs PostgreSQL more when many nodes compete for it. Each node is a process. The counts and the
 * lock waits say more than the rates, unless the machine has a core for each process.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { sum } from '../numbers.mjs';
import { drain } from './backlog.mjs';
import { KEYS, NAMED_QUEUES } from './limits.mjs';
import { askAll, costPerJob, handledIn, SLOTS, takeSample } from './rounds.mjs';
import { timeExecutions } from './slots.mjs';

const SAMPLE_MS = 100;
/** The tenant is the key of an ordinary limit, so that a baseline without `perTenant` can run the same load. */
const TENANTS = { keys: 1000, limit: 2 };

const unlessAlone = (processes) => (variant) => (variant === 'alone' ? 1 : processes);
const countedDrain = (entry, jobs, workload) =>
  drain(entry, jobs, { workload, countsRows: true, observe: sampleLockWaits });

export const MANY_NODES = {
  nodes32: {
    title: '32 nodes claim from one backlog',
    entries: ['ratchet', 'ratchet/alone'],
    processes: unlessAlone(32),
    warmUp: (entry) => drain(entry, 100_000),
    round: (entry) => drainSteadily(entry, 320_000),
    goals: [
      { figure: 'claimEntries', atMost: 3 },
      { figure: 'serverCpu', atMost: 1.4, of: ['ratchet/alone'] },
    ],
  },
  'ordered-keys8': {
    title: '8 nodes drain jobs of 10 000 keys, in order and one at a time for each key',
    entries: ['ratchet', 'ratchet-drop', ...NAMED_QUEUES],
    processes: () => 8,
    async round(entry) {
      const figures = await countedDrain(entry, 8 * KEYS, { keys: KEYS, sharesKeys: true });
      return { ...figures, outOfOrder: countOutOfOrder((await askAll(entry.nodes, 'takeStarts')).flat()) };
    },
    goals: [
      { figure: 'outOfOrder', atMost: 0 },
      // The bound is not 0, because commits that notify and tables that grow also take locks for a moment.
      { figure: 'lockWaits', atMost: 0.1 },
    ],
  },
  tenants8: {
    title: '8 nodes drain jobs with a limit of 2 for each of 1 000 tenants',
    entries: ['ratchet', 'ratchet/alone'],
    processes: unlessAlone(8),
    async warmUp(entry) {
      // The handlers of the rounds are too short to overlap. Slower handlers check the limit here.
      await timeExecutions(entry, 10, { ...TENANTS, keys: 1, slots: SLOTS, handlerMs: 20 }, TENANTS.limit);
      await drain(entry, 40_000, { workload: TENANTS });
    },
    round: (entry) => countedDrain(entry, 40_000, TENANTS),
    goals: [],
  },
};

/**
 * Takes the CPU times, statements and WAL from the middle half of the jobs. Before that, each new connection plans its
 * statements, which 32 nodes pay for 32 times. After that, the nodes run jobs that they have already claimed. The other
 * figures cover all jobs.
 */
async function drainSteadily(entry, jobs) {
  const marks = [0.25, 0.75];
  const samples = [];
  async function watch(handled) {
    while (handled / (jobs * entry.scale) >= marks[samples.length]) samples.push(await takeSample(entry));
  }
  const figures = await drain(entry, jobs, { countsRows: true, watch });
  const [from, to] = samples;
  return { ...figures, ...costPerJob(from, to, handledIn(to.progress) - handledIn(from.progress)) };
}

/** Starts to sample how many connections wait for a lock. The returned function stops, and reports the mean. */
function sampleLockWaits({ storage }) {
  const samples = [];
  let isOver = false;
  async function sample() {
    for (; !isOver; await sleep(SAMPLE_MS)) samples.push(await storage.lockWaits());
  }
  const sampling = sample();
  sampling.catch(() => {}); // A failed round closes the connection, and its own error is the one to report.
  return async () => {
    isOver = true;
    await sampling;
    return { lockWaits: sum(samples) / samples.length };
  };
}

/** Counts the jobs that started before the previous job of their key. Each start is a job's number and a time. */
function countOutOfOrder(starts) {
  const startOf = new Map(starts);
  return starts.filter(([n, at]) => at < startOf.get(n - KEYS)).length;
}

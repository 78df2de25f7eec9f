/** Times workers that drain a backlog. All scenarios that report the rate of a worker use this file. */
import { setTimeout as sleep } from 'node:timers/promises';
import { now } from '../numbers.mjs';
import {
  askAll,
  checkAndClear,
  cpuPerJob,
  SLOTS,
  takeSample,
  untilDrained,
  untilHandled,
} from './rounds.mjs';

/** The time that a worker gets to finish starting after its first job has arrived. */
const BOOT_MS = 200;

/**
 * Starts the workers, and holds their first handlers until all workers have started. The time runs from then until the
 * server has recorded the outcomes. The claims that a worker sends before that start are not timed, which favours
 * graphile-worker's large local queues.
 */
export async function timeWorkers(entry, jobs, { workload, watch, end = untilDrained } = {}) {
  const { nodes, storage, server } = entry;
  async function measure() {
    await askAll(nodes, 'firstJob');
    await sleep(BOOT_MS * Math.ceil(nodes.length / 2));
    const before = { serverMicros: server.cpuMicros(), progress: await askAll(nodes, 'go') };
    const start = Math.min(...before.progress.map(({ at }) => at));
    await untilHandled(nodes, jobs, start, watch);
    const { at, recorded = jobs } = await end(storage);
    const cpu = cpuPerJob(before, await takeSample(entry), recorded);
    return { rate: (recorded * 1000) / (at - start), ...cpu, jobs };
  }
  const [, figures] = await Promise.all([
    askAll(nodes, 'drain', { slots: SLOTS, jobs, ...workload }),
    measure(),
  ]);
  await askAll(nodes, 'close');
  return figures;
}

/** Like `timeWorkers`, but the time includes the start of the workers, and so every claim. */
async function timeFromStart(entry, jobs, { workload }) {
  const { nodes, storage } = entry;
  const [before, start] = [await takeSample(entry), now()];
  await askAll(nodes, 'drain', { slots: SLOTS, jobs, ...workload, isUngated: true });
  await untilHandled(nodes, jobs, start);
  const { at } = await untilDrained(storage);
  const cpu = cpuPerJob(before, await takeSample(entry), jobs);
  await askAll(nodes, 'close');
  return { rate: (jobs * 1000) / (at - start), ...cpu, jobs };
}

/** Creates a backlog and drains it. With `pinned`, a long transaction holds a snapshot meanwhile. */
export async function drain(entry, jobs, options = {}) {
  await entry.storage.fill(jobs, options.workload);
  const run = () => (options.includesStart ? timeFromStart : timeWorkers)(entry, jobs, options);
  const figures = await (options.pinned ? entry.storage.pinned(run) : run());
  await checkAndClear(entry, jobs);
  return figures;
}

/**
 * Returns the `warmUp` and the `round` of a scenario whose rounds take about `seconds`, for fast and slow systems alike.
 * The size of each backlog (`entry.backlog`) follows from the rate of the previous drain.
 */
export function timedDrains({
  seconds,
  workloadOf = () => ({}),
  minBacklogOf = (entry) => 3000 * entry.nodes.length,
  warmUpJobsPerProcess,
  includesStart,
}) {
  async function drainAndResize(entry, jobs = entry.backlog) {
    const figures = await drain(entry, jobs, { workload: workloadOf(entry), includesStart });
    entry.backlog = Math.max(minBacklogOf(entry), Math.ceil((figures.rate * seconds) / 100) * 100);
    return figures;
  }
  return {
    async warmUp(entry) {
      const jobs = warmUpJobsPerProcess && warmUpJobsPerProcess * entry.nodes.length;
      await drainAndResize(entry, jobs ?? minBacklogOf(entry));
      if (!jobs) await drainAndResize(entry);
    },
    round: (entry) => drainAndResize(entry),
  };
}

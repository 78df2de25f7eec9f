/** Times workers that drain a backlog. All scenarios that report the rate of a worker use this file. */
import { setTimeout as sleep } from 'node:timers/promises';
import { growthPerJob, now } from '../numbers.mjs';
import {
  askAll,
  checkAndClear,
  costPerJob,
  sampleServers,
  SLOTS,
  takeSample,
  untilDrained,
  untilHandled,
} from './rounds.mjs';

/** The time that a worker gets to finish starting after its first job has arrived. */
const BOOT_MS = 200;
/** A worker may get no first job, because the other workers hold all keys. The round starts without it after this time. */
const FIRST_JOB_MS = 3000;

/**
 * Starts the workers, and holds their first handlers until all workers have started. The time runs from then until the
 * server has recorded the outcomes. The claims that a worker sends before that start are not timed, which favours
 * graphile-worker's large local queues. `observe` is called at that start, and returns a function that is called with the
 * samples from the start and the end, and returns further figures.
 */
export async function timeWorkers(entry, jobs, { workload, watch, observe, end = untilDrained } = {}) {
  const { nodes, storage } = entry;
  const opened = askAll(nodes, 'drain', { slots: SLOTS, jobs, ...workload });
  async function measure() {
    await Promise.race([askAll(nodes, 'firstJob'), opened.then(() => sleep(FIRST_JOB_MS))]);
    await sleep(BOOT_MS * Math.ceil(nodes.length / 2));
    const before = { servers: await sampleServers(entry), progress: await askAll(nodes, 'go') };
    const start = Math.min(...before.progress.map(({ at }) => at));
    const endObservation = observe?.(entry);
    await untilHandled(nodes, jobs, start, watch);
    const { at, recorded = jobs } = await end(storage);
    const after = await takeSample(entry);
    const cost = { ...costPerJob(before, after, recorded), ...(await endObservation?.(before, after)) };
    return { rate: (recorded * 1000) / (at - start), ...cost, jobs };
  }
  const [, figures] = await Promise.all([opened, measure()]);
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
  const cost = costPerJob(before, await takeSample(entry), jobs);
  await askAll(nodes, 'close');
  return { rate: (jobs * 1000) / (at - start), ...cost, jobs };
}

/**
 * Creates a backlog and drains it. With `pinned`, a long transaction holds a snapshot meanwhile. With `countsRows`, the
 * figures include the rows and index entries, from the start of the workers until they have closed.
 */
export async function drain(entry, fullSize, options = {}) {
  const jobs = Math.ceil(fullSize * entry.scale);
  if (options.workload?.isUnsorted) await enqueueUnsorted(entry, jobs);
  else await entry.storage.fill(jobs, options.workload);
  const before = options.countsRows && (await entry.storage.totals());
  const run = () => (options.includesStart ? timeFromStart : timeWorkers)(entry, jobs, options);
  const figures = await (options.pinned ? entry.storage.pinned(run) : run());
  const counts = before && growthPerJob(before, await entry.storage.totals(), jobs);
  await checkAndClear(entry, jobs);
  return { ...figures, ...counts };
}

/** The entry's own build enqueues this backlog, because each build stores the order of the payloads' keys in its own way. */
async function enqueueUnsorted({ nodes: [node], storage }, jobs) {
  await node.ask('connect');
  await node.ask('enqueueBacklog', { jobs, size: 5000, isUnsorted: true });
  await node.ask('close');
  await storage.settle();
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

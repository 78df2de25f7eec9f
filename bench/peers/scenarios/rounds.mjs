/** What the rounds of all scenarios share: waiting for jobs, counting them, and measuring their cost. */
import { setTimeout as sleep } from 'node:timers/promises';
import { growthPerJob, now, sum } from '../numbers.mjs';

export const SLOTS = 24;
/** A round fails if it makes no progress for this long. */
export const STALL_MS = 60_000;

export const askAll = (nodes, command, argument) =>
  Promise.all(nodes.map((node) => node.ask(command, argument)));

export const handledIn = (progress) => sum(progress.map(({ handled }) => handled));

export function expectCount(entry, what, actual, expected) {
  if (actual !== expected)
    throw new Error(`${entry.name}: expected ${expected} ${what}, but counted ${actual}.`);
}

/** Resolves once `jobs` have been handled. The nodes are polled rarely until near the end, because polls take CPU time. */
export async function untilHandled(nodes, jobs, start, watch) {
  for (let last = { handled: 0, at: now() }; ;) {
    const handled = handledIn(await askAll(nodes, 'progress'));
    await watch?.(handled);
    if (handled >= jobs) return;
    if (handled > last.handled) last = { handled, at: now() };
    if (now() - last.at > STALL_MS) throw new Error(`The round stalled at ${handled} of ${jobs} jobs.`);
    // The system `bare` reports its jobs only at the end.
    const leftMs = handled === 0 ? 40 : ((now() - start) * (jobs - handled)) / handled;
    await sleep(Math.max(2, Math.min(leftMs / 4, (now() - start) / 2, 200)));
  }
}

/** Resolves when all outcomes are recorded. `at` is the start of the query that found this, and of its snapshot. */
export async function untilDrained(storage) {
  for (const start = now(); now() - start < STALL_MS; await sleep(2)) {
    const at = now();
    if (await storage.drained()) return { at };
  }
  throw new Error('The jobs were handled, but their outcomes were not recorded.');
}

/** Checks that each job has run once and has succeeded, and empties the tables. The nodes must be closed. */
export async function checkAndClear(entry, jobs) {
  const { nodes, storage } = entry;
  expectCount(entry, 'executions', handledIn(await askAll(nodes, 'progress')), jobs);
  if (storage.succeeded) expectCount(entry, 'succeeded jobs', await storage.succeeded(), jobs);
  // The tables are emptied right away. Otherwise autovacuum would clean them during the round of the next system.
  await storage.clear();
}

/** Returns the CPU time and the counters of each of the entry's servers so far. */
export const sampleServers = ({ members }) =>
  Promise.all(
    members.map(async ({ server }) => ({ serverCpu: server.cpuMicros(), ...(await server.counters?.()) })),
  );

/** Returns the `progress` of each node, and the work that the `servers` have done so far. */
export async function takeSample(entry) {
  return { progress: await askAll(entry.nodes, 'progress'), servers: await sampleServers(entry) };
}

/** Adds up the figures that have the same name. */
export const addUp = (parts) =>
  Object.fromEntries(Object.keys(parts[0]).map((name) => [name, sum(parts.map((part) => part[name]))]));

/** Returns the work between two samples for each job. CPU times are in microseconds. */
export function costPerJob(before, after, jobs) {
  const processMicros = ({ progress }) => sum(progress.map(({ cpuMicros }) => cpuMicros));
  const processCpu = (processMicros(after) - processMicros(before)) / jobs;
  const { serverCpu, ...counts } = growthPerJob(addUp(before.servers), addUp(after.servers), jobs);
  return { processCpu, serverCpu, cpu: processCpu + serverCpu, ...counts };
}

/** What the rounds of all scenarios share: waiting for jobs, counting them, and measuring CPU time. */
import { setTimeout as sleep } from 'node:timers/promises';
import { now, sum } from '../numbers.mjs';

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

/** Returns the `progress` of each node, and the CPU time that the server has used so far. */
export async function takeSample({ nodes, server }) {
  return { progress: await askAll(nodes, 'progress'), serverMicros: server.cpuMicros() };
}

/** Returns the CPU time between two samples, in microseconds per job. */
export function cpuPerJob(before, after, jobs) {
  const processMicros = ({ progress }) => sum(progress.map(({ cpuMicros }) => cpuMicros));
  const processCpu = (processMicros(after) - processMicros(before)) / jobs;
  const serverCpu = (after.serverMicros - before.serverMicros) / jobs;
  return { processCpu, serverCpu, cpu: processCpu + serverCpu };
}

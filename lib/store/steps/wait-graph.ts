/**
 * Finds jobs that wait for each other through batches and ordered queues. A job keeps its position in an ordered queue
 * while it waits for its children, so jobs can deadlock. `ctx.all` checks the ancestors of a job to prevent this, and
 * `explain` and `diagnose` search for cycles.
 */
import type { JobView } from '../jobs/job-control.js';

/**
 * Says that one job waits for another job, `waitsFor`. Without `limit`, a parent waits for its child. With `limit`, the
 * job waits for the first job of its ordered queue.
 */
export interface WaitLink {
  readonly jobId: string;
  readonly waitsFor: string;
  readonly limit?: string | undefined;
  /** The key of the ordered queue. Absent if the limit has no keys. */
  readonly key?: string | undefined;
  /** The tenant that `key` belongs to. `explain` and `diagnose` take it from the stored key. */
  readonly tenant?: string;
  /** Set if the queue has `onFailure: 'hold'`, so pausing its first job does not unblock the queue. */
  readonly holdsWhenPaused?: true | undefined;
}

/**
 * A deadlock among jobs. The job of each link waits for the job of the next link, and the last job waits for the first.
 */
export type WaitCycle = readonly WaitLink[];

/** An ordered queue in which a waiting job keeps its position. `key` is empty if the limit has no keys. */
export interface HeldQueue {
  readonly jobId: string;
  readonly limit: string;
  readonly key: string;
}

/** Reads which jobs wait for which other jobs, so that Ratchet can prevent and report deadlocks. */
export interface WaitGraph {
  /**
   * Returns the ordered queues of all ancestors that wait for this job in `ctx.all`, directly or through other jobs.
   */
  queuesOfAncestors(jobId: string): Promise<readonly HeldQueue[]>;
  /**
   * Returns a link from each of these jobs to every job that must end before it can continue.
   *
   * - A parent that also waits for a signal or a timer has no links to its children, because it can continue without
   *   them.
   * - An ordered queue creates no links if its concurrency is no longer 1.
   * - The store may leave out a link whose target is not waiting for anything.
   */
  linksFrom(jobIds: readonly string[]): Promise<readonly WaitLink[]>;
}

/** A search for cycles stops after `MAX_ROUNDS` queries or `MAX_JOBS` jobs. */
const MAX_ROUNDS = 100;
const MAX_JOBS = 2_000;

/**
 * Returns the deadlock (a cycle of waiting jobs) that this job is part of or is blocked by. The store is queried only
 * if the job waits for its children, or for earlier jobs in an ordered queue.
 */
export async function findCycleOf(
  graph: Pick<WaitGraph, 'linksFrom'>,
  { id, waitingFor }: Pick<JobView, 'id' | 'waitingFor'>,
): Promise<WaitCycle | undefined> {
  const waitsForJobs =
    waitingFor?.reason === 'step'
      ? waitingFor.waits.some(({ batchId }) => batchId)
      : waitingFor?.cause === 'order';
  const cycles = waitsForJobs ? await findCycles(graph, [id]) : [];
  return cycles.find((cycle) => cycle.some(({ jobId }) => jobId === id)) ?? cycles[0];
}

/**
 * Returns the deadlocks (cycles of waiting jobs) that these jobs are part of or are blocked by. No job appears in more
 * than one cycle.
 */
export async function findCycles(
  graph: Pick<WaitGraph, 'linksFrom'>,
  jobIds: readonly string[],
): Promise<WaitCycle[]> {
  const links = await readLinks(graph, jobIds);
  const cycles: WaitCycle[] = [];
  const visited = new Set<string>();
  const inCycles = new Set<string>();
  const path: WaitLink[] = [];
  const positionsOnPath = new Map<string, number>();
  const visit = (id: string): void => {
    const position = positionsOnPath.get(id);
    const cycle = position === undefined ? undefined : path.slice(position);
    if (cycle?.every(({ jobId }) => !inCycles.has(jobId))) {
      cycles.push(cycle);
      for (const { jobId } of cycle) inCycles.add(jobId);
    }
    if (visited.has(id)) return;
    visited.add(id);
    positionsOnPath.set(id, path.length);
    for (const link of links.get(id) ?? []) {
      path.push(link);
      visit(link.waitsFor);
      path.pop();
    }
    positionsOnPath.delete(id);
  };
  for (const id of jobIds) visit(id);
  return cycles;
}

async function readLinks(
  graph: Pick<WaitGraph, 'linksFrom'>,
  jobIds: readonly string[],
): Promise<Map<string, WaitLink[]>> {
  const links = new Map<string, WaitLink[]>();
  let next = jobIds;
  for (let round = 0; round < MAX_ROUNDS; round += 1) {
    const ids = [...new Set(next)].filter((id) => !links.has(id)).slice(0, MAX_JOBS - links.size);
    if (ids.length === 0) break;
    for (const id of ids) links.set(id, []);
    const found = await graph.linksFrom(ids);
    for (const link of found) links.get(link.jobId)?.push(link);
    next = found.map(({ waitsFor }) => waitsFor);
  }
  return links;
}

/** Returns the link from a job to the first job of its ordered queue. */
export function linkToHead(
  jobId: string,
  { limit, key }: Pick<HeldQueue, 'limit' | 'key'>,
  waitsFor: string,
  holds: boolean,
): WaitLink {
  return { jobId, waitsFor, limit, ...(key && { key }), ...(holds && { holdsWhenPaused: holds }) };
}

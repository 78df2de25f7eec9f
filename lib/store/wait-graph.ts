/**
 * Who waits for whom through batches and ordered queues. A job keeps its place in its ordered queue while it waits for its children, so
 * jobs can wait for each other for ever. `ctx.all` asks about ancestors to prevent that, and `explain` and `diagnose` search for cycles.
 */
import type { JobView } from './job-control.js';

/** A job waits for another: for its child or, with `limit`, for the first job of its ordered queue. */
export interface WaitLink {
  readonly jobId: string;
  readonly waitsFor: string;
  readonly limit?: string | undefined;
  /** Absent where the limit is the same for all jobs. */
  readonly key?: string | undefined;
  /** The queue has `onFailure: 'hold'`, so a pause of its first job does not free it. */
  readonly holdsWhenPaused?: true | undefined;
}

/** Each link waits for the job of the next, and the last for that of the first. */
export type WaitCycle = readonly WaitLink[];

/** The ordered queue in which a job keeps its place. The key is empty where the limit has none. */
export interface HeldQueue {
  readonly jobId: string;
  readonly limit: string;
  readonly key: string;
}

export interface WaitGraph {
  /** The queues of the jobs that wait for this one in `ctx.all`, directly or through others. */
  queuesOfAncestors(jobId: string): Promise<readonly HeldQueue[]>;
  /**
   * The links from these jobs that nothing but the end of the other job can dissolve. So a job that also waits for a signal or a timer
   * has no links to its children, and a queue whose limit is no longer 1 has none. Links that lead nowhere may be left out.
   */
  linksFrom(jobIds: readonly string[]): Promise<readonly WaitLink[]>;
}

/** A search gives up after so many questions to the store, or so many jobs. */
const MAX_ROUNDS = 100;
const MAX_JOBS = 2_000;

/** The cycle that a job is in or waits behind. The store is asked only for a job that waits for its children or for the jobs before it. */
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

/** The cycles that these jobs are in or wait behind. No two of the cycles share a job. */
export async function findCycles(
  graph: Pick<WaitGraph, 'linksFrom'>,
  jobIds: readonly string[],
): Promise<WaitCycle[]> {
  const links = await readLinks(graph, jobIds);
  const cycles: WaitCycle[] = [];
  const visited = new Set<string>();
  const inCycles = new Set<string>();
  const path: WaitLink[] = [];
  const placesOnPath = new Map<string, number>();
  const visit = (id: string): void => {
    const place = placesOnPath.get(id);
    const cycle = place === undefined ? undefined : path.slice(place);
    if (cycle?.every(({ jobId }) => !inCycles.has(jobId))) {
      cycles.push(cycle);
      for (const { jobId } of cycle) inCycles.add(jobId);
    }
    if (visited.has(id)) return;
    visited.add(id);
    placesOnPath.set(id, path.length);
    for (const link of links.get(id) ?? []) {
      path.push(link);
      visit(link.waitsFor);
      path.pop();
    }
    placesOnPath.delete(id);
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

/**
 * Decides how many of the jobs with limits could start now, if there were slots for all of them. The backlog counts those as due.
 * Each store gathers the facts and calls this. No I/O.
 */
import type { PriorityRank } from '../jobs/priority.js';

/** Jobs whose time has come, which neither order, a pause nor a hold keeps back, and which all need the same permits. */
export interface ReadyJobs {
  readonly count: number;
  readonly priority: PriorityRank;
  /** How long the oldest of them has been due. */
  readonly dueMs: number;
  readonly isLanePaused: boolean;
  /** One id for each concurrency and each rate that they count for. */
  readonly permits: readonly string[];
}

/**
 * Gives out the free permits by priority and age, and all permits of a job or none, as an admission does. Paused lanes come last,
 * because their jobs take no permit from anyone.
 *
 * @param free - how many are left of each permit. A permit that is not listed has no limit.
 * @returns the groups of which jobs could start, each with that number as its `count`, in the order in which they would start.
 */
export function startableJobs<Group extends ReadyJobs>(
  groups: readonly Group[],
  free: ReadonlyMap<string, number>,
): Group[] {
  const left = new Map(free);
  const inOrder = groups.toSorted(
    (a, b) => Number(a.isLanePaused) - Number(b.isLanePaused) || b.priority - a.priority || b.dueMs - a.dueMs,
  );
  return inOrder.flatMap((group) => {
    const count = Math.min(group.count, ...group.permits.map((permit) => left.get(permit) ?? Infinity));
    if (count <= 0) return [];
    for (const permit of group.permits) left.set(permit, (left.get(permit) ?? Infinity) - count);
    return [{ ...group, count }];
  });
}

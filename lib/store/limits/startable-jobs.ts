/**
 * Computes how many jobs with limits could start now if there were enough slots. The backlog statistics count these
 * jobs as due. The PostgreSQL store and the memory store read the due jobs and the free permits, and pass them to this
 * file, which does no I/O.
 */
import type { PriorityRank } from '../../jobs/definition/priority.js';

/**
 * A group of due jobs that all need the same permits, and that nothing else holds back. None of their limits is paused
 * or on hold, and they are not queued behind an earlier job with the same limit key.
 */
export interface ReadyJobs {
  readonly count: number;
  readonly priority: PriorityRank;
  /** How long the oldest job of the group has been due. */
  readonly dueMs: number;
  readonly isLanePaused: boolean;
  /** The ids of the permits that each job needs: one for each concurrency limit, and one for each rate limit. */
  readonly permits: readonly string[];
}

/**
 * Simulates handing out the free permits to groups of due jobs, by priority and age. As in a real claim, a job gets all
 * of its permits or none. Jobs in paused lanes come last, because they cannot really take a permit away from another
 * job.
 *
 * @param free - The number of free permits for each id. A permit that is not listed is unlimited.
 * @returns The groups in which at least one job could start, in start order. `count` is the number of jobs that could
 * start.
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

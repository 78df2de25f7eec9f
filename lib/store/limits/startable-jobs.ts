/**
 * Computes how many jobs with limits could start now if there were enough slots. The backlog statistics count these
 * jobs as due. The PostgreSQL store and the memory store read the due jobs and the free permits, and pass them to this
 * file, which does no I/O.
 */
import type { PriorityRank } from '../../jobs/definition/priority.js';
import { roundCost } from '../../jobs/rules/costs.js';
import type { Quota } from '../rules/admission.js';
import { freeCost } from './budget-use.js';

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
  /** How much each job needs of a permit, by id, if that is not 1. Only a rate with a cost has an entry. */
  readonly costs?: Readonly<Record<string, number>> | undefined;
}

/** Adds the free permits of a job's quotas to `free`, and returns what the job needs. */
export function needsOf(
  quotas: readonly Quota[],
  costOf: (limit: string) => number | undefined,
  free: Map<string, number>,
): Pick<ReadyJobs, 'permits' | 'costs'> {
  const costs: Record<string, number> = {};
  for (const { id, capacity, budget } of quotas) {
    free.set(id, budget ? freeCost(budget) : capacity);
    if (budget) costs[id] = costOf(budget.limit) ?? 0;
  }
  return { permits: quotas.map(({ id }) => id), costs };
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
    const fitting = (permit: string): number => {
      const [room, cost] = [left.get(permit) ?? Infinity, group.costs?.[permit]];
      if (cost === undefined) return room;
      return cost > 0 ? Math.floor(roundCost(room / cost)) : Infinity;
    };
    const count = Math.min(group.count, ...group.permits.map(fitting));
    if (count <= 0) return [];
    for (const permit of group.permits)
      left.set(permit, (left.get(permit) ?? Infinity) - count * (group.costs?.[permit] ?? 1));
    return [{ ...group, count }];
  });
}

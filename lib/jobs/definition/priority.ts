/**
 * Declares the priorities of a job, and the order in which due jobs are claimed. Every store must claim in this order.
 */

/** The five priorities, lowest first. The database stores the index of a priority in this list. */
export const JOB_PRIORITIES = ['lowest', 'low', 'normal', 'high', 'critical'] as const;

/**
 * How urgent a job is. A due job rises by one level for each `priorityBoost` interval that it has waited, so low
 * priorities do not starve. A job rises by 20 levels at most.
 */
export type JobPriority = (typeof JOB_PRIORITIES)[number];

/** A priority as the database stores it, from 0 (`lowest`) to 4 (`critical`). */
export type PriorityRank = 0 | 1 | 2 | 3 | 4;

export const PRIORITY_RANKS: readonly PriorityRank[] = [0, 1, 2, 3, 4];

/** Converts a priority to the number that the database stores. */
export function rankOf(priority: JobPriority): PriorityRank {
  return JOB_PRIORITIES.indexOf(priority) as PriorityRank;
}

/** Converts a number from the database to its priority. */
export function priorityOf(rank: PriorityRank): JobPriority {
  return JOB_PRIORITIES[rank];
}

/**
 * A due job's priority rises while the job waits, by at most this many levels. Among jobs that end up at the same
 * level, the oldest goes first.
 */
export const MAX_BOOSTS = 20;

/**
 * Returns the level at which a due job is claimed: its priority, plus one for each `boostMs` that it has waited. Every
 * store claims higher levels first, and within a level the earliest due time first.
 *
 * @param overdueMs - How long the job has been due. Negative if the job is not due yet.
 * @param boostMs - The waiting time for one level. 0 turns boosting off.
 */
export function claimOrder(priority: PriorityRank, overdueMs: number, boostMs: number): number {
  if (boostMs <= 0 || overdueMs <= 0) return priority;
  return priority + Math.min(MAX_BOOSTS, Math.floor(overdueMs / boostMs));
}

/** The five priorities, lowest first; the index is what the database keeps. */
export const JOB_PRIORITIES = ['lowest', 'low', 'normal', 'high', 'critical'] as const;

/** How urgent a job is. Ageing lifts an overdue job by one level for each `priorityBoost` interval that it waits. */
export type JobPriority = (typeof JOB_PRIORITIES)[number];

/** A priority as the database keeps it: 0 (`lowest`) to 4 (`critical`). */
export type PriorityRank = 0 | 1 | 2 | 3 | 4;

export const PRIORITY_RANKS: readonly PriorityRank[] = [0, 1, 2, 3, 4];

/** The rank that the database keeps for a priority. */
export function rankOf(priority: JobPriority): PriorityRank {
  return JOB_PRIORITIES.indexOf(priority) as PriorityRank;
}

/** The priority of a rank read from the database. */
export function priorityOf(rank: PriorityRank): JobPriority {
  return JOB_PRIORITIES[rank];
}

/** Beyond this many boost intervals a job rises no further: the oldest then go first. */
export const MAX_BOOSTS = 20;

/**
 * The level at which a due job is claimed: its priority, lifted by one for each `boostMs` that it has waited. Higher goes
 * first, then the earlier due time. Every store claims in this order.
 *
 * @param overdueMs - how long the job has been due; negative is not due.
 * @param boostMs - 0 lifts nothing.
 */
export function claimOrder(priority: PriorityRank, overdueMs: number, boostMs: number): number {
  if (boostMs <= 0 || overdueMs <= 0) return priority;
  return priority + Math.min(MAX_BOOSTS, Math.floor(overdueMs / boostMs));
}

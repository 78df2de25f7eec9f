/**
 * Chooses and orders the keys that `LimitStore.keys` lists, and describes the jobs for `queueFronts`. The memory store and
 * MongoDB call this file, and PostgreSQL has the same rules in SQL.
 */
import type { LimitUse, QueuedEntry } from '../limits/limit-store.js';
import { orderedPositionMs } from './admission.js';
import type { JobState } from './job-state.js';

/**
 * Returns the busiest keys first. Among idle keys, those that need attention come first, and the key decides all other
 * ties. With `which.key`, the result has only that key, even if the store knows nothing about it.
 *
 * @param keys.needAttention - The keys that are on hold, have an open breaker, or are blocked by a failed job.
 * @param keys.others - The keys that have jobs or values of their own.
 */
export function rankLimitKeys<Counts extends Pick<LimitUse, 'running' | 'waiting'>>(
  keys: { readonly needAttention: ReadonlySet<string>; readonly others: readonly string[] },
  which: { readonly most: number; readonly key?: string },
  countsOf: (key: string) => Counts,
): (Counts & { readonly key: string })[] {
  const rankOf = (key: string): number => Number(keys.needAttention.has(key));
  return [...new Set(which.key === undefined ? [...keys.others, ...keys.needAttention] : [which.key])]
    .map((key) => ({ key, ...countsOf(key) }))
    .sort(
      (a, b) =>
        b.running + b.waiting - a.running - a.waiting ||
        (a.running + a.waiting === 0 ? rankOf(b.key) - rankOf(a.key) : 0) ||
        (a.key < b.key ? -1 : 1),
    )
    .slice(0, which.most);
}

export function queuedEntry(
  { id, limitKey, createdAt }: Pick<QueuedEntry, 'id' | 'limitKey'> & { readonly createdAt: Date },
  { status, limits, executions, begunAt, scheduledAt, claimSeq }: JobState,
  now: Date,
): QueuedEntry {
  const isRunning = status === 'running';
  const earlierRuns = executions - Number(isRunning && !!begunAt);
  const atMs = status === 'failed' ? 0 : orderedPositionMs(earlierRuns, createdAt, scheduledAt);
  const isReleased = status === 'pending' && claimSeq > 0 && scheduledAt <= now;
  return {
    queue: `${limits?.turns[0]?.limit}\t${limits?.turns[0]?.key}`,
    id,
    atMs,
    isRunning,
    isReleased,
    limitKey,
  };
}

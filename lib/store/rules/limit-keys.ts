/**
 * Counts the jobs of limits, chooses the keys that `LimitStore.keys` lists, and describes the jobs for `queueFronts`. The
 * memory store and MongoDB call this file, and PostgreSQL has the same rules in SQL.
 */
import type { Permit } from '../../jobs/rules/permits.js';
import { areOtherTenants, ownerOf, scopedKey } from '../../jobs/rules/tenants.js';
import type { NewJob } from '../jobs/new-job.js';
import type { LimitStore, LimitUse, QueuedEntry } from '../limits/limit-store.js';
import { byPosition, orderedPositionMs } from './admission.js';
import type { JobState } from './job-state.js';
import type { JobCounts } from './limit-view.js';

export type WhichKeys = Parameters<LimitStore['keys']>[1];

/**
 * Returns the busiest keys first. Among idle keys, those that need attention come first, and the key decides all other
 * ties. With `which.key`, the result has only that key, even if the store knows nothing about it.
 *
 * @param keys.needAttention - The keys that are on hold, have an open breaker, or are blocked by a failed job.
 * @param keys.others - The keys that have jobs or values of their own.
 */
export function rankLimitKeys<Counts extends Pick<LimitUse, 'running' | 'waiting'>>(
  keys: { readonly needAttention: ReadonlySet<string>; readonly others: readonly string[] },
  which: WhichKeys,
  countsOf: (key: string) => Counts,
): (Counts & { readonly key: string })[] {
  const rankOf = (key: string): number => Number(keys.needAttention.has(key));
  const { tenant } = which;
  return [...new Set(which.key === undefined ? [...keys.others, ...keys.needAttention] : [which.key])]
    .filter((key) => tenant === undefined || key === tenant || key.startsWith(scopedKey(tenant)))
    .map((key) => ({ key, ...countsOf(key) }))
    .sort(
      (a, b) =>
        b.running + b.waiting - a.running - a.waiting ||
        (a.running + a.waiting === 0 ? rankOf(b.key) - rankOf(a.key) : 0) ||
        (a.key < b.key ? -1 : 1),
    )
    .slice(0, which.maxKeys);
}

/** Counts the jobs that hold a permit or wait for one. `groupsOf` returns the limit names or keys under which a job counts. */
export function jobCounter(groupsOf: (permit: Permit) => string[], approximate: boolean) {
  const counts = new Map<string, JobCounts>();
  const countsOf = (group: string): JobCounts => counts.get(group) ?? { running: 0, waiting: 0, approximate };
  const add = (permits: readonly Permit[], kind: 'running' | 'waiting', count = 1): void => {
    for (const group of new Set(permits.flatMap(groupsOf)))
      counts.set(group, { ...countsOf(group), [kind]: countsOf(group)[kind] + count });
  };
  return { add, countsOf, groups: () => counts.keys() };
}

/** A job is counted under its concurrency key. A job with a rate key is counted under that key too. */
export function countedKeysOf(limit: string, permit: Permit): string[] {
  return permit.limit === limit ? [permit.key, permit.rateKey || permit.key] : [];
}

export function isFailedEntry({ atMs }: QueuedEntry): boolean {
  return atMs === 0;
}

/** Returns the entries of a queue that do not belong to another tenant, in their order. `field` is the option `context.tenant`. */
export async function frontsOfTenant(
  store: LimitStore,
  queue: Pick<Permit, 'limit' | 'key'>,
  tenant: string,
  field: string | undefined,
): Promise<QueuedEntry[]> {
  const entries = await store.queueFronts([queue], tenant);
  return entries
    .filter(({ metadata }) => !areOtherTenants(ownerOf(metadata, field), tenant))
    .sort(byPosition);
}

export function queuedEntry(
  {
    id,
    limitKey,
    createdAt,
    metadata,
  }: Pick<NewJob, 'id' | 'limitKey' | 'metadata'> & { readonly createdAt: Date },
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
    ...(metadata !== undefined && { metadata: JSON.parse(metadata) as unknown }),
  };
}

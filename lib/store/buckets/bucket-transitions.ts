/**
 * Lists the allowed status changes of a bucket, and who may make each change. The worker checks its own changes against
 * this list, and the PostgreSQL store builds SQL conditions from it. A test keeps the table in docs/architecture.md
 * equal to the list.
 */
import type { BucketStatus } from '../nodes/membership.js';

/**
 * Who changes the status of a bucket:
 * - `owner`: the node that owns the bucket.
 * - `operator`: a person who drains the bucket.
 * - `watcher`: another node, which notices that the owner's heartbeats have stopped.
 * - `drainer`: the node that has taken over the bucket to rescue its jobs.
 */
export type BucketActor = 'owner' | 'operator' | 'watcher' | 'drainer';

export interface BucketTransition {
  readonly from: BucketStatus;
  readonly to: BucketStatus;
  readonly by: BucketActor;
}

/**
 * Every allowed status change of a bucket. The statuses mean:
 * - `active`: the bucket claims jobs.
 * - `completing`: the bucket finishes its running jobs, but claims no more.
 * - `ready_to_drain`: no job is running.
 * - `draining`: the remaining jobs are being released, so that other buckets can claim them.
 * - `ready_to_delete`: the bucket is empty.
 * - `lost`: the bucket's node is dead, and no healthy node has taken the bucket over yet.
 */
export const BUCKET_TRANSITIONS: readonly BucketTransition[] = [
  { from: 'active', to: 'completing', by: 'owner' },
  { from: 'active', to: 'completing', by: 'operator' },
  { from: 'completing', to: 'ready_to_drain', by: 'owner' },
  { from: 'ready_to_drain', to: 'draining', by: 'owner' },
  { from: 'active', to: 'lost', by: 'watcher' },
  { from: 'completing', to: 'lost', by: 'watcher' },
  { from: 'ready_to_drain', to: 'lost', by: 'watcher' },
  { from: 'draining', to: 'lost', by: 'watcher' },
  { from: 'ready_to_delete', to: 'lost', by: 'watcher' },
  { from: 'lost', to: 'draining', by: 'drainer' },
  // The rescuing node could not release all of the jobs, or is shutting down.
  { from: 'draining', to: 'lost', by: 'drainer' },
  { from: 'draining', to: 'ready_to_delete', by: 'owner' },
  // This status change is reported, but never stored. In the database, one statement deletes the bucket while it is
  // `draining`.
  { from: 'draining', to: 'ready_to_delete', by: 'drainer' },
  // The owner is shutting down and has removed its node row, but could not finish draining this bucket.
  ...(['active', 'completing', 'ready_to_drain', 'draining', 'ready_to_delete'] as const).map(
    (from): BucketTransition => ({ from, to: 'lost', by: 'owner' }),
  ),
];

/**
 * The statuses in which a bucket may be deleted, and who may delete it. Only an empty bucket is ever deleted. An owner
 * that shuts down marks its buckets as `lost`, and then deletes the empty ones.
 */
export const BUCKET_DELETIONS: readonly Omit<BucketTransition, 'to'>[] = [
  { from: 'ready_to_delete', by: 'owner' },
  { from: 'draining', by: 'drainer' },
  { from: 'lost', by: 'owner' },
];

export function mayMove(from: BucketStatus, to: BucketStatus, by: BucketActor): boolean {
  return BUCKET_TRANSITIONS.some((step) => step.from === from && step.to === to && step.by === by);
}

/** To remove an idle bucket, the node that owns it moves it through these statuses in order. */
export const OWNER_REMOVAL_STATUSES: readonly BucketStatus[] = [
  'active',
  'completing',
  'ready_to_drain',
  'draining',
  'ready_to_delete',
];

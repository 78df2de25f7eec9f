/**
 * Builds the result of `RatchetMonitor.snapshot()` from the state of a node, its lanes and its buckets.
 * `RatchetRuntime` and `WorkerNode` call this. Building a snapshot must never throw or query the database.
 */

import type { NodeIdentityProvider } from '../../cluster/node-identity.js';
import { describeError } from '../../errors/describe-error.js';
import { priorityOf } from '../../jobs/definition/priority.js';
import type { BucketSnapshot, LaneSnapshot, RatchetSnapshot } from '../../events/ratchet-monitor.js';
import type { ServedLane } from '../../settings/lanes.js';
import type { ClusterCoordinator } from '../../store/nodes/cluster-coordinator.js';
import type { WorkerBucket } from '../buckets/bucket.js';

/** The fields of a snapshot that `WorkerNode` supplies. */
export type NodeReport = Pick<
  RatchetSnapshot,
  | 'heartbeat'
  | 'eventLoop'
  | 'slots'
  | 'lanes'
  | 'buckets'
  | 'blocked'
  | 'hung'
  | 'isHung'
  | 'stuck'
  | 'changedSteps'
  | 'faults'
  | 'partitions'
> & { readonly node: RatchetSnapshot['node'] | undefined };

const NOTHING: NodeReport = { node: undefined, lanes: [], buckets: [], faults: { standing: [] } };

/**
 * Assembles a snapshot. The identity provider and the coordinator may come from the app, so their errors are caught.
 */
export function snapshotOf(
  identity: NodeIdentityProvider,
  coordinator: ClusterCoordinator,
  own: Pick<RatchetSnapshot, 'instance' | 'state' | 'startFault' | 'worker' | 'running'>,
  report: NodeReport = NOTHING,
): RatchetSnapshot {
  return {
    ...own,
    ...report,
    node: report.node ?? {
      id: attempt(
        () => identity.nodeId(),
        () => 'unknown',
      ),
    },
    coordinator: coordinatorHealth(coordinator),
  };
}

export function coordinatorHealth(coordinator: ClusterCoordinator): RatchetSnapshot['coordinator'] {
  return attempt(
    () => coordinator.health(),
    (message) =>
      ({ state: 'down', detail: `The coordinator's health() method threw an error: ${message}` }) as const,
  );
}

/**
 * Returns the snapshot of one bucket. This also works for a bucket that the node no longer owns, but whose jobs are
 * still running here.
 */
export function bucketSnapshot({
  ref,
  row,
  state,
  isFallback,
  running,
  buffer,
  outbox,
  poll,
  pollSituation,
}: WorkerBucket): BucketSnapshot {
  const { id, lane, priority } = ref;
  return {
    id,
    lane,
    ...(priority === undefined ? {} : { priority: priorityOf(priority) }),
    kind: isFallback ? 'fallback' : 'standard',
    status: state === 'lost' ? state : row.status,
    running: running.size,
    buffered: buffer.size,
    waiting: outbox.size,
    poll: poll.pace(pollSituation),
  };
}

/**
 * Returns the snapshot of one lane. The counts include buckets that have ended but still hold jobs, and exclude
 * fallback buckets.
 */
export function laneSnapshot(
  { lane, concurrency }: ServedLane,
  all: readonly BucketSnapshot[],
): LaneSnapshot {
  const buckets = all.filter((bucket) => bucket.lane === lane && bucket.kind === 'standard');
  const shown =
    buckets.find(({ status }) => status === 'active') ?? buckets.find(({ status }) => status !== 'lost');
  return {
    lane,
    ...(shown ? { bucket: shown.status, poll: shown.poll } : {}),
    slots: concurrency,
    running: buckets.reduce((sum, { running }) => sum + running, 0),
    waiting: buckets.reduce((sum, { waiting }) => sum + waiting, 0),
  };
}

function attempt<T, U>(read: () => T, otherwise: (message: string) => U): T | U {
  try {
    return read();
  } catch (error) {
    return otherwise(describeError(error).message);
  }
}

/** Contains the rules about nodes that the memory store and the MongoDB store share. */
import { PRIORITY_RANKS, type PriorityRank, rankOf } from '../../jobs/definition/priority.js';
import type { LaneView } from '../buckets/bucket-store.js';
import type { NodeRef, NodeRegistration } from '../nodes/membership.js';
import { StoreError } from '../faults/store-fault.js';

/** Reserved jobs count as likely for this long after an attempt to activate a feature. */
export const RESERVING_MS = 60_000;

export function isSameNode(one: NodeRef, other: NodeRef): boolean {
  return one.id === other.id && one.epoch === other.epoch;
}

export function ageMs(time: Date, now: Date): number {
  return Math.max(0, now.getTime() - time.getTime());
}

/** True if the node's last heartbeat is older than both its own grace period and that of the caller. */
export function isStale(
  node: { readonly heartbeatAt: Date; readonly graceMs?: number | undefined },
  graceMs: number,
  now: Date,
): boolean {
  return ageMs(node.heartbeatAt, now) > Math.max(graceMs, node.graceMs ?? 0);
}

/** Throws if the node lacks one of the features that every node must have. */
export function checkFeatures({ id, features }: NodeRegistration, needed: Iterable<string>): void {
  const lacking = [...new Set(needed)].filter((name) => !features?.includes(name));
  if (lacking.length === 0) return;
  throw new StoreError(
    'fatal',
    `STORE_FAULT: Node "${id}" may not start, because the app uses features that this node lacks: ` +
      `${lacking.sort().join(', ')}.`,
    undefined,
  );
}

export function ownerOf({ id, epoch }: NodeRef): string {
  return `${epoch} ${id}`;
}

export interface LaneNode {
  readonly id: string;
  readonly state: string;
  readonly registration: Pick<NodeRegistration, 'lanes' | 'disabled'>;
}

/** Returns the sorted ids of a lane's running nodes if all of them have disabled the priority, and otherwise no ids. */
export function disabledBy(nodes: Iterable<LaneNode>, lane: string, priority: PriorityRank): string[] {
  // The priority `normal` can never be disabled, because it is the default for all jobs.
  if (priority === rankOf('normal')) return [];
  const running = nodesOf(nodes, lane).filter(({ state }) => state === 'running');
  const isDisabled = ({ registration: { disabled = {} } }: LaneNode) =>
    Object.hasOwn(disabled, lane) && disabled[lane]?.includes(priority);
  return running.every(isDisabled) ? running.map(({ id }) => id).sort() : [];
}

export function nodesOf<Node extends LaneNode>(nodes: Iterable<Node>, lane: string): Node[] {
  return [...nodes].filter(({ registration }) => registration.lanes.includes(lane));
}

/** Lists each lane that has jobs, nodes or buckets, or is paused. `bucketLanes` has one entry for each bucket. */
export function laneViewsOf(
  nodes: readonly LaneNode[],
  bucketLanes: readonly string[],
  withJobs: readonly string[],
  paused: ReadonlyMap<string, Date | undefined>,
): LaneView[] {
  const served = nodes.flatMap(({ registration }) => registration.lanes);
  return [...new Set([...withJobs, ...served, ...bucketLanes, ...paused.keys()])].sort().map((name) => {
    const pausedAt = paused.get(name);
    const ids = nodesOf(nodes, name).map(({ id }) => id);
    return {
      name,
      ...(pausedAt && { pausedAt: new Date(pausedAt) }),
      disabled: PRIORITY_RANKS.filter((priority) => disabledBy(nodes, name, priority).length > 0),
      nodes: ids.sort(),
      buckets: bucketLanes.filter((lane) => lane === name).length,
    };
  });
}

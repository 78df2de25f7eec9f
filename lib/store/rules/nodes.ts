/** Contains the rules about nodes that the memory store and the MongoDB store share. */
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

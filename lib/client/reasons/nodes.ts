/** Which nodes can run a job, and which of them has room: the rules of the claim and of the slots, as seen from outside. */
import { ownVersion } from '../../jobs/steps.js';
import type { ClusterFacts, NodeFacts, Work } from '../../store/reason-store.js';
import { msBetween, span } from '../../store/findings/words.js';

/** An event loop that stands still for this long is stalled. */
export const STALLED_MS = 5_000;

/** Each is a part of the one before. */
export interface Candidates {
  readonly live: readonly NodeFacts[];
  readonly withHandler: readonly NodeFacts[];
  readonly withVersion: readonly NodeFacts[];
  readonly claiming: readonly NodeFacts[];
}

export function candidatesFor(work: Work, { nodes }: ClusterFacts): Candidates {
  const live = nodes.filter(({ silent }) => !silent);
  const withHandler = live.filter(({ handlers }) => handlers.includes(work.name));
  const withVersion = withHandler.filter((node) => canRun(node, work));
  return { live, withHandler, withVersion, claiming: withVersion.filter((node) => serves(node, work)) };
}

function canRun(node: NodeFacts, { name, version, hasSteps, hashedVersion }: Work): boolean {
  const known = versionOn(node, name);
  if (hasSteps && !node.profile?.steps) return false;
  if (hashedVersion === undefined) return version <= known;
  return (node.profile?.hashedKeys ? ownVersion(hashedVersion, known) : hashedVersion) <= known;
}

export const idsOf = (nodes: readonly NodeFacts[]): string[] => nodes.map(({ id }) => id);

export const sum = (numbers: readonly number[]): number => numbers.reduce((total, one) => total + one, 0);

/** A node that does not say is taken to run every version. */
export function versionOn({ profile, handlers }: NodeFacts, name: string): number {
  return profile?.versions[handlers.indexOf(name)] ?? Infinity;
}

export const isDrained = ({ state, drainedAt }: NodeFacts): boolean =>
  state === 'draining' || drainedAt !== undefined;

/** Whether it claims from the lane at that priority, whatever its handlers. */
export function serves(node: NodeFacts, { lane, priority }: Work): boolean {
  return (
    !isDrained(node) &&
    node.buckets.some(
      (one) => one.status === 'active' && one.lane === lane && (one.priority ?? priority) === priority,
    )
  );
}

export function disables({ disabled = {} }: NodeFacts, { lane, priority }: Work): boolean {
  return Object.entries(disabled).some(([name, ranks]) => name === lane && ranks.includes(priority));
}

/** Why a node with a heartbeat starts nothing. The heartbeat's thread goes on sending the last vitals that it was given. */
export function stallOf({ vitals, vitalsAt, heartbeatAt }: NodeFacts): string | undefined {
  if (!vitals || !vitalsAt) return undefined;
  const blockedMs = msBetween(vitalsAt, heartbeatAt);
  if (blockedMs >= STALLED_MS) return `its event loop has been blocked for ${span(blockedMs)}`;
  const { bootingMs } = vitals;
  return bootingMs === undefined ? undefined : `its app has been booting for ${span(bootingMs)}`;
}

/** Slots of handlers that were aborted and go on. */
export function abortedOn({ vitals }: NodeFacts, lane?: string): number {
  return sum(
    (vitals?.aborted ?? []).filter((one) => (lane ?? one.lane) === one.lane).map(({ count }) => count),
  );
}

/** Whether the lane gets no further slot of the node. */
export function isFull(node: NodeFacts, lane: string): boolean {
  if (!node.profile) return false;
  const { slots, lanes } = node.profile;
  const used = (name?: string): number =>
    abortedOn(node, name) +
    sum(node.buckets.filter((one) => (name ?? one.lane) === one.lane).map(({ claimed = 0 }) => claimed));
  const others = lanes.filter((one) => one.lane !== lane);
  const keptForOthers = sum(others.map((one) => Math.max(0, one.reserved - used(one.lane))));
  return used(lane) >= slotsOf(node, lane) || used() + keptForOthers >= slots;
}

/** The most that may run at once: on the node, or in one of its lanes. */
export function slotsOf({ profile }: NodeFacts, lane?: string): number {
  return profile?.lanes.find((one) => one.lane === lane)?.concurrency ?? profile?.slots ?? Infinity;
}

/**
 * Works out which nodes can run a job, and which of them have a free slot. Used by the rules of `explain` and
 * `diagnose`.
 * These functions mirror how workers claim jobs and assign slots, but use only the data that the store has about each
 * node.
 */
import { payloadVersion } from '../jobs/definition/steps.js';
import type { ClusterFacts, NodeFacts, Work } from '../store/operations/reason-store.js';
import type { FindingFilter } from '../store/findings/filter-words.js';
import { msBetween, quoted, roundedDuration } from '../store/findings/words.js';

/** A node counts as stalled when its event loop has been blocked for this long. */
export const STALLED_MS = 5_000;

/** The nodes that could run a job, narrowed step by step. Each list is a subset of the list before it. */
export interface Candidates {
  readonly live: readonly NodeFacts[];
  readonly withHandler: readonly NodeFacts[];
  readonly withVersion: readonly NodeFacts[];
  /** Includes the nodes that hung handlers have stopped only if no other node is left, so that a rule can name them. */
  readonly claiming: readonly NodeFacts[];
}

export function candidatesFor(work: Work, { nodes }: ClusterFacts): Candidates {
  const live = nodes.filter(({ silent }) => !silent);
  const withHandler = live.filter(({ handlers }) => handlers.includes(work.name));
  const withVersion = withHandler.filter(
    (node) => canRun(node, work) && lackedFeatures(node, work).length === 0,
  );
  const serving = withVersion.filter((node) => serves(node, work));
  const taking = serving.filter((node) => !hasStopped(node, work));
  return { live, withHandler, withVersion, claiming: taking.length > 0 ? taking : serving };
}

/** True if the node takes no jobs of this name, because too many of their handlers hang. */
export const hasStopped = ({ vitals }: NodeFacts, { name }: Work): boolean =>
  vitals?.aborted.some(({ stopped }) => stopped?.includes(name)) === true;

function canRun(node: NodeFacts, { name, version, hashedVersion }: Work): boolean {
  const known = versionOn(node, name);
  return (hashedVersion === undefined ? version : payloadVersion(hashedVersion, known)) <= known;
}

/** Returns the features that a job is reserved for, and that the node lacks. */
export function lackedFeatures(node: NodeFacts, { features = [] }: Pick<Work, 'features'>): string[] {
  return features.filter((feature) => !node.features?.includes(feature));
}

export const idsOf = (nodes: readonly NodeFacts[]): string[] => nodes.map(({ id }) => id);

/** Selects the running jobs of the nodes that could claim a job. */
export const slotUsers = ({ live, claiming }: Pick<Candidates, 'live' | 'claiming'>): FindingFilter => ({
  status: 'running',
  ...(claiming.length > 0 && claiming.length < live.length && { node: idsOf(claiming) }),
});

export const sum = (numbers: readonly number[]): number => numbers.reduce((total, one) => total + one, 0);

/** Returns the newest version of a job that the node can run. A node that reports no versions is assumed to run all. */
export function versionOn({ profile, handlers }: NodeFacts, name: string): number {
  return profile?.versions[handlers.indexOf(name)] ?? Infinity;
}

export const isDrained = ({ state, drainedAt }: NodeFacts): boolean =>
  state === 'draining' || drainedAt !== undefined;

/** True if the node claims jobs of this lane and priority. The node's handlers are not considered. */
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

/**
 * Returns why a node starts no jobs although it still sends heartbeats, as a clause that can follow "because".
 * While a node's event loop is blocked, its heartbeat thread keeps sending the same old node stats. The age of those
 * stats shows how long the block has lasted.
 */
export function stallOf({ vitals, vitalsAt, heartbeatAt }: NodeFacts): string | undefined {
  if (!vitals || !vitalsAt) return undefined;
  const blockedMs = msBetween(vitalsAt, heartbeatAt);
  if (blockedMs >= STALLED_MS) return `the event loop has been blocked for ${roundedDuration(blockedMs)}`;
  const { bootingMs } = vitals;
  return bootingMs === undefined ? undefined : `the app is still booting after ${roundedDuration(bootingMs)}`;
}

/** Returns the longest planned time between two heartbeats of a node, which is a third of its grace period. */
export const maxHeartbeatGapMs = ({ graceMs }: NodeFacts): number => (graceMs || Infinity) / 3;

/**
 * Describes a node that has missed two heartbeats, but does not count as dead yet. One slow or lost heartbeat is normal.
 */
export function describeMissedHeartbeats(node: NodeFacts, now: Date): string | undefined {
  const { id, silent, heartbeatAt, graceMs = 0 } = node;
  const silentMs = msBetween(heartbeatAt, now);
  const gapMs = maxHeartbeatGapMs(node);
  if (silent || silentMs <= 2 * gapMs) return undefined;
  return (
    `Node ${quoted(id)} has missed heartbeats, and was last seen ${roundedDuration(silentMs)} ago. ` +
    `Unless a heartbeat arrives, the node counts as dead in ${roundedDuration(graceMs - silentMs)}. ` +
    `A live node then rescues its jobs, usually within ${roundedDuration(gapMs)}.`
  );
}

/** Returns the number of slots held by handlers that still run after they were aborted, on the node or in one lane. */
export function abortedOn({ vitals }: NodeFacts, lane?: string): number {
  return sum(
    (vitals?.aborted ?? []).filter((one) => (lane ?? one.lane) === one.lane).map(({ count }) => count),
  );
}

/** True if the node has no free slot that this lane may use. */
export function isFull(node: NodeFacts, lane: string): boolean {
  if (!node.profile) return false;
  const { slots, lanes } = node.profile;
  const used = (name?: string): number =>
    abortedOn(node, name) +
    (node.vitals?.chunkCalls ?? []).filter((one) => (name ?? one) === one).length +
    sum(node.buckets.filter((one) => (name ?? one.lane) === one.lane).map(({ claimed = 0 }) => claimed));
  const others = lanes.filter((one) => one.lane !== lane);
  const keptForOthers = sum(others.map((one) => Math.max(0, one.reserved - used(one.lane))));
  return used(lane) >= slotsOf(node, lane) || used() + keptForOthers >= slots;
}

/** Returns the maximum number of jobs that may run at once on the node, or in one of its lanes. */
export function slotsOf({ profile }: NodeFacts, lane?: string): number {
  return profile?.lanes.find((one) => one.lane === lane)?.concurrency ?? profile?.slots ?? Infinity;
}

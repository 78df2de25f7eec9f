/** Judges a snapshot: whether the process is live, whether it is ready, and what is degraded. */

import type { RatchetSnapshot } from '../index.js';

/** With fewer days of history partitions ahead, recording a job would soon have to make its own. */
const FEWEST_DAYS = 3;

/** Why the process should be started again; undefined when it should not. What a restart does not mend is no reason. */
export function whyNotLive({ state, startFault, eventLoop }: RatchetSnapshot): string | undefined {
  if (startFault !== undefined) return `the node will never begin: ${startFault}`;
  switch (state) {
    case 'idle':
    case 'starting':
    case 'running':
      break;
    // Whoever drains it ends it: a restart would end its jobs.
    case 'draining':
    case 'drained':
      return undefined;
    case 'closed':
      return 'the engine is closed and cannot be started again';
    default:
      return `the state ${String(state satisfies never)} is unknown`;
  }
  if (eventLoop && eventLoop.overdueMs > eventLoop.stallLimitMs) {
    return `the engine's timer is ${eventLoop.overdueMs} ms overdue (heartbeat.stallLimit is ${eventLoop.stallLimitMs} ms)`;
  }
  return undefined;
}

/** Why it should get no work or traffic now; undefined when it should. */
export function whyNotReady(snapshot: RatchetSnapshot): string | undefined {
  const { state, startFault, worker, heartbeat, faults } = snapshot;
  if (startFault !== undefined) return `the node will never begin: ${startFault}`;
  if (state === 'idle' || state === 'starting') {
    return faults.standing.length > 0
      ? `not started yet: ${faults.standing.join(', ')} fails and is tried again`
      : 'not started yet';
  }
  if (state !== 'running') return `not running any more: ${state}`;
  if (!worker) return undefined;
  if (!heartbeat) return 'the node has no heartbeat';
  if (!heartbeat.held) {
    const { acknowledgedAgeMs: ageMs, graceMs } = heartbeat;
    const last = ageMs === undefined ? 'none so far' : `the last ${ageMs} ms ago`;
    return `no heartbeat was acknowledged within ${graceMs} ms (${last}): other nodes may take its jobs back`;
  }
  return undefined;
}

/** What is wrong although it works. */
export function degradations(snapshot: RatchetSnapshot): string[] {
  const { coordinator, partitions, faults, lanes, heartbeat, state, eventLoop } = snapshot;
  const found: string[] = [];
  if (state !== 'running') return found;
  if (coordinator.state === 'down') {
    const loss = snapshot.worker
      ? 'messages of other nodes do not arrive'
      : 'messages to other nodes are not sent';
    found.push(`${loss} (${coordinator.detail ?? 'no reason given'}): work is found by polling`);
  }
  if (faults.standing.length > 0) {
    found.push(`fails and is tried again: ${faults.standing.join(', ')}`);
  }
  if (faults.transactions !== undefined) {
    found.push(`transactional handlers and steps are postponed: ${faults.transactions}`);
  }
  for (const { lane, handlers, aborted, sinceMs } of snapshot.blocked ?? []) {
    const deaf = aborted > 0 ? ` (${aborted} of them canceled or timed out)` : '';
    found.push(
      `lane "${lane}" is blocked: jobs are due, and all slots have been held for ${Math.floor(sinceMs / 60_000)} minutes by ${handlers.join(', ')}${deaf}`,
    );
  }
  for (const { lane, count, handlers, sinceMs } of snapshot.hung ?? []) {
    const slots = lanes.find((one) => one.lane === lane)?.slots ?? snapshot.slots ?? count;
    found.push(
      `${count} of ${slots} slots of lane "${lane}" are held by hung handlers, which have ignored a timeout or cancel for up to ${Math.round(sinceMs / 1_000)} s: ${handlers.join(', ')}`,
    );
  }
  if (partitions && partitions.daysAhead < FEWEST_DAYS) {
    found.push(
      `history partitions exist for ${partitions.daysAhead} more ${partitions.daysAhead === 1 ? 'day' : 'days'} only`,
    );
  }
  if (heartbeat) {
    const ageMs = heartbeat.acknowledgedAgeMs ?? 0;
    if (ageMs > heartbeat.graceMs / 2) {
      found.push(`the last acknowledged heartbeat is ${ageMs} ms old`);
    }
  }
  if (eventLoop && heartbeat && eventLoop.worstMs > heartbeat.graceMs) {
    found.push(`the event loop stood still for ${eventLoop.worstMs} ms within the last minute`);
  }
  for (const { lane, kind, status } of snapshot.buckets) {
    if (kind === 'fallback' && status === 'active') {
      found.push(
        `jobs of lane "${lane}" run in a fallback bucket: let a node serve the lane and their priority (serveLanes, lanes)`,
      );
    }
  }
  for (const { lane, bucket } of lanes) {
    if (bucket === undefined) {
      found.push(`lane "${lane}" has no bucket: nothing of it is claimed`);
    }
  }
  return found;
}

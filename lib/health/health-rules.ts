/**
 * Decides from a snapshot whether the process is live, whether it is ready, and what is degraded.
 * `RatchetHealthIndicator` calls these functions, and returns their messages as `reason` and `degraded`.
 */

import type { EncryptionStatus, RatchetSnapshot } from '../index.js';

/**
 * The job history is stored in daily partitions that are created in advance. Health is degraded if they cover fewer
 * than this many future days. Once they run out, the node has to create a partition while it records the outcome of a
 * job.
 */
const MIN_PARTITION_DAYS_AHEAD = 3;

/**
 * Returns why the process should be restarted, or `undefined` if it is live. Only problems that a restart fixes count.
 */
export function whyNotLive({ state, startFault, eventLoop, isHung }: RatchetSnapshot): string | undefined {
  if (startFault !== undefined) return `The node cannot start: ${startFault}`;
  switch (state) {
    case 'idle':
    case 'starting':
    case 'running':
      break;
    // The code that started the drain also ends the process. A restart would interrupt the jobs that are finishing.
    case 'draining':
    case 'drained':
      return undefined;
    case 'closed':
      return 'Ratchet is closed and cannot be started again in this process.';
    default:
      return `Ratchet is in the unknown state "${String(state satisfies never)}".`;
  }
  if (eventLoop && eventLoop.overdueMs > eventLoop.stallLimitMs) {
    return (
      `The event loop is stalled. A timer is ${eventLoop.overdueMs} ms overdue, ` +
      `and heartbeat.stallLimit is ${eventLoop.stallLimitMs} ms.`
    );
  }
  return isHung
    ? 'Hung handlers have held every slot for heartbeat.stallLimit, so no job can start.'
    : undefined;
}

/** Returns why the process should not receive work or traffic right now, or `undefined` if it is ready. */
export function whyNotReady(snapshot: RatchetSnapshot): string | undefined {
  const { state, startFault, worker, heartbeat, faults } = snapshot;
  if (startFault !== undefined) return `The node cannot start: ${startFault}`;
  if (snapshot.keyFault !== undefined)
    return `This process cannot read the current data key. ${snapshot.keyFault}`;
  // A process with a spool accepts jobs without its node. It stays ready even if the spool fails, because only a request
  // would show that the spool works again.
  const canSpool = snapshot.spool !== undefined;
  if (canSpool && state === 'starting') return undefined;
  if (state === 'idle' || state === 'starting') {
    if (snapshot.waitingForDatabaseMs !== undefined) return describeWait(snapshot.waitingForDatabaseMs);
    return faults.standing.length > 0
      ? `Ratchet has not started yet. ${describeFailing(faults.standing)}`
      : 'Ratchet has not started yet.';
  }
  if (state !== 'running') return `Ratchet is no longer running. Its state is "${state}".`;
  if (!worker) return undefined;
  if (!heartbeat) return 'The node has no heartbeat.';
  if (!heartbeat.held && !canSpool && !snapshot.isReadyInOutage) {
    const { acknowledgedAgeMs: ageMs, graceMs } = heartbeat;
    const last =
      ageMs === undefined ? 'None has succeeded so far' : `The last successful one was ${ageMs} ms ago`;
    return `No heartbeat has succeeded within ${graceMs} ms. ${last}. Other nodes may take over the jobs of this node.`;
  }
  return undefined;
}

/** Returns a message for each problem that needs attention but does not make the health check fail. */
export function degradations(snapshot: RatchetSnapshot): string[] {
  const { coordinator, partitions, faults, lanes, heartbeat, state, eventLoop } = snapshot;
  const found: string[] = [];
  const { waitingForDatabaseMs: waitingMs, startFault } = snapshot;
  if (waitingMs !== undefined && startFault === undefined && (snapshot.spool || state === 'running'))
    found.push(describeWait(waitingMs));
  if (snapshot.spool?.active) {
    const { problem } = snapshot.spool;
    found.push(
      problem === undefined
        ? 'New jobs go to the spool, because the database is not available.'
        : `Enqueues fail, because neither the database nor the spool is available: ${problem}`,
    );
  }
  if (state !== 'running' || waitingMs !== undefined) return found;
  if (coordinator.state === 'down') {
    const consequence = snapshot.worker
      ? 'This node does not receive wakeups from other nodes, so it finds new jobs only by polling.'
      : 'This process cannot send wakeups, so other nodes find its jobs only by polling.';
    found.push(`The coordinator is down (${coordinator.detail ?? 'no reason given'}). ${consequence}`);
  }
  if (faults.standing.length > 0) {
    found.push(describeFailing(faults.standing));
  }
  if (faults.transactions !== undefined) {
    found.push(
      `Transactional handlers and steps are postponed, because their transactions fail: ${faults.transactions}`,
    );
  }
  for (const { lane, handlers, aborted, sinceMs } of snapshot.blocked ?? []) {
    const abortedNote =
      aborted > 0
        ? ` Of the running jobs, ${aborted} ${aborted === 1 ? 'was' : 'were'} canceled or timed out.`
        : '';
    found.push(
      `Lane "${lane}" is blocked. Jobs are due, but all slots have been held for ` +
        `${minutesOrSeconds(sinceMs)} by ${handlers.join(', ')}.${abortedNote}`,
    );
  }
  for (const { name, step } of snapshot.changedSteps ?? [])
    found.push(
      `This node has held jobs named "${name}", because its code does not fit their step "${step}".`,
    );
  for (const { lane, count, handlers, sinceMs, stopped } of snapshot.hung ?? []) {
    const slots = lanes.find((candidate) => candidate.lane === lane)?.slots ?? snapshot.slots ?? count;
    found.push(
      `Hung handlers hold ${count} of ${slots} ${slots === 1 ? 'slot' : 'slots'} in lane "${lane}": ` +
        `${handlers.join(', ')}. They have ignored a timeout or cancel for up to ${Math.round(sinceMs / 1_000)} s.` +
        (stopped ? ` Until enough of them end, this node takes no jobs named ${stopped.join(', ')}.` : ''),
    );
  }
  if (snapshot.encryption) found.push(...describeEncryption(snapshot.encryption));
  if (partitions && partitions.daysAhead < MIN_PARTITION_DAYS_AHEAD) {
    found.push(
      `History partitions exist for only ${partitions.daysAhead} more ${partitions.daysAhead === 1 ? 'day' : 'days'}.`,
    );
  }
  if (heartbeat) {
    const ageMs = heartbeat.acknowledgedAgeMs ?? 0;
    if (ageMs > heartbeat.graceMs / 2) {
      found.push(`The last successful heartbeat was ${ageMs} ms ago.`);
    } else if (!heartbeat.held && snapshot.isReadyInOutage) {
      found.push('The node claims no jobs until a heartbeat succeeds.');
    }
  }
  if (eventLoop && heartbeat && eventLoop.worstMs > heartbeat.graceMs) {
    found.push(`The event loop was blocked for ${eventLoop.worstMs} ms within the last minute.`);
  }
  for (const { lane, kind, status } of snapshot.buckets) {
    if (kind === 'fallback' && status === 'active') {
      found.push(
        `Jobs of lane "${lane}" are running in a fallback bucket, because no node serves their lane or priority. ` +
          'Configure a node for them with the options serveLanes and lanes.',
      );
    }
  }
  for (const { lane, bucket } of lanes) {
    if (bucket === undefined) {
      found.push(`Lane "${lane}" has no bucket on this node, so this node claims no jobs from that lane.`);
    }
  }
  return found;
}

/**
 * These problems fail no check. A restart would lose the keys that the process has already unwrapped, and an outage
 * of the KMS would take all new processes out of service at once.
 */
function describeEncryption({ writes, waitingFor, problems }: EncryptionStatus): string[] {
  const effect =
    writes === 'blocked' || writes === 'starting'
      ? 'enqueues are rejected and jobs are delayed'
      : 'jobs that need it are delayed';
  const found = problems.map((problem) => `A data key is not available, so ${effect}. ${problem}`);
  if (writes === 'waiting' && waitingFor.length > 0) {
    found.push(
      `New values are still stored unencrypted, because these nodes cannot decrypt: ${waitingFor.join(', ')}. ` +
        'Finish the deploy.',
    );
  }
  return found;
}

function describeWait(sinceMs: number): string {
  return (
    `The database has not been available since the app started ${Math.round(sinceMs / 1_000)} s ago. ` +
    'Ratchet keeps trying to connect.'
  );
}

function describeFailing(operations: readonly string[]): string {
  const subject = operations.length === 1 ? 'This operation is' : 'These operations are';
  return `${subject} failing and will be retried: ${operations.join(', ')}.`;
}

function minutesOrSeconds(ms: number): string {
  return ms < 120_000 ? `${Math.floor(ms / 1_000)} seconds` : `${Math.floor(ms / 60_000)} minutes`;
}

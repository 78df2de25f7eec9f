/**
 * Produces the findings of `diagnose` about nodes. Called by examiner.ts.
 * The checks use only each node's record in the store and the stats (`vitals`) that it sent with its last heartbeat.
 */
import { counted } from '../errors/wording.js';
import { AGREE_ON_SCHEDULE, describeDisagreement, liveNodes, votesOf } from '../schedules/schedule-votes.js';
import type { NodeVitals } from '../store/nodes/node-vitals.js';
import { quote } from '../store/findings/quotes.js';
import type { NodeFacts, NodesFacts } from '../store/operations/reason-store.js';
import { filterFlags } from '../store/findings/filter-words.js';
import { clockSkew } from '../store/findings/finding.js';
import type { FindingDraft } from './explanation.js';
import {
  AWAIT_RESCUE,
  CHECK_TRANSACTIONS,
  command,
  ENLARGE_POOL,
  FREE_AWAITED_JOBS,
  freeStuckJob,
  STOP_AT_SIGNAL,
  undrain,
  UNBLOCK_EVENT_LOOP,
} from '../store/findings/fixes.js';
import { archiveFindings } from './archive-findings.js';
import { keyFindings, plainValueFindings } from './encryption-reasons.js';
import { describeMissedHeartbeats, slotsOf, STALLED_MS, stallOf, sum } from './nodes.js';
import {
  describeStopped,
  firstLine,
  listed,
  mayBeStuck,
  msBetween,
  nodesNamed,
  quoted,
  roundedDuration,
} from '../store/findings/words.js';

/** Checks one aspect of a node. `who` names the node at the start of a sentence, such as `Node "a"`. */
type Check = (who: string, vitals: NodeVitals, node: NodeFacts) => Iterable<FindingDraft>;

const CHECKS: readonly Check[] = [
  checkHeldSlots,
  checkProgress,
  checkTransactions,
  (who, { encryption }) => keyFindings(who, encryption, 'node'),
  checkPool,
  checkWakeups,
  checkHost,
];

export function* nodeFindings(facts: NodesFacts): Iterable<FindingDraft> {
  const { now, cluster, crashed, lostCommitsAt, lostBuckets } = facts;
  yield* plainValueFindings(facts);
  yield* archiveFindings(facts);
  yield* disputedSchedules(cluster.nodes);
  const stuck = new Set<string>();
  for (const node of cluster.nodes) {
    for (const finding of findingsOf(node, now)) {
      // Each node that has fired a blocked schedule reports the same job.
      if (stuck.has(finding.sentence)) continue;
      if (finding.code === 'job_stuck') stuck.add(finding.sentence);
      yield { ...finding, data: { node: node.id, ...finding.data } };
    }
  }
  if (lostCommitsAt) {
    yield {
      code: 'database_lost_commits',
      severity: 'warning',
      sentence:
        'The database has lost committed changes, as happens after a failover to a standby that was behind. ' +
        `A node noticed the loss at ${lostCommitsAt.toISOString()}.`,
      fix:
        'Jobs and signals that were sent shortly before the loss may be gone. Check whether your app must send them again. ' +
        'A synchronous standby prevents such a loss.',
      data: { noticedAt: lostCommitsAt },
    };
  }
  if (crashed[0]) {
    const nodes = [...new Set(crashed.map(({ node }) => node))];
    const duringDrain = crashed.filter(({ draining }) => draining).length;
    yield {
      code: 'node_crashed',
      severity: 'warning',
      sentence: `In the last hour, ${counted(crashed.length, 'process', 'processes')} stopped without finishing a drain: ${nodesNamed(nodes)}.`,
      fix:
        duringDrain > 0
          ? 'At least one process was killed while it was draining. Give processes more time to stop than `drainTimeout`.'
          : 'Check for out-of-memory kills and calls to `process.exit()`, and make sure that SIGTERM reaches the Node.js process.',
      data: { nodes, count: crashed.length, duringDrain, lastAt: crashed[0].seenAt },
    };
  }
  for (const { id, lane, node } of lostBuckets) {
    yield {
      code: 'bucket_stuck',
      severity: 'critical',
      sentence: `Jobs that node ${quoted(node)} had claimed in lane ${quoted(lane)} have not been rescued, so they cannot run again (bucket ${id}).`,
      fix:
        'Make sure that at least one node is running, and end any transaction that locks these jobs. ' +
        'The logs of the nodes name the jobs.',
      data: { bucket: id, lane, node },
    };
  }
}

function* findingsOf(node: NodeFacts, now: Date): Iterable<FindingDraft> {
  const { id, silent, heartbeatAt, drainedAt, buckets, vitals } = node;
  const who = `Node ${quoted(id)}`;
  const missed = describeMissedHeartbeats(node, now);
  if (silent || missed) {
    const silentMs = msBetween(heartbeatAt, now);
    yield {
      code: 'node_silent',
      severity: silent ? 'critical' : 'warning',
      sentence: missed ?? `${who} has not sent a heartbeat for ${roundedDuration(silentMs)}.`,
      fix: `Check that the node's process is running and can reach the database, and that the database accepts writes. ${AWAIT_RESCUE}`,
      data: { silentMs },
    };
  }
  if (silent) return;
  if (drainedAt) {
    yield {
      code: 'node_drained',
      severity: 'info',
      sentence: `${who} was drained ${roundedDuration(msBetween(drainedAt, now))} ago and is not claiming jobs.`,
      fix: undrain(id),
      data: { drainedAt },
    };
  }
  for (const { lane } of buckets.filter(({ kind, status }) => kind === 'fallback' && status === 'active')) {
    yield {
      code: 'lane_fallback',
      severity: 'warning',
      sentence: `${who} is running jobs of lane ${quoted(lane)} in a fallback bucket, because no node is configured to serve them.`,
      fix:
        "If the lane's name is wrong, correct it where the jobs are enqueued. " +
        'Otherwise use `lanes` or `serveLanes` to make a node serve the lane and all of its priorities.',
      data: { lane },
    };
  }
  if (vitals) for (const check of CHECKS) yield* check(who, vitals, node);
}

function* checkHeldSlots(
  who: string,
  { hung, blocked, stuck = [] }: NodeVitals,
  node: NodeFacts,
): Iterable<FindingDraft> {
  const holdAll = sum(hung.map(({ count }) => count)) >= slotsOf(node);
  for (const laneStats of hung) {
    const slots = slotsOf(node, laneStats.lane);
    yield {
      code: 'hung_jobs',
      severity: holdAll || laneStats.count >= slots || laneStats.stopped ? 'critical' : 'warning',
      sentence:
        `${who} has ${laneStats.count} of ${counted(slots, 'slot')} in lane ${quoted(laneStats.lane)} held by handlers that are ` +
        `still running up to ${roundedDuration(laneStats.sinceMs)} after a timeout or cancel: ${listed(laneStats.handlers)}.` +
        (laneStats.stopped ? ` ${describeStopped(laneStats.stopped)}` : ''),
      fix: STOP_AT_SIGNAL,
      data: { ...laneStats, slots },
    };
  }
  for (const job of stuck) {
    yield {
      code: 'job_stuck',
      severity: 'warning',
      sentence: job.status
        ? `Job ${quoted(job.name)} (${job.jobId}) is ${job.status}. The job ${mayBeStuck(job)}.`
        : `${who} has been running job ${quoted(job.name)} (${job.jobId}) for ${roundedDuration(job.runningMs)}. The job ${mayBeStuck(job)}.`,
      fix: freeStuckJob(job),
      data: { ...job },
      filter: { id: job.jobId },
    };
  }
  for (const laneStats of blocked) {
    const waits = laneStats.awaited
      ? `, which await the results of jobs named ${listed(laneStats.awaited)}`
      : '';
    const filter = { status: 'running', node: node.id, name: laneStats.handlers } as const;
    yield {
      code: 'lane_blocked',
      severity: 'critical',
      sentence: `${who} has had no free slot for the due jobs of lane ${quoted(laneStats.lane)} for ${roundedDuration(laneStats.sinceMs)}. All slots are held by jobs named ${listed(laneStats.handlers)}${waits}.`,
      // The advice does not suggest canceling the job. That would discard the work, and a hung handler would still keep
      // its slot.
      fix: laneStats.awaited
        ? FREE_AWAITED_JOBS
        : `Run ${command('jobs', ...filterFlags(filter))} to find these jobs. If they hang, restart the process so that they run again, ` +
          'and give them a `timeout`. If they are only slow, raise `concurrency`.',
      data: { ...laneStats },
      filter,
    };
  }
}

function* checkProgress(who: string, { lagMs, faults }: NodeVitals, node: NodeFacts): Iterable<FindingDraft> {
  const stall = stallOf(node);
  if (stall || lagMs >= STALLED_MS) {
    yield {
      code: 'node_stalled',
      severity: stall ? 'critical' : 'warning',
      sentence: stall
        ? `${who} is not starting jobs, because ${stall}.`
        : `${who} had its event loop blocked for ${roundedDuration(lagMs)} in the last minute.`,
      fix: UNBLOCK_EVENT_LOOP,
      data: stall ? {} : { lagMs },
    };
  }
  if (faults.length > 0) {
    yield {
      code: 'node_failing',
      severity: faults.includes('exchange') ? 'critical' : 'warning',
      sentence: `${who} keeps retrying database operations that fail: ${listed(faults)}.`,
      fix:
        "Read the node's log for the database error. " +
        "Check for missing privileges, a full disk, locks, and triggers or validation rules on Ratchet's data.",
      data: { faults },
    };
  }
}

function* checkTransactions(who: string, { transactionFault: fault }: NodeVitals): Iterable<FindingDraft> {
  if (fault === undefined) return;
  yield {
    code: 'transactions_failing',
    severity: 'critical',
    sentence: `${who} is postponing transactional handlers and steps, because their transactions fail (${quote(fault)}).`,
    fix: CHECK_TRANSACTIONS,
    data: { fault },
  };
}

function* checkPool(
  who: string,
  { exhaustedPool, transactional }: NodeVitals,
  node: NodeFacts,
): Iterable<FindingDraft> {
  const slots = slotsOf(node);
  if (exhaustedPool) {
    yield {
      code: 'pool_too_small',
      severity: 'warning',
      sentence: `${who} has exhausted its pool of ${counted(exhaustedPool.size, 'connection')}, and ${counted(exhaustedPool.waiting, 'caller is', 'callers are')} waiting for a connection.`,
      fix: `${ENLARGE_POOL} If the node uses Ratchet's own pool, raise \`pool.client\`. On MongoDB, raise \`maxPoolSize\`.`,
      data: { ...exhaustedPool, slots },
    };
  } else if (transactional && transactional.atOnce <= slots / 2) {
    const { atOnce, poolSize: size } = transactional;
    yield {
      code: 'pool_too_small',
      severity: 'info',
      sentence: `${who} has ${counted(slots, 'slot')}, but its pool of ${counted(size, 'connection')} lets only ${counted(atOnce, 'transactional handler')} run at a time.`,
      fix: ENLARGE_POOL,
      data: { size, atOnce, slots },
    };
  }
}

function* checkWakeups(
  who: string,
  { pooled, broker, coordinatorFault: fault }: NodeVitals,
  { coordinatorAdvice: advice = '' }: NodeFacts,
): Iterable<FindingDraft> {
  if (pooled) {
    yield {
      code: 'pooler',
      severity: fault === undefined || broker ? 'info' : 'warning',
      sentence: `${who} connects to the database through a connection pooler. This is slower, because each statement must be planned every time it runs.`,
      fix: 'Set the option `connection` to a URL that reaches the database directly.',
      data: {},
    };
  }
  if (fault !== undefined) {
    yield {
      code: 'coordinator_down',
      severity: 'warning',
      sentence: `${who} is not receiving wakeups (${quote(fault)}). It finds new jobs only by polling, so jobs may start late.`,
      fix: broker
        ? `Restore the node's connection to ${firstLine(broker)}.`
        : `Restore the coordinator's connection. ${advice}`.trim(),
      data: { fault },
    };
  }
}

function* checkHost(
  who: string,
  { diesOnSignal, clockMs }: NodeVitals,
  { state, vitalsAt }: NodeFacts,
): Iterable<FindingDraft> {
  if (diesOnSignal && state === 'running') {
    yield {
      code: 'shutdown_unsafe',
      severity: 'warning',
      sentence: `${who} has no shutdown hooks. SIGTERM would stop the node without a drain, and its running jobs would count as crashed.`,
      fix: 'Call `app.enableShutdownHooks()`, or remove `shutdownSignals: false`.',
      data: {},
    };
  }
  if (vitalsAt) yield* clockSkew(who, clockMs - vitalsAt.getTime());
}

function* disputedSchedules(nodes: readonly NodeFacts[]): Iterable<FindingDraft> {
  const live = liveNodes(nodes).map(({ id, schedules = [], profile }) => ({
    id,
    schedules,
    scheduleSettings: profile?.schedules,
  }));
  for (const [schedule, votes] of votesOf(live)) {
    const sentence = describeDisagreement(schedule, votes);
    if (!sentence) continue;
    const data = { schedule, nodes: votes.map(({ node }) => node) };
    yield { code: 'schedule_disputed', severity: 'warning', sentence, fix: AGREE_ON_SCHEDULE, data };
  }
}

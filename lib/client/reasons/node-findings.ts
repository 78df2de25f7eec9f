/** What can be wrong with nodes, judged by their rows and the vitals that came with their last heartbeat. */
import { counted } from '../../errors/wording.js';
import type { NodeVitals } from '../../store/node-vitals.js';
import type { NodeFacts, NodesFacts } from '../../store/reason-store.js';
import { clockSkew } from '../../store/findings/finding.js';
import type { Finding } from './explanation.js';
import {
  AWAIT_RESCUE,
  CHECK_TRANSACTIONS,
  command,
  ENLARGE_POOL,
  STOP_AT_SIGNAL,
  undrain,
  UNSTALL,
} from '../../store/findings/mends.js';
import { slotsOf, STALLED_MS, stallOf, sum } from './nodes.js';
import { firstLine, listed, msBetween, nodesNamed, quoted, span } from '../../store/findings/words.js';

/** `who` begins a sentence. */
type Check = (who: string, vitals: NodeVitals, node: NodeFacts) => Iterable<Finding>;

const CHECKS: readonly Check[] = [heldSlots, progress, transactions, pool, wakeups, host];

export function* nodeFindings({
  now,
  cluster,
  crashed,
  lostCommitsAt,
  lostBuckets,
}: NodesFacts): Iterable<Finding> {
  for (const node of cluster.nodes) {
    for (const finding of findingsOf(node, now))
      yield { ...finding, data: { node: node.id, ...finding.data } };
  }
  if (lostCommitsAt) {
    yield {
      code: 'database_lost_commits',
      severity: 'warning',
      sentence: `The database went back in time, as after a failover to a standby that lagged. A node noticed it at ${lostCommitsAt.toISOString()}.`,
      mend: 'Check whether your app has to send the jobs and signals of the lost time again. A synchronous standby prevents this loss.',
      data: { noticedAt: lostCommitsAt },
    };
  }
  if (crashed[0]) {
    const nodes = [...new Set(crashed.map(({ node }) => node))];
    const duringDrain = crashed.filter(({ draining }) => draining).length;
    yield {
      code: 'node_crashed',
      severity: 'warning',
      sentence: `${counted(crashed.length, 'process', 'processes')} ended without finishing a drain in the last hour: ${nodesNamed(nodes)}.`,
      mend:
        duringDrain > 0
          ? 'Give processes more time to stop than `drainTimeout`: some were killed while they drained.'
          : 'Look for out-of-memory kills and `process.exit()`, and make sure that SIGTERM reaches Node.',
      data: { nodes, count: crashed.length, duringDrain, lastAt: crashed[0].seenAt },
    };
  }
  for (const { id, lane, node } of lostBuckets) {
    yield {
      code: 'bucket_stuck',
      severity: 'critical',
      sentence: `Jobs that node ${quoted(node)} had claimed in lane ${quoted(lane)} have not been taken back (bucket ${id}).`,
      mend: "Make sure that a node is running, and end the transaction that locks the jobs' rows; the nodes' logs name the jobs.",
      data: { bucket: id, lane, node },
    };
  }
}

function* findingsOf(node: NodeFacts, now: Date): Iterable<Finding> {
  const { id, silent, heartbeatAt, drainedAt, buckets, vitals } = node;
  const who = `Node ${quoted(id)}`;
  if (silent) {
    const silentMs = msBetween(heartbeatAt, now);
    yield {
      code: 'node_silent',
      severity: 'critical',
      sentence: `${who} has sent no heartbeat for ${span(silentMs)}.`,
      mend: `Check its process and its connection to the database. ${AWAIT_RESCUE}`,
      data: { silentMs },
    };
    return;
  }
  if (drainedAt) {
    yield {
      code: 'node_drained',
      severity: 'info',
      sentence: `${who} was drained ${span(msBetween(drainedAt, now))} ago and claims nothing.`,
      mend: undrain(id),
      data: { drainedAt },
    };
  }
  for (const { lane } of buckets.filter(({ kind, status }) => kind === 'fallback' && status === 'active')) {
    yield {
      code: 'lane_fallback',
      severity: 'warning',
      sentence: `${who} runs jobs of lane ${quoted(lane)} in a fallback bucket, because no node serves them.`,
      mend: "Fix the lane's name where the jobs are enqueued, or serve the lane and its priorities with `lanes` or `serveLanes`.",
      data: { lane },
    };
  }
  if (vitals) for (const check of CHECKS) yield* check(who, vitals, node);
}

function* heldSlots(who: string, { hung, blocked }: NodeVitals, node: NodeFacts): Iterable<Finding> {
  const holdAll = sum(hung.map(({ count }) => count)) >= slotsOf(node);
  for (const one of hung) {
    const slots = slotsOf(node, one.lane);
    yield {
      code: 'hung_jobs',
      severity: holdAll || one.count >= slots ? 'critical' : 'warning',
      sentence:
        `${who} has ${one.count} of ${counted(slots, 'slot')} in lane ${quoted(one.lane)} held by handlers that have ignored ` +
        `a timeout or cancel for up to ${span(one.sinceMs)}: ${listed(one.handlers)}.`,
      mend: STOP_AT_SIGNAL,
      data: { ...one, slots },
    };
  }
  for (const one of blocked) {
    yield {
      code: 'lane_blocked',
      severity: 'critical',
      sentence: `${who} has had no free slot for the due jobs of lane ${quoted(one.lane)} for ${span(one.sinceMs)}: all are held by ${listed(one.handlers)}.`,
      // Not a cancel: it gives the work up, and frees no slot of a handler that hangs.
      mend:
        `Find them with ${command('jobs', '--status=running')}. If they hang, restart the process, which runs them again, ` +
        'and give them a `timeout`; if they are slow, raise `concurrency`.',
      data: { ...one },
    };
  }
}

function* progress(who: string, { lagMs, faults }: NodeVitals, node: NodeFacts): Iterable<Finding> {
  const stall = stallOf(node);
  if (stall || lagMs >= STALLED_MS) {
    yield {
      code: 'node_stalled',
      severity: stall ? 'critical' : 'warning',
      sentence: stall
        ? `${who} starts no jobs: ${stall}.`
        : `${who} had its event loop blocked for ${span(lagMs)} in the last minute.`,
      mend: UNSTALL,
      data: stall ? {} : { lagMs },
    };
  }
  if (faults.length > 0) {
    yield {
      code: 'node_failing',
      severity: faults.includes('exchange') ? 'critical' : 'warning',
      sentence: `${who} keeps retrying statements that fail: ${listed(faults)}.`,
      mend: "Its log has the database's error. Look for missing grants, a full disk, locks, and triggers on Ratchet's tables.",
      data: { faults },
    };
  }
}

function* transactions(who: string, { transactionFault: fault }: NodeVitals): Iterable<Finding> {
  if (fault === undefined) return;
  yield {
    code: 'transactions_failing',
    severity: 'critical',
    sentence: `${who} postpones transactional handlers and steps, because their transactions fail (${firstLine(fault)}).`,
    mend: CHECK_TRANSACTIONS,
    data: { fault },
  };
}

function* pool(
  who: string,
  { exhaustedPool, transactional }: NodeVitals,
  node: NodeFacts,
): Iterable<Finding> {
  const slots = slotsOf(node);
  if (exhaustedPool) {
    yield {
      code: 'pool_too_small',
      severity: 'warning',
      sentence: `${who} has ${counted(exhaustedPool.waiting, 'caller')} waiting for its pool of ${counted(exhaustedPool.size, 'connection')}.`,
      mend: `${ENLARGE_POOL} If it is Ratchet's own pool, raise \`pool.client\`.`,
      data: { ...exhaustedPool, slots },
    };
  } else if (transactional && transactional.atOnce <= slots / 2) {
    const { atOnce, poolSize: size } = transactional;
    yield {
      code: 'pool_too_small',
      severity: 'info',
      sentence: `${who} has ${slots} slots, but its pool of ${size} connections lets only ${counted(atOnce, 'transactional handler')} run at once.`,
      mend: ENLARGE_POOL,
      data: { size, atOnce, slots },
    };
  }
}

function* wakeups(
  who: string,
  { pooled, broker, coordinatorFault: fault }: NodeVitals,
  { coordinatorAdvice: advice = '' }: NodeFacts,
): Iterable<Finding> {
  if (pooled) {
    yield {
      code: 'pooler',
      severity: fault === undefined || broker ? 'info' : 'warning',
      sentence: `${who} reaches the database through a pooler, so its statements are planned each time.`,
      mend: 'Give Ratchet a direct URL with the option `connection`.',
      data: {},
    };
  }
  if (fault !== undefined) {
    yield {
      code: 'coordinator_down',
      severity: 'warning',
      sentence: `${who} gets no wakeups and finds new jobs by polling (${firstLine(fault)}).`,
      mend: broker
        ? `Restore its connection to ${firstLine(broker)}.`
        : `Restore the coordinator's connection. ${advice}`.trim(),
      data: { fault },
    };
  }
}

function* host(
  who: string,
  { diesOnSignal, clockMs }: NodeVitals,
  { state, vitalsAt }: NodeFacts,
): Iterable<Finding> {
  if (diesOnSignal && state === 'running') {
    yield {
      code: 'shutdown_unsafe',
      severity: 'warning',
      sentence: `${who} has no shutdown hooks: SIGTERM would end it without a drain, and its running jobs would count as crashed.`,
      mend: 'Call `app.enableShutdownHooks()`, or remove `shutdownSignals: false`.',
      data: {},
    };
  }
  if (vitalsAt) yield* clockSkew(who, clockMs - vitalsAt.getTime());
}

/**
 * The rules that explain the state of a job. Called by examiner.ts for `explain`, and by job-findings.ts for
 * `diagnose`.
 * `REASONS` is an ordered list and the first matching rule wins, so each rule can assume that no earlier rule matched.
 * Rules only read their arguments, and never query the store. A new feature that holds jobs back needs a rule here and
 * an entry in `ReasonData`.
 */
import { RETRIES_CAPPED } from '../jobs/definition/recurrence.js';
import { UNREADABLE } from '../encryption/values.js';
import type { RatchetErrorCode } from '../errors/catalogue.js';
import { counted, nearest } from '../errors/wording.js';
import { isoText } from '../jobs/values/json-writer.js';
import { DATABASE_FAULT, KEY_FAULT, MAX_OUTAGE_MS } from '../jobs/rules/outage.js';
import { priorityOf } from '../jobs/definition/priority.js';
import { redactSecrets } from '../support/logging/redact-secrets.js';
import type { ClusterFacts, JobFacts, Work } from '../store/operations/reason-store.js';
import { type FindingFilter, filterFlags } from '../store/findings/filter-words.js';
import { withCycle } from './cycle-reasons.js';
import { decryptionFix, RESTORE_KEY } from './encryption-reasons.js';
import type { Because, ObstacleData, ReasonData } from './explanation.js';
import { lacksFeatures } from './feature-reasons.js';
import { heldByLimit } from './limit-reasons.js';
import {
  asPositional,
  AWAIT_RESCUE,
  CHECK_TRANSACTIONS,
  command,
  ENLARGE_POOL,
  FREE_STUCK_JOB,
  START_A_WORKER,
  STOP_AT_SIGNAL,
  undrain,
  UNBLOCK_EVENT_LOOP,
} from '../store/findings/fixes.js';
import {
  abortedOn,
  type Candidates,
  candidatesFor,
  describeMissedHeartbeats,
  disables,
  hasStopped,
  idsOf,
  isDrained,
  isFull,
  maxHeartbeatGapMs,
  serves,
  slotUsers,
  stallOf,
  sum,
  versionOn,
} from './nodes.js';
import type { RedriveForecast } from './redrive-reasons.js';
import { beingUndone, changedSteps, hasFailedUndo, heldAtStep } from './step-reasons.js';
import { errorSuffix } from '../store/findings/quotes.js';
import {
  jobsCounted,
  mayBeStuck,
  msBetween,
  nodesNamed,
  quoted,
  roundedDuration,
} from '../store/findings/words.js';
import { shownKey } from '../jobs/rules/permits.js';

type WorkCase = Candidates & { readonly job: Work; readonly cluster: ClusterFacts; readonly now: Date };
type JobCase = Candidates & JobFacts & { readonly redrive: RedriveForecast | undefined };
export type Obstacle = Because<keyof ObstacleData> & { readonly fix: string };

/**
 * The rules that depend only on a job's name, version, lane and priority. `diagnose` applies them to groups of waiting
 * jobs.
 */
const OBSTACLES = [lanePaused, noNode, noHandler, lacksFeatures, versionTooNew, noBucket];

const REASONS: readonly ((context: JobCase) => Because | undefined)[] = [
  ended,
  dormant,
  paused,
  claimed,
  atStep,
  delayed,
  ...OBSTACLES,
  heldByLimit,
  rowLocked,
  nodesStalled,
  handlersHung,
  slotsFull,
  isolated,
];

export function reasonFor(facts: JobFacts, redrive?: RedriveForecast): Because {
  const context = { ...facts, redrive, ...candidatesFor(facts.job, facts.cluster) };
  const because = withCycle(firstOf(REASONS, context) ?? queued(context), facts);
  return facts.job.undoing ? beingUndone(facts, because) : because;
}

export function obstacleTo(job: Work, cluster: ClusterFacts, now: Date): Obstacle | undefined {
  return firstOf(OBSTACLES, { job, cluster, now, ...candidatesFor(job, cluster) });
}

function firstOf<Case, Result>(
  rules: readonly ((context: Case) => Result | undefined)[],
  context: Case,
): Result | undefined {
  for (const rule of rules) {
    const result = rule(context);
    if (result) return result;
  }
  return undefined;
}

export const NOT_FOUND: Because = {
  reason: 'not_found',
  sentence:
    'No job with this id was found. The transaction that enqueued it may still be open or may have been rolled back. ' +
    'The job may also have ended and no longer be stored.',
  fix: 'Check the id, and check that you are using the right database and schema.',
};

function ended({ job, now, isUndone, owesUndo, redrive }: JobCase): Because | undefined {
  const { id, status, endedAt, node, executions, error, failures, crashes } = job;
  if (!endedAt) return undefined;
  const end = { endedAt, node, executions };
  const when = `${roundedDuration(msBetween(endedAt, now))} ago${node === undefined ? '' : ` on node ${quoted(node)}`}`;
  const undone = isUndone ? ' Its steps were undone.' : owesUndo ? ' Its steps have not been undone.' : '';
  if (status === 'succeeded') return { reason: status, sentence: `The job succeeded ${when}.`, ...end };
  if (status === 'canceled')
    return { reason: status, sentence: `The job was canceled ${when}.${undone}`, ...end };
  const failure = { ...end, error, failures, crashes, ...(owesUndo && { undoOwed: owesUndo }) };
  const capped = error?.endsWith(RETRIES_CAPPED) ? ` ${RETRIES_CAPPED}` : '';
  const parentId = redrive?.failedParentId;
  if (hasFailedUndo(job)) {
    return {
      reason: 'failed',
      sentence: `The undo of this job failed ${when}${errorSuffix(job)}. Some of its steps have not been undone.`,
      fix:
        decryptionFix(id, error) ??
        `Fix the cause, then run ${command('redrive', id)} to continue the undo.${manualEntry(error)}`,
      ...failure,
      undoFailed: true,
    };
  }
  return {
    reason: 'failed',
    sentence: `The job failed permanently ${when}, after ${counted(executions, 'execution')}${errorSuffix(job)}.${capped}${undone}`,
    fix:
      decryptionFix(id, error) ??
      (redrive?.failsAgain
        ? `One redrive cannot repair ${parentId ? `the failed parent job ${parentId}` : 'this job'}. ${redrive.failsAgain}`
        : `Fix the cause, then run ${command('redrive', parentId ?? id)}.${redrive?.effect ?? ''}`) +
        manualEntry(error),
    ...failure,
    failedParentId: parentId,
    failsAgain: redrive?.failsAgain ? true : undefined,
  };
}

/** The usual codes with which Ratchet fails a job. A stored error can also have a code of the app, which has no entry. */
const FAILURE_CODES: readonly string[] = [
  'BATCH_FAILED',
  'GUARD_REFUSED',
  'INVALID_STEP',
  'JOB_EXPIRED',
  'JOB_TIMEOUT',
  'OUTCOME_UNKNOWN',
  'PAYLOAD_INVALID',
  'PAYLOAD_UPCAST_FAILED',
  'PREDECESSOR_NOT_UNDONE',
  'STEP_FAILED',
  'STEP_TIMEOUT',
  'STEPS_CHANGED',
  'STEPS_TOO_LARGE',
  'STEPS_UNSUPPORTED',
  'TRANSACTION_BROKEN',
  'TRANSACTION_CUT_OFF',
  'UNDO_FAILED',
] satisfies RatchetErrorCode[];

/**
 * Points to the manual's entry for a stored error, in which a line starts with `[CODE]` or with `SomeError: CODE:`.
 * That is not always the first line, because a failed step stores its own error first.
 */
function manualEntry(error = ''): string {
  const code = error.match(/(?<=^\[|^\w+: )\w+(?=[\]:])/gm)?.find((word) => FAILURE_CODES.includes(word));
  return code ? ` See node_modules/nestjs-ratchet/docs/errors.md#${code.toLowerCase()}` : '';
}

function dormant({ job, dormantSchedule: schedule }: JobCase): Because | undefined {
  if (job.status !== 'paused' || schedule === undefined) return undefined;
  return {
    reason: 'schedule_dormant',
    sentence: `The job waits, because its schedule ${quoted(schedule)} is dormant: no live node declares that schedule.`,
    fix:
      "The job continues when a worker with the schedule's decorator starts. " +
      `If the schedule is no longer needed, run ${command('delete-schedule', ...asPositional(schedule))}.`,
    schedule,
    dueAt: job.scheduledAt,
  };
}

function paused({ job }: JobCase): Because | undefined {
  if (job.status !== 'paused') return undefined;
  return {
    reason: 'paused',
    sentence: 'The job is paused.',
    fix: `To resume the job, run ${command('resume', job.id)}.`,
    dueAt: job.scheduledAt,
  };
}

function claimed({ job, orphaned, cluster, now }: JobCase): Because | undefined {
  const { status, node, begunAt, executions, pauseRequested } = job;
  if (status !== 'running') return undefined;
  const owner = cluster.nodes.find(({ id }) => id === node);
  if (orphaned || !owner) {
    return {
      reason: 'node_lost',
      sentence: `The job is marked as running, but ${node === undefined ? 'its node' : `node ${quoted(node)}`} has stopped or has lost its claim. The job has not been rescued yet.`,
      fix: `${AWAIT_RESCUE} If nothing changes, run ${command('diagnose')}.`,
      node,
    };
  }
  const where = `node ${quoted(owner.id)}`;
  const silentMs = msBetween(owner.heartbeatAt, now);
  if (owner.silent) {
    const sentence = `The job was running on ${where}, which has not sent a heartbeat for ${roundedDuration(silentMs)}.`;
    return { reason: 'node_silent', sentence, fix: AWAIT_RESCUE, node: owner.id, silentMs };
  }
  const claim = `${job.id}/${job.claimSeq}`;
  const awaitsTransaction = owner.vitals?.awaitingTransaction?.includes(claim);
  // If a node claimed the job before it had a free slot, the store does not know when the job started. Use the run time
  // that the node reported with its heartbeat instead.
  const reportedMs = owner.vitals?.runningMs[claim];
  const runningMs = begunAt
    ? msBetween(begunAt, now)
    : reportedMs && reportedMs + msBetween(owner.vitalsAt ?? now, now);
  const missed = describeMissedHeartbeats(owner, now);
  const stall = stallOf(owner);
  const stuck = owner.vitals?.stuck?.find(({ jobId }) => jobId === job.id);
  const chunk = owner.vitals?.chunks?.find(({ name }) => name === job.name);
  const sentences = [
    runningMs === undefined
      ? `The job is running or about to start on ${where}. The node claimed the job in advance and has not reported a start yet.`
      : awaitsTransaction
        ? `The job has been waiting on ${where} for ${roundedDuration(runningMs)} to get a database connection for its transaction.`
        : `The job has been running on ${where} for ${roundedDuration(runningMs)}.`,
    missed ??
      (silentMs > maxHeartbeatGapMs(owner) &&
        `The node's last heartbeat was ${roundedDuration(silentMs)} ago.`),
    chunk &&
      `The handler takes chunks of up to ${chunk.size} jobs, so the job may still be waiting for a free slot, ` +
        `or for up to ${roundedDuration(chunk.waitMs)} for more jobs.`,
    stuck && `The job ${mayBeStuck(stuck)}.`,
    stall && `The node is stalled, because ${stall}.`,
    owner.state === 'draining' && 'The node is shutting down.',
    pauseRequested && 'A pause was requested, so the job will be paused unless it ends in this execution.',
  ];
  const fix = stall ? UNBLOCK_EVENT_LOOP : awaitsTransaction ? ENLARGE_POOL : stuck && FREE_STUCK_JOB;
  return {
    reason: 'running',
    sentence: sentences.filter(Boolean).join(' '),
    fix: missed ? AWAIT_RESCUE : fix,
    node: owner.id,
    runningMs,
    execution: executions + (begunAt ? 0 : 1),
    pauseRequested,
  };
}

function atStep(context: JobCase): Because | undefined {
  const held = heldAtStep(context);
  const obstacle = held && firstOf(OBSTACLES, context);
  if (!obstacle) return held;
  return {
    ...held,
    sentence: `${held.sentence} ${obstacle.sentence}`,
    fix: obstacle.fix,
    obstacle: obstacle.reason,
  };
}

function delayed(context: JobCase): Because | undefined {
  const { job, now, lastExecution, outageAt } = context;
  const debounceKey = context.debounceKey && shownKey(context.debounceKey).key;
  const { scheduledAt: dueAt, error, failures, crashes } = job;
  const dueInMs = msBetween(now, dueAt);
  if (dueInMs <= 0 || job.status === 'waiting') return undefined;
  const obstacle = firstOf(OBSTACLES, context);
  const but = obstacle ? `, but ${obstacle.sentence.replace(/^./, (first) => first.toLowerCase())}` : '.';
  const due = `is due in ${roundedDuration(dueInMs)}, at ${isoText(dueAt)}${but}`;
  const delay = { fix: obstacle?.fix, dueAt, dueInMs, obstacle: obstacle?.reason };
  const held = changedSteps(context, delay, due);
  if (held) return held;
  switch (lastExecution?.outcome) {
    case 'retried':
      return {
        reason: 'backoff',
        sentence: `The job has failed ${counted(failures, 'time')}${errorSuffix(job)} and is waiting for a retry. It ${due}`,
        ...delay,
        error,
        failures,
      };
    case 'crashed':
      return {
        reason: 'crashed',
        sentence: `The job was interrupted by ${counted(crashes, 'node crash', 'node crashes')}. It ${due}`,
        ...delay,
        node: lastExecution.node,
        crashes,
      };
    case 'snoozed':
      if ((outageAt ?? lastExecution.error) && error?.startsWith(KEY_FAULT)) {
        return {
          reason: 'key_unavailable',
          sentence: `The job was postponed${errorSuffix(job)}. This never uses a retry. The job ${due}`,
          ...delay,
          fix: delay.fix ?? `${RESTORE_KEY} Run ${command('diagnose')} to see which nodes are affected.`,
          error,
          since: outageAt,
        };
      }
      if ((outageAt ?? lastExecution.error) && error?.startsWith(DATABASE_FAULT)) {
        return {
          reason: 'database_fault',
          sentence: `The job was postponed${errorSuffix(job)}. This did not use a retry. The job ${due}`,
          ...delay,
          fix: delay.fix ?? CHECK_TRANSACTIONS,
          error,
          since: outageAt,
        };
      }
      if (!outageAt && lastExecution.error === undefined)
        return { reason: 'snoozed', sentence: `The job was snoozed and ${due}`, ...delay };
      return {
        reason: 'service_down',
        sentence:
          (error === UNREADABLE
            ? 'The job was snoozed because of an error that this process cannot decrypt. '
            : `The job was snoozed, because a service is down or asked it to try again later${errorSuffix(job)}. `) +
          (outageAt ? `This started ${roundedDuration(msBetween(outageAt, now))} ago. ` : '') +
          `Such snoozes do not use a retry unless they continue for more than ${roundedDuration(MAX_OUTAGE_MS)}. The job ${due}`,
        ...delay,
        error,
        since: outageAt,
      };
    default:
      if (debounceKey === undefined || job.executions > 0)
        return { reason: 'not_due', sentence: `The job ${due}`, ...delay };
      return {
        reason: 'not_due',
        sentence:
          `The job ${due} The job is debounced, so another call${debounceKey && ` with the key ${quoted(debounceKey)}`} ` +
          'replaces its payload and can postpone it.',
        ...delay,
        debounceKey,
      };
  }
}

function lanePaused({ job, cluster, now }: WorkCase): Obstacle | undefined {
  const pause = cluster.pausedLanes.find(({ lane }) => lane === job.lane);
  return pause && pauseOf(pause, now);
}

export function pauseOf({ lane, pausedAt }: ReasonData['lane_paused'], now: Date): Obstacle {
  return {
    reason: 'lane_paused',
    sentence: `Lane ${quoted(lane)} has been paused for ${roundedDuration(msBetween(pausedAt, now))}.`,
    fix: `To resume the lane, run ${command('resume', 'lane', ...asPositional(lane))}.`,
    lane,
    pausedAt,
  };
}

function noNode(context: WorkCase): Obstacle | undefined {
  if (context.live.length > 0) return undefined;
  const { clause, ...last } = lastHandler(context);
  const sentence = `No node is alive to run job ${quoted(context.job.name)}.${clause}`;
  return { reason: 'no_node', sentence, fix: START_A_WORKER, ...last };
}

/** Selects the jobs of a name that have yet to get a node. A job that a node has claimed meanwhile has no obstacle. */
export const queuedJobs = (name: string): FindingFilter => ({
  name,
  status: ['pending', 'waiting', 'paused'],
});

function noHandler(context: WorkCase): Obstacle | undefined {
  if (context.withHandler.length > 0) return undefined;
  const { name } = context.job;
  const { clause, ...last } = lastHandler(context);
  const hint =
    clause ||
    didYouMean(
      name,
      context.live.flatMap(({ handlers }) => handlers),
    );
  return {
    reason: 'no_handler',
    sentence: `No live node has a handler for job ${quoted(name)}.${hint}`,
    fix:
      'Check that the class with the @Job or @Recurring method is in the "providers" of a module, and deploy a worker that has that class. ' +
      'A lazily loaded module must call RatchetHandlers.register, because its decorators are not read. ' +
      `To cancel all jobs with this name permanently, run ${command('cancel', ...filterFlags(queuedJobs(name)))}. ` +
      `If the jobs have steps to undo, run ${command('abandon', ...filterFlags(queuedJobs(name)))} instead, because an undo needs the handler.`,
    name,
    ...last,
  };
}

/**
 * Finds the last node that had the job's handler. `lastHandlers` only covers nodes that have been removed. So the
 * registered nodes are searched too, because they may include a node that has stopped sending heartbeats.
 */
function lastHandler({ job, cluster, now }: WorkCase): ReasonData['no_node'] & { clause: string } {
  const [last] = [
    ...cluster.lastHandlers.filter(({ name }) => name === job.name),
    ...cluster.nodes
      .filter(({ handlers }) => handlers.includes(job.name))
      .map(({ id, heartbeatAt }) => ({ node: id, seenAt: heartbeatAt })),
  ].sort((a, b) => msBetween(a.seenAt, b.seenAt));
  if (!last) return { clause: '' };
  const clause = ` The last node with this handler was ${quoted(last.node)}, last seen ${roundedDuration(msBetween(last.seenAt, now))} ago.`;
  return { clause, lastNode: last.node, lastSeenAt: last.seenAt };
}

function didYouMean(word: string, known: readonly string[]): string {
  const near = nearest(word, [...new Set(known)]);
  return near === undefined || near === word ? '' : ` Did you mean ${quoted(near)}?`;
}

function versionTooNew({ job, withHandler, withVersion }: WorkCase): Obstacle | undefined {
  if (withVersion.length > 0) return undefined;
  const { name, version } = job;
  const newestVersion = Math.max(...withHandler.map((node) => versionOn(node, name)));
  return {
    reason: 'version_too_new',
    sentence: `No live node can run version ${version} of job ${quoted(name)}. The newest handler has version ${newestVersion}.`,
    fix: `Deploy a worker that has version ${version} or later of the job's definition.`,
    name,
    version,
    newestVersion,
  };
}

/** Matches when some nodes have the right handler, but none of them claims jobs of this lane and priority. */
function noBucket({ job, live, withVersion, claiming }: WorkCase): Obstacle | undefined {
  if (claiming.length > 0) return undefined;
  const { lane, name } = job;
  const inLane = withVersion.filter(({ lanes }) => lanes.includes(lane));
  const enabled = inLane.filter((node) => !disables(node, job));
  if (enabled.length > 0 && enabled.every(isDrained)) {
    const nodes = idsOf(enabled);
    const drainedManually = enabled.find(({ state }) => state === 'running');
    return {
      reason: 'node_drained',
      sentence: `Every node that can run job ${quoted(name)} in lane ${quoted(lane)} is ${drainedManually ? 'drained' : 'shutting down'}: ${nodesNamed(nodes)}.`,
      fix: drainedManually ? undrain(drainedManually.id) : START_A_WORKER,
      lane,
      nodes,
    };
  }
  // If no node serves a lane, some node normally runs its jobs in a fallback bucket. But no fallback bucket is opened
  // while any node serves the job's lane and priority, even if that node lacks the handler.
  const others = idsOf(live.filter((node) => serves(node, job)));
  const fallback =
    others.length > 0 || withVersion.every((node) => isDrained(node) || hasStopped(node, job))
      ? ''
      : ' If you do nothing, a fallback bucket will run these jobs once `fallbackAfter` has passed.';
  if (inLane.length > 0 && enabled.length === 0) {
    const priority = priorityOf(job.priority);
    const nodes = idsOf(inLane);
    return {
      reason: 'priority_disabled',
      sentence: `Priority "${priority}" of lane ${quoted(lane)} is disabled on ${nodesNamed(nodes)}.`,
      fix: `Give this priority a bucket in the option \`lanes\`.${fallback}`,
      lane,
      priority,
      nodes,
    };
  }
  return {
    reason: 'lane_unserved',
    sentence:
      others.length > 0
        ? `Lane ${quoted(lane)} is served only by ${nodesNamed(others)}, which cannot run job ${quoted(name)}.`
        : `No node is claiming jobs from lane ${quoted(lane)}.${didYouMean(
            lane,
            live.flatMap(({ lanes }) => lanes),
          )}`,
    fix:
      'Add the lane to `lanes` or `serveLanes` on a node that has the handler, ' +
      `or move the jobs to another lane with \`RatchetBuckets.moveLane\`.${fallback}`,
    lane,
  };
}

/**
 * A row lock is reported only if its transaction has been open for this long, because a normal claim also locks the row
 * briefly.
 */
const MIN_LOCKED_MS = 1_000;

function rowLocked({ holder, holderAdvice }: JobCase): Because | undefined {
  if (!holder) return undefined;
  const { pid, application, openForMs } = holder;
  if (openForMs === undefined ? application.startsWith('ratchet/') : openForMs < MIN_LOCKED_MS)
    return undefined;
  return {
    reason: 'row_locked',
    sentence: `Nodes are skipping the job, because its row is locked by a transaction of database session ${pid} (application ${quoted(redactSecrets(application))}).`,
    fix: holderAdvice ?? 'Commit or roll back that transaction.',
    holder,
  };
}

function nodesStalled({ claiming }: JobCase): Because | undefined {
  const stalls = claiming.map(
    (node) =>
      stallOf(node) ??
      (node.vitals?.encryption?.writes === 'blocked' ? 'an encryption key is unavailable' : undefined) ??
      (node.vitals?.faults.includes('exchange')
        ? 'the database requests that claim jobs or record outcomes keep failing'
        : undefined),
  );
  if (stalls.includes(undefined)) return undefined;
  const nodes = idsOf(claiming);
  return {
    reason: 'node_stalled',
    sentence: `The job is due, but ${nodesNamed(nodes)} cannot start it, because ${[...new Set(stalls)].slice(0, 2).join(', or because ')}.`,
    fix: `Read the log of ${nodes.length === 1 ? 'that node' : 'each of these nodes'}, and run ${command('diagnose')}.`,
    nodes,
  };
}

function handlersHung({ job, claiming }: JobCase): Because | undefined {
  if (!claiming.every((node) => hasStopped(node, job))) return undefined;
  const nodes = idsOf(claiming);
  return {
    reason: 'handlers_hung',
    sentence:
      `The job is due, but no jobs named ${quoted(job.name)} start on ${nodesNamed(nodes)}. Handlers of that name ` +
      "are still running after a timeout or cancel, and hold at least half of a lane's slots.",
    fix: `${STOP_AT_SIGNAL} The job also starts when enough of those handlers end, or when you add a node.`,
    name: job.name,
    nodes,
  };
}

function slotsFull({ job: { lane }, live, claiming, ahead }: JobCase): Because | undefined {
  const working = claiming.filter((node) => !stallOf(node));
  if (!working.every((node) => isFull(node, lane))) return undefined;
  const nodes = idsOf(working);
  const hung = sum(working.map((node) => abortedOn(node)));
  const byHung =
    hung > 0
      ? ` ${counted(hung, 'slot is held by a handler that is', 'slots are held by handlers that are')} still running after a timeout or cancel.`
      : '';
  return {
    reason: 'slots_full',
    sentence: `The job is due, but all slots for lane ${quoted(lane)} on ${nodesNamed(nodes)} are in use.${byHung}${behind(ahead)}`,
    fix:
      hung > 0
        ? STOP_AT_SIGNAL
        : `Wait, raise \`concurrency\` or add a node. Run ${command('jobs', ...filterFlags(slotUsers({ live, claiming: working })))} to see which jobs use the slots.`,
    lane,
    nodes,
    hung,
    ahead,
  };
}

const behind = (ahead = 0): string => (ahead > 0 ? ` The job is queued behind ${jobsCounted(ahead)}.` : '');

function isolated({ job: { crashes, lane }, claiming }: JobCase): Because | undefined {
  const free = claiming.filter((node) => !isFull(node, lane));
  if (crashes < 2 || !free.every(({ buckets }) => buckets.some(({ suspects }) => suspects))) return undefined;
  return {
    reason: 'isolated',
    sentence:
      `The job was running during ${crashes} node crashes, so it may have caused them. ` +
      'A node runs only one such job at a time, and this job is waiting for another such job to finish.',
    crashes,
  };
}

/** The default reason when no rule matches: nothing blocks the job, and a node will claim it. */
function queued({ job, now, claiming, ahead }: JobCase): Because {
  const nodes = idsOf(claiming);
  const waitedMs = msBetween(job.scheduledAt, now);
  const polls = claiming.every(({ vitals }) => vitals?.coordinatorFault !== undefined);
  return {
    reason: 'queued',
    sentence: `The job has been due for ${roundedDuration(waitedMs)} and is waiting for ${nodesNamed(nodes)} to ${polls ? 'poll for new jobs' : 'claim it'}.${behind(ahead)}`,
    fix: polls
      ? `Wakeups are not arriving, so jobs may start late. Run ${command('diagnose')} to see why.`
      : undefined,
    nodes,
    waitedMs,
    ahead,
  };
}

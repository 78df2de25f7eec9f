/**
 * Why a job is where it is. {@link REASONS} is the one ordered list: the first rule that applies answers, so each may count on those
 * before it. A feature that holds jobs back adds its rule here, and its data to `ReasonData`. Rules only read facts.
 */
import { counted, nearest } from '../../errors/wording.js';
import { listItem } from '../../support/input/list-text.js';
import { isoText } from '../../jobs/json-writer.js';
import { DATABASE_FAULT, LONGEST_OUTAGE_MS } from '../../jobs/outage.js';
import { priorityOf } from '../../jobs/priority.js';
import { redactSecrets } from '../../support/logging/redact-secrets.js';
import type { ClusterFacts, JobFacts, Work } from '../../store/reason-store.js';
import { withCycle } from './cycle-reasons.js';
import type { Because, ObstacleData, ReasonData } from './explanation.js';
import { heldByLimit } from './limit-reasons.js';
import {
  asWord,
  AWAIT_RESCUE,
  CHECK_TRANSACTIONS,
  command,
  ENLARGE_POOL,
  START_A_WORKER,
  STOP_AT_SIGNAL,
  undrain,
  UNSTALL,
} from '../../store/findings/mends.js';
import {
  abortedOn,
  type Candidates,
  candidatesFor,
  disables,
  idsOf,
  isDrained,
  isFull,
  serves,
  stallOf,
  sum,
  versionOn,
} from './nodes.js';
import { beingUndone, hasFailedUndo, heldAtStep } from './step-reasons.js';
import {
  errorOf,
  firstLine,
  jobsCounted,
  msBetween,
  nodesNamed,
  quoted,
  span,
} from '../../store/findings/words.js';

type WorkCase = Candidates & { readonly job: Work; readonly cluster: ClusterFacts; readonly now: Date };
type JobCase = Candidates & JobFacts;
export type Obstacle = Because<keyof ObstacleData> & { readonly mend: string };

/** The part of the list that needs no single job: a diagnosis asks it of all that waits. */
const OBSTACLES = [lanePaused, noNode, noHandler, versionTooNew, noBucket];

const REASONS: readonly ((one: JobCase) => Because | undefined)[] = [
  ended,
  paused,
  claimed,
  atStep,
  delayed,
  ...OBSTACLES,
  heldByLimit,
  rowLocked,
  nodesStalled,
  slotsFull,
  isolated,
];

export function reasonFor(facts: JobFacts): Because {
  const one = { ...facts, ...candidatesFor(facts.job, facts.cluster) };
  const because = withCycle(firstOf(REASONS, one) ?? queued(one), facts);
  return facts.job.undoing ? beingUndone(facts, because) : because;
}

export function obstacleTo(job: Work, cluster: ClusterFacts, now: Date): Obstacle | undefined {
  return firstOf(OBSTACLES, { job, cluster, now, ...candidatesFor(job, cluster) });
}

function firstOf<Case, Answer>(
  rules: readonly ((one: Case) => Answer | undefined)[],
  one: Case,
): Answer | undefined {
  for (const rule of rules) {
    const answer = rule(one);
    if (answer) return answer;
  }
  return undefined;
}

export const NOT_FOUND: Because = {
  reason: 'not_found',
  sentence:
    'There is no such job: its transaction is still open or was rolled back, or it has ended and is no longer kept.',
  mend: 'Check the id, the database and the schema.',
};

function ended({ job, now, isUndone }: JobCase): Because | undefined {
  const { id, status, endedAt, node, executions, error, failures, crashes } = job;
  if (!endedAt) return undefined;
  const end = { endedAt, node, executions };
  const when = `${span(msBetween(endedAt, now))} ago${node === undefined ? '' : ` on node ${quoted(node)}`}`;
  const undone = isUndone ? ' Its steps were undone.' : '';
  if (status === 'succeeded') return { reason: status, sentence: `It succeeded ${when}.`, ...end };
  if (status === 'canceled') return { reason: status, sentence: `It was canceled ${when}.${undone}`, ...end };
  const failure = { ...end, error, failures, crashes };
  if (hasFailedUndo(job)) {
    return {
      reason: 'failed',
      sentence: `Its undo failed ${when}, so some of its steps are not undone${errorOf(job)}.`,
      mend: `Fix the cause, then run ${command('redrive', id)}: it goes on with the undo.`,
      ...failure,
      undoFailed: true,
    };
  }
  return {
    reason: 'failed',
    sentence: `It failed ${when}, after ${counted(executions, 'execution')}${errorOf(job)}.${undone}`,
    mend: `Fix the cause, then run ${command('redrive', id)}${isUndone ? ': it does everything from the first undone step again' : ''}.`,
    ...failure,
  };
}

function paused({ job }: JobCase): Because | undefined {
  if (job.status !== 'paused') return undefined;
  return {
    reason: 'paused',
    sentence: 'It is paused.',
    mend: `Run ${command('resume', job.id)}.`,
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
      sentence: `${node === undefined ? 'Its node' : `Node ${quoted(node)}`} has ended or lost its claim, and the job has not been taken back yet.`,
      mend: `${AWAIT_RESCUE} If it stays so, run ${command('diagnose')}.`,
      node,
    };
  }
  const where = `node ${quoted(owner.id)}`;
  if (owner.silent) {
    const silentMs = msBetween(owner.heartbeatAt, now);
    const sentence = `It was running on ${where}, which has sent no heartbeat for ${span(silentMs)}.`;
    return { reason: 'node_silent', sentence, mend: AWAIT_RESCUE, node: owner.id, silentMs };
  }
  const claim = `${job.id}/${job.claimSeq}`;
  const awaitsTransaction = owner.vitals?.awaitingTransaction?.includes(claim);
  // The row of a job that was claimed ahead has neither its start nor its present execution.
  const toldMs = owner.vitals?.runningMs[claim];
  const runningMs = begunAt
    ? msBetween(begunAt, now)
    : toldMs && toldMs + msBetween(owner.vitalsAt ?? now, now);
  const stall = stallOf(owner);
  const clauses = [
    runningMs === undefined
      ? `It is running or about to start on ${where}, which claimed it ahead and has not reported its start`
      : `It has been ${awaitsTransaction ? 'waiting for a connection for its transaction' : 'running'} on ${where} for ${span(runningMs)}`,
    stall && `the node is stalled: ${stall}`,
    owner.state === 'draining' && 'the node is shutting down',
    pauseRequested && 'it will be paused if this execution does not end it',
  ];
  return {
    reason: 'running',
    sentence: `${clauses.filter(Boolean).join('; ')}.`,
    mend: stall ? UNSTALL : awaitsTransaction ? ENLARGE_POOL : undefined,
    node: owner.id,
    runningMs,
    execution: executions + (begunAt ? 0 : 1),
    pauseRequested,
  };
}

function atStep(one: JobCase): Because | undefined {
  const held = heldAtStep(one);
  const obstacle = held && firstOf(OBSTACLES, one);
  if (!obstacle) return held;
  return {
    ...held,
    sentence: `${held.sentence} ${obstacle.sentence}`,
    mend: obstacle.mend,
    obstacle: obstacle.reason,
  };
}

function delayed(one: JobCase): Because | undefined {
  const { job, now, lastExecution, outageAt } = one;
  const { scheduledAt: dueAt, error, failures, crashes } = job;
  const dueInMs = msBetween(now, dueAt);
  if (dueInMs <= 0 || job.status === 'waiting') return undefined;
  const obstacle = firstOf(OBSTACLES, one);
  const but = obstacle ? `, but ${obstacle.sentence.replace(/^./, (first) => first.toLowerCase())}` : '.';
  const due = `is due in ${span(dueInMs)}, at ${isoText(dueAt)}${but}`;
  const delay = { mend: obstacle?.mend, dueAt, dueInMs, obstacle: obstacle?.reason };
  switch (lastExecution?.outcome) {
    case 'retried':
      return {
        reason: 'backoff',
        sentence: `It is backing off after failure ${failures}${errorOf(job)} and ${due}`,
        ...delay,
        error,
        failures,
      };
    case 'crashed':
      return {
        reason: 'crashed',
        sentence: `It was running in ${counted(crashes, 'crash', 'crashes')} of its node and ${due}`,
        ...delay,
        node: lastExecution.node,
        crashes,
      };
    case 'snoozed':
      if ((outageAt ?? lastExecution.error) && error?.startsWith(DATABASE_FAULT)) {
        return {
          reason: 'database_fault',
          sentence: `It was postponed without using a retry (${firstLine(error)}). It ${due}`,
          ...delay,
          mend: delay.mend ?? CHECK_TRANSACTIONS,
          error,
          since: outageAt,
        };
      }
      if (!outageAt && lastExecution.error === undefined)
        return { reason: 'snoozed', sentence: `It was snoozed and ${due}`, ...delay };
      return {
        reason: 'service_down',
        sentence: `A service has put it off${outageAt ? ` since ${span(msBetween(outageAt, now))} ago` : ''}${errorOf(job)}, which costs no retry for up to ${span(LONGEST_OUTAGE_MS)} in a row. It ${due}`,
        ...delay,
        error,
        since: outageAt,
      };
    default:
      return { reason: 'not_due', sentence: `It ${due}`, ...delay };
  }
}

function lanePaused({ job, cluster, now }: WorkCase): Obstacle | undefined {
  const pause = cluster.pausedLanes.find(({ lane }) => lane === job.lane);
  return pause && pauseOf(pause, now);
}

export function pauseOf({ lane, pausedAt }: ReasonData['lane_paused'], now: Date): Obstacle {
  return {
    reason: 'lane_paused',
    sentence: `Lane ${quoted(lane)} has been paused for ${span(msBetween(pausedAt, now))}.`,
    mend: `Run ${command('resume', 'lane', ...asWord(lane))}.`,
    lane,
    pausedAt,
  };
}

function noNode(one: WorkCase): Obstacle | undefined {
  if (one.live.length > 0) return undefined;
  const { clause, ...last } = lastHandler(one);
  const sentence = `No node is alive to run the handler of ${quoted(one.job.name)}${clause}.`;
  return { reason: 'no_node', sentence, mend: START_A_WORKER, ...last };
}

function noHandler(one: WorkCase): Obstacle | undefined {
  if (one.withHandler.length > 0) return undefined;
  const { name } = one.job;
  const { clause, ...last } = lastHandler(one);
  const hint =
    clause ||
    didYouMean(
      name,
      one.live.flatMap(({ handlers }) => handlers),
    );
  return {
    reason: 'no_handler',
    sentence: `No live node has a handler for ${quoted(name)}${hint}.`,
    mend: `Deploy a worker with that @Job handler, or give the jobs up for good with ${command('cancel', `--name=${listItem(name)}`)}; with "abandon" for "cancel" if they have steps to undo.`,
    name,
    ...last,
  };
}

/** A silent node has a row still, and no departure yet. */
function lastHandler({ job, cluster, now }: WorkCase): ReasonData['no_node'] & { clause: string } {
  const [last] = [
    ...cluster.lastHandlers.filter(({ name }) => name === job.name),
    ...cluster.nodes
      .filter(({ handlers }) => handlers.includes(job.name))
      .map(({ id, heartbeatAt }) => ({ node: id, seenAt: heartbeatAt })),
  ].sort((a, b) => msBetween(a.seenAt, b.seenAt));
  if (!last) return { clause: '' };
  const clause = `; node ${quoted(last.node)} had it last, ${span(msBetween(last.seenAt, now))} ago`;
  return { clause, lastNode: last.node, lastSeenAt: last.seenAt };
}

function didYouMean(word: string, known: readonly string[]): string {
  const near = nearest(word, [...new Set(known)]);
  return near === undefined || near === word ? '' : ` (did you mean ${quoted(near)}?)`;
}

function versionTooNew({ job, withHandler, withVersion }: WorkCase): Obstacle | undefined {
  if (withVersion.length > 0) return undefined;
  const { name, version, hashedVersion } = job;
  const newestVersion = Math.max(...withHandler.map((node) => versionOn(node, name)));
  if (newestVersion >= version) {
    const nodes = idsOf(withHandler.filter((node) => versionOn(node, name) >= version));
    const lack = hashedVersion ? 'would give its steps other idempotency keys' : 'knows no steps';
    return {
      reason: 'version_too_new',
      sentence: `No live node can go on with the recorded steps of ${quoted(name)}: the release of nestjs-ratchet on ${nodesNamed(nodes)} ${lack}.`,
      mend: 'Deploy a worker with this release of nestjs-ratchet, or a later one.',
      name,
      version,
      newestVersion: Number.isFinite(newestVersion) ? newestVersion : version,
      lacksSteps: true,
    };
  }
  return {
    reason: 'version_too_new',
    sentence: `No live node can run version ${version} of ${quoted(name)}: the newest handler has version ${newestVersion}.`,
    mend: `Deploy a worker with version ${version} of the definition, or a later one.`,
    name,
    version,
    newestVersion,
  };
}

/** Nodes could run it, and none of them claims from its lane at its priority. */
function noBucket({ job, live, withVersion, claiming }: WorkCase): Obstacle | undefined {
  if (claiming.length > 0) return undefined;
  const { lane, name } = job;
  const inLane = withVersion.filter(({ lanes }) => lanes.includes(lane));
  const willing = inLane.filter((node) => !disables(node, job));
  if (willing.length > 0 && willing.every(isDrained)) {
    const nodes = idsOf(willing);
    const byHand = willing.find(({ state }) => state === 'running');
    return {
      reason: 'node_drained',
      sentence: `Every node that runs ${quoted(name)} in lane ${quoted(lane)} is ${byHand ? 'drained' : 'shutting down'}: ${nodesNamed(nodes)}.`,
      mend: byHand ? undrain(byHand.id) : START_A_WORKER,
      lane,
      nodes,
    };
  }
  // No fallback bucket is opened for what any node serves, even one without the handler.
  const others = idsOf(live.filter((node) => serves(node, job)));
  const fallback =
    others.length > 0 || withVersion.every(isDrained)
      ? ''
      : ' Otherwise a fallback bucket takes over after `fallbackAfter`.';
  if (inLane.length > 0 && willing.length === 0) {
    const priority = priorityOf(job.priority);
    const nodes = idsOf(inLane);
    return {
      reason: 'priority_disabled',
      sentence: `Priority ${priority} of lane ${quoted(lane)} is switched off on ${nodesNamed(nodes)}.`,
      mend: `Give the priority a bucket in the option \`lanes\`.${fallback}`,
      lane,
      priority,
      nodes,
    };
  }
  return {
    reason: 'lane_unserved',
    sentence:
      others.length > 0
        ? `Lane ${quoted(lane)} is served only by ${nodesNamed(others)}, which cannot run ${quoted(name)}.`
        : `No bucket serves lane ${quoted(lane)}${didYouMean(
            lane,
            live.flatMap(({ lanes }) => lanes),
          )}.`,
    mend: `Add the lane to \`lanes\` or \`serveLanes\` of a node that has the handler, or move the jobs with \`RatchetBuckets.moveLane\`.${fallback}`,
    lane,
  };
}

/** A claim locks the row too, for a moment. */
const LOCKED_MS = 1_000;

function rowLocked({ holder, holderAdvice }: JobCase): Because | undefined {
  if (!holder) return undefined;
  const { pid, application, openForMs } = holder;
  if (openForMs === undefined ? application.startsWith('ratchet/') : openForMs < LOCKED_MS) return undefined;
  return {
    reason: 'row_locked',
    sentence: `Nodes skip it, because a transaction of session ${pid} (${quoted(redactSecrets(application))}) keeps its row locked.`,
    mend: holderAdvice ?? 'Commit or roll back that transaction.',
    holder,
  };
}

function nodesStalled({ claiming }: JobCase): Because | undefined {
  const stalls = claiming.map(
    (node) =>
      stallOf(node) ??
      (node.vitals?.faults.includes('exchange') ? 'the database refuses its claims or outcomes' : undefined),
  );
  if (stalls.includes(undefined)) return undefined;
  const nodes = idsOf(claiming);
  return {
    reason: 'node_stalled',
    sentence: `It is due, but waits for ${nodesNamed(nodes)}: ${[...new Set(stalls)].slice(0, 2).join(', or ')}.`,
    mend: `Read the node's log, and run ${command('diagnose')}.`,
    nodes,
  };
}

function slotsFull({ job: { lane }, claiming, ahead }: JobCase): Because | undefined {
  const working = claiming.filter((node) => !stallOf(node));
  if (!working.every((node) => isFull(node, lane))) return undefined;
  const nodes = idsOf(working);
  const hung = sum(working.map((node) => abortedOn(node)));
  const byHung = hung > 0 ? `, ${hung} by handlers that go on after a timeout or cancel` : '';
  return {
    reason: 'slots_full',
    sentence: `It is due${behind(ahead)}, but all slots for lane ${quoted(lane)} on ${nodesNamed(nodes)} are taken${byHung}.`,
    mend:
      hung > 0
        ? STOP_AT_SIGNAL
        : `Wait, raise \`concurrency\` or add a node; ${command('jobs', '--status=running')} shows what holds them.`,
    lane,
    nodes,
    hung,
    ahead,
  };
}

const behind = (ahead = 0): string => (ahead > 0 ? `, behind ${jobsCounted(ahead)}` : '');

function isolated({ job: { crashes, lane }, claiming }: JobCase): Because | undefined {
  const free = claiming.filter((node) => !isFull(node, lane));
  if (crashes < 2 || !free.every(({ buckets }) => buckets.some(({ suspects }) => suspects))) return undefined;
  return {
    reason: 'isolated',
    sentence: `It was running in ${crashes} crashes, and waits for another such job: a node runs only one of them at a time.`,
    crashes,
  };
}

/** Nothing is in its way. */
function queued({ job, now, claiming, ahead }: JobCase): Because {
  const nodes = idsOf(claiming);
  const waitedMs = msBetween(job.scheduledAt, now);
  const polls = claiming.every(({ vitals }) => vitals?.coordinatorFault !== undefined);
  return {
    reason: 'queued',
    sentence: `It has been due for ${span(waitedMs)}${behind(ahead)}, and waits for the next ${polls ? 'poll' : 'claim'} of ${nodesNamed(nodes)}.`,
    mend: polls ? `Wakeups do not arrive: run ${command('diagnose')}.` : undefined,
    nodes,
    waitedMs,
    ahead,
  };
}

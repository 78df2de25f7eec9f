/** What can be wrong with jobs, lanes and schedules. Waiting jobs are judged by the rules that explain a single one. */
import { counted } from '../../errors/wording.js';
import { type ClusterFacts, type JobsFacts, NO_SLOT_MS, type WaitingJobs } from '../../store/reason-store.js';
import type { BacklogView } from '../../store/statistics-store.js';
import { cycleFindings } from './cycle-reasons.js';
import type { Finding } from './explanation.js';
import { limitFindings } from './limit-reasons.js';
import { asWord, command, START_A_WORKER } from '../../store/findings/mends.js';
import { candidatesFor, isFull, sum } from './nodes.js';
import { type Obstacle, obstacleTo, pauseOf } from './reasons.js';
import { firstLine, jobsCounted, listed, msBetween, quoted, span } from '../../store/findings/words.js';

const OLD_BACKLOG_MS = 15 * 60_000;

export function* jobFindings(facts: JobsFacts): Iterable<Finding> {
  const { now, cluster, failed, brokenSchedules, findings = [], cutAfterLane } = facts;
  yield* cluster.nodes.every(({ silent }) => silent) ? [noNode(facts)] : waitingFindings(facts);
  for (const pause of cluster.pausedLanes) yield findingOf(pauseOf(pause, now), 'info');
  yield* limitFindings(facts);
  yield* cycleFindings(facts);
  if (failed.length > 0) {
    const count = sum(failed.map((group) => group.count));
    const names = failed.map(({ name }) => name);
    yield {
      code: 'jobs_failed',
      severity: 'warning',
      sentence: `In the last hour, ${jobsCounted(count)} failed for good: ${listed(names)}.`,
      mend: `Read the errors with ${command('jobs', '--errors')}, fix the cause, and redrive the jobs.`,
      data: { count, names },
    };
  }
  for (const { id, fault } of brokenSchedules) {
    yield {
      code: 'schedule_broken',
      severity: 'critical',
      sentence: `Schedule ${quoted(id)} does not fire (${firstLine(fault)}).`,
      mend: `Correct it with a deploy or \`update\`, or try again with ${command('resume', 'schedule', ...asWord(id))}.`,
      data: { schedule: id, fault },
    };
  }
  yield* findings;
  if (cutAfterLane !== undefined) {
    yield {
      code: 'check_failed',
      severity: 'info',
      sentence: `Too many lanes have waiting jobs: those after ${quoted(cutAfterLane)} were not checked.`,
      mend: `Ask for one of their jobs with ${command('explain', 'ID')}.`,
      data: { check: 'jobs', cutAfterLane },
    };
  }
}

function noNode({ waiting, now }: JobsFacts): Finding {
  const due = waiting.find(({ dueAt }) => dueAt <= now);
  return {
    code: 'no_node',
    severity: due ? 'critical' : 'warning',
    sentence: `No node is alive${due ? `, and jobs have been due for ${span(msBetween(due.dueAt, now))}` : ', so no job or schedule runs'}.`,
    mend: START_A_WORKER,
    data: due ? { exampleId: due.exampleId, dueAt: due.dueAt } : {},
  };
}

/** One finding for each obstacle, and for each lane that is far behind without one. The groups come in the order of their due times. */
function* waitingFindings({ waiting, backlog, cluster, now }: JobsFacts): Iterable<Finding> {
  const held = new Map<string, { obstacle: Obstacle; first: WaitingJobs; count: number }>();
  const oldest = new Map<string, WaitingJobs>();
  for (const jobs of waiting) {
    const obstacle = obstacleTo(jobs, cluster, now);
    if (!obstacle) {
      // Behind a limit a backlog is as it should be, unless the limit has room and the nodes have none.
      const isBacklog = !jobs.limited || (jobs.cause === 'claim' && lacksSlot(jobs, cluster));
      if (isBacklog && !oldest.has(jobs.lane)) oldest.set(jobs.lane, jobs);
    } else if (obstacle.reason !== 'lane_paused') {
      const { first = jobs, count = 0 } = held.get(obstacle.sentence) ?? {};
      held.set(obstacle.sentence, { obstacle, first, count: count + jobs.count });
    }
  }
  for (const { obstacle, first, count } of held.values()) {
    const { exampleId, dueAt } = first;
    const finding = findingOf(obstacle, dueAt <= now ? 'critical' : 'warning');
    yield {
      ...finding,
      sentence: `${finding.sentence} At least ${counted(count, 'job waits', 'jobs wait')}.`,
      data: { ...finding.data, count, exampleId, dueAt },
    };
  }
  for (const jobs of oldest.values()) {
    const { lane, dueAt, exampleId } = jobs;
    const waitedMs = msBetween(dueAt, now);
    const hasNoSlot = lacksSlot(jobs, cluster);
    if (waitedMs < (hasNoSlot ? NO_SLOT_MS : OLD_BACKLOG_MS)) continue;
    const counts = backlog && countsOf(backlog, lane);
    const others =
      counts && counts.heldByLimit + counts.atWait > 0
        ? ` The lane has ${counts.due} due, ${counts.heldByLimit} held by a limit and ${counts.atWait} at a wait.`
        : '';
    yield {
      code: 'backlog_old',
      severity: waitedMs < OLD_BACKLOG_MS ? 'info' : 'warning',
      sentence: `The oldest job of lane ${quoted(lane)} has been due for ${span(waitedMs)}${hasNoSlot ? ', and all slots for it are taken' : ''}.${others}`,
      mend: hasNoSlot
        ? `See what holds them with ${command('jobs', '--status=running')}. If those hang, restart their process; if not, wait, raise \`concurrency\` or add a node.`
        : `Run ${command('explain', exampleId)}.`,
      data: { lane, waitedMs, exampleId, ...counts },
    };
  }
}

function countsOf(
  backlog: readonly BacklogView[],
  lane: string,
): Record<'due' | 'heldByLimit' | 'atWait', number> {
  const streams = backlog.filter((stream) => stream.lane === lane);
  const total = (field: 'due' | 'heldByLimit' | 'atWait'): number =>
    sum(streams.map((stream) => stream[field] ?? 0));
  return { due: total('due'), heldByLimit: total('heldByLimit'), atWait: total('atWait') };
}

function lacksSlot(jobs: WaitingJobs, cluster: ClusterFacts): boolean {
  return candidatesFor(jobs, cluster).claiming.every((node) => isFull(node, jobs.lane));
}

function findingOf({ reason, sentence, mend, ...data }: Obstacle, severity: Finding['severity']): Finding {
  return { code: reason, severity, sentence, mend, data };
}

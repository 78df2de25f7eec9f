/**
 * Produces the findings of `diagnose` about jobs, lanes and schedules. Called by examiner.ts.
 * Waiting jobs are checked with the same rules that `explain` uses for a single job, so the two always agree.
 */
import { heldStepIn } from '../errors/step-errors.js';
import { counted } from '../errors/wording.js';
import {
  type ClusterFacts,
  type JobsFacts,
  NO_SLOT_MS,
  type WaitingJobs,
} from '../store/operations/reason-store.js';
import { quote } from '../store/findings/quotes.js';
import type { BacklogView } from '../store/operations/statistics-store.js';
import { describeFlood, heldBacklogFindings } from './backlog-findings.js';
import { cycleFindings } from './cycle-reasons.js';
import { mainInstanceOf } from './entry-reasons.js';
import type { FindingDraft } from './explanation.js';
import { limitFindings } from './limit-reasons.js';
import { asPositional, command, START_A_WORKER } from '../store/findings/fixes.js';
import { type FindingFilter, filterFlags } from '../store/findings/filter-words.js';
import { idsFilter } from '../store/findings/finding.js';
import { RECENTLY_MS } from '../store/rules/facts.js';
import { candidatesFor, isFull, slotUsers, sum } from './nodes.js';
import { type Obstacle, obstacleTo, pauseOf, queuedJobs } from './reasons.js';
import { repairHeld } from './step-reasons.js';
import { jobsCounted, listed, msBetween, quoted, roundedDuration } from '../store/findings/words.js';

const OLD_BACKLOG_MS = 15 * 60_000;

export function* jobFindings(facts: JobsFacts): Iterable<FindingDraft> {
  const { now, cluster, failed, brokenSchedules, openBreakers = [], findings = [], cutAfterLane } = facts;
  const hasNoNode = cluster.nodes.every(({ silent }) => silent);
  const waiting = hasNoNode ? [noNode(facts)] : [...waitingFindings(facts)];
  yield* waiting;
  const late = facts.waiting.filter(
    ({ limited, dueAt }) => limited && msBetween(dueAt, now) >= OLD_BACKLOG_MS,
  );
  const lateLanes = new Set(hasNoNode ? [] : late.map(({ lane }) => lane));
  for (const { data } of waiting) if (data['state'] === 'limited') lateLanes.delete(data['lane'] as string);
  yield* heldBacklogFindings(facts, lateLanes);
  for (const pause of cluster.pausedLanes) yield findingOf(pauseOf(pause, now), 'info');
  yield* limitFindings(facts);
  yield* cycleFindings(facts);
  yield* heldFindings(facts);
  yield* undoFindings(facts);
  if (failed.length > 0) {
    const count = sum(failed.map((group) => group.count));
    const names = failed.map(({ name }) => name);
    const limits = openBreakers.flatMap((open) =>
      open.names.some((name) => names.includes(name)) ? open.limit : [],
    );
    const filter = { status: 'failed', ended: { from: new Date(now.getTime() - RECENTLY_MS) } } as const;
    yield {
      code: 'jobs_failed',
      severity: 'warning',
      sentence: `In the last hour, ${jobsCounted(count)} failed permanently: ${listed(names)}.`,
      fix:
        `Run ${command('jobs', ...filterFlags(filter))} to see the errors. ` +
        (limits.length > 0
          ? `Some of these jobs use a limit with an open circuit breaker (${listed(limits)}), so their service may still be down. Do not redrive them until the breaker has closed. ` +
            'If no job is waiting to be its trial, redrive a single job by its id.'
          : `Fix the cause, and then run ${command('redrive', ...filterFlags(filter))}.`),
      data: { count, names, ...(limits.length > 0 && { openBreakers: limits }) },
      filter,
    };
  }
  for (const { id, fault } of brokenSchedules) {
    yield {
      code: 'schedule_broken',
      severity: 'critical',
      sentence: `Schedule ${quoted(id)} is not creating jobs because of an error (${quote(fault)}).`,
      fix:
        'Correct the schedule with a deploy or with `RecurringScheduler.update`. ' +
        `To try it again without a change, run ${command('resume', 'schedule', ...asPositional(id))}.`,
      data: { schedule: id, fault },
    };
  }
  yield* findings;
  if (cutAfterLane !== undefined) {
    yield {
      code: 'check_failed',
      severity: 'info',
      sentence: `Too many lanes have waiting jobs to check them all. Lanes whose names sort after ${quoted(cutAfterLane)} were not checked.`,
      fix: `To check a job in one of those lanes, run ${command('explain', 'ID')}.`,
      data: { check: 'jobs', cutAfterLane },
    };
  }
}

/** Yields one finding for each step, because after a rollback other jobs are held than before it. */
function* heldFindings({ heldJobs = [] }: JobsFacts): Iterable<FindingDraft> {
  for (const jobs of Map.groupBy(heldJobs, ({ name, error }) => `${name}\n${heldStepIn(error)}`).values()) {
    const { id: exampleId = 'ID', name = '', error = '' } = jobs[0] ?? {};
    const step = heldStepIn(error);
    const filter: FindingFilter = step ? { name, heldAt: step } : { name, held: true };
    const areUndoing = jobs.every(({ undoing }) => undoing);
    yield {
      code: 'steps_changed',
      severity: 'critical',
      sentence:
        `At least ${counted(jobs.length, 'job')} named ${quoted(name)} ${jobs.length === 1 ? 'is' : 'are'} held, because the last replay did not reach the recorded step ${quoted(step)}. ` +
        `One such job is ${exampleId}. A job fails after it has been held for 24 hours.`,
      fix: repairHeld(filterFlags(filter), 'each job', step, areUndoing),
      data: { name, step, count: jobs.length, exampleId },
      filter,
    };
  }
}

function* undoFindings({ owedUndos = [] }: JobsFacts): Iterable<FindingDraft> {
  for (const [name, jobs] of Map.groupBy(owedUndos, (job) => job.name)) {
    const exampleId = jobs[0]?.id ?? 'ID';
    yield {
      code: 'undo_owed',
      severity: 'critical',
      sentence: `At least ${counted(jobs.length, 'job')} named ${quoted(name)} failed permanently with steps that have not been undone. The effects of those steps, such as a charge, remain.`,
      fix:
        `Run ${command('explain', exampleId)} to see why the latest job failed. Fix the cause, and then redrive the job. ` +
        'If you have reversed the effects yourself, discard the job.',
      data: { name, count: jobs.length, exampleId },
      filter: { status: 'failed', ...idsFilter(jobs) },
    };
  }
}

function noNode({ waiting, now }: JobsFacts): FindingDraft {
  const due = waiting.find(({ dueAt }) => dueAt <= now);
  return {
    code: 'no_node',
    severity: due ? 'critical' : 'warning',
    sentence: due
      ? `No node is alive, and jobs have been due for up to ${roundedDuration(msBetween(due.dueAt, now))}.`
      : 'No node is alive, so no jobs or schedules can run.',
    fix: START_A_WORKER,
    data: due ? { exampleId: due.exampleId, dueAt: due.dueAt } : {},
  };
}

/**
 * Yields one finding for each obstacle that keeps jobs from starting, such as a missing handler. Also yields one for
 * each lane that has no obstacle, but whose oldest job has been due for a long time. `waiting` is sorted by due time,
 * so a lane's first entry has its oldest job.
 */
function* waitingFindings(facts: JobsFacts): Iterable<FindingDraft> {
  const { waiting, backlog, cluster, now } = facts;
  const held = new Map<string, { obstacle: Obstacle; first: WaitingJobs; count: number }>();
  const oldest = new Map<string, WaitingJobs>();
  for (const jobs of waiting) {
    const obstacle = obstacleTo(jobs, cluster, now);
    if (!obstacle) {
      // Entries of a spool wait for another database, so they are not a backlog of this instance.
      if (mainInstanceOf(jobs.name) !== undefined) continue;
      // It is normal for jobs to queue up behind a limit. Such jobs count as a backlog only if the limit would let them
      // start, but no worker has a free slot.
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
      sentence: `${finding.sentence} At least ${counted(count, 'job is', 'jobs are')} waiting.`,
      data: { ...finding.data, count, exampleId, dueAt },
      ...filterOf(obstacle),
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
        ? ` The lane has ${counted(counts.due, 'job')} due, ${counts.heldByLimit} held back by a limit ` +
          `and ${counts.atWait} waiting at a step.`
        : '';
    const flood = describeFlood(jobs, facts);
    yield {
      code: 'backlog_old',
      severity: waitedMs < OLD_BACKLOG_MS ? 'info' : 'warning',
      sentence: `The oldest job in lane ${quoted(lane)} has been due for ${roundedDuration(waitedMs)}${hasNoSlot ? ', and all slots for this lane are in use' : ''}.${others}${flood ? ` ${flood.sentence}` : ''}`,
      fix:
        (flood?.fix ?? '') +
        (hasNoSlot
          ? `Run ${command('jobs', ...filterFlags(slotUsers(candidatesFor(jobs, cluster))))} to see which jobs use the slots. ` +
            'If those jobs hang, restart their process. Otherwise wait, raise `concurrency` or add a node.'
          : `Run ${command('explain', exampleId)} to see why that job has not started.`),
      data: { lane, waitedMs, exampleId, ...counts, ...flood?.data },
      ...(flood && { filter: flood.filter }),
    };
  }
}

/** The other obstacles are about a lane or a node. No filter selects the jobs that need a module option. */
function filterOf(obstacle: Obstacle): Pick<FindingDraft, 'filter'> {
  if (obstacle.reason === 'no_handler') return { filter: queuedJobs(obstacle.name) };
  if (obstacle.reason !== 'version_too_new' || obstacle.lacksFeatures) return {};
  return { filter: { ...queuedJobs(obstacle.name), version: obstacle.version } };
}

function countsOf(
  backlog: readonly BacklogView[],
  lane: string,
): Record<'due' | 'heldByLimit' | 'atWait', number> {
  const streams = backlog.filter((stream) => stream.lane === lane);
  const total = (field: 'due' | 'heldByLimit' | 'atWait'): number =>
    sum(streams.map((stream) => stream[field]));
  return { due: total('due'), heldByLimit: total('heldByLimit'), atWait: total('atWait') };
}

function lacksSlot(jobs: WaitingJobs, cluster: ClusterFacts): boolean {
  return candidatesFor(jobs, cluster).claiming.every((node) => isFull(node, jobs.lane));
}

function findingOf(
  { reason, sentence, fix, ...data }: Obstacle,
  severity: FindingDraft['severity'],
): FindingDraft {
  return { code: reason, severity, sentence, fix, data };
}

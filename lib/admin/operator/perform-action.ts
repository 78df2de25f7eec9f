/**
 * Performs an operator's action by calling the public services, and describes the result. Called by `Operator`. An action
 * that follows a preview must change only the jobs that this preview has described.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { defined } from '../../support/collections/defined.js';
import { counted } from '../../errors/wording.js';
import type { BulkOutcome } from '../../jobs/job-filter.js';
import { defineSignal } from '../../jobs/definition/steps.js';
import type { JobScheduler } from '../../client/job-scheduler.js';
import type { RatchetLimits } from '../../client/control/ratchet-limits.js';
import { statedScopes } from '../../client/workflows/signals.js';
import {
  type Action,
  type ActionOutcome,
  type BulkAction,
  isSingleJobAction,
  type JobActionKind,
  type SingleJobAction,
} from './action.js';
import {
  childrenNote,
  doneSentence,
  interruptedSentence,
  leftOutNote,
  nothingSentence,
  outdatedNote,
  startOverNote,
  STILL_NEEDED,
  waitingNote,
} from './action-words.js';
import { blockedKeyOf } from './blocked-keys.js';
import { checkCount } from './bulk-targets.js';
import { type ForkAction, performFork } from './fork-action.js';
import type { LimitAction } from './limit-action.js';
import { obstacleOf } from './obstacles.js';
import { changeSinceShown, examineJob, idsIn, nextMoment, selectJobs } from './seen-jobs.js';
import { actOnFilter, NOW, type Services } from './services.js';
import { countWorkflows, laneNote, parentNote, sideEffectsOf } from './side-effects.js';
import { checkSignalScope } from './signal-action.js';

/** Why a bulk action can leave a matching job unchanged. Each text follows a count, as in "Left out 2 jobs". */
const LEFT_OUT_REASONS: Partial<Record<JobActionKind, string>> = {
  redrive: 'whose business key is held by a live job',
  cancel: 'whose status changed in the meantime or whose steps are being undone',
  move: 'whose status changed in the meantime or whose lane and priority were already set',
};

/**
 * Performs an action and describes the result.
 *
 * @param signal - Stops a bulk action between two chunks of jobs.
 */
export async function performAction(
  services: Services,
  action: Action,
  signal?: AbortSignal,
): Promise<ActionOutcome> {
  if (action.kind === 'fork') return performFork(services, action);
  if ('filter' in action) return performOnFilter(services, action, signal);
  // `reschedule` returns true for a job that was due already.
  if (isSingleJobAction(action) && (action.seen ?? action.asOf ?? action.kind === 'run_now')) {
    const { obstacle, isOutdated } = await examineJob(services, action);
    // The redrive itself throws for a job that has not failed, and that error has a code.
    if (obstacle && (isOutdated || action.kind !== 'redrive'))
      return { sentence: nothingSentence(action, obstacle), changed: 0, ...(isOutdated && { outdated: 1 }) };
  }
  if (action.kind === 'unblock_limit' && action.seen) {
    const blocker = (await blockedKeyOf(services, action))?.heldBy;
    if (blocker !== undefined && !action.seen.any?.includes(blocker)) {
      const obstacle = `is now blocked by job ${blocker}, which the preview has not shown`;
      return { sentence: nothingSentence(action, obstacle), changed: 0, outdated: 1 };
    }
  }
  // Query how the action affects jobs with steps before performing it. If this query ran afterwards and failed, a
  // completed action would be reported as failed.
  const { note } = await sideEffectsOf(services, action);
  const result = await actOnTarget(services, action);
  if (result === true) return { sentence: doneSentence(action) + note, changed: 1 };
  if (typeof result === 'object')
    return { ...result, sentence: `${doneSentence(action)} ${result.sentence}`, changed: 1 };
  return { sentence: nothingSentence(action, result), changed: 0 };
}

async function performOnFilter(
  services: Services,
  given: BulkAction,
  signal: AbortSignal | undefined,
): Promise<ActionOutcome> {
  const { action, outdated: gone } =
    given.seen || given.counted === undefined
      ? { action: given, outdated: 0 }
      : await checkCount(services, given, given.counted, await nextMoment(services));
  const filter = await selectJobs(services, action);
  const selected = filter && { ...action, filter };
  // The count must come first, because a redrive takes the workflows out of the dead letter.
  const workflows = selected?.kind === 'redrive' ? await countWorkflows(services, selected) : undefined;
  const noteOnParent = selected ? await parentNote(services, selected).catch(() => '') : '';
  const outcome: BulkOutcome = selected
    ? ((await actOnFilter(services, selected, { signal })) as BulkOutcome)
    : { matched: 0, changed: 0, aborted: false };
  const { matched, changed, aborted, leftOut = 0, superseded, waitingLeftOut, children, failAgain } = outcome;
  const why = LEFT_OUT_REASONS[action.kind] ?? 'whose status changed in the meantime';
  const others = matched - changed - leftOut;
  const outdated = gone + (action.seen && !aborted ? Math.max(0, idsIn(action.seen).length - matched) : 0);
  return {
    sentence:
      (aborted ? interruptedSentence(action, outcome) : doneSentence(action, changed)) +
      outdatedNote('Left out', outdated) +
      (others > 0 ? ` Left out ${counted(others, 'job')} ${why}.` : '') +
      leftOutNote('Left out', action.kind, { leftOut, superseded }) +
      waitingNote(waitingLeftOut) +
      startOverNote(workflows?.startOver) +
      childrenNote('Also redrove', 'will', { children: aborted ? 0 : children, failAgain }) +
      noteOnParent +
      (await laneNote(services, action)),
    matched,
    changed,
    ...(outdated > 0 && { outdated }),
    ...(leftOut > 0 && { leftOut }),
    ...(superseded && { superseded }),
    ...defined({ waitingLeftOut, children, failAgain }),
  };
}

/**
 * Performs an action that has a single target.
 *
 * @returns true, or the reason why nothing changed, as a phrase that follows the target's name ("is already paused").
 * An action that has more to report returns those details instead of true.
 */
async function actOnTarget(
  { scheduler, buckets, recurring, limits, steps, instance }: Services,
  action: Exclude<Action, BulkAction | ForkAction>,
): Promise<true | string | ActionOutcome> {
  if ('limit' in action) return actOnLimit(limits.forAllTenants(), action);
  switch (action.kind) {
    case 'signal': {
      const { signal, payload, key, id } = action;
      const definition = defineSignal<unknown>(signal, { instance, perTenant: false });
      statedScopes.set(definition, (await checkSignalScope(steps, action)).scope);
      await scheduler.signal(definition, payload, defined({ key, id }));
      return true;
    }
    case 'pause_lane':
      return (await buckets.pauseLane(action.lane)) || 'is already paused';
    case 'resume_lane':
      return (await buckets.resumeLane(action.lane)) || 'is not paused';
    case 'drain_lane':
      await buckets.drainLane(action.lane);
      return true;
    case 'drain_node':
      await buckets.drainNode(action.id);
      return true;
    case 'undrain_node':
      return (await buckets.undrainNode(action.id)) || 'is not drained';
    case 'drain_bucket':
      return (await buckets.drainBucket(action.id)) || 'is already closing';
    case 'pause_schedule':
      return (await recurring.pause(action.id)) || 'is already paused';
    case 'resume_schedule':
      return (await recurring.resume(action.id)) || 'is not paused';
    case 'delete_schedule': {
      // A schedule that was made at run time is the app's data, so only the app deletes it.
      if ((await recurring.get(action.id))?.origin === 'api')
        return 'was created at run time, and is never dormant';
      const { canceledJobs } = await recurring.delete(action.id);
      return { sentence: `${counted(canceledJobs, 'job was', 'jobs were')} canceled.` };
    }
    case 'run_schedule': {
      const overlap = 'overlap' in action ? action.overlap : undefined;
      const { outcome, heldBy, job } = await recurring.trigger(action.id, { overlap, transaction: false });
      if (job) return { sentence: `Its job is ${job.id}.`, jobId: job.id };
      if (heldBy) return `needs a business key that is held by job ${heldBy}`;
      if (outcome === 'skipped') return 'has an earlier job that has not ended yet';
      return { sentence: 'The run is queued, and gets a job when the earlier jobs have ended.' };
    }
    default:
      return actOnJob(scheduler, action);
  }
}

async function actOnLimit(limits: RatchetLimits, action: LimitAction): Promise<true | string> {
  const { limit, tenant } = action;
  const target = defined({ key: 'key' in action ? action.key : undefined, tenant });
  const isWhole = (target.key ?? tenant) === undefined;
  switch (action.kind) {
    case 'pause_limit':
      return (await limits.pause(limit)) || 'is already paused';
    case 'resume_limit':
      return (
        (await limits.resume(limit, target)) ||
        (isWhole ? 'is neither paused nor on hold' : 'has no hold of its own')
      );
    case 'hold_limit':
      await limits.hold(limit, action.durationMs, target);
      return true;
    case 'set_limit': {
      const { concurrency, rateLimit: rate } = action.numbers;
      const rateLimit = rate && { max: rate.max, duration: rate.durationMs };
      return (await limits.set(limit, { concurrency, rateLimit }, target)) || 'already has these values';
    }
    case 'clear_limit':
      return (
        (await limits.clear(limit, target)) ||
        (isWhole ? 'already uses the values that are set in your code' : 'has no values of its own')
      );
    case 'unblock_limit':
      return (
        (await limits.unblock(limit, target)) ||
        (isWhole
          ? 'has no blocked queue for jobs without a key. To unblock the jobs of a key, specify that key'
          : 'is not blocked by a failed job')
      );
  }
}

async function actOnJob(scheduler: JobScheduler, action: SingleJobAction): Promise<true | string> {
  if ((await changeJob(scheduler, action)) !== false) return true;
  const job = await scheduler.get(action.id);
  if (!job) throw ratchetError('JOB_NOT_FOUND', action.id);
  return (
    changeSinceShown(action, job) ??
    obstacleOf(action, job, -Infinity) ??
    (action.kind === 'discard' ? `is ${STILL_NEEDED}` : `has the status ${job.status}`)
  );
}

/** Returns false if the job was not changed. */
async function changeJob(scheduler: JobScheduler, action: SingleJobAction): Promise<unknown> {
  const { kind, id, asOf, toLane: lane, toPriority: priority } = action;
  if (kind === 'move') return scheduler.move(id, { lane, priority });
  if (kind === 'run_now') return scheduler.reschedule(id, NOW);
  // A deletion cannot be undone, so the store itself must check that the job has not ended again.
  if (kind === 'discard' && asOf)
    return (await scheduler.discard({ id, ended: { until: asOf } })).changed > 0;
  return scheduler[kind](id);
}

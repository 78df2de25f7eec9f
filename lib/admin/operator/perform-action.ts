/**
 * Performs or previews an operator's action by calling the public services, and builds the sentence that describes the
 * result. Called by `Operator`. The sentences are logged, so they must never contain a payload.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { defined } from '../../support/collections/defined.js';
import { counted, showValue } from '../../errors/wording.js';
import type {
  BulkOutcome,
  BulkPreview,
  JobFilter,
  MaybePreviewOptions,
  TimeWindow,
  WorkflowCounts,
} from '../../jobs/job-filter.js';
import { leavesOutWaiting, statusesFor } from '../../jobs/job-status.js';
import { defineSignal } from '../../jobs/definition/steps.js';
import { readActionFilter } from '../../client/job-arguments.js';
import { ChildRedrives, type WorkflowStore } from '../../store/steps/child-redrives.js';
import { forecastRedrive } from '../../diagnosis/redrive-reasons.js';
import type { JobScheduler } from '../../client/job-scheduler.js';
import { mayReorder, REORDER_ADVICE } from '../../client/control/debounce-order.js';
import type { RatchetBuckets } from '../../client/control/ratchet-buckets.js';
import type { RatchetLimits } from '../../client/control/ratchet-limits.js';
import type { RecurringScheduler } from '../../client/schedules/recurring-scheduler.js';
import type { RatchetStatistics } from '../statistics/ratchet-statistics.js';
import { narrowedTo } from '../../store/jobs/job-control.js';
import type { JobRecords } from '../../store/jobs/job-records.js';
import type { ReasonStore } from '../../store/operations/reason-store.js';
import type { JobCount } from '../../store/operations/statistics-store.js';
import type { StepStore } from '../../store/steps/step-store.js';
import { statedScopes } from '../../client/workflows/signals.js';
import {
  type Action,
  type ActionOutcome,
  type BulkAction,
  type Destination,
  type JobActionKind,
  jobActionOf,
  type SingleJobAction,
} from './action.js';
import { type ForkAction, performFork, previewFork } from './fork-action.js';
import type { LimitAction } from './limit-action.js';
import { durationText, numbersText } from './limit-words.js';
import { type AwaitedSignals, checkSignalScope } from './signal-action.js';
import { owesUndo } from './timeline.js';

export interface Services {
  readonly scheduler: JobScheduler;
  readonly recurring: RecurringScheduler;
  readonly buckets: RatchetBuckets;
  readonly limits: RatchetLimits;
  readonly statistics: RatchetStatistics;
  readonly steps: AwaitedSignals & Pick<StepStore, 'forkSource'>;
  readonly store: WorkflowStore & Pick<JobRecords, 'find'>;
  readonly reasons: Pick<ReasonStore, 'job'>;
  /** The name of the instance that the services belong to. Undefined for the default instance. */
  readonly instance?: string | undefined;
}

interface Wording {
  readonly verb: string;
  readonly past: string;
  readonly thing: string;
  /**
   * A sentence that explains the consequences of the action, if its verb (such as "pause") does not make them clear. It
   * is shown in both the preview and the result.
   */
  readonly effect?: string;
}

export const WORDING: Readonly<Record<Action['kind'], Wording>> = {
  cancel: { verb: 'cancel', past: 'Canceled', thing: 'job' },
  abandon: {
    verb: 'abandon',
    past: 'Abandoned',
    thing: 'job',
    effect: 'This cancels a job without undoing any more of its steps.',
  },
  redrive: { verb: 'redrive', past: 'Redrove', thing: 'job' },
  pause: { verb: 'pause', past: 'Paused', thing: 'job' },
  resume: { verb: 'resume', past: 'Resumed', thing: 'job' },
  run_now: {
    verb: 'bring forward',
    past: 'Brought forward',
    thing: 'job',
    effect: 'This sets the due time to now.',
  },
  move: { verb: 'move', past: 'Moved', thing: 'job' },
  discard: {
    verb: 'discard',
    past: 'Discarded',
    thing: 'job',
    effect: 'This permanently deletes a job with its payload, result, steps, logs and failure jobs.',
  },
  fork: { verb: 'fork', past: 'Forked', thing: 'job' },
  pause_schedule: {
    verb: 'pause',
    past: 'Paused',
    thing: 'schedule',
    effect: 'The schedule will create no jobs until it is resumed.',
  },
  resume_schedule: { verb: 'resume', past: 'Resumed', thing: 'schedule' },
  run_schedule: { verb: 'trigger', past: 'Triggered', thing: 'schedule' },
  delete_schedule: {
    verb: 'delete',
    past: 'Deleted',
    thing: 'schedule',
    effect: 'This deletes a dormant schedule with its occurrences, and cancels its jobs.',
  },
  pause_lane: {
    verb: 'pause',
    past: 'Paused',
    thing: 'lane',
    effect: 'No job in this lane will start until the lane is resumed.',
  },
  resume_lane: { verb: 'resume', past: 'Resumed', thing: 'lane' },
  drain_lane: {
    verb: 'drain',
    past: 'Draining',
    thing: 'lane',
    effect: 'Running jobs will finish, and no other job will start until the lane is resumed.',
  },
  pause_limit: {
    verb: 'pause',
    past: 'Paused',
    thing: 'limit',
    effect: 'No job with this limit will start until the limit is resumed.',
  },
  resume_limit: {
    verb: 'resume',
    past: 'Resumed',
    thing: 'limit',
    effect: 'This ends the pause and all holds of the limit.',
  },
  hold_limit: {
    verb: 'hold',
    past: 'Held',
    thing: 'limit',
    effect: 'None of its jobs will start during that time.',
  },
  set_limit: {
    verb: 'set',
    past: 'Set',
    thing: 'limit',
    effect: 'This overrides the values in your code until the limit is cleared.',
  },
  clear_limit: {
    verb: 'clear',
    past: 'Cleared',
    thing: 'limit',
    effect: 'This restores the values that are set in your code.',
  },
  unblock_limit: {
    verb: 'unblock',
    past: 'Unblocked',
    thing: 'limit',
    effect: 'The waiting jobs will continue, and the failed job will stay in the dead letter.',
  },
  drain_node: {
    verb: 'drain',
    past: 'Draining',
    thing: 'node',
    effect: 'Running jobs will finish, and the node will claim no new jobs until it is resumed or restarted.',
  },
  undrain_node: { verb: 'resume', past: 'Resumed', thing: 'node' },
  drain_bucket: {
    verb: 'drain',
    past: 'Draining',
    thing: 'bucket',
    effect: "Running jobs will finish, and the bucket's node will open a new bucket.",
  },
  signal: {
    verb: 'send',
    past: 'Sent',
    thing: 'signal',
    effect:
      'Only jobs that wait with the same key will receive the signal, including jobs that start to wait later.',
  },
};

/** Why a bulk action can leave a matching job unchanged. Each text follows a count, as in "Left out 2 jobs". */
const LEFT_OUT_REASONS: Partial<Record<JobActionKind, string>> = {
  redrive: 'whose business key is held by a live job',
  cancel: 'whose status changed in the meantime or whose steps are being undone',
  move: 'whose status changed in the meantime or whose lane and priority were already set',
};

/** Why a discard keeps a job that has ended. */
const STILL_NEEDED = 'still needed by an unfinished batch, a parent job or a failure handler';

const NOW = { delay: 0 } as const;
/** The maximum number of values that a sentence lists for one filter condition. */
const MAX_LISTED_VALUES = 5;
/**
 * If a cancel, abandon or discard is estimated to affect fewer jobs than this, its preview counts them exactly. An
 * estimate is based on a sample and can miss this many jobs, and "about 0 jobs" would be misleading before an
 * irreversible action.
 */
const MIN_ESTIMATED_JOBS = 10_000;

export async function previewAction(
  services: Services,
  action: Action,
  exact: boolean,
): Promise<ActionOutcome> {
  if (action.kind === 'fork') return previewFork(services, action);
  const would = `Would ${WORDING[action.kind].verb}`;
  if (!('filter' in action)) {
    // The preview of a move throws if the priority is disabled.
    if (action.kind === 'move')
      await actOnFilter(services, { ...action, filter: { id: action.id } }, { preview: true });
    const { note, ...counts } = await sideEffectsOf(services, action);
    return { sentence: buildSentence(would, action) + note, ...counts };
  }
  // Only the exact preview of a move checks for a disabled priority.
  if (!exact && action.kind === 'move') return previewAction(services, action, true);
  const { count, estimated } = exact ? { count: 0, estimated: false } : await estimateJobs(services, action);
  if (estimated && count < MIN_ESTIMATED_JOBS && ['cancel', 'discard'].includes(jobActionOf(action.kind)))
    return previewAction(services, action, true);
  const found: BulkPreview = exact
    ? await actOnFilter(services, action, { preview: true })
    : {
        matched: count,
        ...(await countWorkflows(services, action)),
        ...(await countChildren(services, action)),
        ...(await estimateWaiting(services, action)),
      };
  const jobs = Math.max(0, found.matched - (found.leftOut ?? 0));
  return {
    sentence:
      buildSentence(estimated ? `${would} about` : would, action, jobs) +
      workflowNotes(action.kind, found) +
      waitingNote(found.waitingLeftOut) +
      (await parentNote(services, action).catch(() => '')) +
      (await laneNote(services, action)),
    ...found,
    estimated,
    ...(action.asOf && { asOf: action.asOf.toISOString() }),
  };
}

function estimateJobs({ statistics }: Services, { kind, filter }: BulkAction): Promise<JobCount> {
  const action = jobActionOf(kind);
  if (action !== 'discard') return statistics.count(filter, action);
  // A filter by limit cannot be combined with the statuses of the history.
  const status = filter.limit === undefined ? statusesFor(action) : 'failed';
  return statistics.count({ status, ...filter });
}

async function estimateWaiting(
  { statistics }: Services,
  { filter }: BulkAction,
): Promise<Pick<BulkPreview, 'waitingLeftOut'>> {
  if (!leavesOutWaiting([filter.status ?? []].flat())) return {};
  const { count } = await statistics.count({ ...filter, status: 'waiting' });
  return count > 0 ? { waitingLeftOut: count } : {};
}

function waitingNote(count: number | undefined): string {
  return count
    ? ` The filter leaves out ${counted(count, 'waiting job')}. To include such jobs, add the status "waiting".`
    : '';
}

/**
 * Counts exactly how many jobs with steps a cancel or redrive would affect, even if the total is only estimated. An
 * estimate could miss the few jobs whose steps would charge or refund a customer.
 */
async function countWorkflows(
  { store }: Services,
  { kind, filter }: BulkAction,
): Promise<WorkflowCounts | undefined> {
  if (kind !== 'cancel' && kind !== 'redrive') return undefined;
  return await store.countWorkflows(kind, readActionFilter(kind, kind, filter));
}

async function countChildren({ store }: Services, { kind, filter }: BulkAction): Promise<WorkflowCounts> {
  return kind === 'redrive' ? await new ChildRedrives(store).count(readActionFilter(kind, kind, filter)) : {};
}

/** Says if the jobs of a move will not start as usual in their new lane. */
async function laneNote({ buckets }: Services, { toLane }: Destination): Promise<string> {
  const lanes = toLane && (await buckets.lanes().catch(() => undefined));
  if (!lanes) return '';
  const lane = lanes.find(({ name }) => name === toLane);
  if (lane?.pausedAt) return ' That lane is paused, so its jobs start only when it is resumed.';
  return lane?.nodes.length
    ? ''
    : ' No node serves that lane, so its jobs wait for such a node, or for a fallback bucket.';
}

/** Points to the parent that a redrive of its children leaves failed. Only the newest matching job is checked. */
async function parentNote({ store }: Services, { kind, filter }: BulkAction): Promise<string> {
  if (kind !== 'redrive') return '';
  const query = narrowedTo(['failed'], readActionFilter(kind, kind, filter));
  const [job] = query.statuses?.length ? (await store.find(query, { limit: 1 })).jobs : [];
  const parent = job && (await new ChildRedrives(store).ancestorOf(job.id));
  if (!parent || parent.replaces) return '';
  const isMatched =
    (query.ids?.includes(parent.id) ?? true) && (await store.count({ ...query, ids: [parent.id] })) > 0;
  return isMatched
    ? ''
    : ` The filter leaves out the parent job ${parent.id}, which stays failed. Redrive that parent, which also redrives its failed children.`;
}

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
  if ('filter' in action) {
    // The count must come first, because a redrive takes the workflows out of the dead letter.
    const workflows = action.kind === 'redrive' ? await countWorkflows(services, action) : undefined;
    const noteOnParent = await parentNote(services, action).catch(() => '');
    const {
      matched,
      changed,
      aborted,
      leftOut = 0,
      superseded,
      waitingLeftOut,
      children,
      failAgain,
    } = (await actOnFilter(services, action, { signal })) as BulkOutcome;
    const why = LEFT_OUT_REASONS[action.kind] ?? 'whose status changed in the meantime';
    const others = matched - changed - leftOut;
    const notes =
      (others > 0 ? ` Left out ${counted(others, 'job')} ${why}.` : '') +
      leftOutNote('Left out', action.kind, { leftOut, superseded }) +
      waitingNote(waitingLeftOut) +
      startOverNote(workflows?.startOver) +
      childrenNote('Also redrove', 'will', { children, failAgain }) +
      noteOnParent +
      (await laneNote(services, action));
    return {
      sentence: (aborted ? interruptedSentence(action, changed) : doneSentence(action, changed)) + notes,
      matched,
      changed,
      ...(leftOut > 0 && { leftOut }),
      ...(superseded && { superseded }),
      ...defined({ waitingLeftOut, children, failAgain }),
    };
  }
  // Query how the action affects jobs with steps before performing it. If this query ran afterwards and failed, a
  // completed action would be reported as failed.
  const { note } = await sideEffectsOf(services, action);
  const result = await actOnTarget(services, action);
  if (result === true) return { sentence: doneSentence(action) + note, changed: 1 };
  if (typeof result === 'object')
    return { ...result, sentence: `${doneSentence(action)} ${result.sentence}`, changed: 1 };
  const { verb } = WORDING[action.kind];
  return { sentence: `Nothing to ${verb}: ${describeTarget(action)} ${result}.`, changed: 0 };
}

/**
 * Returns the sentence that the action log shows while a bulk action runs. The sentence stays there if the process
 * dies.
 */
export function startedSentence(action: BulkAction): string {
  return `Started to ${WORDING[action.kind].verb} jobs (${describeFilter(action.filter)})${describeAmount(action)}. The action is still running, or was interrupted.`;
}

/** Returns the sentence for a bulk action that stopped before it had processed all jobs. */
export function interruptedSentence(action: Action, changed: number): string {
  return `${doneSentence(action, changed)} The action was interrupted. Run it again to process the remaining jobs.`;
}

/**
 * Describes what a bulk redrive or cancel would do to jobs with steps. There is one sentence for each count that is not
 * 0, and each sentence starts with a space.
 */
function workflowNotes(kind: JobActionKind, { startOver, toUndo, ...others }: WorkflowCounts): string {
  const note = (count: number | undefined, effect: string): string =>
    count ? ` ${counted(count, 'workflow')} would ${effect}.` : '';
  return (
    note(startOver, 'start over from the first undone step, with new idempotency keys') +
    note(
      toUndo,
      kind === 'redrive'
        ? 'continue an undo that failed'
        : 'be undone. This number includes running child jobs',
    ) +
    childrenNote('Would first redrive', 'would', others) +
    onceNote(others.atMostOnce) +
    leftOutNote('Would leave out', kind, others)
  );
}

function childrenNote(verb: string, future: string, { children, failAgain }: WorkflowCounts): string {
  return (
    (children ? ` ${verb} ${counted(children, 'failed child job')} of these jobs.` : '') +
    (failAgain
      ? ` ${counted(failAgain, 'workflow')} ${future} fail again, because a batch has jobs that a redrive cannot repair, such as canceled jobs.`
      : '')
  );
}

function onceNote(count: number | undefined): string {
  return count
    ? ` ${counted(count, 'job')} would repeat work that has atMostOnce. Check the other system first, because that work may have taken effect, even if it ended with an error.`
    : '';
}

function startOverNote(count: number | undefined): string {
  return count
    ? ` The filter matched ${counted(count, 'undone workflow')}. Such a workflow starts over from its first undone step, with new idempotency keys.`
    : '';
}

function leftOutNote(
  verb: string,
  kind: JobActionKind,
  { leftOut = 0, superseded = 0 }: WorkflowCounts,
): string {
  if (leftOut === 0) return '';
  if (kind === 'discard') return ` ${verb} ${counted(leftOut, 'job')} ${STILL_NEEDED}.`;
  const note = (count: number, noun: string, why: string): string =>
    count > 0 ? ` ${verb} ${counted(count, noun)} ${why}.` : '';
  return (
    note(
      leftOut - superseded,
      'job',
      'whose parent was undone, because the parent enqueues a new batch when it is redriven',
    ) +
    note(superseded, 'debounced job', 'whose key has a later job that is live or has succeeded') +
    ' To run such a job anyway, redrive it by its id.'
  );
}

/** Finds the unexpected effects of an action on a single target. `superseded` makes the dashboard show a warning. */
async function sideEffectsOf(
  services: Services,
  action: Exclude<Action, BulkAction | ForkAction>,
): Promise<{ note: string; superseded?: number }> {
  if (action.kind === 'pause' || action.kind === 'run_now') {
    const move =
      action.kind === 'pause' ? ({ kind: 'pause' } as const) : ({ kind: 'reschedule', delayMs: 0 } as const);
    if (await mayReorder(services.reasons, move, action.id)) return { note: ` ${REORDER_ADVICE}` };
  }
  if (action.kind === 'move') return { note: await laneNote(services, action) };
  if (action.kind !== 'redrive') return { note: await stepsNote(services, action) };
  const { superseded } = await services.store.countWorkflows('redrive', { ids: [action.id] });
  if (superseded) {
    const note =
      ' The job is debounced, and a later job of its key is live or has succeeded. ' +
      "So this job's older payload may overwrite newer data.";
    return { note, superseded };
  }
  return { note: (await forecastRedrive(services.store, action.id)).ownEffect };
}

/**
 * Returns extra sentences for the operator if an action has an unexpected effect because of a job's steps or signals.
 */
async function stepsNote(
  { scheduler, steps }: Services,
  action: Exclude<Action, BulkAction | ForkAction>,
): Promise<string> {
  switch (action.kind) {
    case 'cancel':
      return owesUndo(await scheduler.steps(action.id, { results: 0 }))
        ? " The job's steps will be undone first, and the job stays live until then."
        : '';
    case 'run_now': {
      const { waitingFor } = (await scheduler.get(action.id)) ?? {};
      const [wait] =
        waitingFor?.reason === 'step' && !waitingFor.waits.some(({ retry }) => retry) ? waitingFor.waits : [];
      return wait ? ` The job will still wait at step ${showValue(wait.step)}.` : '';
    }
    case 'signal': {
      const { isAwaited } = await checkSignalScope(steps, action);
      const notAwaitedNote =
        ' No job is waiting for this signal now. If you expected a job to be waiting, ' +
        'run "explain ID" to see which signal name and key that job waits for.' +
        (action.tenant ? '' : ' Without --tenant, the signal will not reach a later perTenant wait.');
      return (
        (action.payload === undefined ? ' The signal has no payload.' : '') +
        (isAwaited ? '' : notAwaitedNote)
      );
    }
    default:
      return '';
  }
}

function actOnFilter(
  { scheduler }: Services,
  { kind, filter, toLane: lane, toPriority: priority }: BulkAction,
  options: MaybePreviewOptions,
): Promise<BulkOutcome | BulkPreview> {
  if (kind === 'move') return scheduler.move(filter, { lane, priority }, options);
  return kind === 'run_now' ? scheduler.reschedule(filter, NOW, options) : scheduler[kind](filter, options);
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
  const { kind, id, toLane: lane, toPriority: priority } = action;
  const result: unknown =
    kind === 'move'
      ? await scheduler.move(id, { lane, priority })
      : await (kind === 'run_now' ? scheduler.reschedule(id, NOW) : scheduler[kind](id));
  if (result !== false) return true;
  const job = await scheduler.get(id);
  if (!job) throw ratchetError('JOB_NOT_FOUND', id);
  if (kind === 'cancel' && job.undoing) return 'is being undone, and will end when the undo is complete';
  if (kind === 'discard')
    return job.endedAt ? `is ${STILL_NEEDED}` : `has the status ${job.status}. Cancel the job first`;
  return `has the status ${job.status}`;
}

function doneSentence(action: Action, jobs?: number): string {
  return buildSentence(WORDING[action.kind].past, action, jobs);
}

/** The effects of actions on a limit that differ if the action names a key. */
const KEY_EFFECTS: Partial<Record<Action['kind'], string>> = {
  resume_limit: 'This ends only the hold of that key.',
  set_limit: 'This overrides the values of the whole limit until that key is cleared.',
  clear_limit: 'The values of the whole limit apply to that key again.',
};

function buildSentence(verb: string, action: Action, jobs?: number): string {
  const isOneKey = ('key' in action && action.key !== undefined) || ('limit' in action && !!action.tenant);
  const effect = (isOneKey ? KEY_EFFECTS[action.kind] : undefined) ?? WORDING[action.kind].effect;
  return `${verb} ${describeTarget(action, jobs)}${describeAmount(action)}.${effect ? ` ${effect}` : ''}`;
}

function describeAmount(action: Action): string {
  if (action.kind === 'move') {
    const values = Object.entries(defined({ lane: action.toLane, priority: action.toPriority }));
    return ` to ${values.map(([key, value]) => `${key} ${showValue(value)}`).join(' and ')}`;
  }
  if (action.kind === 'hold_limit') return ` for ${durationText(action.durationMs)}`;
  return action.kind === 'set_limit' ? ` to ${numbersText(action.numbers)}` : '';
}

function describeTarget(action: Action, jobs = 0): string {
  if ('filter' in action) return `${counted(jobs, 'job')} (${describeFilter(action.filter)})`;
  const { thing } = WORDING[action.kind];
  // The signal's payload is left out, because these sentences are logged.
  if (action.kind === 'signal') {
    const key = action.key === undefined ? 'without a key' : `for key ${showValue(action.key)}`;
    const tenant = action.tenant === undefined ? '' : ` of tenant ${showValue(action.tenant)}`;
    return `${thing} ${showValue(action.signal)}${tenant} ${key}${action.id === undefined ? '' : `, id ${showValue(action.id)}`}`;
  }
  if ('limit' in action) {
    const key = 'key' in action && action.key !== undefined ? `key ${showValue(action.key)} of ` : '';
    const tenant = action.tenant === undefined ? '' : `tenant ${showValue(action.tenant)} of `;
    return `${key}${tenant}${thing} ${showValue(action.limit)}`;
  }
  const name = 'lane' in action ? action.lane : action.id;
  return `${thing} ${thing === 'job' ? name : showValue(name)}`;
}

function describeFilter({ created, scheduled, ended, ...lists }: JobFilter): string {
  const named = Object.entries(lists).map(([key, value]) => {
    const values = [value].flat();
    const shown = values.slice(0, MAX_LISTED_VALUES).map((one) => showValue(one));
    if (values.length > MAX_LISTED_VALUES) shown.push(`${values.length - MAX_LISTED_VALUES} more`);
    return `${key} ${shown.join(key === 'tag' ? ' and ' : ' or ')}`;
  });
  const times = Object.entries<TimeWindow | undefined>({ created, scheduled, ended }).flatMap(
    ([key, window]) =>
      (['from', 'until'] as const).flatMap((end) =>
        window?.[end] ? `${key} ${end} ${window[end].toISOString()}` : [],
      ),
  );
  return [...named, ...times].join(', ');
}

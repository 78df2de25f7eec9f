/** Each action as a call of the public services, with the sentences that say what it would do and what it did. */
import { defined } from '../../support/collections/defined.js';
import { JobNotFoundError } from '../../errors/control-errors.js';
import { counted, showValue } from '../../errors/wording.js';
import type {
  BulkOutcome,
  BulkPreview,
  JobFilter,
  MaybePreviewOptions,
  TimeWindow,
  WorkflowCounts,
} from '../../jobs/job-filter.js';
import { defineSignal } from '../../jobs/steps.js';
import { readActionFilter } from '../../client/job-arguments.js';
import type { JobScheduler } from '../../client/job-scheduler.js';
import type { RatchetBuckets } from '../../client/ratchet-buckets.js';
import type { RatchetLimits } from '../../client/ratchet-limits.js';
import type { RecurringScheduler } from '../../client/schedules/recurring-scheduler.js';
import type { RatchetStatistics } from '../statistics/ratchet-statistics.js';
import type { JobRecords } from '../../store/job-records.js';
import type { StepStore } from '../../store/step-store.js';
import {
  type Action,
  type ActionOutcome,
  type BulkAction,
  type JobActionKind,
  jobActionOf,
} from './action.js';
import type { LimitAction } from './limit-action.js';
import { durationText, numbersText } from './limit-words.js';
import { owesUndo } from './timeline.js';

export interface Services {
  readonly scheduler: JobScheduler;
  readonly recurring: RecurringScheduler;
  readonly buckets: RatchetBuckets;
  readonly limits: RatchetLimits;
  readonly statistics: RatchetStatistics;
  /** Is missing when the store has no steps. */
  readonly steps: Pick<StepStore, 'isAwaited'> | undefined;
  readonly store: Pick<JobRecords, 'countWorkflows'>;
}

interface Wording {
  readonly verb: string;
  readonly past: string;
  readonly thing: string;
  /** What follows from it, where the verb does not say. */
  readonly effect?: string;
}

const WORDING: Readonly<Record<Action['kind'], Wording>> = {
  cancel: { verb: 'cancel', past: 'Canceled', thing: 'job' },
  abandon: {
    verb: 'abandon',
    past: 'Abandoned',
    thing: 'job',
    effect: 'canceled, and nothing more is undone',
  },
  redrive: { verb: 'redrive', past: 'Redrove', thing: 'job' },
  pause: { verb: 'pause', past: 'Paused', thing: 'job' },
  resume: { verb: 'resume', past: 'Resumed', thing: 'job' },
  run_now: { verb: 'bring forward', past: 'Brought forward', thing: 'job', effect: 'due now' },
  pause_lane: {
    verb: 'pause',
    past: 'Paused',
    thing: 'lane',
    effect: 'none of its jobs starts until it is resumed',
  },
  resume_lane: { verb: 'resume', past: 'Resumed', thing: 'lane' },
  drain_lane: {
    verb: 'drain',
    past: 'Draining',
    thing: 'lane',
    effect: 'running jobs finish, and no other starts until it is resumed',
  },
  drain_node: {
    verb: 'drain',
    past: 'Draining',
    thing: 'node',
    effect: 'running jobs finish, and it takes no other until it is resumed or restarted',
  },
  undrain_node: { verb: 'resume', past: 'Resumed', thing: 'node' },
  drain_bucket: {
    verb: 'drain',
    past: 'Draining',
    thing: 'bucket',
    effect: 'running jobs finish, and its node opens a new one',
  },
  pause_schedule: {
    verb: 'pause',
    past: 'Paused',
    thing: 'schedule',
    effect: 'it makes no job until it is resumed',
  },
  resume_schedule: { verb: 'resume', past: 'Resumed', thing: 'schedule' },
  run_schedule: { verb: 'trigger', past: 'Triggered', thing: 'schedule' },
  pause_limit: {
    verb: 'pause',
    past: 'Paused',
    thing: 'limit',
    effect: 'no job under it starts until it is resumed',
  },
  resume_limit: {
    verb: 'resume',
    past: 'Resumed',
    thing: 'limit',
    effect: 'its pause and all its holds end',
  },
  hold_limit: { verb: 'hold', past: 'Held', thing: 'limit', effect: 'none of its jobs starts meanwhile' },
  set_limit: { verb: 'set', past: 'Set', thing: 'limit', effect: 'this beats the code until it is cleared' },
  clear_limit: {
    verb: 'clear',
    past: 'Cleared',
    thing: 'limit',
    effect: 'the numbers of the code count again',
  },
  unblock_limit: {
    verb: 'unblock',
    past: 'Unblocked',
    thing: 'limit',
    effect: 'its line goes on, and the failed job stays in the dead letter',
  },
  signal: {
    verb: 'send',
    past: 'Sent',
    thing: 'signal',
    effect: 'every job that waits for it gets it, also one that comes to its wait later',
  },
};

const LEFT_OUT: Partial<Record<JobActionKind, string>> = {
  redrive: 'a live job holds the business key',
  cancel: 'changed meanwhile, or being undone',
};

const NOW = { delay: 0 } as const;
/** Of a list in a filter, a sentence names so many. */
const MOST_NAMED = 5;
/** A sample can miss so many, and "about 0" is no ground for what cannot be undone: they are counted. */
const FEW_JOBS = 10_000;

export async function previewOf(services: Services, action: Action, exact: boolean): Promise<ActionOutcome> {
  const would = `Would ${WORDING[action.kind].verb}`;
  if (!('filter' in action))
    return { sentence: sentenceOf(would, action) + (await stepsNote(services, action)) };
  const { count, estimated } = exact
    ? { count: 0, estimated: false }
    : await services.statistics.count(action.filter, jobActionOf(action.kind));
  if (estimated && count < FEW_JOBS && jobActionOf(action.kind) === 'cancel')
    return previewOf(services, action, true);
  const found: BulkPreview = exact
    ? await onMany(services, action, { preview: true })
    : { matched: count, ...(await countWorkflows(services, action)) };
  const jobs = Math.max(0, found.matched - (found.leftOut ?? 0));
  return {
    sentence:
      sentenceOf(estimated ? `${would} about` : would, action, jobs) + workflowNotes(action.kind, found),
    ...found,
    estimated,
    ...(action.asOf && { asOf: action.asOf.toISOString() }),
  };
}

/** These are counted also where the jobs are estimated: a sample would miss the few that charge or refund someone. */
async function countWorkflows(
  { store }: Services,
  { kind, filter }: BulkAction,
): Promise<WorkflowCounts | undefined> {
  if (kind !== 'cancel' && kind !== 'redrive') return undefined;
  return await store.countWorkflows?.(kind, readActionFilter(kind, kind, filter));
}

/** @param signal - ends an action on many jobs between two of its steps. */
export async function perform(
  services: Services,
  action: Action,
  signal?: AbortSignal,
): Promise<ActionOutcome> {
  if ('filter' in action) {
    const {
      matched,
      changed,
      aborted,
      leftOut = 0,
    } = (await onMany(services, action, { signal })) as BulkOutcome;
    const why = LEFT_OUT[action.kind] ?? 'changed meanwhile';
    const others = matched - changed - leftOut;
    const left =
      (others > 0 ? ` Left out ${counted(others, 'job')}: ${why}.` : '') + leftOutNote('Left out', leftOut);
    return {
      sentence: (aborted ? interrupted(action, changed) : done(action, changed)) + left,
      matched,
      changed,
      ...(leftOut > 0 && { leftOut }),
    };
  }
  // Before the act: one that is done must not seem to have failed.
  const note = await stepsNote(services, action);
  const answer = await onOne(services, action);
  if (answer === true) return { sentence: done(action) + note, changed: 1 };
  const { verb } = WORDING[action.kind];
  return { sentence: `Nothing to ${verb}: ${targetOf(action)} ${answer}.`, changed: 0 };
}

/** What is on record while an action on many jobs runs, and stays there if its process dies. */
export function begun({ kind, filter }: BulkAction): string {
  return `Began to ${WORDING[kind].verb} jobs (${conditionsOf(filter)}). It still runs, or was cut off.`;
}

/** The sentence of an action on many jobs that did not come to its end. */
export function interrupted(action: Action, changed: number): string {
  return `${done(action, changed)} It was interrupted; the same action goes on with the rest.`;
}

/** What a bulk redrive or cancel means for jobs with steps. Each sentence begins with a space, and is empty for 0 jobs. */
function workflowNotes(kind: JobActionKind, { startOver, toUndo, leftOut }: WorkflowCounts): string {
  const note = (count: number | undefined, effect: string): string =>
    count ? ` ${counted(count, 'workflow')} would ${effect}.` : '';
  return (
    note(startOver, 'start over from the first undone step, with new idempotency keys') +
    note(
      toUndo,
      kind === 'redrive' ? 'continue an undo that failed' : 'be undone, counting running children',
    ) +
    leftOutNote('Would leave out', leftOut)
  );
}

function leftOutNote(verb: string, leftOut = 0): string {
  if (leftOut === 0) return '';
  return ` ${verb} ${counted(leftOut, 'job')} whose parent was undone: a redriven parent sends a new batch. To run such a job anyway, redrive it by its id.`;
}

/** Where steps make an action do less than its verb says, or more. */
async function stepsNote(
  { scheduler, steps, store }: Services,
  action: Exclude<Action, BulkAction>,
): Promise<string> {
  switch (action.kind) {
    case 'cancel':
      return owesUndo(await scheduler.steps(action.id, { results: 0 }))
        ? ' Its steps are undone first, and it stays live until then.'
        : '';
    case 'redrive': {
      const { leftOut, startOver } = (await store.countWorkflows?.('redrive', { ids: [action.id] })) ?? {};
      if (leftOut)
        return ' Its parent was undone and sends a new batch when it is redriven, so this work may be done twice.';
      return startOver ? ' It was undone, so it starts over from its first undone step.' : '';
    }
    case 'run_now': {
      const { waitingFor } = (await scheduler.get(action.id)) ?? {};
      const [wait] =
        waitingFor?.reason === 'step' && !waitingFor.waits.some(({ retry }) => retry) ? waitingFor.waits : [];
      return wait ? ` That does not end its wait ${showValue(wait.step)}.` : '';
    }
    case 'signal': {
      const isAwaited = await steps?.isAwaited({ name: action.signal, key: action.key ?? '' });
      const nobody =
        ' No job waits for it now; if one should, "explain ID" shows the name and key that it waits for.';
      return (
        (action.payload === undefined ? ' It has no payload.' : '') + (isAwaited === false ? nobody : '')
      );
    }
    default:
      return '';
  }
}

function onMany(
  { scheduler }: Services,
  { kind, filter }: BulkAction,
  options: MaybePreviewOptions,
): Promise<BulkOutcome | BulkPreview> {
  return kind === 'run_now' ? scheduler.reschedule(filter, NOW, options) : scheduler[kind](filter, options);
}

/** @returns true, or why nothing was changed. */
async function onOne(
  { scheduler, buckets, recurring, limits }: Services,
  action: Exclude<Action, BulkAction>,
): Promise<true | string> {
  if ('limit' in action) return onLimit(limits, action);
  switch (action.kind) {
    case 'signal': {
      const { signal, payload, key, id } = action;
      await scheduler.signal(defineSignal<unknown>(signal), payload, defined({ key, id }));
      return true;
    }
    case 'pause_lane':
      return (await buckets.pauseLane(action.lane)) || 'is paused already';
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
      return (await buckets.drainBucket(action.id)) || 'is on its way out already';
    case 'pause_schedule':
      return (await recurring.pause(action.id)) || 'is paused already';
    case 'resume_schedule':
      return (await recurring.resume(action.id)) || 'is not paused';
    case 'run_schedule': {
      const { outcome, heldBy } = await recurring.trigger(action.id);
      if (heldBy) return `needs the business key that job ${heldBy} holds`;
      return outcome !== 'skipped' || 'has a job that has not ended';
    }
    default:
      return onJob(scheduler, action.kind, action.id);
  }
}

async function onLimit(limits: RatchetLimits, action: LimitAction): Promise<true | string> {
  const { limit } = action;
  switch (action.kind) {
    case 'pause_limit':
      return (await limits.pause(limit)) || 'is paused already';
    case 'resume_limit':
      return (
        (await limits.resume(limit, { key: action.key })) ||
        (action.key === undefined ? 'is neither paused nor held' : 'has no hold of its own')
      );
    case 'hold_limit':
      await limits.hold(limit, action.durationMs, { key: action.key });
      return true;
    case 'set_limit': {
      const { concurrency, rateLimit: rate } = action.numbers;
      const rateLimit = rate && { max: rate.max, duration: rate.durationMs };
      return (await limits.set(limit, { concurrency, rateLimit })) || 'is set so already';
    }
    case 'clear_limit':
      return (await limits.clear(limit)) || 'has the numbers of the code';
    case 'unblock_limit':
      return (
        (await limits.unblock(limit, action.key)) ||
        `has no line${action.key === undefined ? ' without a key' : ''} that a failed job holds`
      );
  }
}

async function onJob(scheduler: JobScheduler, kind: JobActionKind, id: string): Promise<true | string> {
  const answer: unknown = await (kind === 'run_now' ? scheduler.reschedule(id, NOW) : scheduler[kind](id));
  if (answer !== false) return true;
  const job = await scheduler.get(id);
  if (!job) throw new JobNotFoundError(id);
  if (kind === 'cancel' && job.undoing) return 'is being undone, and ends when that is complete';
  return `has the status ${job.status}`;
}

function done(action: Action, jobs?: number): string {
  return sentenceOf(WORDING[action.kind].past, action, jobs);
}

function sentenceOf(verb: string, action: Action, jobs?: number): string {
  const isOneKey = action.kind === 'resume_limit' && action.key !== undefined;
  const effect = isOneKey ? 'its own hold ends' : WORDING[action.kind].effect;
  return `${verb} ${targetOf(action, jobs)}${amountOf(action)}${effect ? `: ${effect}` : ''}.`;
}

function amountOf(action: Action): string {
  if (action.kind === 'hold_limit') return ` for ${durationText(action.durationMs)}`;
  return action.kind === 'set_limit' ? ` to ${numbersText(action.numbers)}` : '';
}

function targetOf(action: Action, jobs = 0): string {
  if ('filter' in action) return `${counted(jobs, 'job')} (${conditionsOf(action.filter)})`;
  const { thing } = WORDING[action.kind];
  // Never its payload: sentences are logged.
  if (action.kind === 'signal') {
    const key = action.key === undefined ? 'without a key' : `for key ${showValue(action.key)}`;
    return `${thing} ${showValue(action.signal)} ${key}${action.id === undefined ? '' : `, id ${showValue(action.id)}`}`;
  }
  if ('limit' in action) {
    const key = 'key' in action && action.key !== undefined ? `key ${showValue(action.key)} of ` : '';
    return `${key}${thing} ${showValue(action.limit)}`;
  }
  const name = 'lane' in action ? action.lane : action.id;
  return `${thing} ${thing === 'job' ? name : showValue(name)}`;
}

function conditionsOf({ created, scheduled, ended, ...lists }: JobFilter): string {
  const named = Object.entries(lists).map(([key, value]) => {
    const values = [value].flat();
    const shown = values.slice(0, MOST_NAMED).map((one) => showValue(one));
    if (values.length > MOST_NAMED) shown.push(`${values.length - MOST_NAMED} more`);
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

/**
 * Builds the sentences that describe an operator's action, for its preview and its result. The sentences are logged, so
 * they must never contain a payload.
 */
import { defined } from '../../support/collections/defined.js';
import { counted, showValue } from '../../errors/wording.js';
import type { BulkOutcome, JobFilter, TimeWindow, WorkflowCounts } from '../../jobs/job-filter.js';
import type { Action, BulkAction, JobActionKind } from './action.js';
import { durationText, numbersText } from './limit-words.js';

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

/** Why a discard keeps a job that has ended. */
export const STILL_NEEDED = 'still needed by an unfinished batch, a parent job or a failure handler';

/** The maximum number of values that a sentence lists for one filter condition. */
const MAX_LISTED_VALUES = 5;

/**
 * Returns the sentence that the action log shows while a bulk action runs. The sentence stays there if the process
 * dies.
 */
export function startedSentence(action: BulkAction): string {
  return `Started to ${WORDING[action.kind].verb} jobs (${describeFilter(action.filter)})${describeAmount(action)}. The action is still running, or was interrupted.`;
}

/** Returns the sentence for an action that stopped before it had processed all jobs. */
export function interruptedSentence(
  action: Action,
  { changed, children = 0 }: Pick<BulkOutcome, 'changed' | 'children'>,
): string {
  const ofChildren = counted(children, 'failed child job');
  const parents =
    'filter' in action ? `their parents (${describeFilter(action.filter)})` : describeTarget(action);
  const done =
    changed === 0 && children > 0
      ? `Redrove ${ofChildren}, but not yet ${parents}.`
      : doneSentence(action, changed) + childrenNote('Also redrove', 'will', { children });
  return `${done} The action was interrupted. Run it again to process the remaining jobs.`;
}

export function outgrownSentence(action: Action): string {
  return `${doneSentence(action, 0)} More jobs matched than the preview had counted.`;
}

/** @param obstacle - A phrase that follows the target's name, such as "is already paused". */
export function nothingSentence(action: Action, obstacle: string): string {
  return `Nothing to ${WORDING[action.kind].verb}: ${describeTarget(action)} ${obstacle}.`;
}

export function outdatedNote(verb: string, count: number): string {
  return count > 0
    ? ` ${verb} ${counted(count, 'job that has', 'jobs that have')} changed since ${count === 1 ? 'it was' : 'they were'} shown.`
    : '';
}

export function heldKeysNote(count: number): string {
  return count > 0
    ? ` Would leave out ${counted(count, 'job')} whose business key a live job holds, or another of these jobs takes.`
    : '';
}

export function waitingNote(count: number | undefined): string {
  return count
    ? ` The filter leaves out ${counted(count, 'waiting job')}. To include such jobs, add the status "waiting".`
    : '';
}

/**
 * Describes what a bulk redrive or cancel would do to jobs with steps. There is one sentence for each count that is not
 * 0, and each sentence starts with a space.
 */
export function workflowNotes(kind: JobActionKind, { startOver, toUndo, ...others }: WorkflowCounts): string {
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

export function childrenNote(verb: string, future: string, { children, failAgain }: WorkflowCounts): string {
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

export function startOverNote(count: number | undefined): string {
  return count
    ? ` The filter matched ${counted(count, 'undone workflow')}. Such a workflow starts over from its first undone step, with new idempotency keys.`
    : '';
}

export function leftOutNote(
  verb: string,
  kind: JobActionKind,
  { leftOut = 0, superseded = 0 }: WorkflowCounts,
): string {
  if (leftOut === 0) return '';
  if (kind === 'discard') return ` ${verb} ${counted(leftOut, 'job')} ${STILL_NEEDED}.`;
  if (kind === 'run_now')
    return ` ${verb} ${counted(leftOut, 'workflow')} at a sleep or a wait, which a new due time does not end.`;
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

export function doneSentence(action: Action, jobs?: number): string {
  return buildSentence(WORDING[action.kind].past, action, jobs);
}

/** The effects of actions on a limit that differ if the action names a key. */
const KEY_EFFECTS: Partial<Record<Action['kind'], string>> = {
  resume_limit: 'This ends only the hold of that key.',
  set_limit: 'This overrides the values of the whole limit until that key is cleared.',
  clear_limit: 'The values of the whole limit apply to that key again.',
};

export function buildSentence(verb: string, action: Action, jobs?: number): string {
  const isOneKey = ('key' in action && action.key !== undefined) || ('limit' in action && !!action.tenant);
  const effect = (isOneKey ? KEY_EFFECTS[action.kind] : undefined) ?? WORDING[action.kind].effect;
  return `${verb} ${describeTarget(action, jobs)}${describeAmount(action)}.${effect && jobs !== 0 ? ` ${effect}` : ''}`;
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

/**
 * The commands `cancel`, `abandon`, `redrive`, `discard`, `run-now`, `move`, `pause`, `resume`, `drain`, `trigger` and
 * `delete-schedule`, which execute.ts registers. Each command turns its arguments into an action and passes that to the `Operator`.
 * An action on a filter or on several ids must only show a preview, unless `--yes` is given.
 */
import { showValue } from '../../errors/wording.js';
import { defined } from '../../support/collections/defined.js';
import { accept, type Input } from '../../support/input/reader.js';
import { isUuid } from '../../support/input/values.js';
import { JOB_RULES } from '../../jobs/rules/job-rules.js';
import { jobActionOf } from '../../admin/operator/obstacles.js';
import { idsIn, withActedStatuses } from '../../admin/operator/seen-jobs.js';
import { RatchetMonitor } from '../../events/ratchet-monitor.js';
import { type Action, type BulkAction, type JobActionKind, readAction } from '../../admin/operator/action.js';
import { readFilterText, readPriority, timeAt } from '../../admin/operator/filter-text.js';
import { Operator } from '../../admin/operator/operator.js';
import { asPositional } from '../../store/findings/fixes.js';
import { readActionFilter } from '../../client/job-arguments.js';
import { RatchetBuckets } from '../../client/control/ratchet-buckets.js';
import { RecurringScheduler } from '../../client/schedules/recurring-scheduler.js';
import type { CommandResult, CommandContext, Command } from '../command.js';
import { Failure } from '../failure.js';
import { lookupOf } from '../lookups.js';
import { refusePadded } from '../padded-values.js';
import type { App } from '../session.js';
import { SYNTAX } from '../syntax.js';
import { notFoundMessage, findLooseMatch, paragraphs, section } from '../text.js';
import { jobTable, laneHints, messageLines } from './jobs.js';
import { scheduleIdOf } from './schedules.js';

type Target = 'lane' | 'node' | 'bucket' | 'schedule';
/** The targets of a command other than jobs, such as a lane. Each target has an action. */
type Targets = Partial<Record<Target, Action['kind']>>;

/** The number of jobs that a preview lists. */
const PREVIEW_JOB_COUNT = 5;
const ONLY_PREVIEW = 'This is a preview, and nothing was changed.';
/**
 * The options for `session.app` in commands that change something. After the change, such a command sends a wakeup to
 * the nodes. A pool of one makes that wakeup reuse the open connection. With a larger pool, the command could exit
 * while the wakeup still waits for a new connection.
 */
export const ACTION_APP_OPTIONS = { connections: 1 };

export const trigger: Command = {
  lookup: ({ exactWords: [id] }) => (id ? lookupOf('schedule', id) : undefined),
  async run(call) {
    const [typed = ''] = call.exactWords;
    const overlap = call.flags.read('overlap', accept.oneOf(['skip', 'queue', 'allow']));
    const app = await call.session.app(ACTION_APP_OPTIONS);
    const id = await scheduleIdOf(app, typed);
    const { paused, enabled, dormant, handlerMissing, fault } =
      (await app.get(RecurringScheduler).get(id)) ?? {};
    const hints = handlerMissing ? ["No live node has a handler for the schedule's jobs, so they wait."] : [];
    if (dormant) hints.push('The schedule is dormant, so its jobs wait until a node declares it again.');
    if (fault) hints.push(`The schedule is broken. For the cause, run: ${call.session.suggest('diagnose')}`);
    if (paused || enabled === false) hints.push(`The schedule stays ${enabled ? 'paused' : 'disabled'}.`);
    return { ...(await act(call, app, { kind: 'run_schedule', id, overlap })), hints };
  },
};

export const deleteSchedule: Command = {
  lookup: ({ exactWords: [id] }) => (id ? lookupOf('schedule', id) : undefined),
  async run(call) {
    const [typed = ''] = call.exactWords;
    const app = await call.session.app(ACTION_APP_OPTIONS);
    return act(call, app, readAction({ kind: 'delete_schedule', id: await scheduleIdOf(app, typed) }));
  },
};

export const cancel = actionCommand('cancel');

export const abandon = actionCommand('abandon');

export const runNow = actionCommand('run_now');

export const move = actionCommand('move');

export const redrive = actionCommand('redrive');

export const discard = actionCommand('discard');

export const pause = actionCommand('pause', { lane: 'pause_lane', schedule: 'pause_schedule' });

export const resume = actionCommand('resume', {
  lane: 'resume_lane',
  schedule: 'resume_schedule',
  node: 'undrain_node',
});

export const drain = actionCommand(undefined, {
  lane: 'drain_lane',
  node: 'drain_node',
  bucket: 'drain_bucket',
});

/** @param verb - The action that the command applies to jobs, or `undefined` if the command does not act on jobs. */
function actionCommand(verb: JobActionKind | undefined, targets: Targets = {}): Command {
  const others = Object.entries(targets);
  return {
    lookup({ words: [first], exactWords, flags }) {
      if (flags.hasFilter) return undefined;
      if (verb && exactWords.length === 1 && isUuid(first)) return lookupOf('job', first);
      const target = (Object.keys(targets) as Target[]).find((one) => one === first?.toLowerCase());
      const [, id, surplus] = exactWords;
      return target && target !== 'lane' && id && surplus === undefined ? lookupOf(target, id) : undefined;
    },
    run(call) {
      const other = others.find(([target]) => target === call.words[0]?.toLowerCase());
      if (other) return actOnTarget(call, other[0] as Target, other[1]);
      return verb ? actOnJobs(call, verb) : call.throwUsageError(SYNTAX.drain.missingWord);
    },
  };
}

async function actOnJobs(call: CommandContext, kind: JobActionKind): Promise<CommandResult> {
  const { words, flags, session, throwUsageError: misused } = call;
  const [first] = words;
  const action = jobActionOf(kind);
  if (first?.toLowerCase() === 'limit' && (kind === 'pause' || kind === 'resume'))
    misused(`To ${kind} a limit, use the command "${kind}-limit NAME".`);
  if (first !== undefined && !isUuid(first.split(/[\s,]/, 1)[0]))
    misused(`${showValue(first)} is not a valid job id.`);
  const to = defined({
    toLane: flags.read('toLane', (input) => JOB_RULES.lane(input.with(flags.text('toLane')))),
    toPriority: flags.read('toPriority', readPriority),
  });
  if (kind === 'move' && !to.toLane && !to.toPriority)
    misused(
      'Specify --to-lane, --to-priority or both. The flags --lane and --priority only select the jobs.',
    );
  await refusePadded(call, [to.toLane], async () => {
    const lanes = await (await session.app(ACTION_APP_OPTIONS)).get(RatchetBuckets).lanes();
    return lanes.some(({ name }) => name === to.toLane);
  });
  const sighting = flags.read('seen', readMark);
  if (words.length === 1 && isUuid(first) && !flags.hasFilter && !sighting) {
    return actOnJob(call, readAction({ kind, id: first, ...to }));
  }
  const typed = flags.filterTexts(words);
  const filter = readFilterText(typed);
  readActionFilter(kind, action, filter);
  const app = await session.app(ACTION_APP_OPTIONS);
  call.progress.watch(app);
  const hints = [...(await laneHints(app, filter)), ...wholeLaneHints(call, { kind, filter })];
  const operator = app.get(Operator);
  const untagged = kind === 'discard' && filter.tag !== undefined && (await operator.untaggedJob(filter));
  if (untagged)
    hints.push(
      `Some jobs, such as ${untagged.id} (${showValue(untagged.name)}), have no tags from their definition. If that definition ` +
        'has tags, --tag misses these jobs. Cancel and discard them in an app that has their handlers.',
    );
  const wish = readAction({ kind, filter: typed, ...to, ...sighting });
  if (flags.has('yes')) return { ...(await act(call, app, wish)), hints };

  const { seen, asOf = '', counted, ...preview } = await operator.preview(wish, { exact: true });
  const shown = seen ? { id: idsIn(seen) } : withActedStatuses({ kind, filter });
  const count = counted ?? idsIn(seen ?? {}).length;
  const { jobs } = count > 0 ? await operator.jobs(shown, { limit: PREVIEW_JOB_COUNT }) : { jobs: [] };
  // Each instance has its own count and time, so no value of `--seen` would fit them all.
  const isOneOfMany = flags.has('all') || call.group !== undefined;
  const confirmation = isOneOfMany
    ? '--yes to apply the action.'
    : `--yes --seen ${count}@${asOf} to apply the action to these jobs.`;
  return {
    json: { ...preview, preview: true },
    counts: { matched: preview.matched },
    lines: paragraphs(
      [preview.sentence],
      section('Messages', messageLines(preview.messages, preview.matched)),
      section('Newest matching jobs', jobTable(jobs)),
      [`${ONLY_PREVIEW} Add ${confirmation}`],
    ),
    hints,
    exit: 'unconfirmed',
  };
}

/** Acts at once, unless the action would lose more than the job that the user has named. */
async function actOnJob(call: CommandContext, action: Action): Promise<CommandResult> {
  const app = await call.session.app(ACTION_APP_OPTIONS);
  const mayLose = action.kind === 'discard' && !call.flags.has('yes');
  const { losesRepair, sentence = '' } = mayLose ? await app.get(Operator).preview(action) : {};
  if (!losesRepair) return act(call, app, action);
  return {
    json: { sentence, preview: true },
    lines: paragraphs([sentence], [`${ONLY_PREVIEW} Add --yes to discard the job anyway.`]),
    exit: 'unconfirmed',
  };
}

/** Reads the value of `--seen`, which is the count and the time of a preview. */
function readMark(input: Input): { counted: number; asOf: string } {
  const [, count, time] = /^(\d{1,15})@(\d{4}-.+Z)$/.exec(String(input.value)) ?? [];
  const allowed = 'the value that the preview has printed, such as 12@2026-11-30T14:00:00.000Z';
  if (time === undefined) return input.refuse(allowed);
  return { counted: Number(count), asOf: timeAt(0, allowed)(input.with(time)).toISOString() };
}

/**
 * Returns hints for a user who may have meant to act on a whole lane. For example, `pause --lane mail` pauses only the
 * jobs that are in the lane now, while `pause lane mail` pauses the lane itself.
 */
function wholeLaneHints(
  { session, group }: CommandContext,
  { kind, filter: { lane = [], ...rest } }: BulkAction,
): string[] {
  if ((kind !== 'pause' && kind !== 'resume') || Object.keys(rest).length > 0) return [];
  return [lane]
    .flat()
    .map(
      (name) =>
        '--lane selects only the jobs that are in the lane now. ' +
        `To ${kind} the lane itself, run: ${session.suggestFor(group, kind, 'lane', ...asPositional(name))}`,
    );
}

async function actOnTarget(
  call: CommandContext,
  target: Target,
  kind: Action['kind'],
): Promise<CommandResult> {
  const { exactWords, flags, session, throwUsageError: misused } = call;
  const [, typed] = exactWords;
  if (!typed || exactWords.length > 2 || flags.hasFilter)
    return misused(`Specify exactly one ${target}, without any filter flags.`);
  const app = await session.app(ACTION_APP_OPTIONS);
  const name = await resolveName(call, app, target, typed);
  const answer = await act(call, app, readAction({ kind, [target === 'lane' ? 'lane' : 'id']: name }));
  const needsResume = /^(pause|drain)_/.test(kind) && target !== 'bucket';
  return {
    ...answer,
    hints: needsResume
      ? [`To undo this, run: ${session.suggestFor(call.group, 'resume', target, ...asPositional(name))}`]
      : [],
  };
}

/**
 * Returns the name or id as the cluster spells it, and throws if the cluster does not know it. Without this check,
 * pausing a misspelled lane would succeed but stop no jobs.
 */
async function resolveName(
  { flags }: CommandContext,
  app: App,
  target: Target,
  typed: string,
): Promise<string> {
  // Schedules are not listed here, because there may be a million. The error for an unknown schedule already suggests a
  // similar id.
  if (target === 'schedule') return scheduleIdOf(app, typed);
  const buckets = app.get(RatchetBuckets);
  const known =
    target === 'lane'
      ? (await buckets.lanes()).map(({ name }) => name)
      : (await (target === 'node' ? app.get(RatchetMonitor).nodes() : buckets.list())).map(({ id }) => id);
  if (known.includes(typed)) return typed;
  const alike = findLooseMatch(typed, known);
  if (alike !== undefined) return alike;
  if (target !== 'lane')
    throw new Failure(
      'refused',
      notFoundMessage(target, typed, known),
      `The command "status" lists all ${target}s.`,
    );
  if (flags.has('yes')) return typed.trim();
  const failure = new Failure(
    'refused',
    notFoundMessage(target, typed, known),
    'If you mean a lane that has no nodes and no jobs yet, add --yes.',
  );
  throw Object.assign(failure, { isNotFound: true });
}

/**
 * Applies an action and returns its outcome. Ctrl-C stops an action on many jobs, and keeps the changes made so far.
 */
export async function act(
  { session, interruption }: CommandContext,
  app: App,
  action: Action,
): Promise<CommandResult> {
  const signal = 'filter' in action ? interruption() : undefined;
  const outcome = await app.get(Operator).act(action, { actor: await session.actor(), via: 'cli' }, signal);
  const counts = { matched: outcome.matched, changed: outcome.changed };
  return { json: outcome, counts, lines: [outcome.sentence], exit: signal?.aborted ? 'interrupted' : 'done' };
}

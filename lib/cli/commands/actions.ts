/**
 * The commands `cancel`, `abandon`, `redrive`, `run-now`, `pause`, `resume` and `drain`, which run.ts registers. Each
 * command turns its arguments into an action and passes that to the `Operator`.
 * An action on a filter or on several ids must only show a preview, unless `--yes` is given.
 */
import type { INestApplicationContext } from '@nestjs/common';
import { showValue } from '../../errors/wording.js';
import { isUuid } from '../../support/input/values.js';
import { ACTS_ON } from '../../jobs/job-status.js';
import { RatchetMonitor } from '../../events/ratchet-monitor.js';
import {
  type Action,
  type BulkAction,
  type JobActionKind,
  jobActionOf,
  readAction,
} from '../../admin/operator/action.js';
import { Operator } from '../../admin/operator/operator.js';
import { asPositional } from '../../store/findings/mends.js';
import { readActionFilter } from '../../client/job-arguments.js';
import { RatchetBuckets } from '../../client/ratchet-buckets.js';
import type { Answer, Call, Command } from '../command.js';
import { Failure } from '../failure.js';
import { FILTER_FLAGS } from '../flags.js';
import { noSuch, onlyAlike, paragraphs, section } from '../text.js';
import { jobTable, laneHints } from './jobs.js';
import { scheduleIdOf } from './schedules.js';

type Thing = 'lane' | 'node' | 'bucket' | 'schedule';
/** The targets other than jobs that a command accepts, each with its action and its help text. */
type Things = Partial<Record<Thing, readonly [kind: Action['kind'], meaning: string]>>;

/** The number of jobs that a preview lists. */
const EXAMPLES = 5;
/**
 * The options for `session.app` in commands that change something. With a single connection, the wakeup for the nodes
 * is sent on the connection that is already open. Otherwise the command could end while a second connection is opening.
 */
export const ACTING = { connections: 1 };

export const cancel = actionCommand('Cancel jobs, and abort their running handlers', 'cancel');

export const abandon = actionCommand('Cancel jobs without undoing their steps', 'abandon');

export const runNow = actionCommand('Make delayed jobs, job retries and step retries due now', 'run_now');

export const redrive = actionCommand('Run failed jobs again, with a fresh set of retries', 'redrive');

export const pause = actionCommand('Pause jobs, a lane or a schedule', 'pause', {
  lane: ['pause_lane', 'start no jobs in the lane, including jobs that are enqueued later'],
  schedule: ['pause_schedule', 'stop the schedule from creating jobs'],
});

export const resume = actionCommand('Resume jobs, a lane, a schedule or a node', 'resume', {
  lane: ['resume_lane', 'resume a paused or drained lane'],
  schedule: ['resume_schedule', 'resume a paused schedule, starting with its next occurrence'],
  node: ['undrain_node', 'let a drained node take jobs again'],
});

export const drain = actionCommand(
  'Stop a lane, node or bucket from taking jobs, and let its running jobs finish',
  undefined,
  {
    lane: ['drain_lane', 'drain the lane on all nodes, until you resume it'],
    node: ['drain_node', 'drain the node, until you resume or restart it'],
    bucket: ['drain_bucket', 'drain the bucket; its node opens a new bucket instead'],
  },
);

/** @param verb - The action that the command applies to jobs, or `undefined` if the command does not act on jobs. */
function actionCommand(summary: string, verb: JobActionKind | undefined, things: Things = {}): Command {
  const others = Object.entries(things);
  const ofJobs: Command['forms'] = [
    ['ID', 'apply to one job'],
    ['FILTER', 'preview the matching jobs, without changing them'],
    ['FILTER --yes', 'apply to all matching jobs'],
  ];
  return {
    summary,
    forms: [
      ...(verb ? ofJobs : []),
      ...others.map(
        ([thing, [, meaning]]) => [`${thing} ${thing === 'lane' ? 'NAME' : 'ID'}`, meaning] as const,
      ),
    ],
    flags: verb ? [...FILTER_FLAGS, 'yes'] : ['yes'],
    maxWords: Infinity,
    run(call) {
      const other = others.find(([thing]) => thing === call.words[0]?.toLowerCase());
      if (other) return onThing(call, other[0] as Thing, other[1][0]);
      return verb ? onJobs(call, verb) : call.misused('Specify the lane, node or bucket to drain.');
    },
  };
}

async function onJobs(call: Call, kind: JobActionKind): Promise<Answer> {
  const { words, flags, session, misused } = call;
  const [first] = words;
  const action = jobActionOf(kind);
  if (first === undefined && !flags.hasFilter) {
    misused(
      `Specify which jobs to ${kind.replace('_', ' ')}, with a job id or a filter. ` +
        `To select all jobs, pass --status ${ACTS_ON[action].join(',')}`,
    );
  }
  if (first?.toLowerCase() === 'limit' && (kind === 'pause' || kind === 'resume'))
    misused(`To ${kind} a limit, use the command "${kind}-limit NAME".`);
  if (first !== undefined && !isUuid(first.split(/[\s,]/, 1)[0]))
    misused(`${showValue(first)} is not a valid job id.`);
  if (words.length === 1 && isUuid(first) && !flags.hasFilter) {
    return act(call, await session.app(ACTING), readAction({ kind, id: first }));
  }
  const filter = flags.filter(words);
  readActionFilter(kind, action, filter);
  const app = await session.app(ACTING);
  const hints = [...(await laneHints(app, filter)), ...wholeLaneHints(call, { kind, filter })];
  if (flags.has('yes')) return { ...(await act(call, app, { kind, filter })), hints };

  const operator = app.get(Operator);
  const preview = await operator.preview({ kind, filter }, { exact: true });
  const status = kind === 'resume' ? 'paused' : ACTS_ON[action];
  const { jobs } = await operator.jobs({ status, ...filter }, { limit: EXAMPLES });
  return {
    json: { ...preview, preview: true },
    lines: paragraphs([preview.sentence], section('Newest matching jobs', jobTable(jobs)), [
      'This is a preview, and nothing was changed. Add --yes to apply the action.',
    ]),
    hints,
    exit: 'unconfirmed',
  };
}

/**
 * Returns hints for users who typed `pause --lane mail` (the current jobs), but may mean `pause lane mail` (the lane).
 */
function wholeLaneHints({ session }: Call, { kind, filter: { lane = [], ...rest } }: BulkAction): string[] {
  if ((kind !== 'pause' && kind !== 'resume') || Object.keys(rest).length > 0) return [];
  return [lane]
    .flat()
    .map(
      (name) =>
        '--lane selects only the jobs that are in the lane now. ' +
        `To ${kind} the lane itself, run: ${session.suggest(kind, 'lane', ...asPositional(name))}`,
    );
}

async function onThing(call: Call, thing: Thing, kind: Action['kind']): Promise<Answer> {
  const { exactWords, flags, session, misused } = call;
  const [, typed] = exactWords;
  if (!typed || exactWords.length > 2 || flags.hasFilter)
    return misused(`Specify exactly one ${thing}, without any filter flags.`);
  const app = await session.app(ACTING);
  const name = await knownName(call, app, thing, typed);
  const answer = await act(call, app, readAction({ kind, [thing === 'lane' ? 'lane' : 'id']: name }));
  const lasts = /^(pause|drain)_/.test(kind) && thing !== 'bucket';
  return {
    ...answer,
    hints: lasts ? [`To undo this, run: ${session.suggest('resume', thing, ...asPositional(name))}`] : [],
  };
}

/**
 * Returns the name or id as the cluster spells it, and throws if the cluster does not know it. Without this check,
 * pausing a misspelled lane would succeed but stop no jobs.
 */
async function knownName(
  { flags }: Call,
  app: INestApplicationContext,
  thing: Thing,
  typed: string,
): Promise<string> {
  // Schedules are not listed here, because there may be a million. The error for an unknown schedule already suggests a
  // similar id.
  if (thing === 'schedule') return scheduleIdOf(app, typed);
  const buckets = app.get(RatchetBuckets);
  const known =
    thing === 'lane'
      ? (await buckets.lanes()).map(({ name }) => name)
      : (await (thing === 'node' ? app.get(RatchetMonitor).nodes() : buckets.list())).map(({ id }) => id);
  if (known.includes(typed)) return typed;
  const alike = onlyAlike(typed, known);
  if (alike !== undefined) return alike;
  if (thing !== 'lane')
    throw new Failure('refused', noSuch(thing, typed, known), `The command "status" lists all ${thing}s.`);
  if (flags.has('yes')) return typed.trim();
  throw new Failure(
    'refused',
    noSuch(thing, typed, known),
    'If you mean a lane that has no nodes and no jobs yet, add --yes.',
  );
}

/**
 * Applies an action and returns its outcome. Ctrl-C stops an action on many jobs, and keeps the changes made so far.
 */
export async function act(
  { session, interruption }: Call,
  app: INestApplicationContext,
  action: Action,
): Promise<Answer> {
  const signal = 'filter' in action ? interruption() : undefined;
  const outcome = await app.get(Operator).act(action, { actor: await session.actor(), via: 'cli' }, signal);
  return { json: outcome, lines: [outcome.sentence], exit: signal?.aborted ? 'interrupted' : 'done' };
}

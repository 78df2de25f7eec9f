/** `cancel`, `abandon`, `redrive`, `run-now`, `pause`, `resume` and `drain`: words become an action of the `Operator`. Many jobs change only with `--yes`. */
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
import { asWord } from '../../store/findings/mends.js';
import { readActionFilter } from '../../client/job-arguments.js';
import { RatchetBuckets } from '../../client/ratchet-buckets.js';
import type { Answer, Call, Command } from '../command.js';
import { Failure } from '../failure.js';
import { FILTER_FLAGS } from '../flags.js';
import { noSuch, onlyAlike, paragraphs, section } from '../text.js';
import { jobTable, laneHints } from './jobs.js';
import { scheduleIdOf } from './schedules.js';

type Thing = 'lane' | 'node' | 'bucket' | 'schedule';
/** What else than jobs a command acts on: the action, and its help. */
type Things = Partial<Record<Thing, readonly [kind: Action['kind'], meaning: string]>>;

/** Jobs that a preview shows. */
const EXAMPLES = 5;
/** With one connection, the wakeup of the nodes is sent before the command can end: it need not wait for a second one to open. */
export const ACTING = { connections: 1 };

export const cancel = actionCommand('Cancel jobs; running handlers are aborted', 'cancel');

export const abandon = actionCommand('Cancel jobs without undoing their steps', 'abandon');

export const runNow = actionCommand('Make delayed jobs and retries, also of steps, due now', 'run_now');

export const redrive = actionCommand('Run failed jobs again, with their retries renewed', 'redrive');

export const pause = actionCommand('Pause jobs, a lane or a schedule', 'pause', {
  lane: ['pause_lane', 'none of its jobs starts, future ones included'],
  schedule: ['pause_schedule', 'it makes no more jobs'],
});

export const resume = actionCommand('Undo a pause or a drain', 'resume', {
  lane: ['resume_lane', 'a paused or drained lane'],
  schedule: ['resume_schedule', 'from its next occurrence on'],
  node: ['undrain_node', 'a drained node'],
});

export const drain = actionCommand(
  'Let a lane, node or bucket finish its running jobs and take no more',
  undefined,
  {
    lane: ['drain_lane', 'on all nodes, until it is resumed'],
    node: ['drain_node', 'until it is resumed or restarted'],
    bucket: ['drain_bucket', 'its node opens a new one'],
  },
);

/** @param verb - what it does to jobs, if anything. */
function actionCommand(summary: string, verb: JobActionKind | undefined, things: Things = {}): Command {
  const others = Object.entries(things);
  const ofJobs: Command['forms'] = [
    ['ID', 'one job'],
    ['FILTER', 'preview which jobs that would be'],
    ['FILTER --yes', 'all of them'],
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
      return verb ? onJobs(call, verb) : call.misused('Say what to drain.');
    },
  };
}

async function onJobs(call: Call, kind: JobActionKind): Promise<Answer> {
  const { words, flags, session, misused } = call;
  const [first] = words;
  const action = jobActionOf(kind);
  if (first === undefined && !flags.hasFilter) {
    misused(
      `Say which jobs to ${kind.replace('_', ' ')}. For all of them: --status ${ACTS_ON[action].join(',')}`,
    );
  }
  if (first?.toLowerCase() === 'limit' && (kind === 'pause' || kind === 'resume'))
    misused(`For a limit, the command is "${kind}-limit NAME".`);
  if (first !== undefined && !isUuid(first.split(/[\s,]/, 1)[0]))
    misused(`${showValue(first)} is no id of a job.`);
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
    lines: paragraphs([preview.sentence], section('The newest', jobTable(jobs)), [
      'Nothing was changed. Add --yes to do it.',
    ]),
    hints,
    exit: 'unconfirmed',
  };
}

/** `pause --lane mail` is easily taken for `pause lane mail`. */
function wholeLaneHints({ session }: Call, { kind, filter: { lane = [], ...rest } }: BulkAction): string[] {
  if ((kind !== 'pause' && kind !== 'resume') || Object.keys(rest).length > 0) return [];
  return [lane]
    .flat()
    .map(
      (name) =>
        `--lane means the jobs that are there now. For the lane itself: ${session.suggest(kind, 'lane', ...asWord(name))}`,
    );
}

async function onThing(call: Call, thing: Thing, kind: Action['kind']): Promise<Answer> {
  const { exactWords, flags, session, misused } = call;
  const [, typed] = exactWords;
  if (!typed || exactWords.length > 2 || flags.hasFilter) return misused(`Name one ${thing}, and no filter.`);
  const app = await session.app(ACTING);
  const name = await knownName(call, app, thing, typed);
  const answer = await act(call, app, readAction({ kind, [thing === 'lane' ? 'lane' : 'id']: name }));
  const lasts = /^(pause|drain)_/.test(kind) && thing !== 'bucket';
  return {
    ...answer,
    hints: lasts ? [`To undo it: ${session.suggest('resume', thing, ...asWord(name))}`] : [],
  };
}

/** The name as the cluster spells it. To pause a misspelt lane would succeed, and stop nothing. */
async function knownName(
  { flags }: Call,
  app: INestApplicationContext,
  thing: Thing,
  typed: string,
): Promise<string> {
  // There may be a million, and their own error suggests one.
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
    throw new Failure('refused', noSuch(thing, typed, known), 'The command "status" lists them.');
  if (flags.has('yes')) return typed.trim();
  throw new Failure(
    'refused',
    noSuch(thing, typed, known),
    'For a lane that has no node and no job yet, add --yes.',
  );
}

export async function act(
  { session, interruption }: Call,
  app: INestApplicationContext,
  action: Action,
): Promise<Answer> {
  const signal = 'filter' in action ? interruption() : undefined;
  const outcome = await app.get(Operator).act(action, { actor: await session.actor(), via: 'cli' }, signal);
  return { json: outcome, lines: [outcome.sentence], exit: signal?.aborted ? 'interrupted' : 'done' };
}

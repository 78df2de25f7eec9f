/** What a person can do by hand, as data: its types, and the reader of an action that comes as JSON. */
import { InvalidActionError } from '../../errors/control-errors.js';
import { accept, type Input, readInput } from '../../support/input/reader.js';
import type { JobFilter, WorkflowCounts } from '../../jobs/job-filter.js';
import { JOB_RULES } from '../../jobs/job-rules.js';
import type { JobAction } from '../../jobs/job-status.js';
import type { OperatorActedEvent } from '../../events/ratchet-event-map.js';
import { SCHEDULE_LIMITS } from '../../schedules/schedule-options.js';
import { readActionFilter, readJobId } from '../../client/job-arguments.js';
import { readFilterText, timeAt } from './filter-text.js';
import { LIMIT_FIELDS, LIMIT_KINDS, type LimitAction, limitActionOf } from './limit-action.js';
import { type SignalAction, signalActionOf } from './signal-action.js';

const JOB_KINDS = ['cancel', 'abandon', 'redrive', 'pause', 'resume', 'run_now'] as const;
const LANE_KINDS = ['pause_lane', 'resume_lane', 'drain_lane'] as const;
const ID_KINDS = [
  'drain_node',
  'undrain_node',
  'drain_bucket',
  'pause_schedule',
  'resume_schedule',
  'run_schedule',
] as const;

export type JobActionKind = (typeof JOB_KINDS)[number];

export interface BulkAction {
  readonly kind: JobActionKind;
  readonly filter: JobFilter;
  /** The time at which the filter was fixed. */
  readonly asOf?: Date;
}

export type Action =
  | BulkAction
  | LimitAction
  | SignalAction
  | { readonly kind: JobActionKind | (typeof ID_KINDS)[number]; readonly id: string }
  | { readonly kind: (typeof LANE_KINDS)[number]; readonly lane: string };

/** Who acts, and by which door. */
export type Actor = Pick<OperatorActedEvent, 'actor' | 'via'>;

/** What an action did, or would do. */
export interface ActionOutcome extends WorkflowCounts {
  readonly sentence: string;
  /** Of a filter: the jobs that it means. */
  readonly matched?: number;
  /** Of a preview: there were too many to count. */
  readonly estimated?: boolean;
  /** Of the dashboard's preview. Sent with the action, it spares the jobs that have come since. */
  readonly asOf?: string;
  /** How many jobs, lanes, buckets, schedules or limits are different now. Absent in a preview. */
  readonly changed?: number;
}

/**
 * @param given - its `filter` as {@link readFilterText} takes it.
 * @param asOf - for a filter that comes without one.
 * @throws InvalidActionError, InvalidJobFilterError, InvalidJobIdError
 */
export function readAction(given: unknown, asOf?: Date): Action {
  return readInput(
    given,
    'action',
    (...fault) => new InvalidActionError(...fault),
    (input) => actionOf(input, asOf),
  );
}

function actionOf(input: Input, usualAsOf: Date | undefined): Action {
  const given = input.object(['kind', 'id', 'filter', 'lane', 'asOf', 'signal', 'payload', ...LIMIT_FIELDS]);
  const kind = accept.oneOf([...JOB_KINDS, ...LANE_KINDS, ...ID_KINDS, ...LIMIT_KINDS, 'signal'])(
    input.at('kind'),
  );
  if (kind === 'signal') return signalActionOf(input);
  if (isAmong(LIMIT_KINDS, kind)) return limitActionOf(kind, input);
  const only = (key: string): Input => {
    input.object(['kind', key]);
    return input.at(key);
  };
  if (isAmong(LANE_KINDS, kind)) return { kind, lane: JOB_RULES.lane(only('lane')) };
  if (isAmong(ID_KINDS, kind)) return { kind, id: accept.text(SCHEDULE_LIMITS.idLength)(only('id')) };
  if (given['filter'] === undefined) return { kind, id: readJobId(kind, only('id').value) };
  input.object(['kind', 'filter', 'asOf']);
  const asOf = given['asOf'] === undefined ? usualAsOf : timeAt(Date.now())(input.at('asOf'));
  const filter = readFilterText(given['filter'], asOf?.getTime());
  // Before a condition is added, which would let an empty filter pass.
  readActionFilter(kind, jobActionOf(kind), filter);
  return asOf ? { kind, filter: withoutLater(kind, filter, asOf), asOf } : { kind, filter };
}

export function jobActionOf(kind: JobActionKind): JobAction {
  if (kind === 'abandon') return 'cancel';
  return kind === 'run_now' ? 'reschedule' : kind;
}

/** Without the jobs that were enqueued since, or for a redrive have failed since. */
function withoutLater(kind: JobActionKind, filter: JobFilter, asOf: Date): JobFilter {
  const key = kind === 'redrive' ? 'ended' : 'created';
  const until = filter[key]?.until;
  if (filter.id || (until && until <= asOf)) return filter;
  return { ...filter, [key]: { ...filter[key], until: asOf } };
}

function isAmong<T extends string>(kinds: readonly T[], kind: string): kind is T {
  return kinds.includes(kind as T);
}

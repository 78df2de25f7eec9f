/**
 * The types of the actions that an operator can take, such as canceling jobs or pausing a lane.
 * The command line and the dashboard call `readAction` to validate an action before they pass it to `Operator`.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { accept, type Input, readInput } from '../../support/input/reader.js';
import type { JobFilter, WorkflowCounts } from '../../jobs/job-filter.js';
import { JOB_RULES } from '../../jobs/rules/job-rules.js';
import type { JobAction } from '../../jobs/job-status.js';
import type { JobPriority } from '../../jobs/definition/priority.js';
import type { Overlap } from '../../jobs/definition/recurrence.js';
import type { OperatorActedEvent } from '../../events/ratchet-event-map.js';
import { SCHEDULE_LIMITS } from '../../schedules/schedule-options.js';
import { readActionFilter, readJobId } from '../../client/job-arguments.js';
import type { DeadLetterMessage } from '../../store/operations/statistics-store.js';
import { wallClockMs } from '../../support/timing/clock.js';
import { readFilterText, readPriority, timeAt } from './filter-text.js';
import { type ForkAction, parseForkAction } from './fork-action.js';
import { LIMIT_FIELDS, LIMIT_KINDS, type LimitAction, parseLimitAction } from './limit-action.js';
import { type SignalAction, parseSignalAction } from './signal-action.js';

const JOB_KINDS = ['cancel', 'abandon', 'redrive', 'pause', 'resume', 'run_now', 'move', 'discard'] as const;
const MOVE_FIELDS = ['toLane', 'toPriority'];
const LANE_KINDS = ['pause_lane', 'resume_lane', 'drain_lane'] as const;
const ID_KINDS = [
  'drain_node',
  'undrain_node',
  'drain_bucket',
  'pause_schedule',
  'resume_schedule',
  'run_schedule',
  'delete_schedule',
] as const;

export type JobActionKind = (typeof JOB_KINDS)[number];

/** Where the action `move` puts its jobs. At least one field is set, and no other action has these fields. */
export interface Destination {
  readonly toLane?: string | undefined;
  readonly toPriority?: JobPriority | undefined;
}

export interface SingleJobAction extends Destination {
  readonly kind: JobActionKind;
  readonly id: string;
}

/** An action on all jobs that match a filter. */
export interface BulkAction extends Destination {
  readonly kind: JobActionKind;
  readonly filter: JobFilter;
  /**
   * The action skips jobs that were enqueued after this time. A redrive or a discard skips jobs that ended after this
   * time.
   */
  readonly asOf?: Date;
}

export type Action =
  | BulkAction
  | ForkAction
  | LimitAction
  | SignalAction
  | { readonly kind: 'run_schedule'; readonly id: string; readonly overlap: Overlap | undefined }
  | SingleJobAction
  | { readonly kind: (typeof ID_KINDS)[number]; readonly id: string }
  | { readonly kind: (typeof LANE_KINDS)[number]; readonly lane: string };

/** Who performs an action, and through which interface (the command line or the dashboard). */
export type Actor = Pick<OperatorActedEvent, 'actor' | 'via'>;

/** The result of an action, or of its preview. */
export interface ActionOutcome extends WorkflowCounts {
  readonly sentence: string;
  /** The number of jobs that match the filter. Only set for a bulk action. */
  readonly matched?: number;
  /** The number of `waiting` jobs that a filter for `pending` jobs leaves out. Absent if there are none. */
  readonly waitingLeftOut?: number;
  /** True if a preview estimated `matched`, because there were too many jobs to count. */
  readonly estimated?: boolean;
  /**
   * The time at which a dashboard preview was made. The dashboard sends this time back with the confirmed action, so
   * that jobs newer than the preview are not affected.
   */
  readonly asOf?: string;
  /** The number of jobs, lanes, buckets, schedules or limits that were changed. Absent in a preview. */
  readonly changed?: number;
  /** The most frequent messages of the matching jobs. Only set in the preview of an action on an error group. */
  readonly messages?: readonly DeadLetterMessage[];
  /** The job that a trigger or a fork has created. */
  readonly jobId?: string;
}

/**
 * Validates an action that was given as JSON.
 *
 * @param given - The action. Its `filter` has the form that `readFilterText` accepts.
 * @param asOf - The cutoff time for a bulk action that has no `asOf` of its own.
 * @throws `INVALID_ACTION`, `INVALID_JOB_FILTER`, `INVALID_JOB_ID`
 */
export function readAction(given: unknown, asOf?: Date): Action {
  return readInput(
    given,
    'action',
    (...fault) => ratchetError('INVALID_ACTION', ...fault),
    (input) => parseAction(input, asOf),
  );
}

function parseAction(input: Input, defaultAsOf: Date | undefined): Action {
  const fields = ['kind', 'id', 'filter', 'lane', 'asOf', 'signal', 'payload', 'from'];
  const given = input.object([...fields, ...MOVE_FIELDS, ...LIMIT_FIELDS]);
  const kind = accept.oneOf([...JOB_KINDS, ...LANE_KINDS, ...ID_KINDS, ...LIMIT_KINDS, 'signal', 'fork'])(
    input.at('kind'),
  );
  if (kind === 'signal') return parseSignalAction(input);
  if (kind === 'fork') return parseForkAction(input);
  if (isOneOf(LIMIT_KINDS, kind)) return parseLimitAction(kind, input);
  const only = (key: string, ...others: string[]): Input => {
    input.object(['kind', key, ...others, ...(kind === 'move' ? MOVE_FIELDS : [])]);
    return input.at(key);
  };
  if (isOneOf(LANE_KINDS, kind)) return { kind, lane: JOB_RULES.lane(only('lane')) };
  if (isOneOf(ID_KINDS, kind)) return { kind, id: accept.text(SCHEDULE_LIMITS.idLength)(only('id')) };
  const action = {
    kind,
    ...(kind === 'move' && readDestination(input)),
  };
  if (given['filter'] === undefined) return { ...action, id: readJobId(kind, only('id').value) };
  only('filter', 'asOf');
  const asOf = given['asOf'] === undefined ? defaultAsOf : timeAt(wallClockMs())(input.at('asOf'));
  const filter = readFilterText(given['filter'], asOf?.getTime());
  // Validate the filter before the cutoff time (`asOf`) is added to it. Afterwards, an empty filter would have one
  // condition, and would wrongly be accepted.
  readActionFilter(kind, jobActionOf(kind), filter);
  return asOf ? { ...action, filter: excludeNewerJobs(kind, filter, asOf), asOf } : { ...action, filter };
}

function readDestination(input: Input): Destination {
  const [lane, priority] = [input.at('toLane'), input.at('toPriority')];
  const toLane = lane.value === undefined ? undefined : JOB_RULES.lane(lane);
  const toPriority = priority.value === undefined ? undefined : readPriority(priority);
  return (toLane ?? toPriority) ? { toLane, toPriority } : input.refuse('needs toLane, toPriority or both.');
}

export function jobActionOf(kind: JobActionKind): JobAction | 'discard' {
  if (kind === 'abandon') return 'cancel';
  return kind === 'run_now' ? 'reschedule' : kind;
}

/**
 * Narrows the filter to jobs that were enqueued before `asOf`. For a redrive or a discard, the time at which a
 * job ended counts instead.
 */
function excludeNewerJobs(kind: JobActionKind, filter: JobFilter, asOf: Date): JobFilter {
  const key = kind === 'redrive' || kind === 'discard' ? 'ended' : 'created';
  const until = filter[key]?.until;
  if (filter.id || (until && until <= asOf)) return filter;
  return { ...filter, [key]: { ...filter[key], until: asOf } };
}

function isOneOf<T extends string>(kinds: readonly T[], kind: string): kind is T {
  return kinds.includes(kind as T);
}

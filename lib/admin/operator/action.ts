/**
 * The types of the actions that an operator can take, such as canceling jobs or pausing a lane.
 * The command line and the dashboard call `readAction` to validate an action before they pass it to `Operator`.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { defined } from '../../support/collections/defined.js';
import { accept, type Input, readInput } from '../../support/input/reader.js';
import { isUuid } from '../../support/input/values.js';
import type { JobFilter, WorkflowCounts } from '../../jobs/job-filter.js';
import { JOB_RULES } from '../../jobs/rules/job-rules.js';
import { type JobStatus, LIVE_STATUSES, TERMINAL_STATUSES } from '../../jobs/job-status.js';
import type { Overlap } from '../../jobs/definition/recurrence.js';
import type { OperatorActedEvent } from '../../events/ratchet-event-map.js';
import { SCHEDULE_LIMITS } from '../../schedules/schedule-options.js';
import { readActionFilter, readJobId } from '../../client/job-arguments.js';
import type { DeadLetterMessage } from '../../store/operations/statistics-store.js';
import { wallClockMs } from '../../support/timing/clock.js';
import { readFilterText, readPriority, timeAt } from './filter-text.js';
import { type ForkAction, parseForkAction } from './fork-action.js';
import { LIMIT_FIELDS, LIMIT_KINDS, type LimitAction, parseLimitAction } from './limit-action.js';
import { type Destination, JOB_KINDS, type JobActionKind, jobActionOf } from './obstacles.js';
import { type SignalAction, parseSignalAction } from './signal-action.js';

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

export type { Destination, JobActionKind };

/** A preview lists the ids of at most this many jobs, which fit into the body of a request. */
export const MAX_SEEN_JOBS = 1_000;
const SEEN_KEYS = [...LIVE_STATUSES, ...TERMINAL_STATUSES, 'any', 'outdated'] as const;

/**
 * The ids of the jobs that an operator has seen, by the status that each job must still have. A job in `any` only has to
 * match the action's filter. A job in `outdated` had changed before the preview, and is only counted.
 */
export type SeenJobs = Partial<Record<JobStatus | 'any' | 'outdated', readonly string[]>>;

/** Says which jobs the operator has seen. A preview returns `asOf`, and one of the other two fields. */
export interface Sighting {
  /**
   * The action skips jobs that were enqueued after this time. A redrive or a discard skips jobs that ended after this
   * time.
   */
  readonly asOf?: Date | undefined;
  /** The action skips all other jobs. */
  readonly seen?: SeenJobs | undefined;
  /** The number of jobs, if their ids are not known. The action is refused if more jobs match by now. */
  readonly counted?: number | undefined;
}

export interface SingleJobAction extends Destination, Sighting {
  readonly kind: JobActionKind;
  readonly id: string;
}

/** An action on all jobs that match a filter. */
export interface BulkAction extends Destination, Sighting {
  readonly kind: JobActionKind;
  readonly filter: JobFilter;
  /** The filter as it was typed, if it has times. See `withTimesAsOf`. */
  readonly typedFilter?: unknown;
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
  /** The number of jobs that match the filter. Only set for a bulk action, and for a preview that would change nothing. */
  readonly matched?: number;
  /** The number of `waiting` jobs that a filter for `pending` jobs leaves out. Absent if there are none. */
  readonly waitingLeftOut?: number;
  /** True if a preview estimated `matched`, because there were too many jobs to count. */
  readonly estimated?: boolean;
  /** The dashboard sends these three fields of a preview back with the confirmed action. See `Sighting`. */
  readonly asOf?: string;
  readonly seen?: SeenJobs;
  readonly counted?: number;
  /** The number of previewed jobs that are left out, because they have changed. Absent if there are none. */
  readonly outdated?: number;
  /** Set in the preview of one job's discard, if no redrive could repair the job's parent afterwards. */
  readonly losesRepair?: true;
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
 * @throws `INVALID_ACTION`, `INVALID_JOB_FILTER`, `INVALID_JOB_ID`
 */
export function readAction(given: unknown): Action {
  return readInput(given, 'action', (...fault) => ratchetError('INVALID_ACTION', ...fault), parseAction);
}

function parseAction(input: Input): Action {
  const fields = ['kind', 'id', 'filter', 'lane', 'asOf', 'seen', 'counted', 'signal', 'payload', 'from'];
  const given = input.object([...fields, ...MOVE_FIELDS, ...LIMIT_FIELDS]);
  const kind = accept.oneOf([...JOB_KINDS, ...LANE_KINDS, ...ID_KINDS, ...LIMIT_KINDS, 'signal', 'fork'])(
    input.at('kind'),
  );
  if (kind === 'signal') return parseSignalAction(input);
  if (kind === 'fork') return parseForkAction(input);
  const seen = (): Sighting => (given['seen'] === undefined ? {} : { seen: readSeen(input.at('seen')) });
  if (isOneOf(LIMIT_KINDS, kind)) return { ...parseLimitAction(kind, input), ...seen() };
  const only = (key: string, ...others: string[]): Input => {
    input.object(['kind', key, ...others, ...(kind === 'move' ? MOVE_FIELDS : [])]);
    return input.at(key);
  };
  if (isOneOf(LANE_KINDS, kind)) return { kind, lane: JOB_RULES.lane(only('lane')) };
  if (isOneOf(ID_KINDS, kind)) return { kind, id: accept.text(SCHEDULE_LIMITS.idLength)(only('id')) };
  const target = only(given['filter'] === undefined ? 'id' : 'filter', 'asOf', 'seen', 'counted');
  const asOf = given['asOf'] === undefined ? undefined : timeAt(wallClockMs())(input.at('asOf'));
  const action = {
    kind,
    ...(kind === 'move' && readDestination(input)),
    ...(asOf && { asOf }),
    ...seen(),
    ...(given['counted'] !== undefined && {
      counted: accept.integer(0, Number.MAX_SAFE_INTEGER)(input.at('counted')),
    }),
  };
  if (given['filter'] === undefined) return { ...action, id: readJobId(kind, target.value) };
  const filter = readFilterText(given['filter'], asOf?.getTime());
  // Validate the filter before the cutoff time (`asOf`) is added to it. Afterwards, an empty filter would have one
  // condition, and would wrongly be accepted.
  readActionFilter(kind, jobActionOf(kind), filter);
  if (asOf) return { ...action, filter: excludeNewerJobs(kind, filter, asOf) };
  const hasTimes = (filter.created ?? filter.scheduled ?? filter.ended) !== undefined;
  return { ...action, filter, ...(hasTimes && { typedFilter: given['filter'] }) };
}

/** Counts a filter's relative times, such as `2h`, back from the time of the preview. The confirmed action does the same. */
export function withTimesAsOf(action: BulkAction, asOf: Date): BulkAction {
  if (action.typedFilter === undefined) return action;
  const { created, scheduled, ended } = readFilterText(action.typedFilter, asOf.getTime());
  return { ...action, filter: { ...action.filter, ...defined({ created, scheduled, ended }) } };
}

function readSeen(input: Input): SeenJobs {
  const readId = (id: Input): string => (isUuid(id.value) ? id.value.toLowerCase() : id.refuse('a job id'));
  const lists = Object.keys(input.object(SEEN_KEYS)).map(
    (key) => [key, accept.oneOrMore(readId)(input.at(key))] as const,
  );
  return lists.reduce((sum, [, ids]) => sum + ids.length, 0) <= MAX_SEEN_JOBS
    ? Object.fromEntries(lists)
    : input.refuse(`must list at most ${MAX_SEEN_JOBS} jobs.`);
}

export function isSingleJobAction(action: Action): action is SingleJobAction {
  return isOneOf(JOB_KINDS, action.kind) && 'id' in action;
}

function readDestination(input: Input): Destination {
  const [lane, priority] = [input.at('toLane'), input.at('toPriority')];
  const toLane = lane.value === undefined ? undefined : JOB_RULES.lane(lane);
  const toPriority = priority.value === undefined ? undefined : readPriority(priority);
  return (toLane ?? toPriority) ? { toLane, toPriority } : input.refuse('needs toLane, toPriority or both.');
}

/**
 * Narrows the filter to jobs that were enqueued before `asOf`. For a redrive or a discard, the time at which a
 * job ended counts instead.
 */
export function excludeNewerJobs(kind: JobActionKind, filter: JobFilter, asOf: Date): JobFilter {
  const key = kind === 'redrive' || kind === 'discard' ? 'ended' : 'created';
  const until = filter[key]?.until;
  // A job keeps its id when it is redriven and ends again.
  if ((filter.id && key === 'created') || (until && until <= asOf)) return filter;
  return { ...filter, [key]: { ...filter[key], until: asOf } };
}

function isOneOf<T extends string>(kinds: readonly T[], kind: string): kind is T {
  return kinds.includes(kind as T);
}

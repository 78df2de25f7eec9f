/** What a person can do by hand, as data: its types, and the reader of an action that comes as JSON. */
import { InvalidActionError } from '../errors/control-errors.js';
import { accept, type Input, readInput } from '../input/reader.js';
import { type JobFilter } from '../jobs/job-filter.js';
import { JOB_RULES } from '../jobs/job-rules.js';
import { type OperatorActedEvent } from '../observability/ratchet-event-map.js';
import { SCHEDULE_LIMITS } from '../recurring/schedule-options.js';
import { readJobId } from '../scheduler/job-arguments.js';
import { readFilterText } from './filter-text.js';

const JOB_KINDS = ['cancel', 'redrive', 'pause', 'resume', 'run_now'] as const;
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
}

export type Action =
  | BulkAction
  | { readonly kind: JobActionKind | (typeof ID_KINDS)[number]; readonly id: string }
  | { readonly kind: (typeof LANE_KINDS)[number]; readonly lane: string };

/** Who acts, and by which door. */
export type Actor = Pick<OperatorActedEvent, 'actor' | 'via'>;

/** What an action did, or would do. */
export interface ActionOutcome {
  readonly sentence: string;
  /** Of a filter: the jobs that it means. */
  readonly matched?: number;
  /** Of a preview: there were too many to count. */
  readonly estimated?: boolean;
  /** How many jobs, lanes, buckets or schedules are different now. Absent in a preview. */
  readonly changed?: number;
}

/**
 * @param given - its `filter` as {@link readFilterText} takes it.
 * @throws InvalidActionError, InvalidJobFilterError, InvalidJobIdError
 */
export function readAction(given: unknown): Action {
  return readInput(given, 'action', (...fault) => new InvalidActionError(...fault), actionOf);
}

function actionOf(input: Input): Action {
  const given = input.object(['kind', 'id', 'filter', 'lane']);
  const kind = accept.oneOf([...JOB_KINDS, ...LANE_KINDS, ...ID_KINDS])(input.at('kind'));
  const only = (key: string): Input => {
    input.object(['kind', key]);
    return input.at(key);
  };
  if (isAmong(LANE_KINDS, kind)) return { kind, lane: JOB_RULES.lane(only('lane')) };
  if (isAmong(ID_KINDS, kind)) return { kind, id: accept.text(SCHEDULE_LIMITS.idLength)(only('id')) };
  return given['filter'] === undefined
    ? { kind, id: readJobId(kind, only('id').value) }
    : { kind, filter: readFilterText(only('filter').value) };
}

function isAmong<T extends string>(kinds: readonly T[], kind: string): kind is T {
  return kinds.includes(kind as T);
}

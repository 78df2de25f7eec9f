/**
 * Lists the columns that are copied when a job moves between the tables `job`, `job_history` and `dead_letter`.
 * Statements that insert, end, redrive or read jobs use these lists, and only name the columns that they compute
 * themselves.
 */

import {
  FAILURE_ATTRIBUTES,
  type JobAttributes,
  SCHEDULE_ATTRIBUTES,
  type ShownAttributes,
} from '../../../jobs/definition/job-attributes.js';
import { EXTRAS_KEY } from '../../../jobs/values/job-extras.js';
import { columnsOf } from './statements.js';

interface AttributeColumn<Name> {
  readonly column: string;
  readonly type: string;
  /** True if the history keeps this attribute, and `get` and `find` return it. */
  readonly isShown: Name extends keyof ShownAttributes ? true : false;
  /**
   * True for the business key and the idempotency key, which the statements insert and copy separately from the other
   * attributes.
   */
  readonly isKey?: true;
}

/**
 * Maps each job attribute to its column. A new attribute also needs a migration, which adds the column to the three
 * tables, to the view `jobs`, and to the functions `insert_job`, `insert_jobs`, `merge_job` and `_enqueue_job`. If the
 * jobs of a schedule inherit the attribute, the table `schedule` needs the column too.
 */
const COLUMNS: { readonly [Name in keyof Required<JobAttributes>]: AttributeColumn<Name> } = {
  maxRetries: { column: 'max_retries', type: 'integer', isShown: true },
  backoff: { column: 'backoff', type: 'jsonb', isShown: false },
  timeoutMs: { column: 'timeout_ms', type: 'bigint', isShown: false },
  businessKey: { column: 'business_key', type: 'text', isShown: true, isKey: true },
  idempotencyKey: { column: 'idempotency_key', type: 'text', isShown: false, isKey: true },
  tags: { column: 'tags', type: 'text[]', isShown: true },
  metadata: { column: 'metadata', type: 'jsonb', isShown: true },
  parentId: { column: 'parent_id', type: 'uuid', isShown: true },
};

export const ATTRIBUTE_COLUMNS = (Object.keys(COLUMNS) as (keyof JobAttributes)[]).map((name) => ({
  name,
  ...COLUMNS[name],
}));

/** Returns SQL for the tenant of a job. The indexes on the tenant have exactly this expression. */
export const tenantIn = (alias: string): string => `(${alias}.metadata #>> '{${EXTRAS_KEY},tenant}')`;

/** Returns SQL for a stored key without its tenant. The indexes on such keys have exactly this expression. */
export const bareKeyIn = (key: string): string =>
  String.raw`regexp_replace(${key}, E'^\x1ftenant\x1f[^\x1f]*\x1f', '')`;

/** `SUPERSEDED_MARK` as an SQL literal. */
export const SUPERSEDED_MARK_SQL = String.raw`E'\x1esuperseded\x1e'`;

/** Returns SQL that works like `withoutSupersededMark`. */
export const ownKeyIn = (key: string): string => `split_part(${key}, ${SUPERSEDED_MARK_SQL}, 1)`;

/** Changes a list of the columns of `row`, so that a superseded job gets its key back as it leaves the live table. */
export function withOwnKey(row: string, columns: string): string {
  return columns.replace(`${row}.business_key`, (key) => `${ownKeyIn(key)} as business_key`);
}

export const columnOf = (name: keyof JobAttributes): string => COLUMNS[name].column;

/** The columns of the plain attributes that `schedule` has too, and that its jobs inherit. */
export const FROM_SCHEDULE = SCHEDULE_ATTRIBUTES.map((name) => ({ name, ...COLUMNS[name] }));

/** The columns of the plain attributes that the job of a failure handler inherits. */
export const FROM_FAILED_JOB = FAILURE_ATTRIBUTES.map((name) => COLUMNS[name]);

/** Returns SQL that continues a list with these columns. `prefix` is an alias with its dot. */
export function andColumns(columns: readonly { readonly column: string }[], prefix = ''): string {
  return columns.map(({ column }) => `, ${prefix}${column}`).join('');
}

/** Works like `columnsOf`, but the column `metadata` gets the value of an SQL expression. */
export function columnsWithMetadata(row: string, columns: string, metadata: string): string {
  return columnsOf(row, columns).replace(`${row}.metadata`, () => `${metadata} as metadata`);
}

function typesOf(isShown: boolean): Record<string, string> {
  const attributes = ATTRIBUTE_COLUMNS.filter(
    (attribute) => attribute.isShown === isShown && !attribute.isKey,
  );
  return Object.fromEntries(attributes.map(({ column, type }) => [column, type]));
}

/**
 * The columns, with their types, that are stored as enqueued and returned to users. `job`, `job_history` and
 * `dead_letter` all have these columns.
 */
const FIELDS = { name: 'text', version: 'integer', priority: 'smallint', ...typesOf(true) };

/** The columns, with their types, that are only needed to run the job. The history does not keep these columns. */
const RUN_FIELDS = { ...typesOf(false), trace: 'text' };

const ALL_FIELDS = Object.entries({ ...FIELDS, ...RUN_FIELDS });

/** The columns that an insert copies directly from its input. */
export const GIVEN = ALL_FIELDS.map(([name]) => name).join(', ');

/** The columns that an insert copies from its input, with their SQL types, for `json_to_recordset`. */
export const GIVEN_TYPED = ALL_FIELDS.map(([name, type]) => `${name} ${type}`).join(', ');

/** The columns that `get` and `find` read unchanged, from whichever table holds the job. */
export const SHOWN = `id, lane, created_at, business_key, ${Object.keys(FIELDS).join(', ')}`;

/** The columns that are copied unchanged when a job moves to the history. */
export const KEPT = `${SHOWN}, payload`;

/** The columns that only jobs with limits use. stored-permits.ts describes their contents. */
export const LIMIT_COLUMNS = 'line, line_order, turns, rate_turns, limit_key';

/** The columns that are copied unchanged when a job moves to the dead letter, and back when the job is redriven. */
export const KEPT_FOR_REDRIVE = `${KEPT}, idempotency_key, ${LIMIT_COLUMNS}, ${Object.keys(RUN_FIELDS).join(', ')}`;

/** The key of a job's metadata that has its `ScheduleHold`. The SQL functions of dormant schedules use it too. */
export const HOLD_KEY = 'ratchet:hold';

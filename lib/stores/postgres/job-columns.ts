/**
 * The columns that a job takes along from table to table. Statements that insert, end, redrive or show jobs take them from here,
 * and name only those that they compute themselves. The jobs of schedules and of failure handlers are made from other rows, with lists of their own.
 */

import type { JobAttributes, ShownAttributes } from '../../jobs/job-attributes.js';

interface AttributeColumn<Name> {
  readonly column: string;
  readonly type: string;
  /** Whether history keeps it, and `get` and `find` read it. */
  readonly isShown: Name extends keyof ShownAttributes ? true : false;
  /** Keys are inserted and moved by statements of their own. */
  readonly isKey?: true;
}

/** The column of each attribute. A new one also needs a migration. */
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

export const columnOf = (name: keyof JobAttributes): string => COLUMNS[name].column;

function typesOf(isShown: boolean): Record<string, string> {
  const attributes = ATTRIBUTE_COLUMNS.filter((one) => one.isShown === isShown && !one.isKey);
  return Object.fromEntries(attributes.map(({ column, type }) => [column, type]));
}

/** Stored as they were enqueued, kept in `job`, `job_history` and `dead_letter`, and shown. */
const FIELDS = { name: 'text', version: 'integer', priority: 'smallint', ...typesOf(true) };

/** Stored as they were enqueued, but only needed to run the job: history does not keep them. */
const RUN_FIELDS = { ...typesOf(false), trace: 'text' };

const ALL_FIELDS = Object.entries({ ...FIELDS, ...RUN_FIELDS });

/** What an insert copies from its input. */
export const GIVEN = ALL_FIELDS.map(([name]) => name).join(', ');

/** The same with their types, for `json_to_recordset`. */
export const GIVEN_TYPED = ALL_FIELDS.map(([name, type]) => `${name} ${type}`).join(', ');

/** What `get` and `find` read as it stands, wherever the job is. */
export const SHOWN = `id, lane, created_at, business_key, ${Object.keys(FIELDS).join(', ')}`;

/** What moves to history unchanged. */
export const KEPT = `${SHOWN}, payload`;

/** Of a job with limits: see limits/stored-turns.ts. */
export const LIMIT_COLUMNS = 'line, line_order, turns, rate_turns, limit_key';

/** What moves to the dead letter unchanged, and back. */
export const KEPT_FOR_REDRIVE = `${KEPT}, idempotency_key, ${LIMIT_COLUMNS}, ${Object.keys(RUN_FIELDS).join(', ')}`;

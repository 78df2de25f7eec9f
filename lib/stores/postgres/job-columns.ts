/**
 * The columns that a job takes along from table to table. Statements that insert, end, redrive or show jobs take them from here,
 * and name only those that they compute themselves. The jobs of schedules and of failure handlers are made from other rows, with lists of their own.
 */

/** Stored as they were enqueued, kept in `job`, `job_history` and `dead_letter`, and shown. A new field of a job belongs here. */
const FIELDS = {
  name: 'text',
  version: 'integer',
  priority: 'smallint',
  max_retries: 'integer',
  tags: 'text[]',
  metadata: 'jsonb',
  parent_id: 'uuid',
};

/** Stored as they were enqueued, but only needed to run the job: history does not keep them. */
const RUN_FIELDS = { backoff: 'jsonb', timeout_ms: 'bigint', trace: 'text' };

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

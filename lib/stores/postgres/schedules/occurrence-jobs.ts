/**
 * The SQL that turns occurrences into jobs, and the decoders for its results. fire.ts, promote.ts and trigger.ts share
 * this file. It also handles a schedule's business key, which only one live job may hold.
 */
import { EXTRAS_KEY, tenantInText, withTenant } from '../../../jobs/values/job-extras.js';
import type { PriorityRank } from '../../../jobs/definition/priority.js';
import { LAST_SUCCEEDED_KEY, RECURRENCE_KEYS, recurrenceOf } from '../../../jobs/definition/recurrence.js';
import type { FiredJob, HeldOccurrence } from '../../../store/schedules/schedule-store.js';
import { isLockTimeout, type StoreError } from '../../../store/faults/store-fault.js';
import { andColumns, FROM_SCHEDULE } from '../sql/job-columns.js';
import { INLINE_PAYLOAD_BYTES, type Row } from '../sql/statements.js';

/** Formats a time in SQL like `Date.toISOString`, which is the format that `recurrenceOf` parses. */
const isoText = (time: string): string =>
  `to_char(${time} at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"')`;

/** SQL for the extras of the job for the occurrence `o` of the schedule `s`. See key-order/schedule-orders.ts for the orders. */
const EXTRAS = `(coalesce(o.extras, s.extras, '{}') || jsonb_strip_nulls(coalesce(s.key_orders, '{}') || coalesce(o.key_orders, '{}')))`;

/**
 * Returns CTEs that create a job for each occurrence, from the job template in the schedule's row. That row is read
 * from the statement's snapshot, so the caller must have locked the row and checked that it has not changed since.
 *
 * The CTEs read `clock (now)` and produce `jobs (id, lane, name, priority, scheduled_at, metadata)`. The first job of
 * each schedule takes the schedule's business key, if the key is free. With `waitsForKey`, the insert waits for an open
 * transaction that has taken the key, as it would for any other lock.
 *
 * @param source - A query with the columns `schedule_id`, `due_at`, `job_id`, `missed`, `delay_ms`, `payload`,
 * `tags`, `extras`, `key_orders` and `previous`. A non-null `payload`, `tags` or `extras` replaces the template's value,
 * and `key_orders` has the orders of those values. `previous` is the due time of the schedule's previous run in the same
 * statement, or null.
 */
export function occurrenceJobs(schema: string, source: string, { waitsForKey = false } = {}): string {
  return `
templated as materialized (
  select o.job_id, ${TENANT} as tenant, s.job_name, s.job_version, s.lane, s.priority${andColumns(FROM_SCHEDULE, 's.')}, s.backoff, s.timeout_ms,
         nullif(coalesce(o.tags, s.tags), '{}'::text[]) as tags, coalesce(o.payload, s.payload) as payload,
         octet_length(coalesce(o.payload, s.payload)::text) > ${String(INLINE_PAYLOAD_BYTES)} as large,
         o.due_at + o.delay_ms * interval '1 millisecond' as scheduled_at,
         case when o.previous is null then ${freeKey(schema)} end as business_key,
         jsonb_strip_nulls(jsonb_build_object(
           '${RECURRENCE_KEYS.schedule}', s.id, '${RECURRENCE_KEYS.scheduledFor}', ${isoText('o.due_at')},
           '${RECURRENCE_KEYS.previous}', ${isoText('coalesce(o.previous, s.last_at)')},
           '${RECURRENCE_KEYS.missed}', o.missed))
         || coalesce(nullif(jsonb_build_object('${LAST_SUCCEEDED_KEY}', ${schema}.last_success(s.id, ${isoText('s.last_at')})),
                            jsonb_build_object('${LAST_SUCCEEDED_KEY}', ${isoText('coalesce(o.previous, s.last_at)')})), '{}')
         || case when ${EXTRAS} <> '{}' then jsonb_build_object('${EXTRAS_KEY}', ${EXTRAS}) else '{}' end as metadata
    from (${source}) o cross join lateral (select * from ${schema}.schedule where id = o.schedule_id limit 1) s
),
jobs as (
  insert into ${schema}.job (id, name, version, lane, priority, scheduled_at, created_at, payload${andColumns(FROM_SCHEDULE)}, backoff,
         timeout_ms, business_key, tags, metadata)
  select t.job_id, t.job_name, t.job_version, t.lane, t.priority, t.scheduled_at, c.now, case when t.large then null else t.payload end,
         ${FROM_SCHEDULE.map(({ column }) => `t.${column}`).join(', ')}, t.backoff, t.timeout_ms, t.business_key, t.tags, t.metadata
    from templated t cross join clock c
   where case when t.business_key is null then true
              when ${waitsForKey ? 'true' : SHORT_LOCK_TIMEOUT} then ${schema}.lock_twins(t.job_name, t.business_key, t.tenant, true) end
  returning id, lane, name, priority, scheduled_at, metadata
),
large_payloads as (
  insert into ${schema}.job_payload (job_id, payload) select t.job_id, t.payload from templated t where t.large
)`;
}

/** Selects the jobs that `occurrenceJobs` has created. All columns have the type `text`. */
export const SELECT_JOBS = `
select 'job' as tag, j.id::text as id, j.metadata::text as occurrence, j.lane, j.name, j.priority::text as priority,
       greatest(0, ceil(extract(epoch from j.scheduled_at - c.now) * 1000))::text as due_in_ms, null::text as held_by
  from jobs j cross join clock c`;

/**
 * Builds a result row that does not describe a job, but has the same columns as `SELECT_JOBS`. The row has a `tag` that
 * says what it reports, the schedule id and a time. It can also name the job that holds the schedule's business key.
 * The column `name` holds the schedule's tenant.
 */
export const selectOther = (
  tag: string,
  id: string,
  at = 'null::timestamptz',
  heldBy = 'null',
  tenant = 'null',
): string =>
  `select ${tag}, ${id}, (extract(epoch from ${at}) * 1000)::bigint::text, null, ${tenant}, null, null, ${heldBy}::text`;

export const dateOf = (row: Row): Date => new Date(Number(row['occurrence']));

/**
 * Decodes an occurrence that was skipped because another job held the business key. Returns `undefined` for any other
 * row.
 */
export function decodeHeld(row: Row): HeldOccurrence | undefined {
  const heldBy = row['held_by'] as string | null;
  if (heldBy === null) return undefined;
  return withTenant({ scheduleId: row['id'] as string, at: dateOf(row), heldBy }, row['name'] as string);
}

export function decodeFiredJob(row: Row): FiredJob {
  const occurrence = recurrenceOf(JSON.parse(row['occurrence'] as string));
  return {
    ...withTenant({ scheduleId: occurrence?.scheduleId ?? '' }, tenantInText(row['occurrence'] as string)),
    at: occurrence?.scheduledFor ?? new Date(Number.NaN),
    missed: occurrence?.missed ?? 0,
    jobId: row['id'] as string,
    lane: row['lane'] as string,
    priority: Number(row['priority']) as PriorityRank,
    name: row['name'] as string,
    dueInMs: Number(row['due_in_ms']),
  };
}

/**
 * The unique index on the business keys of live jobs. A statement first checks whether a schedule's key is free, but
 * cannot see a job that takes the key concurrently. In that case, this index rejects the whole statement (see
 * `isKeyRace`). The name of the index on the twins of keys starts with this name.
 */
const BUSINESS_KEY_INDEX = 'job_business_key';

/**
 * SQL for the business key that the jobs of the schedule `s` get. Null if the jobs may overlap, because two live jobs
 * cannot share a key.
 */
const KEY = `case when s.overlap <> 'allow' then s.business_key end`;

const TENANT = `(s.extras ->> 'tenant')`;

/** SQL for the rule `findHolder` in store/rules/keys.ts. */
const holder = (schema: string, condition = 'true'): string => `coalesce(
  (select j.id from ${schema}.job j where j.business_key = ${KEY} and ${condition} limit 1),
  case when ${KEY} is not null then (
    select j.id from ${schema}.job j where j.id = (select ${schema}.twin_holder(s.job_name, ${KEY}, ${TENANT})) and ${condition}) end)`;

/** SQL for the schedule's business key if no live job holds that key, and null otherwise. */
const freeKey = (schema: string): string => `case when ${holder(schema)} is null then ${KEY} end`;

/**
 * SQL for the id of an unrelated live job that holds the schedule's business key, or null. The schedule's own jobs are
 * ignored here, because the `overlap` setting deals with them.
 */
export const keyHeldBy = (schema: string): string =>
  holder(schema, `j.metadata ->> '${RECURRENCE_KEYS.schedule}' is distinct from s.id`);

/**
 * A SQL condition that is always true. As a side effect, it sets `lock_timeout` to 10 ms, for a job with a
 * business key. A transaction of the app may have locked that key, and may stay open for minutes. Waiting for it would
 * block all schedules, because they are fired on one connection.
 */
const SHORT_LOCK_TIMEOUT = `set_config('lock_timeout', '10ms', true) is not null`;

interface ConstraintError {
  readonly constraint?: string;
  readonly where?: string;
  readonly driverError?: ConstraintError;
}

/**
 * True if a statement failed because another transaction took the schedule's business key at the same time, or has not
 * committed yet. The statement changed nothing, and nothing is wrong with the schedule.
 */
export function isKeyRace(error: unknown): boolean {
  const cause = (error as Partial<StoreError> | undefined)?.cause as ConstraintError | undefined;
  const { constraint = '', where = '' } = cause?.driverError ?? cause ?? {};
  const isKeyLock = where.includes(BUSINESS_KEY_INDEX) || where.includes('lock_key_scopes');
  return constraint.startsWith(BUSINESS_KEY_INDEX) || (isLockTimeout(error) && isKeyLock);
}

/** How an occurrence becomes a job, with its schedule's business key: shared by fire, promote and trigger. */
import type { PriorityRank } from '../../../jobs/priority.js';
import { RECURRENCE_KEYS, recurrenceOf } from '../../../jobs/recurrence.js';
import type { FiredJob, HeldOccurrence } from '../../../store/schedule-store.js';
import { isLockTimeout, type StoreError } from '../../../store/store-fault.js';
import { INLINE_PAYLOAD_BYTES, type Row } from '../sql.js';

/** As `Date.toISOString` writes it: what `recurrenceOf` reads. */
const isoText = (time: string): string =>
  `to_char(${time} at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"')`;

/**
 * CTEs that make jobs of occurrences, by the template in the row of their schedule. That row is the one of the statement's snapshot:
 * whoever uses this has locked it, and made sure that nobody has changed it since.
 *
 * They read `clock (now)` and `source`, a query with `schedule_id`, `due_at`, `job_id`, `missed`, `delay_ms`, `payload` (instead of
 * the template's, if not null) and `previous` (a run before it in this very statement, if not null); and make
 * `jobs (id, lane, name, priority, scheduled_at, metadata)`. The first job of a schedule takes its business key, if that is free; with
 * `waitsForKey` it waits for a transaction that has taken the key, as for any lock.
 */
export function occurrenceJobs(schema: string, source: string, { waitsForKey = false } = {}): string {
  return `
templated as materialized (
  select o.job_id, s.job_name, s.job_version, s.lane, s.priority, s.max_retries, s.backoff, s.timeout_ms,
         nullif(s.tags, '{}'::text[]) as tags, coalesce(o.payload, s.payload) as payload,
         octet_length(coalesce(o.payload, s.payload)::text) > ${String(INLINE_PAYLOAD_BYTES)} as large,
         o.due_at + o.delay_ms * interval '1 millisecond' as scheduled_at,
         case when o.previous is null then ${freeKey(schema)} end as business_key,
         jsonb_strip_nulls(jsonb_build_object(
           '${RECURRENCE_KEYS.schedule}', s.id, '${RECURRENCE_KEYS.scheduledFor}', ${isoText('o.due_at')},
           '${RECURRENCE_KEYS.previous}', ${isoText('coalesce(o.previous, s.last_at)')},
           '${RECURRENCE_KEYS.missed}', o.missed)) as metadata
    from (${source}) o cross join lateral (select * from ${schema}.schedule where id = o.schedule_id limit 1) s
),
jobs as (
  insert into ${schema}.job (id, name, version, lane, priority, scheduled_at, created_at, payload, max_retries, backoff,
         timeout_ms, business_key, tags, metadata)
  select t.job_id, t.job_name, t.job_version, t.lane, t.priority, t.scheduled_at, c.now, case when t.large then null else t.payload end,
         t.max_retries, t.backoff, t.timeout_ms, t.business_key, t.tags, t.metadata
    from templated t cross join clock c where ${waitsForKey ? 'true' : hardlyWaitsFor('t.business_key')}
  returning id, lane, name, priority, scheduled_at, metadata
),
large_payloads as (
  insert into ${schema}.job_payload (job_id, payload) select t.job_id, t.payload from templated t where t.large
)`;
}

/** The jobs that {@link occurrenceJobs} has made. All columns are text. */
export const SELECT_JOBS = `
select 'job' as tag, j.id::text as id, j.metadata::text as occurrence, j.lane, j.name, j.priority::text as priority,
       greatest(0, ceil(extract(epoch from j.scheduled_at - c.now) * 1000))::text as due_in_ms, null::text as held_by
  from jobs j cross join clock c`;

/** Other rows of the same answer: a tag, the schedule's id, a time, and the job that holds its business key. */
export const selectOther = (tag: string, id: string, at = 'null::timestamptz', heldBy = 'null'): string =>
  `select ${tag}, ${id}, (extract(epoch from ${at}) * 1000)::bigint::text, null, null, null, null, ${heldBy}::text`;

export const dateOf = (row: Row): Date => new Date(Number(row['occurrence']));

/** Undefined: the row is of no occurrence that was skipped for its business key. */
export function decodeHeld(row: Row): HeldOccurrence | undefined {
  const heldBy = row['held_by'] as string | null;
  return heldBy === null ? undefined : { scheduleId: row['id'] as string, at: dateOf(row), heldBy };
}

export function decodeFiredJob(row: Row): FiredJob {
  const occurrence = recurrenceOf(JSON.parse(row['occurrence'] as string));
  return {
    scheduleId: occurrence?.scheduleId ?? '',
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
 * A statement decides by its snapshot who holds a schedule's business key. A job that the snapshot does not show (just committed, or in a transaction
 * that is still open) makes the unique index refuse the whole statement: see {@link isKeyRace}.
 */
const INDEX = 'job_business_key';

/** The key that the jobs of a schedule, `s`, carry, or null: those that may overlap could not share one. */
const KEY = `case when s.overlap <> 'allow' then s.business_key end`;

const holder = (schema: string, condition = 'true'): string =>
  `(select j.id from ${schema}.job j where j.business_key = ${KEY} and ${condition} limit 1)`;

/** That key while no live job has it, else null. */
const freeKey = (schema: string): string => `case when ${holder(schema)} is null then ${KEY} end`;

/** The id of the live job that has that key and is not of the schedule, or null. Its own jobs are a matter of `overlap`. */
export const keyHeldBy = (schema: string): string =>
  holder(schema, `j.metadata ->> '${RECURRENCE_KEYS.schedule}' is distinct from s.id`);

/**
 * True. When `key` is not null, the rest of the statement hardly waits for locks: a transaction of the application that has taken the
 * key may last for minutes, and all schedules are fired on one connection.
 */
const hardlyWaitsFor = (key: string): string =>
  `case when ${key} is null then true else set_config('lock_timeout', '10ms', true) is not null end`;

interface Refusal {
  readonly constraint?: string;
  readonly where?: string;
  readonly driverError?: Refusal;
}

/** The statement met a job with the key that its snapshot did not show. Nothing was done, and nothing is wrong with the schedule. */
export function isKeyRace(error: unknown): boolean {
  const cause = (error as Partial<StoreError> | undefined)?.cause as Refusal | undefined;
  const { constraint, where = '' } = cause?.driverError ?? cause ?? {};
  return constraint === INDEX || (isLockTimeout(error) && where.includes(INDEX));
}

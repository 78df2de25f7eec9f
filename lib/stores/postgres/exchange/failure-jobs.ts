/** The jobs of `@OnJobFailure` handlers: how they are inserted, and how a handler that no node has is forgotten. */
import { FAILURE_SUFFIX } from '../../../jobs/define-job.js';
import { RECURRENCE_KEYS } from '../../../jobs/recurrence.js';
import type { PostgresSession } from '../session.js';
import { INLINE_PAYLOAD_BYTES, type MakeStatement, storeClock } from '../sql.js';
import { withoutMark } from '../version-marks.js';

/** Without what makes it an occurrence: the failure handler's job is none, and must not keep the next one from running. */
const METADATA = `case when d.metadata ->> '${RECURRENCE_KEYS.schedule}' is null then d.metadata
              else nullif(d.metadata - array[${Object.values(RECURRENCE_KEYS)
                .map((key) => `'${key}'`)
                .join(', ')}], '{}'::jsonb) end`;

/**
 * CTEs that insert the job `<name>#failed` for each row that the statement moves to the dead letter, when some node has an
 * `@OnJobFailure` handler for it. In the same statement, so that a crash between the two loses nothing, and whoever moves the row
 * needs no handler. It keeps the metadata and the trace, and records the failed job as its parent.
 *
 * `source` is a CTE with the columns of `dead_letter`; `now` an expression. Makes the CTE
 * `failure_jobs` with the columns `id`, `lane`, `name` and `priority`.
 */
export function failureJobs(schema: string, source: string, now: string): string {
  return `
failing as materialized (
  select ${schema}.uuid_at(${now}) as id, f.lane as handler_lane, d.id as failed_id, d.name, d.priority, d.trace, ${METADATA} as metadata,
         jsonb_build_object(
           'payload', coalesce(d.payload, (select p.payload from ${schema}.job_payload p where p.job_id = d.id)),
           'error', d.error,
           'job', jsonb_build_object(
             'id', d.id, 'name', d.name, 'version', ${withoutMark(schema, 'd')},
             'lane', d.lane, 'priority', d.priority, 'node', d.node,
             'createdAt', d.created_at, 'failedAt', ${now}, 'executions', d.executions, 'failures', d.failures,
             'crashes', d.crashes, 'businessKey', d.business_key, 'tags', d.tags, 'metadata', d.metadata)) as payload
    from ${source} d join ${schema}.failure_handler f on f.job_name = d.name
),
failure_jobs as (
  insert into ${schema}.job (id, name, version, lane, priority, scheduled_at, created_at, payload, metadata, trace, parent_id)
  select i.id, i.name || '#failed', 1, i.handler_lane, i.priority, ${now}, ${now},
         case when octet_length(i.payload::text) <= ${INLINE_PAYLOAD_BYTES} then i.payload end, i.metadata, i.trace, i.failed_id
    from failing i
  returning id, lane, name, priority
),
failure_payloads as (
  insert into ${schema}.job_payload (job_id, payload)
  select i.id, i.payload from failing i where octet_length(i.payload::text) > ${INLINE_PAYLOAD_BYTES}
)`;
}

/**
 * `$1` offset, `$2` age in ms. Notes of each failure handler that a node has it, and deletes those that no node has had for
 * so long. One that registers meanwhile has touched the row, and the deletion passes it.
 */
const deleteUnseenHandlers: MakeStatement = (schema) => ({
  text: `
with served as materialized (
  select distinct left(h, ${-FAILURE_SUFFIX.length}) as job_name from ${schema}.node n cross join unnest(n.handlers) h
   where h like '%${FAILURE_SUFFIX}'
),
seen as (
  update ${schema}.failure_handler f set seen_at = ${storeClock('$1')} from served s
   where f.job_name = s.job_name and f.seen_at < ${storeClock('$1')} - $2::float8 * interval '1 millisecond' / 24
)
delete from ${schema}.failure_handler f
 where f.seen_at < ${storeClock('$1')} - $2::float8 * interval '1 millisecond'
   and not exists (select from served s where s.job_name = f.job_name)
returning f.job_name`,
});

export async function forgetFailureHandlers(
  session: PostgresSession,
  ageMs: number,
): Promise<readonly string[]> {
  const rows = await session.service(deleteUnseenHandlers, [session.offsetMs, ageMs]);
  return rows.map((row) => row['job_name'] as string);
}

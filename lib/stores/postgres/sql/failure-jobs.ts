/**
 * Inserts the jobs that run `@OnJobFailure` handlers, for the statements in exchange/settle.ts and cluster/rescue.ts.
 */
import { EXTRAS_KEY } from '../../../jobs/values/job-extras.js';
import { LAST_SUCCEEDED_KEY, RECURRENCE_KEYS } from '../../../jobs/definition/recurrence.js';
import { andColumns, FROM_FAILED_JOB } from './job-columns.js';
import { INLINE_PAYLOAD_BYTES } from './statements.js';
import { withoutMark } from './version-marks.js';

/**
 * SQL for the metadata that a failure handler's job inherits from the failed job. The keys that link a job to a
 * recurring schedule are removed. Otherwise the new job would count as a run of that schedule, and could block the
 * schedule's next run.
 */
const METADATA = `case when d.metadata ->> '${RECURRENCE_KEYS.schedule}' is null then d.metadata
              else nullif(d.metadata - array[${[...Object.values(RECURRENCE_KEYS), LAST_SUCCEEDED_KEY]
                .map((key) => `'${key}'`)
                .join(', ')}], '{}'::jsonb) end`;

/** SQL for the tags that the failed job passes on, or null if there are none. They are in the metadata of `i`. */
const PASSED_ON_TAGS = `(select array_agg(t #>> '{}') from jsonb_path_query(i.metadata, '$."${EXTRAS_KEY}".inheritedTags[*]') as t)`;

/**
 * Returns the CTEs that insert a job named `<name>#failed` for each job that moves to the dead letter, if an
 * `@OnJobFailure` handler is registered for that name. The move and the insert are one statement, so a crash cannot
 * lose the handler's job. The node that moves the failed job does not need to have the handler. The new job inherits
 * the metadata, the trace and the tags that are passed on to children, and has the failed job as its parent. If the
 * failed job is reserved, the trigger `reserve_failure_job` reserves the new job too.
 *
 * `source` names a CTE with the columns of `dead_letter`, and `now` is an SQL expression. The result is the CTE
 * `failure_jobs (id, lane, name, priority)`.
 */
export function failureJobs(schema: string, source: string, now: string): string {
  return `
failing as materialized (
  select ${schema}.uuid_at(${now}) as id, f.lane as handler_lane, d.id as failed_id, d.name, d.priority, d.trace${andColumns(FROM_FAILED_JOB, 'd.')}, ${METADATA} as metadata,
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
  insert into ${schema}.job (id, name, version, lane, priority, scheduled_at, created_at, payload, metadata, trace, parent_id, tags${andColumns(FROM_FAILED_JOB)})
  select i.id, i.name || '#failed', 1, i.handler_lane, i.priority, ${now}, ${now},
         case when octet_length(i.payload::text) <= ${INLINE_PAYLOAD_BYTES} then i.payload end, i.metadata, i.trace, i.failed_id,
         ${PASSED_ON_TAGS}${andColumns(FROM_FAILED_JOB, 'i.')}
    from failing i
  returning id, lane, name, priority
),
failure_payloads as (
  insert into ${schema}.job_payload (job_id, payload)
  select i.id, i.payload from failing i where octet_length(i.payload::text) > ${INLINE_PAYLOAD_BYTES}
)`;
}

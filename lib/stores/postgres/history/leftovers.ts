/**
 * Erases the app's text from rows whose job no longer exists, because it had `history: 'drop'` or retention has deleted
 * it. No tag leads to such rows, so a discard by tag erases all of them.
 *
 * An execution loses only its errors. Its row is the proof of an outcome, which a node looks for after a failover.
 */
import { throwIfAborted } from '../../../support/input/values.js';
import type { PostgresSession } from '../session.js';
import { FIRST_ID, type MakeStatement } from '../sql/statements.js';

const PAGE_ROWS = 20_000;
const HAS_ERROR = 'coalesce(error, late_error) is not null';

/** Returns an SQL condition that is true if the job exists. The planner would run a join as a scan of all jobs. */
export function isStored(schema: string, id: string): string {
  const lookups = ['job', 'dead_letter', 'job_history'].map(
    (jobs) => `(select true from ${schema}.${jobs} j where j.id = ${id} limit 1)`,
  );
  return `coalesce(${lookups.join(', ')}, false)`;
}

/** Erases the errors of the dropped jobs `$1`. */
export const eraseErrors: MakeStatement = (schema) => ({
  text: `update ${schema}.execution set error = null, late_error = null where job_id = any ($1::uuid[]) and ${HAS_ERROR}`,
});

/**
 * Reads one page of the four tables after the job id `$1`. Returns the page's last id, which is null at the end, and the ids
 * of the deleted jobs. One range of the history's index rules out most ids, which is far cheaper than a lookup for each.
 * The last job is always checked, because the page may end before its errors.
 */
const findDeleted: MakeStatement = (schema) => ({
  text: `
with page as materialized (
  select job_id as id, bool_or(has_text) as has_text from (
    select * from (select job_id, ${HAS_ERROR} as has_text from ${schema}.execution
                   union all select job_id, true from ${schema}.job_log union all select job_id, true from ${schema}.step
                   union all select job_id, true from ${schema}.stream) t
     where job_id > $1::uuid order by job_id limit ${PAGE_ROWS}) r
   group by job_id
),
last as materialized (select id from page order by id desc limit 1)
select (select id::text from last) as last, to_json(array(
  select id from (select id from page where has_text or id = (select id from last) except (
    select id from ${schema}.job_history where id > $1::uuid and id <= (select id from last) order by id limit ${2 * PAGE_ROWS})) o
   where not ${isStored(schema, 'o.id')}))::text as deleted`,
});

const deleteRows: MakeStatement = (schema) => ({
  text: `
with no_lines as (delete from ${schema}.job_log where job_id = any ($1::uuid[])),
no_steps as (delete from ${schema}.step where job_id = any ($1::uuid[])),
no_stream as (delete from ${schema}.stream where job_id = any ($1::uuid[]))
${eraseErrors(schema).text}`,
});

/** A triggered run of a schedule that had to wait keeps a copy of its own payload, tags and context. */
const eraseTriggered: MakeStatement = (schema) => ({
  text: `
with copies as materialized (
  select job_id from ${schema}.occurrence where triggered and job_id is not null and num_nonnulls(payload, tags, extras) > 0
)
update ${schema}.occurrence set payload = null, tags = null, extras = null
 where triggered and job_id in (select job_id from copies c where not ${isStored(schema, 'c.job_id')})`,
});

export async function eraseLeftovers(session: PostgresSession, signal?: AbortSignal): Promise<void> {
  for (let after: unknown = FIRST_ID; after;) {
    throwIfAborted(signal);
    const [page] = await session.indexed(findDeleted, [after]);
    const deleted = JSON.parse(page?.['deleted'] as string) as string[];
    if (deleted.length > 0) await session.indexed(deleteRows, [deleted]);
    after = page?.['last'];
  }
  await session.indexed(eraseTriggered, []);
}

/** Deletes the registration of an `@OnJobFailure` handler that no node has any more. postgres-nodes.ts calls this file. */
import { FAILURE_SUFFIX } from '../../../jobs/definition/define-job.js';
import type { PostgresSession } from '../session.js';
import { type MakeStatement, storeClock } from '../sql/statements.js';

/**
 * Cleans up the registrations of `@OnJobFailure` handlers. If any node still has the handler, its `seen_at` is
 * refreshed. A handler that has not been seen for `$2` milliseconds is deleted. `$1` is the clock offset.
 *
 * If a node registers the handler at the same moment, it updates the row, and the delete skips that row.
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

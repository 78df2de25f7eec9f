/**
 * Keeps the jobs that were running when their schedule was deleted from starting again, and cancels them after their
 * execution. remove.ts and the PostgreSQL schedule store call this file. The rules must match store/rules/dormancy.ts.
 */
import { RECURRENCE_KEYS } from '../../../jobs/definition/recurrence.js';
import type { LeftJob } from '../../../store/schedules/schedule-store.js';
import { canceling, flagsOf } from '../control/one-job.js';
import { type PostgresSession, retryOnRollback } from '../session.js';
import { STATUS, UNDO } from '../sql/job-codes.js';
import { HOLD_KEY, tenantIn } from '../sql/job-columns.js';
import { type MakeStatement, storeClock } from '../sql/statements.js';

const CHUNK = 500;

/**
 * Builds the update that pauses and marks the remaining jobs of the schedules `ids`. An undo is not paused, but it is
 * marked if its dormant schedule has paused it.
 */
export const holdingLeftJobs = (schema: string, ids: string, condition = 'true'): string => `
update ${schema}.job j
   set status = case when j.status = ${STATUS.running} or j.undo = ${UNDO.begun} then j.status else ${STATUS.paused} end,
       pause_requested = j.status = ${STATUS.running} and j.undo is distinct from ${UNDO.begun},
       metadata = j.metadata || '{"${HOLD_KEY}": "deleted"}'
 where j.metadata ->> '${RECURRENCE_KEYS.schedule}' = any (${ids}) and ${condition}
   and (j.undo is distinct from ${UNDO.begun} or j.metadata ->> '${HOLD_KEY}' is not null)`;

/** `$1` is the clock offset. The jobs are selected in index order, so that the planner does not scan the table. */
const cancelText = (schema: string, condition: string): string => `
with clock as materialized (select ${storeClock('$1')} as now),
found as materialized (
  select j.* from ${schema}.job j
   where ${condition} and j.status = ${STATUS.paused} and j.metadata ->> '${HOLD_KEY}' = 'deleted'
   order by j.metadata ->> '${RECURRENCE_KEYS.schedule}' limit ${CHUNK} for update of j skip locked
),
resumed as (
  update ${schema}.job j set status = ${STATUS.pending} from found f where j.id = any (array[f.id]) and f.undo = ${UNDO.begun}
),
taken as materialized (select * from found where undo is distinct from ${UNDO.begun}),${canceling(schema)}
select f.id::text as id, f.name, f.lane, null as line, (f.undo is not null)::text as undoing, ${tenantIn('f')} as tenant from found f`;

const cancelAll: MakeStatement = (schema) => ({
  text: cancelText(schema, `j.metadata ->> '${RECURRENCE_KEYS.schedule}' is not null`),
});
const cancelByIds: MakeStatement = (schema) => ({ text: cancelText(schema, 'j.id = any ($2::uuid[])') });

export async function cancelLeftJobs(
  session: PostgresSession,
  jobIds?: readonly string[],
): Promise<LeftJob[]> {
  const send = () =>
    jobIds
      ? session.service(cancelByIds, [session.offsetMs, jobIds])
      : session.service(cancelAll, [session.offsetMs]);
  const jobs: LeftJob[] = [];
  for (;;) {
    const rows = await session.withPartitions(() => retryOnRollback(send));
    for (const row of rows)
      jobs.push({
        id: row['id'] as string,
        name: row['name'] as string,
        lane: row['lane'] as string,
        ...flagsOf(row),
      });
    if (rows.length < CHUNK) return jobs;
  }
}

/**
 * Finds out whether a job waits for a permit that has just become free. A worker asks this after nearly every job with a limit,
 * so the statement is prepared, takes no lock, and limits the number of key queues that it reads.
 */
import type { Permit } from '../../../jobs/permits.js';
import { MAX_WAITING_READ } from '../../../store/rules/admission.js';
import { askedAt } from '../query/live-status.js';
import type { PostgresSession } from '../session.js';
import type { MakeStatement } from '../sql.js';
import { positionOf, standsInLine } from './permit-sql.js';
import { orderedLine, permitText } from './stored-permits.js';

/**
 * Reads the ordered queues `$3` of the permits `$2`, the due queues of each stream, and the first job of each queue whose change
 * no admission has applied yet. One snapshot shows every queue in at least one of the two tables. `$1` is the clock offset.
 */
export const selectHasWaitingJobs: MakeStatement = (schema) => ({
  name: 'ratchet-has-waiting-jobs',
  text: `
with cursors as materialized (select c.streams, c.due_times, c.changes_from from (select) one left join ${schema}.current_cursors() c on true)
select count(*) = ${MAX_WAITING_READ} or bool_or(q.turns && $2::text[]) is true as found from (
  select l.turns from ${schema}.line l where l.id = any ($3::uuid[])
  union all
  select l.turns from cursors c, ${schema}.first_queue_of_each_stream(c.streams, c.due_times) s, lateral (
    select l.turns from ${schema}.line l where l.stream = s.stream and l.due_at between s.due_at and ${askedAt('$1')} order by l.stream, l.due_at) l
  union all
  (select (select j.turns from ${schema}.job j where j.line = c.line and ${standsInLine('j')} order by j.line, ${positionOf('j')}, j.id limit 1)
     from ${schema}.line_change c where c.at >= (select coalesce(changes_from, '-infinity') from cursors) order by c.at)
  limit ${MAX_WAITING_READ}) q`,
});

export async function hasWaitingJobs(
  session: PostgresSession,
  permits: readonly Pick<Permit, 'limit' | 'key'>[],
): Promise<boolean> {
  const parameters = [
    session.offsetMs,
    permits.map(({ limit, key }) => permitText(limit, key)),
    permits.map(({ limit, key }) => orderedLine(limit, key)),
  ];
  // The connection for background work can be busy for seconds, and the next job may depend on this reply.
  const [row] = await session.engine.loops.record(() => [
    { statement: session.statement(selectHasWaitingJobs), parameters },
  ]);
  return row?.['found'] === true;
}

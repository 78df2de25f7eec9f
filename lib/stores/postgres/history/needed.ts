/**
 * Contains the SQL that says which expired data is still needed, for retention and for `diagnose`. It must match
 * `store/rules/needed.ts`. A job without a parent and without steps needs no lookup.
 */
import { FAILURE_SUFFIX } from '../../../jobs/definition/define-job.js';
import { HASHED_KEYS_MARK } from '../../../jobs/definition/steps.js';
import { batchOf } from '../sql/derived-ids.js';
import { blocksKeyQueue } from '../sql/permit-sql.js';
import { hasMark } from '../sql/version-marks.js';
import { owesUndo } from '../sql/step-facts.js';

/** Returns SQL for the `Need` of the row `d` of the history, or null. */
export function needInHistory(schema: string): string {
  const parentIn = (table: string): string =>
    `(select ${hasMark(schema, 'p')} from ${schema}.${table} p where p.id = d.parent_id)`;
  return `case when d.parent_id is null or d.name like '%${FAILURE_SUFFIX}' then null
    when ${parentIn('job')} or ${parentIn('dead_letter')}
      or (select b.ended_at is null from ${schema}.batch b where b.id = ${batchOf('d.id')}) then 'result' end`;
}

/** Returns SQL for the `Need` of the row `d` of the dead letter, or null. */
export const needInDeadLetter = (schema: string): string =>
  `case when d.version > ${HASHED_KEYS_MARK} and ${owesUndo(schema, 'd.id')} then 'undo'
        when ${blocksKeyQueue('d')} then 'order' else ${needInHistory(schema)} end`;

/** Returns a query for the oldest job that can still receive signals. Ids are only roughly in the order of enqueues. */
export function oldestJob(schema: string): string {
  const first = (table: string): string =>
    `(select id, created_at from ${schema}.${table} order by id limit 100)`;
  return `select id, created_at as "createdAt" from (${first('job')} union all ${first('dead_letter')}) j order by 2 limit 1`;
}

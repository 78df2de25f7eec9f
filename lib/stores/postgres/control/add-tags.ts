/** Adds tags to stored jobs, for `JobRecords.addTags`. The metadata must change as it does in `withInheritedTags`. */
import { jsonText } from '../../../jobs/values/json-writer.js';
import type { AddedTags, TagsPurpose } from '../../../store/jobs/job-records.js';
import type { PostgresSession } from '../session.js';
import type { MakeStatement } from '../sql/statements.js';
import { extrasIn, withExtrasIn } from '../sql/stored-extras.js';

/**
 * `$1` is the jobs as JSON, and `$2` is true if locked jobs are skipped. Setting the priority fires the trigger `line_changed`,
 * because a key queue stores the row's position.
 */
const updateIn =
  (table: string): MakeStatement =>
  (schema) => ({
    text: `
update ${schema}.${table} j
   set priority = j.priority, tags = nullif(a.tags || array(select t from unnest(j.tags) as t where t <> all (a.tags)), '{}'),
       metadata = ${withExtrasIn('j.metadata', `a.extras || ${extrasIn('j.metadata')}`)}
  from (select *, jsonb_build_object('inheritedTags', tags) as extras from json_to_recordset($1::text::json) as r (id uuid, tags text[])) a
 where j.id = any (array[a.id])
   and (not $2::boolean or (select true from ${schema}.${table} l where l.id = a.id limit 1 for no key update skip locked))`,
  });

const updateLive = updateIn('job');
/** In this order, a job that ends during one statement is found by a later statement. */
const UPDATES = [updateLive, updateIn('dead_letter'), updateIn('job_history')];

export async function addTags(
  session: PostgresSession,
  jobs: readonly AddedTags[],
  purpose: TagsPurpose,
): Promise<void> {
  const parameters = [jsonText(jobs), purpose === 'optional'];
  // The handlers may be using all connections of the app's pool.
  if (purpose === 'claim') await session.service(updateLive, parameters);
  else for (const update of UPDATES) await session.indexed(update, parameters);
}

/**
 * The SQL for two details of the dashboard's job list: the payloads that it previews, and the job names that it
 * suggests. postgres-statistics-store.ts runs these statements. Their cost must depend neither on the number of jobs,
 * nor on the size of the largest payload.
 */
import { ALIASES, type JobTable, tableOf } from '../query/find-jobs.js';
import type { MakeStatement } from '../sql/statements.js';
import { type ReadBudget, survey } from './sample.js';

const JOB_TABLES: readonly JobTable[] = ['live', 'history', 'dead'];
const NAME_READ_BUDGET: ReadBudget = { rows: 5_000, pages: 200 };

/**
 * Selects the payloads of the jobs `$1` as JSON text. `payload` is null if the text is longer than `$2` bytes. A job
 * without a payload has no row. The stored size is checked first, because it is known without reading the value.
 */
export const selectSmallPayloads: MakeStatement = (schema) => {
  const stored = JOB_TABLES.map(
    (table) => `select id, payload from ${tableOf(schema, table)} where id = any ($1::uuid[])`,
  );
  return {
    text: `
with texts as materialized (
  select s.id,
         case when pg_column_size(s.payload) <= $2::int * case when pg_column_compression(s.payload) is null then 2 else 0.5 end
              then s.payload::text end as payload
    from (${stored.join(' union all ')}
          union all select job_id, payload from ${schema}.job_payload where job_id = any ($1::uuid[])) s
   where s.payload is not null
)
select id::text, case when octet_length(payload) <= $2::int then payload end as payload from texts`,
  };
};

/** Selects up to `$1` names from the newest jobs of each table, and from a sample of the older jobs. */
export const selectJobNames: MakeStatement = (schema) => {
  const names = JOB_TABLES.map(
    (table) =>
      `(with ${survey(schema, table, `${ALIASES[table]}.name`, NAME_READ_BUDGET)} select distinct name from surveyed)`,
  );
  return { text: `${names.join(' union ')} limit $1::int` };
};

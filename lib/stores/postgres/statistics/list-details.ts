/**
 * The SQL for two details of the dashboard's job list: the payloads that it previews, and the job names that it
 * suggests. postgres-statistics-store.ts runs these statements. Their cost must depend neither on the number of jobs,
 * nor on the size of the largest payload.
 */
import { ALIASES, type JobTable, tableOf } from '../query/find-jobs.js';
import type { MakeStatement } from '../sql/statements.js';
import { orderIn } from '../sql/stored-extras.js';
import { type ReadBudget, survey } from './sample.js';

const JOB_TABLES: readonly JobTable[] = ['live', 'history', 'dead'];
const NAME_READ_BUDGET: ReadBudget = { rows: 5_000, pages: 200 };

/**
 * Selects the payloads of the jobs `$1` as JSON text, with the order of their keys. `payload` is null if the text is
 * longer than `$2` bytes. A job without a payload has no row. The stored size is checked first, because it is known
 * without reading the value.
 */
export const selectSmallPayloads: MakeStatement = (schema) => {
  const stored = JOB_TABLES.map(
    (table) =>
      `select id, name, payload, metadata from ${tableOf(schema, table)} where id = any ($1::uuid[])`,
  );
  return {
    text: `
with texts as materialized (
  select s.id, s.name, s.metadata,
         case when pg_column_size(s.payload) <= $2::int * case when pg_column_compression(s.payload) is null then 2 else 0.5 end
              then s.payload::text end as payload
    from (select j.id, j.name, j.metadata,
                 coalesce(j.payload, (select p.payload from ${schema}.job_payload p where p.job_id = j.id)) as payload
            from (${stored.join(' union all ')}) j offset 0) s
   where s.payload is not null
)
select id::text, name, case when octet_length(payload) <= $2::int then payload end as payload,
       case when payload is not null then ${orderIn('metadata', 'payloadOrder')} end as payload_order
  from texts`,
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

/**
 * Summarizes the failed jobs by job name and error, for the PostgreSQL statistics store. A large dead letter is
 * sampled, so the cost stays bounded.
 */
import { MAX_ERROR_GROUPS, MAX_TENANT_FAILURES } from '../../../store/operations/statistics-store.js';
import { errorGroup, groupedLine, headline } from '../query/error-text.js';
import { tenantIn } from '../sql/job-columns.js';
import type { MakeStatement } from '../sql/statements.js';
import { ERROR_READ_BUDGET, IS_ESTIMATED, survey } from './sample.js';

const COLUMNS = `d.name, d.ended_at, ${groupedLine('d.error')} as line`;

export const selectDeadLetter: MakeStatement = (schema) => ({
  text: summaryOf(schema, survey(schema, 'dead', COLUMNS, ERROR_READ_BUDGET), IS_ESTIMATED),
});

/** `$1` is the tenant. */
export const selectDeadLetterOfTenant: MakeStatement = (schema) => ({
  text: summaryOf(
    schema,
    `surveyed as materialized (
  select d.id, 1 as weight, ${COLUMNS} from ${schema}.dead_letter d
   where ${tenantIn('d')} = $1::text order by d.id desc limit ${MAX_TENANT_FAILURES}
)`,
    `(select count(*) = ${MAX_TENANT_FAILURES} from surveyed)`,
  ),
});

/**
 * Selects the summary of the rows in `surveyed` as one JSON row. Jobs with the same error line are grouped first, so that the error group is
 * computed only once for each distinct line.
 */
function summaryOf(schema: string, surveyed: string, isEstimated: string): string {
  return `
with ${surveyed},
lines as (
  select name, line, sum(weight) as jobs, min(ended_at) as first_at, max(ended_at) as last_at, max(id::text collate "C") as id
    from surveyed group by 1, 2
),
groups as materialized (
  select name, ${errorGroup('name', 'line')} as "errorGroup", sum(jobs) as count,
         min(first_at) as "firstAt", max(last_at) as "lastAt", max(id) as "exampleId"
    from lines group by 1, 2
),
largest as (
  select g.*, (select coalesce(${headline('d.error')}, '') from ${schema}.dead_letter d where d.id = g."exampleId"::uuid) as error
    from (select * from groups order by count desc, "exampleId" desc limit ${MAX_ERROR_GROUPS}) g
)
select json_build_object('total', (select coalesce(sum(count), 0) from groups), 'estimated', ${isEstimated},
         'groups', (select coalesce(json_agg(l order by l.count desc, l."exampleId" desc), '[]') from largest l))::text as row`;
}

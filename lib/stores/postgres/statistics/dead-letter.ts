/**
 * Counts the failed jobs by job name and error, for the PostgreSQL statistics store. A large dead letter is
 * sampled, so the cost stays bounded.
 */
import { MAX_TENANT_FAILURES } from '../../../store/operations/statistics-store.js';
import { HEADLINE_LENGTH } from '../../../store/rules/error-groups.js';
import { errorGroup, groupedLine, headline } from '../query/error-text.js';
import { tenantIn } from '../sql/job-columns.js';
import type { MakeStatement } from '../sql/statements.js';
import { ERROR_READ_BUDGET, IS_ESTIMATED, survey } from './sample.js';

const COLUMNS = `d.name, d.ended_at, ${groupedLine('d.error', HEADLINE_LENGTH)} as line`;

export const selectDeadLetter: MakeStatement = (schema) => ({
  text: failuresIn(survey(schema, 'dead', COLUMNS, ERROR_READ_BUDGET), IS_ESTIMATED),
});

/** `$1` is the tenant. */
export const selectDeadLetterOfTenant: MakeStatement = (schema) => ({
  text: failuresIn(
    `surveyed as materialized (
  select d.id, 1 as weight, ${COLUMNS} from ${schema}.dead_letter d
   where ${tenantIn('d')} = $1::text order by d.id desc limit ${MAX_TENANT_FAILURES}
)`,
    `(select count(*) = ${MAX_TENANT_FAILURES} from surveyed)`,
  ),
});

/**
 * Selects the `Failures` of the rows in `surveyed` as one JSON row. Jobs with the same error line are grouped first, so that the error group is
 * computed only once for each distinct line.
 */
function failuresIn(surveyed: string, isEstimated: string): string {
  return `
with ${surveyed},
lines as materialized (
  select name, line, sum(weight) as count, min(ended_at) as "firstAt", max(ended_at) as "lastAt", max(id::text collate "C") as "exampleId"
    from surveyed group by 1, 2
),
failures as (
  select name, ${errorGroup('name', groupedLine('line'))} as "errorGroup", ${headline('line')} as error, "exampleId", count, "firstAt", "lastAt" from lines
)
select json_build_object('estimated', ${isEstimated}, 'failures', (select coalesce(json_agg(f), '[]') from failures f))::text as row`;
}

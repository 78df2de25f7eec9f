/**
 * Erases the app's text from rows whose job no longer exists, because it had `history: 'drop'` or retention has deleted
 * it. No tag leads to such rows, so a discard by tag erases all of them.
 *
 * An execution loses only its errors. Its row is the proof of an outcome, which a node looks for after a failover.
 */
import { ownTransaction, type PostgresSession } from '../session.js';
import type { MakeStatement } from '../sql.js';

const PAGE_ROWS = 10_000;
const FIRST_ID = '00000000-0000-0000-0000-000000000000';
const HAS_ERROR = 'coalesce(error, late_error) is not null';
const withoutErrors = (schema: string): string =>
  `update ${schema}.execution set error = null, late_error = null`;

/** Returns an SQL condition that is true if the job exists. The planner would run a join as a scan of all jobs. */
export function isStored(schema: string, id: string): string {
  const lookups = ['job', 'dead_letter', 'job_history'].map(
    (jobs) => `(select true from ${schema}.${jobs} j where j.id = ${id} limit 1)`,
  );
  return `coalesce(${lookups.join(', ')}, false)`;
}

/** Erases the errors of the dropped jobs `$1`. */
export const eraseErrors: MakeStatement = (schema) => ({
  text: `${withoutErrors(schema)} where job_id = any ($1::uuid[]) and ${HAS_ERROR}`,
});

/** Reads one page of a table after the job id `$1`. Returns the last id of the page, or no row at the end of the table. */
const erasePage =
  (
    table: string,
    hasText = 'true',
    erase = (schema: string) => `delete from ${schema}.${table}`,
  ): MakeStatement =>
  (schema) => ({
    text: `
with page as materialized (
  select job_id, ${hasText} as has_text from ${schema}.${table} where job_id > $1::uuid order by job_id limit ${PAGE_ROWS}
),
owners as materialized (
  select job_id as id from page where has_text union (select job_id from page order by job_id desc limit 1)
),
erased as (
  ${erase(schema)} where job_id = any (array(select id from owners o where not ${isStored(schema, 'o.id')})) and ${hasText}
)
select id::text as last from owners order by id desc limit 1`,
  });

const PAGES = [erasePage('execution', HAS_ERROR, withoutErrors), erasePage('job_log'), erasePage('step')];

/** A triggered run of a schedule that had to wait keeps a copy of its own payload, tags and context. */
const eraseTriggered: MakeStatement = (schema) => ({
  text: `
with copies as materialized (
  select job_id from ${schema}.occurrence where triggered and job_id is not null and num_nonnulls(payload, tags, extras) > 0
)
update ${schema}.occurrence set payload = null, tags = null, extras = null
 where triggered and job_id in (select job_id from copies c where not ${isStored(schema, 'c.job_id')})`,
});

export async function eraseLeftovers(session: PostgresSession): Promise<void> {
  const send = (statement: MakeStatement, parameters: readonly unknown[]) =>
    ownTransaction(session, (inside) => session.app(statement, parameters, inside));
  for (const page of PAGES)
    for (let after: unknown = FIRST_ID; after;) after = (await send(page, [after]))[0]?.['last'];
  await send(eraseTriggered, []);
}

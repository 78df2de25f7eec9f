/**
 * Reads the original of a fork, and copies its step records inside the database. `JobInserter` calls `copySteps` in the
 * transaction that inserts the fork.
 */
import { originalChanged } from '../../../store/steps/copied-steps.js';
import type { CopiedSteps, ForkSource, StepRecord } from '../../../store/steps/step-store.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import { splitBySize } from '../../../support/collections/split-by-size.js';
import { mapInSlices } from '../../../support/timing/slices.js';
import type { PostgresSession } from '../session.js';
import { type MakeStatement, storeClock } from '../sql/statements.js';
import { extrasIn, hasRunOptions, runOptionsOf, withRunOptions } from '../sql/stored-extras.js';
import { isRolledBack } from './records.js';
import { insertStream } from './streams.js';

/** The approximate size of the added records that one statement carries. */
const CHUNK_BYTES = 8_000_000;

const selectRecords: MakeStatement = (schema) => ({
  text: `
select json_strip_nulls(json_build_object('name', name, 'no', no, 'kind', kind, 'state', state, 'tries', tries, 'failures', failures,
         'compensates', compensates, 'answerNo', answer_no, 'isRolledBack', ${isRolledBack(schema)}, 'wroteRows', wrote_rows,
         'value', case when kind in ('note', 'batch') or state = 'failed' then value::text end))::text as row
  from ${schema}.step s where job_id = $1::uuid`,
});

/** Returns no row if the job `$1` does not exist. */
const selectOptions: MakeStatement = (schema) => ({
  text: `
select ${runOptionsOf('j')}::text as options from ${schema}.job j where id = $1::uuid
union all select ${runOptionsOf('d')}::text from ${schema}.dead_letter d where id = $1::uuid
union all select (${extrasIn('metadata')} -> 'runOptions')::text from ${schema}.job_history where id = $1::uuid`,
});

export async function forkSource(session: PostgresSession, id: string): Promise<ForkSource | undefined> {
  const rows = await session.app(selectRecords, [id]);
  // A job is deleted before its records, so those were complete if the job still exists.
  const [job] = await session.planned(selectOptions, [id]);
  if (!job) return undefined;
  const records = await mapInSlices(rows, ({ row }) => JSON.parse(row as string) as StepRecord);
  const { id: ownerId, ...options } = JSON.parse((job['options'] ?? '{}') as string) as { id?: string };
  // The job of a failure handler inherits the extras of the failed job.
  return { ...(ownerId === id && options), records };
}

/**
 * Copies the records `$3` from the job `$1` to the job `$2`, and subtracts `$4` from their numbers. Each signal that the
 * original has received gets a note, which is named like the note that a redrive leaves of a wait.
 */
const insertCopies: MakeStatement = (schema) => ({
  text: `
with original as not materialized (select * from ${schema}.step where job_id = $1::uuid),
copied as (
  insert into ${schema}.step (job_id, name, no, kind, state, value, error, tries, failures, answer_no, began_at, ended_at)
  select $2::uuid, s.name, s.no - $4::int, s.kind, s.state, s.value, s.error, s.tries, s.failures, s.answer_no, s.began_at, s.ended_at
    from original s
   where s.state <> 'open' and ($3::jsonb ->> s.name)::int = s.no
  returning 1
),
options as (update ${schema}.job j set metadata = ${withRunOptions('j')} where j.id = $2::uuid and ${hasRunOptions('j')}),
received as (
  insert into ${schema}.step (job_id, name, no, kind, state, took, began_at, ended_at)
  select $2::uuid, '@took ' || t.no, t.no, 'note', 'succeeded', t.took, t.began_at, t.ended_at
    from (select -row_number() over () as no, took, began_at, ended_at from original where took is not null) t
)
select count(*)::text as copied from copied`,
});

const insertAdded: MakeStatement = (schema) => ({
  text: `
with clock as materialized (select ${storeClock('$1')} as now)
insert into ${schema}.step (job_id, name, no, kind, state, value, answer_no, began_at, ended_at)
select $2::uuid, r.name, r.no, r.kind, r.state, r.value::json, r."answerNo", c.now, case when r.state <> 'open' then c.now end
  from clock c cross join json_to_recordset($3::json) as r (name text, no int, kind text, state text, value text, "answerNo" int)`,
});

/** @throws The error of `originalChanged`. The caller must then roll back. */
export async function copySteps(
  session: PostgresSession,
  forkId: string,
  steps: CopiedSteps,
  transaction: StoreTransaction,
): Promise<void> {
  const { originalId, records, noShift, added } = steps;
  const numbers = JSON.stringify(Object.fromEntries(records.map(({ name, no }) => [name, no])));
  const [row] = await session.app(insertCopies, [originalId, forkId, numbers, noShift], transaction);
  if (Number(row?.['copied']) < records.length) throw originalChanged(steps);
  for (const chunk of splitBySize(added, ({ value = '' }) => value.length, CHUNK_BYTES))
    if (chunk.length > 0)
      await session.app(insertAdded, [session.offsetMs, forkId, JSON.stringify(chunk)], transaction);
  await insertStream(session, forkId, steps.stream ?? [], transaction);
}

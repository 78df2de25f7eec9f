/** Retention of what belongs to no single job. Where there is none of it, each function sends one statement that reads nothing. */
import { SIGNAL_RETENTION_MS } from '../../../jobs/steps.js';
import { type PostgresSession } from '../session.js';
import { FIRST_ID, type MakeStatement, storeClock } from '../sql.js';
import { isOf } from '../steps/batches.js';

const CHUNK = 1_000;

const OLD = `${storeClock('$1')} - $2::float8 * interval '1 millisecond'`;

/** `$1` offset, `$2` age in ms. `no` rises with time, so the oldest are found without an index on `at` that each signal would pay for. */
const deleteFirstSignals: MakeStatement = (schema) => ({
  text: `
with first as materialized (select no, at from ${schema}.signal order by no limit ${CHUNK}),
gone as (delete from ${schema}.signal where no = any (array(select no from first where at < ${OLD})) returning 1)
select count(*)::int as deleted from gone`,
});

export async function deleteOldSignals(session: PostgresSession, signal?: AbortSignal): Promise<void> {
  for (;;) {
    signal?.throwIfAborted();
    const [row] = await session.service(deleteFirstSignals, [session.offsetMs, SIGNAL_RETENTION_MS]);
    if ((row?.['deleted'] as number) < CHUNK) return;
  }
}

/**
 * `$1` offset, `$2` age in ms, `$3` an id: one page of batches after it, and which of them nobody can ask for any more. A failed job
 * may be redriven, and so may a failed parent, whose replay reads its batch.
 */
const selectSpent: MakeStatement = (schema) => ({
  text: `
with page as materialized (
  select id, parent_id, sent, ended_at from ${schema}.batch
   where id > $3::uuid and id < (select ${schema}.uuid_at(${OLD})) order by id limit ${CHUNK}
)
select (select count(*) from page)::int as read, (select id from page order by id desc limit 1) as last, to_json(array(
  select b.id from page b
   where b.ended_at < ${OLD}
     and coalesce((select true from ${schema}.job p where p.id = b.parent_id),
                  (select true from ${schema}.dead_letter p where p.id = b.parent_id),
                  (select true from ${schema}.dead_letter d where ${isOf('d.id')} order by d.id limit 1),
                  (select true from ${schema}.job_history h where ${isOf('h.id')} order by h.id limit 1)) is null))::text as spent`,
});

/** `$1` batches. They go with the last of their notes: afterwards nothing would say whose those were. */
const deleteBatches: MakeStatement = (schema) => ({
  text: `
with notes as materialized (
  select c.job_id from ${schema}.batch b cross join lateral (
    select job_id from ${schema}.batch_canceled where ${isOf('job_id')} order by job_id limit ${CHUNK}) c
   where b.id = any ($1::uuid[]) limit ${CHUNK}
),
gone as (delete from ${schema}.batch_canceled where job_id = any (array(select job_id from notes))),
batches as (delete from ${schema}.batch where id = any ($1::uuid[]) and (select count(*) from notes) < ${CHUNK})
select count(*)::int as notes from notes`,
});

/** Those that ended before `historyMs`, also when their jobs leave no history. */
export async function deleteSpentBatches(
  session: PostgresSession,
  historyMs: number,
  signal?: AbortSignal,
): Promise<void> {
  let after = FIRST_ID;
  for (;;) {
    signal?.throwIfAborted();
    const [page] = await session.service(selectSpent, [session.offsetMs, historyMs, after]);
    const spent = JSON.parse(page?.['spent'] as string) as string[];
    for (let isDone = spent.length === 0; !isDone;) {
      signal?.throwIfAborted();
      const [row] = await session.service(deleteBatches, [spent]);
      isDone = (row?.['notes'] as number) < CHUNK;
    }
    if ((page?.['read'] as number) < CHUNK) return;
    after = page?.['last'] as string;
  }
}

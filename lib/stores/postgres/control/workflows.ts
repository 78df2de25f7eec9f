/**
 * Works out how a redrive or a cancel affects jobs with steps, and the child jobs in their batches. Actions and their
 * previews use this SQL. For example, if a parent will send a new batch, the old batch is superseded, and its failed
 * jobs must not be redriven. The rules must predict what `planRedrive` decides. The memory store has the same
 * rules in stores/memory/steps/workflows.ts.
 */
import { defined } from '../../../support/collections/defined.js';
import type { WorkflowCounts } from '../../../jobs/job-filter.js';
import { HASHED_KEYS_MARK } from '../../../jobs/definition/steps.js';
import type { JobQuery, WorkflowAction } from '../../../store/jobs/job-control.js';
import { NOTES, RETRY_WAIT } from '../../../store/steps/step-store.js';
import { isInBatch, batchOf } from '../sql/derived-ids.js';
import { isForDebounce } from '../sql/permit-sql.js';
import { STATUS, UNDO } from '../sql/job-codes.js';
import { tenantIn } from '../sql/job-columns.js';
import { conditionOn, Parameters, tablesOf } from '../query/find-jobs.js';
import { indexScans, type PostgresSession } from '../session.js';
import { type MakeStatement, storeClock } from '../sql/statements.js';
import {
  batchIn,
  hasWorkToUndo,
  firstCompensated,
  hasUnfinishedUndo,
  hasNote,
  hasRecord,
  isKeptOnce,
} from '../sql/step-facts.js';

/**
 * This value in `batch.redrives` marks a batch as superseded: its parent job was redriven, and will send a new batch.
 * The parent's step records show this too, but they may be deleted earlier than the batch's failed jobs. The counter is
 * otherwise only compared for equality, and stays negative after an increment.
 */
const SUPERSEDED = -(2 ** 31);

/**
 * Returns an SQL condition that is true if the parent job will replace the batch `b` with a new batch. This happens in
 * two cases:
 *
 * - The parent's undo has gone back to a point before the batch was sent, and `atMostOnce` does not keep the batch.
 * - The parent has started over, and no longer has a step record for the batch.
 */
const isSuperseded = (schema: string): string => `(b.parent_id is not null and (b.redrives < 0 or coalesce(
  (select ${hasNote(schema, 'b.parent_id', NOTES.undo)} and (s.state = 'open' or s.no > ${firstCompensated(schema, 'b.parent_id')} and not ${isKeptOnce(schema, 's')}) is true
     from ${schema}.step s where s.job_id = b.parent_id and ${batchIn('s')} = b.id limit 1),
  ${hasRecord(schema, 'b.parent_id', 'true')})))`;

/**
 * Returns the CTEs that find the failed jobs which a bulk redrive must leave out. `failed` names a CTE with the columns
 * `id`, `parent_id` and `version` of dead letter rows.
 *
 * - `lineage` pairs each job's batch with all of its ancestor batches.
 * - `left_out (id)` lists the jobs that descend from a batch which its parent job will replace. A job with a failed
 *   compensation is not listed, because its redrive only runs the remaining compensations.
 */
function leftOutOf(schema: string, failed: string): string {
  return `
lineage as materialized (
  with recursive up (batch_id, ancestor_id) as (
    select ${batchOf('f.id')}, ${batchOf('f.id')} from ${failed} f where f.parent_id is not null
    union
    select up.batch_id, ${batchOf('b.parent_id')} from up join ${schema}.batch b on b.id = any (array[up.ancestor_id])
     where b.parent_id is not null
  ) select * from up
),
superseded as materialized (
  select b.id from ${schema}.batch b where b.id = any (array(select ancestor_id from lineage)) and ${isSuperseded(schema)}
),
left_out as materialized (
  select f.id from ${failed} f
   where f.parent_id is not null
     and (${batchOf('f.id')} in (select batch_id from lineage where (ancestor_id in (select id from superseded)) is true)) is true
     and not (f.version > ${HASHED_KEYS_MARK} and ${hasUnfinishedUndo(schema, 'f.id')})
)`;
}

/** Returns SQL for the id of a job in `jobs` that has this status, and is later than the job of the row `f` of `debounce_failure`. */
const laterJobIn = (schema: string, jobs: string, status: number, permit = 'f.permit'): string =>
  `(select j.id from ${jobs} j where j.line = any (${schema}.debounce_lines(f.line, ${permit}, f.tenant)) and j.status = ${status} and ${tenantIn('j')} is not distinct from f.tenant
         and ((j.created_at, j.id) > (f.created_at, f.job_id)
              or f.was_last and not exists (select from ${schema}.debounce_failure o where o.job_id = j.id)) limit 1)`;

/** Finds the successors of the running jobs `$1`. No other job of their keys is running. */
const selectSuccessors: MakeStatement = (schema) => ({
  text: `
select f.job_id::text as id, coalesce(f.superseded_by, ${laterJobIn(schema, `${schema}.job`, STATUS.waiting)}, ${laterJobIn(schema, `${schema}.job`, STATUS.paused)})::text as successor
  from (select c.id as job_id, c.line, c.turns[1] as permit, c.created_at, ${tenantIn('c')} as tenant, n.was_last,
               case when n.is_superseded or n.merged_at is not distinct from c.merged_at then n.superseded_by end as superseded_by
          from ${schema}.job c left join ${schema}.debounce_failure n on n.job_id = any (array[c.id])
         where c.id = any ($1::uuid[]) and ${isForDebounce('c.turns[1]')}) f`,
});

/** Implements `LimitStore.successorsOf`. */
export async function successorsOf(
  session: PostgresSession,
  ids: readonly string[],
): Promise<Map<string, string>> {
  const rows = await session.byWorker(selectSuccessors, [ids]);
  return new Map(
    rows.flatMap(({ id, successor }) => (successor ? [[id as string, successor as string] as const] : [])),
  );
}

/**
 * Returns the CTE `outdated (id)`, with the failed debounced jobs that owe no undo, and whose key has a later job that is
 * live or has succeeded. `condition` selects among the rows `d` of the dead letter. Each status has its own index.
 */
function outdatedAmong(schema: string, condition: string): string {
  const hasLater = (jobs: string, status: number): string =>
    `${laterJobIn(schema, jobs, status, 'd.turns[1]')} is not null`;
  return `
running as materialized (
  select j.id, j.line, j.status, j.created_at, j.metadata from ${schema}.job j
   where j.status = ${STATUS.running} and j.line is not null and ${isForDebounce('j.turns[1]')}
),
outdated as materialized (
  select d.id from ${schema}.debounce_failure f join ${schema}.dead_letter d on d.id = f.job_id
   where ${condition}
     and (f.is_superseded or ${hasLater(`${schema}.job`, STATUS.waiting)} or ${hasLater(`${schema}.job`, STATUS.paused)} or ${hasLater('running', STATUS.running)})
     and (d.version <= ${HASHED_KEYS_MARK} or ${hasNote(schema, 'd.id', NOTES.undone)}
          or not (${hasNote(schema, 'd.id', NOTES.undo)} or ${hasWorkToUndo(schema, 'd.id')}))
)`;
}

/**
 * Returns the CTEs that find the jobs which one page of a bulk redrive must skip. The CTEs read `matched (id)` and
 * produce `spared (id, tag, depth)`, with one of these tags:
 *
 * - `superseded`: the job would bring back an old debounced payload.
 * - `left_out`: the job descends from a superseded batch, so no later page redrives it either.
 * - `deferred`: the job is a parent whose failed children may be on a later page. If the parent ran now, it would find
 *   that its batch is still failed.
 *
 * @param hasNextPage - An SQL expression that is true if another page follows.
 */
export function sparedByRedrive(schema: string, hasNextPage: string): string {
  const waitsForBatch = `(
    select true from ${schema}.step p join ${schema}.batch b on b.id = any (array[${batchIn('p')}])
     where p.job_id = f.id and p.kind = 'batch' and p.state <> 'succeeded' and not ${isSuperseded(schema)} limit 1)`;
  return `${outdatedAmong(schema, 'f.job_id = any (array(select id from matched))')},
failed as materialized (
  select d.id, d.parent_id, d.version from ${schema}.dead_letter d
   where d.id = any (array(select id from matched except select id from outdated))
     and (d.parent_id is not null or d.version > ${HASHED_KEYS_MARK})
),${leftOutOf(schema, 'failed')},
spared as materialized (
  select id, 'left_out' as tag, 0::bigint as depth from left_out
  union all
  select id, 'superseded', 0 from outdated
  union all
  select f.id, 'deferred', (select count(*) from lineage l where l.batch_id = ${batchOf('f.id')}) from failed f
   where ${hasNextPage} and f.version > ${HASHED_KEYS_MARK} and f.id not in (select id from left_out) and ${waitsForBatch}
)`;
}

/**
 * Returns a CTE that marks a batch as superseded if its parent job was redriven and will send a new batch. `redriven`
 * names a CTE with the columns `id` and `version`.
 */
export function notedSuperseded(schema: string, redriven: string): string {
  return `noted_superseded as (
  update ${schema}.batch b set redrives = ${SUPERSEDED}
   where b.id = any (array(
           select ${batchIn('p')} from ${schema}.step p
            where p.job_id = any (array(select w.id from ${redriven} w where w.version > ${HASHED_KEYS_MARK})) and p.kind = 'batch'))
     and b.redrives >= 0 and ${isSuperseded(schema)}
)`;
}

/**
 * Counts the jobs that a redrive, cancel or reschedule would start over, undo or leave out, for a preview of that action. The
 * matching jobs are read once. No jobs are read if the database has no steps, batches or failed debounced jobs.
 */
export async function countWorkflows(
  session: PostgresSession,
  action: WorkflowAction,
  query: JobQuery,
): Promise<WorkflowCounts> {
  const table = action === 'redrive' ? 'dead' : 'live';
  if (!tablesOf(query).includes(table)) return {};
  const { schema } = session;
  const parameters = new Parameters(session.schema, session.offsetMs);
  const condition = conditionOn(table, query, parameters);
  const text = {
    redrive: () => redriveCounts(schema, condition),
    cancel: () => cancelCounts(schema, `${hasWorkflows(schema)} and ${condition}`),
    reschedule: () =>
      rescheduleCounts(schema, storeClock(parameters.add(session.offsetMs, 'float8')), condition),
  }[action]();
  const [row = {}] = await session.withSetUp(indexScans('0'), { text }, parameters.values);
  const count = (column: string): number | undefined => Number(row[column] ?? 0) || undefined;
  return defined({
    startOver: count('start_over'),
    toUndo: count('to_undo'),
    leftOut: count('left_out'),
    superseded: count('superseded'),
  });
}

/** Returns those of the failed jobs that a redrive by filter leaves in the dead letter. */
export async function leftOutOfRedrive(session: PostgresSession, ids: readonly string[]): Promise<string[]> {
  const { schema } = session;
  const parameters = new Parameters(schema, session.offsetMs);
  const text = `
with ${failedAndLeftOut(schema, conditionOn('dead', { ids }, parameters))}
select id::text from left_out union all select id::text from outdated`;
  const rows = await session.withSetUp(indexScans('0'), { text }, parameters.values);
  return rows.map((row) => String(row['id']));
}

const hasWorkflows = (schema: string): string =>
  `(exists (select from ${schema}.step) or exists (select from ${schema}.batch))`;

/** Returns the CTEs `outdated` and `left_out` for the jobs that stay, and `failed` for the other workflows and children too. */
function failedAndLeftOut(schema: string, condition: string): string {
  return `${outdatedAmong(schema, condition)},
failed as materialized (
  select d.id, d.parent_id, d.version from ${schema}.dead_letter d
   where (d.parent_id is not null or d.version > ${HASHED_KEYS_MARK}) and ${hasWorkflows(schema)} and ${condition}
  except select d.id, d.parent_id, d.version from outdated o join ${schema}.dead_letter d on d.id = any (array[o.id])
),${leftOutOf(schema, 'failed')}`;
}

/** The rule is that of `ignoresReschedule`. */
function rescheduleCounts(schema: string, now: string, condition: string): string {
  return `
select count(*)::text as left_out from ${schema}.job j
 where ${hasWorkflows(schema)} and j.waits and j.status <> ${STATUS.running} and j.scheduled_at > ${now} and ${condition}
   and not exists (select from ${schema}.step_wait w where w.job_id = j.id and starts_with(w.step, '${RETRY_WAIT}') offset 0)`;
}

function redriveCounts(schema: string, condition: string): string {
  return `
with ${failedAndLeftOut(schema, condition)},
workflows as materialized (select id from failed where version > ${HASHED_KEYS_MARK} except select id from left_out)
select ((select count(*) from left_out) + (select count(*) from outdated))::text as left_out,
       (select count(*) from outdated)::text as superseded,
       count(*) filter (where ${hasNote(schema, 'w.id', NOTES.undone)} and ${hasWorkToUndo(schema, 'w.id')})::text as start_over,
       count(*) filter (where ${hasUnfinishedUndo(schema, 'w.id')})::text as to_undo
  from workflows w`;
}

/**
 * Builds the query that counts the jobs whose compensations would run after a cancel. The query is recursive, because
 * undoing a parent also cancels its unfinished child jobs, which are then undone too.
 */
function cancelCounts(schema: string, condition: string): string {
  return `
with recursive canceled (id) as (
  select j.id from ${schema}.job j where j.undo = ${UNDO.owed} and ${condition}
  union
  select child.id from canceled c
    join ${schema}.step p on p.job_id = any (array[c.id]) and p.kind = 'batch' and p.state = 'open'
    join ${schema}.batch b on b.id = any (array[${batchIn('p')}])
    join ${schema}.job child on ${isInBatch('child.id')} and child.undo = ${UNDO.owed}
)
select count(*)::text as to_undo from canceled c where ${hasWorkToUndo(schema, 'c.id')}`;
}

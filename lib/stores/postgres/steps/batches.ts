/**
 * Opens, closes and checks batches for the PostgreSQL step store. The jobs of a batch have consecutive ids, starting
 * right after the batch's own id. No counter is updated when a job ends. Instead, a batch ends once all its jobs are
 * enqueued (it is closed) and no live job is left in its range of ids.
 */
import { isUuid } from '../../../support/input/values.js';
import type { BatchProgress } from '../../../jobs/definition/batches.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import {
  BATCH_END,
  type BatchState,
  type CheckedBatches,
  type NewBatch,
  type StepStore,
} from '../../../store/steps/step-store.js';
import { markable } from '../callers-transaction.js';
import { isInBatch, batchOf } from '../sql/derived-ids.js';
import { UNDO } from '../sql/job-codes.js';
import { batchIn, hasRecord, isOnceNote } from '../sql/step-facts.js';
import type { PostgresSession } from '../session.js';
import { FIRST_ID, idsTagged, type MakeStatement, type Row, storeClock } from '../sql/statements.js';

/** The number of open batches that one statement of the periodic sweep checks. */
const SWEEP_PAGE = 500;
/**
 * A batch is stopped as abandoned if its jobs were only partly enqueued, and no job was added for this long. This does
 * not apply while the batch has a live parent job.
 */
const ABANDONED_AFTER = `interval '1 hour'`;

const countOf = (schema: string, table: string, id = 'id'): string =>
  `(select count(*)::int from ${schema}.${table} x where ${isInBatch(`x.${id}`)})`;

const STATE = `json_build_object('id', b.id, 'name', b.name, 'parentId', b.parent_id, 'sent', b.sent, 'failed', b.failed, 'canceled', b.canceled, 'tenant', b.tenant,
         'status', case when b.ended_at is null then case when b.stopped then 'stopping' when b.closed then 'running' else 'sending' end
                        when b.stopped or b.failed + b.canceled > b.max_failures then 'failed' else 'succeeded' end)::text`;

/**
 * Inserts a batch, or updates `sent_at` if the batch exists. Parameters: `$1` clock offset, `$2` id, `$3` name, `$4`
 * parent id, `$5` maximum number of failures, `$6` whether the batch fails fast, `$7` tenant.
 */
const insertBatch = markable(
  '$8',
  (schema, inside) => `
with opened as (
  insert into ${schema}.batch as b (id, name, parent_id, max_failures, fails_fast, tenant, sent_at)
  select $2::uuid, $3::text, $4::uuid, $5::int, $6::boolean, $7::text, ${storeClock('$1')} where ${inside}
  on conflict (id) do update set sent_at = excluded.sent_at
  returning b.id::text as id, ${STATE} as state
)
select * from opened union all select null, null where not exists (select from opened)`,
);

export async function openBatch(
  session: PostgresSession,
  batch: NewBatch,
  transaction?: StoreTransaction,
): Promise<BatchState> {
  const { id, name, parentId = null, maxFailures = null, failsFast, tenant = null } = batch;
  const [row] = await session.write(
    insertBatch,
    [session.offsetMs, id, name, parentId, maxFailures, failsFast, tenant],
    transaction,
  );
  return decodeState(row as Row);
}

/** Closes the batch `$1` to new jobs. If `$2` is true, the batch is also marked as stopped. */
const closeOne = markable(
  '$3',
  (schema, inside) => `
with closed as (update ${schema}.batch b set closed = true, whole = b.whole or not $2::boolean, stopped = b.stopped or $2::boolean
                 where b.id = $1::uuid and b.ended_at is null and ${inside})
select null::text as id where not ${inside}`,
);

export async function closeBatch(
  session: PostgresSession,
  id: string,
  how: 'sent' | 'stopped',
  transaction?: StoreTransaction,
): Promise<void> {
  await session.write(closeOne, [id, how === 'stopped'], transaction);
  if (how === 'sent' && !transaction) session.recentWrites.closedBatchIds.add(id);
}

/**
 * Builds the statement that ends and stops batches by the rule of `batchAfterCheck`. `$1` is the clock offset, and
 * the condition `which` uses `$2` to choose the batches.
 *
 * The search for a live job starts at the highest id. Those jobs usually end last, so the search succeeds immediately.
 * Only batches that will change are locked. A batch ends only if no job was added or redriven since the snapshot.
 */
const checkText = (schema: string, which: string): string => `
with clock as materialized (select ${storeClock('$1')} as now),
seen as materialized (
  select b.id, b.sent, b.redrives, b.closed, b.stopped,
         (select true from ${schema}.job j where ${isInBatch('j.id')} order by j.id desc limit 1) is null as is_empty,
         not b.stopped and (
           (b.fails_fast and ${countOf(schema, 'dead_letter')} + ${countOf(schema, 'batch_canceled', 'job_id')} > b.max_failures)
           or (not b.closed and b.sent_at < (select now from clock) - ${ABANDONED_AFTER}
               and (select true from ${schema}.job p where p.id = b.parent_id) is null)
           or (select case when p.undo = ${UNDO.begun} then ${hasRecord(schema, 'p.id', `r.state = 'open' and ${batchIn('r')} = b.id`)} end
                 from ${schema}.job p where p.id = b.parent_id) is true) as must_stop
    from ${schema}.batch b where b.ended_at is null and ${which}
),
held as materialized (
  select s.* from seen s join ${schema}.batch b on b.id = any (array[s.id])
   where (s.must_stop or (s.closed and s.is_empty)) and b.ended_at is null and b.redrives = s.redrives
     and (s.must_stop or b.sent = s.sent) for update of b skip locked
),
changed as (
  update ${schema}.batch b
     set closed = true, stopped = b.stopped or (h.must_stop and not (h.closed and h.is_empty)),
         (ended_at, failed, canceled) = (
           select c.now, ${countOf(schema, 'dead_letter')}, ${countOf(schema, 'batch_canceled', 'job_id')}
             from clock c where h.is_empty and b.sent = h.sent)
    from held h where b.id = any (array[h.id])
  returning b.id, b.ended_at is not null as has_ended, b.parent_id
),
told as (insert into ${schema}.signal_news (signal, key) select '${BATCH_END}', id::text from changed where has_ended and parent_id is not null)
select s.id::text as id, case when s.id in (select id from changed where has_ended) then 'ended'
                              when s.stopped or s.id in (select id from changed) then 'stopping' end as tag
  from seen s order by s.id`;

const checkGiven: MakeStatement = (schema) => ({
  name: 'ratchet-check-batches',
  text: checkText(schema, 'b.id = any ($2::uuid[])'),
});
const checkPage: MakeStatement = (schema) => ({
  name: 'ratchet-sweep-batches',
  text: checkText(schema, `b.id > $2::uuid order by b.id limit ${SWEEP_PAGE}`),
});

export async function checkBatches(
  session: PostgresSession,
  which: Parameters<StepStore['checkBatches']>[0],
): Promise<CheckedBatches> {
  const rows = await ('ids' in which
    ? session.pinned('service', checkGiven, [session.offsetMs, [...which.ids]])
    : session.pinned('service', checkPage, [session.offsetMs, which.after ?? FIRST_ID]));
  const next = 'after' in which && rows.length === SWEEP_PAGE ? (rows.at(-1)?.['id'] as string) : undefined;
  return { ended: idsTagged(rows, 'ended'), stopping: idsTagged(rows, 'stopping'), next };
}

/**
 * Returns a CTE that records which of the canceled jobs in `source` belong to a batch. `source` must have the columns
 * `id` and `parent_id`.
 */
export function notedCancels(schema: string, source: string): string {
  return `noted_cancels as (
  insert into ${schema}.batch_canceled (job_id)
  select c.id from ${source} c
   where c.parent_id is not null and (select true from ${schema}.batch b where b.id = ${batchOf('c.id')})
  on conflict do nothing
)`;
}

/** Selects the state of the batch with the id `$1`. */
const selectState: MakeStatement = (schema) => ({
  text: `select ${STATE} as state from ${schema}.batch b where b.id = $1::uuid`,
});

export async function batchState(session: PostgresSession, id: string): Promise<BatchState | undefined> {
  const [row] = isUuid(id) ? await session.planned(selectState, [id]) : [];
  return row && decodeState(row);
}

/**
 * Selects the state and job counts of the batches `$1`. All counts come from one snapshot, so each job is counted exactly
 * once.
 */
const selectProgress: MakeStatement = (schema) => ({
  text: `
select ${STATE} as state, (case when b.ended_at is null then ${countOf(schema, 'job')} else 0 end)::text as live,
       coalesce(b.failed, ${countOf(schema, 'dead_letter')})::text as failed,
       coalesce(b.canceled, ${countOf(schema, 'batch_canceled', 'job_id')})::text as canceled
  from ${schema}.batch b where b.id = any ($1::uuid[])`,
});

export async function batchProgress(
  session: PostgresSession,
  id: string,
): Promise<BatchProgress | undefined> {
  const [progress] = isUuid(id) ? await progressOfBatches(session, [id]) : [];
  return progress;
}

export async function progressOfBatches(
  session: PostgresSession,
  ids: readonly string[],
): Promise<BatchProgress[]> {
  return (await session.planned(selectProgress, [[...ids]])).map(decodeProgress);
}

const selectOnceNote: MakeStatement = (schema) => ({
  text: `select r.name from ${schema}.step r where r.job_id between $1::uuid and $2::uuid and ${isOnceNote('r')} limit 1`,
});

export async function hasOnceWork(
  session: PostgresSession,
  firstId: string,
  lastId: string,
): Promise<boolean> {
  return (await session.planned(selectOnceNote, [firstId, lastId])).length > 0;
}

function decodeProgress(row: Row): BatchProgress {
  const { id, name, status, parentId, sent: total } = decodeState(row);
  const [live, failed, canceled] = [Number(row['live']), Number(row['failed']), Number(row['canceled'])];
  return {
    id,
    name,
    status,
    parentId,
    total,
    live,
    succeeded: total - live - failed - canceled,
    failed,
    canceled,
  };
}

interface StoredState extends Omit<BatchState, 'counts' | 'parentId'> {
  readonly failed: number | null;
  readonly canceled: number;
  readonly parentId: string | null;
}

function decodeState({ state }: Row): BatchState {
  const { failed, canceled, parentId, tenant, ...batch } = JSON.parse(state as string) as StoredState;
  const counts =
    failed === null
      ? undefined
      : { total: batch.sent, succeeded: batch.sent - failed - canceled, failed, canceled };
  return { ...batch, parentId: parentId ?? undefined, counts, ...(tenant && { tenant }) };
}

/**
 * Records a job's outcome inside the handler's own transaction, so that the outcome commits together with the handler's
 * writes. Also finds out whether such a transaction committed when the reply to its COMMIT was lost. `postgresJobStore`
 * calls these functions.
 */
import type { ClaimRef, Settlement } from '../../../store/queue/exchange.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import { IDLE_TRANSACTION_TIMEOUT_MS, isInside } from '../callers-transaction.js';
import { requireGeneration } from '../sql/generation.js';
import { selectParentClaimsHeld } from '../insert/insert-jobs.js';
import { outputOrders } from '../key-order/stored-orders.js';
import { columnsWithMetadata, KEPT } from '../sql/job-columns.js';
import { withOutputOrders } from '../sql/stored-extras.js';
import type { PostgresSession } from '../session.js';
import { columnsOf, type MakeStatement, type MarkableStatement, storeClock } from '../sql/statements.js';
import { STATUS } from '../sql/job-codes.js';

/**
 * Records an outcome inside a transaction of the app. The statement writes the same rows as the statements in
 * settle.ts.
 *
 * - `$1` is the clock offset, `$2` the job id, and `$3` the claim number.
 * - `$4` is true for a success, and false for a snooze.
 * - `$5` is the result, `$6` the snooze delay, `$7` true for `history: 'drop'`, and `$8` the progress.
 * - `$9` is the milliseconds since the handler started, for a job that was claimed ahead (buffered).
 * - `$10` has the orders of the keys in the result and the progress.
 * - `$11` is the mark that identifies the transaction. Only the `marked` form has this parameter.
 *
 * Returns the job id, or no row if the claim is no longer held. Outside the marked transaction, the statement writes
 * nothing and returns a row without an id.
 */
const recordWithin: MarkableStatement = {
  plain: (schema) => ({ text: recordText(schema, undefined) }),
  marked: (schema) => ({ text: recordText(schema, isInside('$11')) }),
};

function recordText(schema: string, inside: string | undefined): string {
  return `
with clock as materialized (
  select ${storeClock('$1')} as now, set_config('idle_in_transaction_session_timeout', '${IDLE_TRANSACTION_TIMEOUT_MS}', true)
   ${inside === undefined ? '' : `where ${inside}`}
),
locked as materialized (
  select j.id, coalesce(j.begun_at, c.now - $9::float8 * interval '1 millisecond') as begun_at, (j.begun_at is null)::int as counts, c.now,
         (select b.node_id from ${schema}.bucket b where b.id = j.bucket) as node,
         ${withOutputOrders('j.metadata', '$10::text::jsonb')} as metadata
    from clock c join ${schema}.job j on j.id = any (array[$2::uuid])
   where j.claim_seq = $3::bigint and j.status is not distinct from ${STATUS.running} and ${requireGeneration(schema)}
     for update of j
),
ended as (
  delete from ${schema}.job j using locked l where j.id = any (array[l.id]) and $4::boolean
  returning ${columnsWithMetadata('j', KEPT, 'l.metadata')}, j.scheduled_at, j.claim_seq, l.begun_at,
            j.executions + l.counts as executions, j.failures, j.crashes, j.progress, l.now, l.node
),
to_history as (
  insert into ${schema}.job_history (${KEPT}, outcome, scheduled_at, claim_seq, node, begun_at, ended_at,
         executions, failures, crashes, progress, result)
  select ${columnsOf('e', KEPT)}, 'succeeded', e.scheduled_at, e.claim_seq, e.node, e.begun_at, e.now,
         e.executions, e.failures, e.crashes, coalesce($8::text::jsonb, e.progress), $5::text::jsonb
    from ended e where not $7::boolean
),
dropped_payload as (
  delete from ${schema}.job_payload p using ended e where $7::boolean and e.payload is null and p.job_id = e.id
),
given_back as (
  update ${schema}.job j
     set status = case when j.pause_requested then ${STATUS.paused} else ${STATUS.pending} end, pause_requested = false, bucket = null, begun_at = null,
         scheduled_at = l.now + coalesce($6::float8, 0) * interval '1 millisecond', outage_since = null,
         first_due_at = coalesce(j.first_due_at, j.scheduled_at),
         progress = coalesce($8::text::jsonb, j.progress), metadata = l.metadata, executions = j.executions + l.counts
    from locked l where j.id = any (array[l.id]) and not $4::boolean
  returning j.id, j.claim_seq, j.executions, l.node, l.begun_at, l.now
),
closed as (
  insert into ${schema}.execution (job_id, claim_seq, number, node, outcome, began_at, ended_at)
  select g.id, g.claim_seq, g.executions, g.node, 'snoozed', g.begun_at, g.now from given_back g
)
select l.id::text as id from locked l${
    inside === undefined ? '' : '\n union all select null where not exists (select from clock)'
  }`;
}

/**
 * Briefly locks the row of the job `$1`, and returns the row if the claim `$2` is still held. Taking the lock waits for
 * any transaction that is still committing the job's outcome.
 */
const awaitClaim: MakeStatement = (schema) => ({
  text: `
select j.id::text as id from ${schema}.job j where j.id = $1::uuid and j.claim_seq = $2::bigint and j.status = ${STATUS.running} for update of j`,
});

/**
 * Checks whether the handler's transaction committed a success or a snooze for the job `$2` and the claim `$3`. Other
 * outcomes (release, cancel, retry) are ignored, because that transaction never writes them. `$1` is the clock offset.
 * `$4` is true if the job has `history: 'drop'`, in which case a success leaves no row.
 */
const selectFate: MakeStatement = (schema) => {
  const recent = `ended_at >= now() + $1::float8 * interval '1 millisecond' - interval '1 day'`;
  return {
    text: `
select (exists (select from ${schema}.execution e where e.job_id = $2::uuid and e.claim_seq = $3::bigint and ${recent}
                  and e.outcome = 'snoozed')
     or exists (select from ${schema}.job_history h where h.id = $2::uuid and h.claim_seq = $3::bigint and ${recent}
                  and h.outcome = 'succeeded')
     or ($4::boolean and not exists (select from ${schema}.job j where j.id = $2::uuid)
         and not exists (select from ${schema}.job_history h where h.id = $2::uuid and ${recent})
         and not exists (select from ${schema}.dead_letter d where d.id = $2::uuid)))::text as recorded`,
  };
};

/** Returns true if the claim is still held. Reads on the caller's connection, and takes no lock. */
export async function isClaimHeld(
  session: PostgresSession,
  { id, claimSeq }: ClaimRef,
  connection: StoreTransaction,
): Promise<boolean> {
  const [row] = await session.app(selectParentClaimsHeld, [[id], [claimSeq]], connection);
  return row?.['stand'] === 'true';
}

/**
 * Records an outcome as the last statement of the caller's transaction. Returns false if the claim is no longer held.
 */
export async function settleWithin(
  session: PostgresSession,
  transaction: StoreTransaction,
  settlement: Settlement & { readonly outcome: 'succeeded' | 'snoozed' },
): Promise<boolean> {
  const [cleaned = settlement] = await session.encoding.clean([settlement], session.byApp(transaction));
  const { id, claimSeq, outcome, result, delayMs, drop, progress, ranMs } = cleaned;
  session.recentWrites.settling([settlement]);
  const rows = await session.write(
    recordWithin,
    [
      session.offsetMs,
      id,
      claimSeq,
      outcome === 'succeeded',
      result ?? null,
      delayMs ?? null,
      drop ?? false,
      progress ?? null,
      ranMs ?? null,
      outputOrders(cleaned) ?? null,
    ],
    transaction,
  );
  return rows.length > 0;
}

/**
 * Finds out whether a handler's transaction recorded the job's outcome, after the reply to the COMMIT was lost. This
 * takes two statements. The first locks the job's row, and so waits until the handler's transaction has ended. The
 * second gets a new snapshot, and can therefore see whether the outcome exists.
 */
export async function fateOf(
  session: PostgresSession,
  { id, claimSeq, drop }: ClaimRef & { readonly drop?: boolean },
): Promise<'held' | 'recorded' | 'lost'> {
  const [heldClaim] = await session.service(awaitClaim, [id, claimSeq]);
  if (heldClaim) return 'held';
  const [row] = await session.service(selectFate, [session.offsetMs, id, claimSeq, drop === true]);
  return row?.['recorded'] === 'true' ? 'recorded' : 'lost';
}

/**
 * Resolves differences between a node and the database, for `postgresQueue`. `reconcile` finds out which claims and
 * outcomes were committed while replies were lost. `recordLate` stores the outcome of a handler that finished after its
 * execution had already been closed.
 */
import type { LateOutcome } from '../../../store/queue/job-queue.js';
import type { ReconcileAnswer, ReconcileRequest } from '../../../store/queue/exchange.js';
import { NOTES } from '../../../store/steps/step-store.js';
import { requireGeneration } from '../sql/generation.js';
import { isStored } from '../history/leftovers.js';
import { findById } from '../query/by-id.js';
import type { PostgresSession } from '../session.js';
import { type MakeStatement, storeClock } from '../sql/statements.js';
import { claimedJob, claimedJobs, decodeClaimedJobs, largePayload } from '../sql/claimed-job.js';
import { STATUS } from '../sql/job-codes.js';

/**
 * Returns the buckets that the node still owns, and locks their rows briefly. The lock waits for any claim that is
 * still running on the server although its reply was lost. This must be a separate statement, so that the next
 * statement sees the jobs that such a claim took.
 */
const awaitBuckets: MakeStatement = (schema) => ({
  text: `
select b.id from ${schema}.bucket b join unnest($1::uuid[], $2::int[]) as o (id, epoch) on o.id = b.id and o.epoch = b.epoch
 where b.status <> 'lost' and ${requireGeneration(schema)} order by b.id for update of b`,
});

/**
 * Finds orphaned claims: jobs that are claimed for the node's buckets, but that the node does not know about. The query
 * uses `not in`, because PostgreSQL hashes that, while an anti-join would become a nested loop.
 */
const selectOrphanedClaims: MakeStatement = (schema) => ({
  text: `
select j.bucket, j.lane, ${claimedJobs(claimedJob(largePayload(schema)), 'now()')} as jobs
  from ${schema}.job j
 where j.status = ${STATUS.running} and j.bucket = any ($1::uuid[])
   and (j.id, j.claim_seq) not in (select * from unnest($2::uuid[], $3::bigint[]))
 group by j.bucket, j.lane`,
});

/**
 * Finds out which job outcomes were committed although the database's reply was lost. `$1` is the clock offset, `$2`
 * the job ids, and `$3` their claim numbers.
 *
 * `$4` says which jobs have `history: 'drop'`, and so leave no row when they succeed. If such a job is in no table and
 * the node still owns its buckets, the outcome counts as committed.
 *
 * An execution row without a start time was written when the job was rescued, so it is not the node's outcome.
 */
const selectUnsettled: MakeStatement = (schema) => {
  const recent = `ended_at >= now() + $1::float8 * interval '1 millisecond' - interval '1 day'`;
  // A cancel from outside closes the execution without an error, while `ctx.cancel` stores its reason there.
  const canceledByHandler = `(e.outcome = 'canceled' and e.error is not null)`;
  return {
    text: `
select u.id, case
         when exists (select from ${schema}.job j where j.id = u.id and j.claim_seq = u.seq and j.status = ${STATUS.running}) then 'live'
         when exists (select from ${schema}.step s where s.job_id = u.id and s.name = '${NOTES.undo}')
          and exists (select from ${schema}.execution e where e.job_id = u.id and e.claim_seq = u.seq and ${recent}
                        and (e.outcome = 'failed' or ${canceledByHandler}))
           then 'undoing'
         when exists (select from ${schema}.execution e where e.job_id = u.id and e.claim_seq = u.seq and ${recent}
                        and (e.outcome in ('retried', 'snoozed', 'released', 'waited', 'failed', 'undone') or ${canceledByHandler})
                        and e.began_at is not null)
           or exists (select from ${schema}.job_history h where h.id = u.id and h.claim_seq = u.seq and ${recent}
                        and h.outcome <> 'canceled')
           or exists (select from ${schema}.dead_letter d where d.id = u.id and d.claim_seq = u.seq and d.outcome <> 'crashed')
           then 'recorded'
         when u.dropped and not exists (select from ${schema}.job j where j.id = u.id)
           and not exists (select from ${schema}.job_history h where h.id = u.id and ${recent})
           and not exists (select from ${schema}.dead_letter d where d.id = u.id) then 'recorded'
         else 'lost' end as fate
  from unnest($2::uuid[], $3::bigint[], $4::boolean[]) as u (id, seq, dropped)`,
  };
};

/** Compares the claims that a node knows about with the claims and outcomes that the database has committed. */
export async function reconcile(
  session: PostgresSession,
  request: ReconcileRequest,
): Promise<ReconcileAnswer> {
  const ids = request.buckets.map(({ id }) => id);
  const rows = await session.service(awaitBuckets, [ids, request.buckets.map(({ epoch }) => epoch)]);
  const ours = new Set(rows.map((row) => row['id'] as string));
  const superseded = ids.filter((id) => !ours.has(id));
  const orphanedClaims = await session.service(selectOrphanedClaims, [
    [...ours],
    request.known.map(({ id }) => id),
    request.known.map(({ claimSeq }) => claimSeq),
  ]);
  const { unsettled } = request;
  const parameters = [
    session.offsetMs,
    unsettled.map(({ id }) => id),
    unsettled.map(({ claimSeq }) => claimSeq),
    unsettled.map(({ drop }) => superseded.length === 0 && drop === true),
  ];
  const fates = unsettled.length === 0 ? [] : await session.service(selectUnsettled, parameters);
  const withFate = (fate: string): string[] =>
    fates.filter((row) => row['fate'] === fate).map((row) => row['id'] as string);
  const undoing = withFate('undoing');
  return {
    orphanedClaims: orphanedClaims.flatMap(({ bucket, lane, jobs }) =>
      decodeClaimedJobs(jobs, lane as string).map((job) => ({ bucketId: bucket as string, job })),
    ),
    recorded: [...withFate('recorded'), ...undoing],
    ...(undoing.length > 0 && { undoing }),
    lost: withFate('lost'),
    superseded,
  };
}

/**
 * Stores the outcome of a handler that finished after its execution was closed, for example by a timeout. The outcome
 * is written to the execution's row, at most once. If the timeout failed the job permanently, the outcome is written to
 * the job's dead letter row instead. The error is left out if the job no longer exists, because no discard could find it.
 *
 * `$1` is the clock offset, `$2` the job id, `$3` the claim number, `$4` the outcome and `$5` the error. Executions
 * that ended before the time `$6` are not searched, which skips old partitions.
 */
const updateLate: MakeStatement = (schema) => ({
  text: `
with closed as (
  update ${schema}.execution set late_outcome = $4, late_at = ${storeClock('$1')},
         late_error = case when ${isStored(schema, '$2::uuid')} then $5::text end
   where job_id = $2::uuid and claim_seq = $3::bigint and outcome in ('crashed', 'released', 'canceled', 'retried', 'snoozed', 'failed', 'waited')
     and late_at is null and ended_at >= $6::timestamptz
  returning 1
),
failed as (
  update ${schema}.dead_letter set late_outcome = $4, late_error = $5, late_at = ${storeClock('$1')}
   where id = $2::uuid and claim_seq = $3::bigint and late_at is null
  returning 1
)
select 1 as taken from closed union all select 1 from failed`,
});

export async function recordLate(session: PostgresSession, late: LateOutcome): Promise<boolean> {
  const { offsetMs, encoding, byService } = session;
  const [cleaned = late] = await encoding.clean([late], byService);
  const { jobId, claimSeq, outcome, error } = cleaned;
  const rows = await findById(
    jobId,
    offsetMs,
    (bound) => session.service(updateLate, [offsetMs, jobId, claimSeq, outcome, error ?? null, bound]),
    ({ length }) => length > 0,
  );
  return rows.length > 0;
}

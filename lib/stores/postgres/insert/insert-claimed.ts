/**
 * Builds the statement that inserts jobs as already claimed, so that the enqueuing node can run them immediately.
 * `HotPath` sends the statement on the connection that is used for claims.
 */
import { claimedJob, claimedJobs } from '../sql/claimed-job.js';
import { CHECKED_GENERATION, requireGeneration } from '../sql/generation.js';
import { GIVEN, GIVEN_TYPED } from '../sql/job-columns.js';
import { columnsOf, type MakeStatement } from '../sql/statements.js';
import { createdAt, parentClaimsHeld } from './insert-jobs.js';
import { STATUS } from '../sql/job-codes.js';

const NOW = `(now() + $1::float8 * interval '1 millisecond')`;

/**
 * Inserts jobs that are already claimed by this node. Like an ordinary claim, the statement locks the bucket's row. It
 * never waits for that lock, because that would delay the caller of `enqueue`. Nothing is inserted if the bucket's row
 * is locked, the bucket is not active, or the lane is paused.
 *
 * `$1` is the clock offset, `$3` the bucket id, and `$4` the bucket's epoch. `$2` is the jobs from `insertRows`, with
 * the times of their `enqueue` calls relative to now.
 */
export const insertClaimed: MakeStatement = (schema) => ({
  name: 'ratchet-insert-claimed',
  text: insertText(schema, ''),
});

/**
 * The form of `insertClaimed` for child jobs. `$5` and `$6` are the ids and claim numbers of their parents. Nothing is
 * inserted if a parent has lost its claim.
 */
export const insertClaimedChildren: MakeStatement = (schema) => ({
  name: 'ratchet-insert-claimed-children',
  text: insertText(schema, `and ${parentClaimsHeld(schema, '$5', '$6')}`),
});

function insertText(schema: string, fence: string): string {
  return `
with bucket_row as materialized (
  select b.id, b.lane, ${NOW} as now from ${schema}.bucket b
   where b.id = $3::uuid and b.epoch = $4::int and b.status = 'active' and ${requireGeneration(schema)}
     and not exists (select from ${schema}.lane l where l.name = b.lane and l.paused_at is not null) ${fence}
     for share of b skip locked
),
claimed as (
  insert into ${schema}.job as j (${GIVEN}, id, lane, scheduled_at, created_at, payload, status, claim_seq, bucket, begun_at, executions)
  select ${columnsOf('i', GIVEN)}, i.id, b.lane, b.now, ${createdAt('b.now', 'b.now', ['i.called_us'])}, i.payload, ${STATUS.running}, ${CHECKED_GENERATION}::bigint + 1, b.id, b.now, 1
    from bucket_row b cross join json_to_recordset($2::json) as i (${GIVEN_TYPED}, id uuid, payload jsonb, called_us float8)
  returning ${claimedJob()} as job
)
select ${claimedJobs('job', NOW)} as jobs from claimed`;
}

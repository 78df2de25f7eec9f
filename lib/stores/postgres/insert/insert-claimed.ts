/** The insert of jobs that the enqueuing node runs at once. `HotPath` sends it on the claimer's connection. */
import { claimedJob, claimedJobs } from '../exchange/claimed-job.js';
import { CHECKED_GENERATION, requireGeneration } from '../failover/generation.js';
import { GIVEN, GIVEN_TYPED } from '../job-columns.js';
import { columnsOf, type MakeStatement } from '../sql.js';
import { createdAt, parentsStand } from './insert-jobs.js';
import { STATUS } from '../job-codes.js';

const NOW = `(now() + $1::float8 * interval '1 millisecond')`;

/**
 * `$1` offset, `$2` jobs as `insertRows` writes them, with their calls counted from now, `$3` bucket, `$4` its epoch; for children `$5` and `$6`, the claims of their
 * parents. Inserts jobs as a claim would have left them, under the same lock on the bucket's row. A caller waits for it, so it waits
 * for nobody: with the row locked, the bucket not active, the lane paused or a parent fenced off, nothing is inserted.
 */
export const insertClaimed: MakeStatement = (schema) => ({
  name: 'ratchet-insert-claimed',
  text: insertText(schema, ''),
});

export const insertClaimedChildren: MakeStatement = (schema) => ({
  name: 'ratchet-insert-claimed-children',
  text: insertText(schema, `and ${parentsStand(schema, '$5', '$6')}`),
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

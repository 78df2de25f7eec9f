/**
 * Builds the SQL that claims jobs. A node may claim jobs in advance and keep them in a buffer until it has a free slot.
 * So this file also builds the SQL that checks whether buffered jobs may still start. exchange.ts combines these parts
 * into one statement. The rules must match store/rules/claims.ts.
 */
import { MAX_BOOSTS } from '../../../jobs/definition/priority.js';
import { CHECKED_GENERATION, nextClaimSeq } from '../sql/generation.js';
import { runnable } from '../sql/statements.js';
import { claimedJob, claimedJobs, largePayload } from '../sql/claimed-job.js';
import { STATUS } from '../sql/job-codes.js';

/**
 * The number of extra index entries that a claim reads in each index range. This lets the claim get past jobs that this
 * node has no handler for, and past locked rows that `IS_TAKEN` does not recognize.
 */
export const READ_AHEAD = 300;

/** A claim stops after the job whose payload brings the total stored size of the payloads to this number of bytes. */
const MAX_PAYLOAD_BYTES = 8_000_000;
/** A compressed payload counts as this many times its stored size, because its real size is unknown. */
const COMPRESSION_FACTOR = 20;

const FIRST_ID = `'00000000-0000-0000-0000-000000000000'::uuid`;

const CHOSEN = 'j.ctid as place, case when j.payload is null then j.id end as apart';

/**
 * SQL condition: the row `j` was locked or changed by a transaction that the statement's snapshot does not see. Such a
 * row is nearly always in another node's claim, and a claim may have to get past thousands of these rows. `skip locked`
 * alone would ask the lock manager about each row. If the other claim has committed meanwhile, `skip locked` would even
 * lock the running job, and so delay the job's outcome.
 *
 * `age` counts back from the claim's own transaction id. A row of a later transaction is left to `skip locked`.
 */
const IS_TAKEN = `case when j.xmax = '0' then false
                    else j.xmax = any (array(select x::xid from pg_snapshot_xip(pg_current_snapshot()) x))
                      or age(j.xmax) between 1 and (select age(pg_snapshot_xmax(pg_current_snapshot())::xid)) end`;

const BOOST = `(@boost::bigint * interval '1 millisecond')`;

/**
 * Returns the extra condition for a request with `only`, which restricts the claim to the given jobs and their
 * children.
 */
const among = (row: string, only = false): string =>
  only ? ` and (${row}.id = any (@only::uuid[]) or ${row}.parent_id = any (@only::uuid[]))` : '';

/**
 * Returns the CTEs that claim jobs. The statement must already have the CTE `bucket_row (status, paused)`.
 *
 * - `slices` splits the due jobs of each priority into index ranges, one for each boost interval of waiting time.
 *   Reading the slices in order gives the claim order: `priority + floor(overdue / boost)`, then due time. A slice is
 *   read only when more jobs are needed, so the claim fills up as long as any priority has work. Jobs that are not due
 *   yet lie outside every slice.
 * - `suspect` picks at most one job that was running in two or more crashes. Such jobs are claimed separately and one
 *   at a time. Otherwise a job that crashes its process would crash the same harmless jobs again and again, until they
 *   exceed `maxCrashRedeliveries`.
 * - `chosen` collects the locked rows in arrays, in claim order. Updating the rows in one scan by ctid costs half as
 *   much as a join.
 * - `taken` cuts that list short, and never skips a job in the middle. The list ends before a job that has run before
 *   and would get no free slot. The list also ends where the payloads would make the reply too large to arrive in time.
 *   The stored size of a payload can be read without fetching the payload, but is only an estimate for a compressed
 *   payload.
 * - `claimed` updates the rows. The first `@free` jobs count as started, and the others go to the node's buffer.
 */
export function claimPart(
  schema: string,
  { only, bounded, yields }: { only: boolean; bounded: boolean; yields?: boolean },
  now: string,
): string {
  const needsSlot = 'array_position(ran, true, @free::int + 1) - 1';
  const begins =
    '(@free::int >= @want::int or j.ctid = any ((select places[:@free::int] from taken)::tid[]))';
  return `slices as (
  select t.p, k,
         case when k = head.oldest then head.scheduled_at else ${now} - (k + 1) * ${BOOST} + interval '1 microsecond' end as since,
         case when k = head.oldest then head.id else ${FIRST_ID} end as since_id,
         ${now} - k * ${BOOST} as until
    from unnest(@priorities::smallint[], @cursors::timestamptz[], @cursorIds::uuid[]) as t (p, cursor_at, cursor_id)
   cross join lateral (
     select case when @boost::bigint = 0 then 0
                 else least(floor(extract(epoch from ${now} - h.scheduled_at) * 1000 / @boost::bigint), ${MAX_BOOSTS})::int
            end as oldest, h.scheduled_at, h.id
       from ${schema}.job h
      where h.status = ${STATUS.pending} and h.crashes < 2 and h.lane = @lane::text and h.priority = t.p and h.scheduled_at <= ${now}
        and (h.scheduled_at, h.id) >= (coalesce(t.cursor_at, '-infinity'), coalesce(t.cursor_id, ${FIRST_ID}))
      order by h.lane, h.priority, h.scheduled_at, h.id limit 1
   ) head
   cross join lateral generate_series(0, head.oldest) as k
   order by t.p + k desc, k desc
),
suspect as materialized (
  select ${CHOSEN}, true as ran from ${schema}.job j
   where @suspect::boolean and j.status = ${STATUS.pending} and j.crashes >= 2 and j.lane = @lane::text and j.scheduled_at <= ${now}${among('j', only)}
     and j.priority = any (@priorities::smallint[]) and ${runnable('j', '@handlers', '@versions')}
   order by j.lane, j.scheduled_at, j.id limit 1
     for update skip locked
),
chosen as (
  select count(*) as found, array_agg(x.place) as places, array_agg(x.ran) as ran, array_agg(x.apart) as apart, count(x.apart) > 0 as weigh
    from (select * from suspect
          union all
          select c.* from slices o cross join lateral (${lockedSlice(schema, bounded, only)}) c
          limit @want::int) x
   where exists (select from bucket_row where status = 'active' and not paused${yields ? ' and admission_in is distinct from 0' : ''})
),
taken as materialized (
  select found, places[:least(found, ${needsSlot}, case when weigh then (
           select s.no from (
             select a.no, sum((select pg_column_size(p.payload) * case when pg_column_compression(p.payload) is null then 1
                                                                       else ${COMPRESSION_FACTOR} end
                                 from ${schema}.job_payload p where p.job_id = a.id)) over (rows unbounded preceding) as bytes
               from unnest(apart) with ordinality as a (id, no)
           ) s where s.bytes >= ${MAX_PAYLOAD_BYTES} limit 1) end)] as places
    from chosen
),
claimed as (
  update ${schema}.job j
     set status = ${STATUS.running}, claim_seq = ${nextClaimSeq('j.claim_seq', CHECKED_GENERATION)}, bucket = @bucket::uuid,
         begun_at = case when ${begins} then ${now} end, executions = j.executions + ${begins}::int
   where j.ctid = any ((select places from taken)::tid[])
  returning ${claimedJob(largePayload(schema))} as job
),
answer as materialized (select count(*) as claimed, ${claimedJobs('job', now)} as jobs from claimed)`;
}

/**
 * Returns SQL for the milliseconds until the bucket needs an admission (a claim of jobs with limits). If the value is
 * 0, the statement must claim nothing, because a job with limits may come first in the claim order.
 */
export const nextAdmissionIn = (schema: string): string =>
  `${schema}.next_admission_in(@offset::bigint, @bucket::uuid, @lane::text, @priorities::smallint[], @handlers::text[], @versions::int[], @free::int)`;

/**
 * Returns a query that locks the due jobs that this node has handlers for. The query reads one range of the index,
 * which the outer row `o` describes.
 *
 * With `bounded`, the query first reads at most `want + readPast` index entries without a lock, and then locks the rows
 * by ctid. The locking part repeats the conditions, so that PostgreSQL checks them again if another transaction has
 * updated a row meanwhile.
 */
function lockedSlice(schema: string, bounded: boolean, only: boolean): string {
  const due = `j.status = ${STATUS.pending} and j.crashes < 2 and j.lane = @lane::text and j.priority = o.p and j.scheduled_at <= o.until`;
  const inSlice = `${due}
               and (j.scheduled_at, j.id) >= (o.since, o.since_id)${among('j', only)}
             order by j.lane, j.priority, j.scheduled_at, j.id`;
  const rows = bounded
    ? `(select j.ctid, j.name, j.version from ${schema}.job j where not ${IS_TAKEN} and ${inSlice} limit @want::int + @readPast::int) r
              join ${schema}.job j on j.ctid = r.ctid
             where ${runnable('r', '@handlers', '@versions')} and ${due}`
    : `${schema}.job j where case when ${IS_TAKEN} then false else ${runnable('j', '@handlers', '@versions')} end and ${inSlice}`;
  return `
            select ${CHOSEN}, j.executions > 0 as ran
              from ${rows}
             limit @want::int for update of j skip locked`;
}

/**
 * Returns SQL for the milliseconds until the next pending job for this bucket is due. The value is null if the claim
 * got all the requested jobs, and 0 if the claim was cut short and left due jobs behind.
 */
export function nextDue(schema: string, now: string, only?: boolean): string {
  return `case when (select claimed from answer) < (select found from taken) then 0
            when (select found from taken) < @want::int then (
         select extract(epoch from min(d.scheduled_at) - ${now})::float8 * 1000 from (
           select e.scheduled_at from unnest(@priorities::smallint[]) as t (p)
            cross join lateral (
              select n.scheduled_at from ${schema}.job n
               where n.status = ${STATUS.pending} and n.crashes < 2 and n.lane = @lane::text and n.priority = t.p and n.scheduled_at > ${now}${among('n', only)}
               order by n.lane, n.priority, n.scheduled_at, n.id limit 1
            ) e
           union all
           (select n.scheduled_at from ${schema}.job n
             where n.status = ${STATUS.pending} and n.crashes >= 2 and n.lane = @lane::text and n.scheduled_at > ${now}${among('n', only)}
               and n.priority = any (@priorities::smallint[])
             order by n.lane, n.scheduled_at, n.id limit 1)
         ) d
       ) end`;
}

/**
 * Returns the CTE `may_begin (id, seq)`, which lists the buffered jobs that may start. A job may start if its claim is
 * still held and no pause was requested. The node must also still own the bucket, and the lane must not be paused.
 * One pass over the primary key finds all rows, and `width_bucket` finds the position of each row in the sorted ids.
 */
export function checkPart(schema: string): string {
  return `may_begin as materialized (
  select j.id, j.claim_seq as seq from ${schema}.job j
   where j.id = any (@checkIds::uuid[]) and j.claim_seq = (@checkSeqs::bigint[])[width_bucket(j.id, @checkIds::uuid[])]
     and j.status is not distinct from ${STATUS.running} and j.bucket is not distinct from @bucket::uuid
     and not j.pause_requested and (select not paused from bucket_row)
)`;
}

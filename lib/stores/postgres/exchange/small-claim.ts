/**
 * Builds the SQL of a small claim, which `HotPath` tries first when a wakeup has announced only a few new jobs.
 * Starting the full statement of claim.ts costs the server far more than claiming one job does.
 *
 * The small claim takes either all due jobs or none, so it needs no claim order. It leaves out suspects (jobs that were
 * running in repeated crashes) and the next due time. Suspects and delayed jobs are announced by wakeups without a
 * ticket, which lead to a full claim.
 */
import { type ExchangeRequest, FEW_JOBS } from '../../../store/queue/exchange.js';
import { CHECKED_GENERATION, nextClaimSeq, requireGeneration } from '../sql/generation.js';
import { STATUS } from '../sql/job-codes.js';
import { runnable } from '../sql/statements.js';
import { nextAdmissionIn } from './claim.js';
import { claimedJob, claimedJobs, largePayload } from '../sql/claimed-job.js';

/**
 * Returns true if a request can try the small claim. That claim reads the index from its start, however many entries it
 * has to skip. So the request must have no scan cursors, which skip dead entries. And the lane must have no
 * jobs that this node cannot run (`readAll`).
 */
export function allowsSmallClaim(request: ExchangeRequest): boolean {
  const { expectsFew, want, readAll, cursors, only, settle, progress, check } = request;
  const onlyClaims = settle.length + progress.length === 0 && !check && !only;
  return (
    expectsFew === true && want > 0 && onlyClaims && readAll === true && Object.keys(cursors).length === 0
  );
}

/**
 * Returns the statement, with the named parameters of exchange.ts. The statement returns no row if the full claim must
 * decide: when more jobs are due than the small claim may take, or when the bucket is not active or its lane is paused.
 *
 * The due jobs are counted without a lock. Otherwise, other nodes would skip jobs that this statement then does not
 * take.
 *
 * @param yields - If true, the statement claims nothing when a job with limits may be able to start.
 */
export function smallClaim(schema: string, now: string, yields: boolean): string {
  const max = `least(@free::int, ${FEW_JOBS})`;
  return `with due as materialized (
  select ${yields ? `a.admission_in, case when a.admission_in = 0 then '{}' else` : ''}
         array(select d.ctid from unnest(@priorities::smallint[]) as t (p) cross join lateral (
                 select j.ctid from ${schema}.job j
                  where j.status = ${STATUS.pending} and j.crashes < 2 and j.lane = @lane::text and j.priority = t.p
                    and j.scheduled_at <= ${now} and ${runnable('j', '@handlers', '@versions')}
                  order by j.lane, j.priority, j.scheduled_at, j.id limit ${FEW_JOBS + 1}) d)
         ${yields ? 'end' : ''} as places
    from ${schema}.bucket b ${yields ? `cross join (select ${nextAdmissionIn(schema)} as admission_in offset 0) a` : ''}
   where b.id = @bucket::uuid and b.epoch = @epoch::int and b.status = 'active'
     and not exists (select from ${schema}.lane l where l.name = @lane::text and l.paused_at is not null)
     for share of b
),
claimed as (
  update ${schema}.job j
     set status = ${STATUS.running}, claim_seq = ${nextClaimSeq('j.claim_seq', CHECKED_GENERATION)}, bucket = @bucket::uuid,
         begun_at = ${now}, executions = j.executions + 1
   where j.ctid = any (array(
           select j.ctid from ${schema}.job j
            where j.ctid = any ((select places from due where cardinality(places) <= ${max})::tid[])
              and j.status is not distinct from ${STATUS.pending} for update skip locked))
  returning ${claimedJob(largePayload(schema))} as job
)
select 'active' as status, (select ${claimedJobs('job', now)} from claimed) as jobs${yields ? ', admission_in' : ''}
  from due where cardinality(places) <= ${max} and ${requireGeneration(schema)}`;
}

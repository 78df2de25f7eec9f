/** CTE `may_begin (id, seq)`: those of the asked claims that still stand and are not to pause, while the bucket is ours and its lane runs. */
export function checkPart(schema: string): string {
  return `may_begin as materialized (
  select c.id, c.seq from bucket_row cross join unnest(@checkIds::uuid[], @checkSeqs::bigint[]) as c (id, seq)
    join ${schema}.job j on j.id = any (array[c.id])
   where j.claim_seq = c.seq and j.status is not distinct from 1 and j.bucket is not distinct from @bucket::uuid
     and not j.pause_requested and not bucket_row.paused
)`;
}

/** For callers of the port that send the deprecated `ahead`: a start mark names `may_begin`. The worker writes none. */
export function markPart(schema: string, now: string): string {
  return `marked as (
  insert into ${schema}.start_mark (bucket, no, ids, seqs, begun_at)
  select @bucket::uuid, @markNo::bigint, array_agg(m.id), array_agg(m.seq), ${now} from may_begin m having count(*) > 0
),
forgotten as (
  delete from ${schema}.start_mark m using bucket_row where m.bucket = @bucket::uuid and m.no = any (@forget::bigint[])
)`;
}

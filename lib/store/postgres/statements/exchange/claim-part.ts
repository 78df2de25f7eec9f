import { claimedJobColumns } from '../claimed-job.js';

/** Index entries that a slice reads beyond what it wants: rows of other nodes' handlers, rows locked by others. */
export const READ_AHEAD = 300;

/** A claim ends with the job whose payload takes it beyond this: by stored bytes, a compressed one counted so many times. */
const MOST_PAYLOAD_BYTES = 8_000_000;
const COMPRESSED_COUNTS = 20;

/** Beyond so many boost intervals of age the order is oldest first. */
const MOST_BOOSTS = 20;

const BOOST = `(@boost::bigint * interval '1 millisecond')`;

/** A further condition on a row, of a request that claims among given jobs. */
const among = (row: string, only = false): string =>
  only ? ` and (${row}.id = any (@only::uuid[]) or ${row}.parent_id = any (@only::uuid[]))` : '';

/**
 * CTEs that claim; they read `bucket_row (status, paused)`.
 *
 * - `slices` are the ordered ranges (priority, k-th boost interval of age) whose order *is* `priority + floor(overdue / boost)`, then
 *   time. Each is pulled lazily, so a claim never comes back short while another stream has work, and future jobs lie behind every range.
 * - `suspect`: a job that was running in two crashes or more is claimed apart from the others and one at a time, so that a poison
 *   pill cannot take the same innocents along until their budget is spent.
 * - `chosen`: a slice reads at most `want + readPast` index entries, without a lock. Only what this node has a handler for is locked, by
 *   its ctid. The conditions on `j` are the recheck after a lock that had to follow a newer version.
 * - `claimed`: the first `free` ones begin by this claim, the others are claimed ahead. The claim ends, and passes over nothing, where
 *   a job that ran before finds no free slot, or where payloads would make the reply too large to arrive in time. A stored size is read
 *   without the payload, and is a guess where that is compressed.
 */
export function claimPart(
  schema: string,
  { mark, only }: { mark: boolean; only: boolean },
  now: string,
): string {
  const needsSlot = mark ? '' : ' or (ran and no > @free::int)';
  return `slices as (
  select t.p, k,
         case when k = head.oldest then head.scheduled_at - interval '1 microsecond'
              else ${now} - (k + 1) * ${BOOST} end as after,
         ${now} - k * ${BOOST} as until
    from bucket_row
   cross join unnest(@priorities::smallint[], @floors::timestamptz[]) as t (p, floor)
   cross join lateral (
     select case when @boost::bigint = 0 then 0
                 else least(floor(extract(epoch from ${now} - h.scheduled_at) * 1000 / @boost::bigint), ${MOST_BOOSTS})::int
            end as oldest, h.scheduled_at
       from ${schema}.job h
      where h.status = 0 and h.crashes < 2 and h.lane = @lane::text and h.priority = t.p
        and h.scheduled_at >= coalesce(t.floor, '-infinity') and h.scheduled_at <= ${now}
      order by h.lane, h.priority, h.scheduled_at, h.id limit 1
   ) head
   cross join lateral generate_series(0, head.oldest) as k
   where bucket_row.status = 'active' and not bucket_row.paused
   order by t.p + k desc, k desc
),
suspect as materialized (
  select j.ctid as place, j.id, j.payload is null as apart, true as ran from ${schema}.job j
   where @suspect::boolean and exists (select from bucket_row where status = 'active' and not paused)
     and j.status = 0 and j.crashes >= 2 and j.lane = @lane::text and j.scheduled_at <= ${now}${among('j', only)}
     and j.priority = any (@priorities::smallint[]) and j.version <= (@versions::int[])[array_position(@handlers::text[], j.name)]
   order by j.lane, j.scheduled_at, j.id limit 1
     for update skip locked
),
chosen as (
  select x.* from (
    select * from suspect
    union all
    select c.* from slices o
     cross join lateral (
       select j.ctid as place, j.id, j.payload is null as apart, j.executions > 0 as ran
         from (
           select r.ctid as place, r.name, r.version from ${schema}.job r
            where r.status = 0 and r.crashes < 2 and r.lane = @lane::text and r.priority = o.p
              and r.scheduled_at > o.after and r.scheduled_at <= o.until${among('r', only)}
            order by r.lane, r.priority, r.scheduled_at, r.id
            limit @want::int + @readPast::int
         ) r
         join ${schema}.job j on j.ctid = r.place
        where r.version <= (@versions::int[])[array_position(@handlers::text[], r.name)]
          and j.status = 0 and j.crashes < 2 and j.lane = @lane::text and j.priority = o.p and j.scheduled_at <= o.until
        limit @want::int
          for update of j skip locked
     ) c
  ) x limit @want::int
),
numbered as materialized (
  select s.place, s.ran, row_number() over w as no, sum(s.bytes) over w - s.bytes as bytes_before
    from (
      select x.place, x.ran, case when x.apart then coalesce((
               select pg_column_size(p.payload) * case when pg_column_compression(p.payload) is null then 1
                                                       else ${COMPRESSED_COUNTS} end
                 from ${schema}.job_payload p where p.job_id = x.id), 0) else 0 end as bytes
        from chosen x offset 0
    ) s
  window w as (rows unbounded preceding)
),
claimed as (
  update ${schema}.job j
     set status = 1, claim_seq = j.claim_seq + 1, bucket = @bucket::uuid,
         begun_at = case when n.no <= @free::int then ${now} end, executions = j.executions + (n.no <= @free::int)::int
    from numbered n
   where j.ctid = n.place
     and n.no < (select coalesce(min(no), @want::int + 1) from numbered where bytes_before >= ${MOST_PAYLOAD_BYTES}${needsSlot})
  returning ${claimedJobColumns(`${schema}.job_payload`, now)}, n.no
)`;
}

/** When the next pending job of the bucket's streams is due: null when the claim came back full, 0 when it ended early. */
export function nextDue(schema: string, now: string, only?: boolean): string {
  return `case when (select count(*) from claimed) < (select count(*) from numbered) then 0
            when (select count(*) from numbered) < @want::int then (
         select extract(epoch from min(d.scheduled_at) - ${now})::float8 * 1000 from (
           select e.scheduled_at from unnest(@priorities::smallint[]) as t (p)
            cross join lateral (
              select n.scheduled_at from ${schema}.job n
               where n.status = 0 and n.crashes < 2 and n.lane = @lane::text and n.priority = t.p and n.scheduled_at > ${now}${among('n', only)}
               order by n.lane, n.priority, n.scheduled_at, n.id limit 1
            ) e
           union all
           (select n.scheduled_at from ${schema}.job n
             where n.status = 0 and n.crashes >= 2 and n.lane = @lane::text and n.scheduled_at > ${now}${among('n', only)}
               and n.priority = any (@priorities::smallint[])
             order by n.lane, n.scheduled_at, n.id limit 1)
         ) d
       ) end`;
}

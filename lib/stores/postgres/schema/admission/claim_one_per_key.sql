-- The shortcut for ordered limits of one job per key, where no two queues compete for a permit. It must claim exactly
-- what claim_in_fair_order would claim. If a job or limit is of another kind, it claims nothing and is_done is not true.
--
-- One statement chooses and claims, so that only the row versions which were ranked can be claimed.
create or replace function "ratchet".claim_one_per_key(
  a "ratchet".admission_state, out jobs "ratchet".job[], out large_payloads jsonb, out cut_off boolean, out is_done boolean
) language plpgsql as $ratchet$
declare
  -- The limits that the shortcut for one job per key can handle, each followed by a tab.
  simple_prefixes text[];
  lines uuid[];
  line_rows tid[];
  skip_until timestamptz[];
begin
  -- Every job name that may start must have only limits of one job at a time, without a rate, a hold or a breaker.
  select case when count(*) = count(distinct u.job) and bool_and(a.concurrencies[u.no] is not distinct from 1 and a.rates[u.no] is null
                                                                  and (a.breakers ? a.limit_names[u.no]) is not true)
              then array_agg(a.limit_names[u.no] || E'\t') end
    into simple_prefixes
    from jsonb_to_recordset(a.limits -> 'uses') as u (job text, no int)
   where u.job = any (a.open_names) and not (a.has_rates and exists (select from limit_hold h where h.until > a.clock));
  if simple_prefixes is null then return; end if;

  with heads as materialized (
    -- head_row is null if the first job of the queue is locked or has changed, or needs the general search.
    select f.id as line, f.line_row, f.head, f.has_key, j.head_row, j.place, j.ran or not f.has_key as needs_slot,
           row_number() over fair as slot, sum(j.bytes) over fair - j.bytes as bytes_before
      from (
        select l.id, l.line_row, l.head, l.head_row, l.turns, l.rate_turns, l.since,
               l.priority + priority_boost(a, l.since) as level, right(l.turns[1], 1) <> E'\t' as has_key,
               -- Unordered jobs of one key can wait in several queues, which would all need the same permit.
               l.ordered and cardinality(l.turns) = 1 and l.turns[1] ^@ any (simple_prefixes) and l.resumed_after is null
                 and (not a.has_key_numbers
                      or (permit_concurrency(a, l.turns[1]) = 1 and permit_rate(a, coalesce(l.rate_turns[1], l.turns[1])) is null)) as is_strict
          from (
            select l.* from unnest(a.open_names, a.open_versions, a.open_counts) as n (name, version, most) cross join unnest(a.streams) as p
             cross join lateral (
               select l.ctid as line_row, l.* from line l where is_open_queue(a, l, n.name, n.version, p) order by l.stream, l.due_at, l.head limit n.most
             ) l where a.locked_rows is null
            union all
            select l.ctid, l.* from line l where l.ctid = any (a.locked_rows)
          ) l
         order by level desc, l.since, l.head limit a.want
      ) f
      left join lateral (
        select case when j.crashes < 2 then j.ctid end as head_row, key_queue_position(j) as place, j.scheduled_at, j.executions > 0 as ran,
               case when j.payload is null then coalesce((
             select pg_column_size(p.payload) * case when pg_column_compression(p.payload) is null then 1 else 20 end
               from job_payload p where p.job_id = j.id), 0) else 0 end as bytes
            from job j
           where f.is_strict and is_admissible(a, j, f.turns, f.rate_turns)
             and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null))
             and (j.id = f.head or a.among is not null) and j.ctid = case
                   when a.among is null and not a.more_changes and not a.limits ? 'cursors'
                    and f.id <> all (array(select c.line from line_change c where c.line is not null order by c.at))
                   then f.head_row
                   else (select h.ctid from job h where h.line = f.id and is_in_key_queue(h)
                            and (a.among is null or h.id = any (a.among) or h.parent_id = any (a.among))
                          order by h.line, key_queue_position(h), h.id limit 1) end
             for update of j skip locked
      ) j on true
    window fair as (order by f.level desc, f.since, j.scheduled_at, f.head rows unbounded preceding)
  ),
  cut as materialized (
    select count(head_row) = count(*) as is_simple,
           min(slot) filter (where (needs_slot and slot > a.free) or bytes_before >= 8000000) as slot
      from heads
  ),
  taken as not materialized (
    select * from heads where slot < (select case when is_simple then coalesce(slot, a.want + 1) else 0 end from cut)
  ),
  beginning as materialized (select array(select head_row from heads where slot <= a.free) as places),
  claimed as (
    update job j
       set status = 1, claim_seq = next_claim_seq(a, j), bucket = a.bucket_id,
           begun_at = case when j.ctid = any ((select places from beginning)::tid[]) then a.clock end,
           executions = j.executions + (j.ctid = any ((select places from beginning)::tid[]))::int
     where j.ctid = any (array(select head_row from taken))
    returning j as job, case when j.payload is null then j.id end as large_id
  ),
  advanced as (
    -- The next job of a key is usually like the claimed job, so the queue only moves to the back. The search for
    -- the next job starts behind the claimed job, and so skips the index entries of all jobs that have ended.
    update line l
       set head = n.id, head_row = n.ctid, served_at = a.clock, since = greatest(n.scheduled_at, a.clock), due_at = greatest(n.scheduled_at, a.clock)
      from taken t cross join lateral (
        select n.id, n.ctid, n.scheduled_at, n.name, n.version, n.lane, n.priority, n.turns, n.rate_turns,
               n.status = 3 and not (n.waits is not null or n.undo is not distinct from 2)
               and not (n.line_order = 2 and exists (select from dead_letter d where d.line = n.line and d.line_order = 2 and d.unblocked is null)) as is_ordinary
          from job n where n.line = t.line and is_in_key_queue(n) and (key_queue_position(n), n.id) > (t.place, t.head)
         order by n.line, key_queue_position(n), n.id limit 1
      ) n
     where l.ctid = t.line_row and t.has_key and n.is_ordinary
       and (n.name, n.version, n.lane, n.priority, n.turns, n.rate_turns) is not distinct from (l.name, l.version, l.lane, l.priority, l.turns, l.rate_turns)
    returning t.slot
  )
  select (select array_agg(c.job) from claimed c),
         (select jsonb_object_agg(c.large_id, (select p.payload from job_payload p where p.job_id = c.large_id)) from claimed c
           where c.large_id is not null),
         (select is_simple from cut), (select slot from cut) is not null,
         array_agg(t.line), array_agg(t.line_row), array_agg(case when t.has_key then a.clock end)
    into jobs, large_payloads, is_done, cut_off, lines, line_rows, skip_until
    from taken t where t.slot not in (select slot from advanced);
  if lines is not null then perform look_at_lines(lines, line_rows, skip_until, a.strict_limits, a.clock); end if;
end
$ratchet$;

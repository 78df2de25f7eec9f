/**
 * Replaces the SQL function `admit`, as a part of migration 20. The function differs from migration 18 in these ways:
 *
 * - `manualRatchet` restricts an admission to certain jobs (`among`). Such an admission starts those jobs in the usual
 *   order. The change is in the CTEs `open_lines`, `startable` and `candidates`.
 * - An admission leaves the starts of the jobs in `uncalled` unconfirmed, because their handlers are not called yet.
 * - Jobs with an open breaker get no head start and share the highest priority among them, so they take turns as the trial.
 *
 * The function is written out whole, so that no other file can change it. The files of migration 14 explain its terms,
 * parts and numbers. The SQL must not change once it is released.
 */
/* eslint-disable max-lines -- One SQL function cannot be split. */

export const ADMIT = String.raw`
-- Claims jobs that wait for limits. This is a function for two reasons: permits must be counted in a snapshot that is
-- taken after the lock, and the lock must not be held across a round trip.
-- "limits" holds the limits that the node declares:
--   {"rules": [{name, concurrency, max, ms}], "uses": [{job, no, shared, shared_rate}], "hashed_keys": true,
--    "breakers": {name: scope}}
-- Nodes of schema 10 and 11 leave out "hashed_keys". Nodes without a breaker leave out "breakers".
-- "uncalled" lists the ids of the jobs from earlier admissions whose handlers the bucket has yet to call, if there are any.
create or replace function $schema$.admit(
  offset_ms float8, bucket_id uuid, bucket_epoch integer, priorities smallint[], floors timestamptz[], want integer, free integer,
  handlers text[], versions integer[], limits jsonb, boost_ms float8, suspect boolean, alone boolean, among uuid[],
  out bucket_status text, out jobs $schema$.job[], out large_payloads jsonb, out counted boolean, out cut_off boolean, out busy boolean,
  out clock timestamptz, out next_at timestamptz, out pending_at timestamptz
) language plpgsql set search_path = $schema$, pg_temp as $ratchet$
declare

  knows_hashed_keys constant boolean := limits ? 'hashed_keys';
  streams constant integer[] := array(select p + woken from unnest(priorities) as p, unnest(array[0, 5]) as woken);
  -- These arrays have one entry for each limit that the node declares. Overrides made at run time are already applied.
  limit_names text[];
  numbers integer[];
  rates integer[];
  spans float8[];
  -- How long starts are kept. This also covers the window declared in code, which applies again when an override ends.
  kept_spans float8[];
  paused boolean[];
  strict_limits text[];
  has_rates boolean;
  -- True if a key of one of these limits has its own numbers.
  has_key_numbers boolean := false;
  features text[];
  breakers constant jsonb := limits -> 'breakers';
  has_open_breakers boolean := false;
  trial record;
  -- Both are keyed by permit. "running" counts the holders where permits are still free, and "full_turns" lists the
  -- permits that are used up.
  running jsonb;
  full_turns jsonb;
  spent_rates jsonb := '{}';
  open_names text[];
  open_versions integer[];
  open_most integer[];
  -- Fair rounds are chosen at random, because a counter could fall into step with the admissions of another limit.
  is_fair_round constant boolean := random() * 4 < 1;
  -- Migration 15 adds enter_generation. The call is made here, so that nodes of older releases also get claim numbers
  -- from the current generation of the database.
  claim_base constant bigint := enter_generation(0);
  lane_name text;
  also_spent jsonb;
  lines uuid[];
  line_rows tid[];
  rests timestamptz[];
  limit_changed boolean;
  more_changes boolean := false;
  more boolean := false;
  -- The limits that the shortcut for one job per key can handle, each followed by a tab.
  simple_prefixes text[];
  is_done boolean := false;
  own contender;
  has_due_lines boolean;
  has_rivals boolean;
  missed_offer boolean;
  -- left_turns and left_rates: the permits that the last round left to other buckets.
  -- has_left: true if any round left a permit to another bucket.
  left_turns jsonb;
  left_rates jsonb;
  has_left boolean := false;
  -- The rows of limit_start that count the uncalled jobs, each as the text of its key and time.
  uncalled_starts text[] := '{}';
begin
  clock := clock_timestamp() + offset_ms * interval '1 millisecond';
  -- Share-lock the bucket like every other claim, so that a node that takes the bucket away waits for this admission.
  select b.lane, case when b.status = 'active' and exists (select from lane l where l.name = b.lane and l.paused_at is not null)
                      then 'paused' else b.status end, (select n.features from node n where n.id = b.node_id and n.epoch = b.node_epoch)
    into lane_name, bucket_status, features
    from bucket b where b.id = bucket_id and b.epoch = bucket_epoch and b.status in ('active', 'completing') for share of b;

  if limits ? 'uncalled' then
    -- A job that was canceled can still be called, but no longer shows its start. Its entry is null, so nothing is confirmed.
    uncalled_starts := array(
      select case when j.begun_at is not null then (t.turn, j.begun_at)::text end
        from jsonb_array_elements_text(limits -> 'uncalled') as o (id)
        left join lateral (select j.begun_at, coalesce(j.rate_turns, j.turns) as rate_turns from job j where j.id = o.id::uuid limit 1) j on true
        left join unnest(j.rate_turns) as t (turn) on true);
    -- The rest of "limits" tells which buckets are of the same kind.
    limits := limits - 'uncalled';
  end if;
  -- The node has called the other handlers for the earlier admissions of this bucket by now. Those starts count against
  -- their rates from this moment, which is never earlier than the real start.
  update limit_start s
     set bucket = null, at = least(clock, s.at + interval '5 seconds'),
         keep_until = s.keep_until - interval '5 seconds' + least(clock - s.at, interval '5 seconds')
   where s.ctid = any (array(
     select u.ctid from limit_start u where u.bucket = bucket_id and (u.turn, u.at)::text <> all (uncalled_starts) for update skip locked));
  if bucket_status is distinct from 'active' then return; end if;


  select min(j.scheduled_at) into pending_at from (
    select j.scheduled_at from unnest(priorities, floors) as t (p, floor) cross join lateral (
      select j.scheduled_at from job j
       where j.status = 0 and j.crashes < 2 and j.lane = lane_name and j.priority = t.p and j.scheduled_at >= coalesce(t.floor, '-infinity')
       order by j.lane, j.priority, j.scheduled_at, j.id limit 1) j
    union all
    (select j.scheduled_at from job j where j.status = 0 and j.crashes >= 2 and j.lane = lane_name order by j.lane, j.scheduled_at limit 1)
  ) j;
  if want = 0 then
    next_at := clock;
    return;
  end if;

  -- Read both tables in one snapshot, so that every change is visible either in "line_change" or in "line".
  select case when (select true from line_change c order by c.at limit 1) then clock else min(l.due_at) end into next_at
    from (
    select h.name, h.version, min(l.due_at) as due_at
      from unnest(handlers, versions) as h (name, version) cross join unnest(streams) as p
     cross join lateral (
       select l.due_at from line l
        where l.stream = hashtextextended(h.name || E'\t' || lane_name collate "C", p) and l.name = h.name and l.lane = lane_name and l.priority = p % 5 and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and h.version <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= h.version and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns)) and true
        order by l.stream, l.due_at limit 1
     ) l
     group by h.name, h.version) l;
  if next_at is null or next_at > clock then return; end if;

  if not lock_admissions() then
    busy := true;
    next_at := clock + interval '1 second';
    return;
  end if;

  with noted as (
    delete from line_change c where c.ctid = any (array(select o.ctid from line_change o order by o.at limit 50000))
    returning c.line
  )
  select array_agg(distinct n.line) filter (where n.line is not null), bool_or(n.line is null), count(*) = 50000
    into lines, limit_changed, more_changes from noted n;
  -- Read the clock again, so that jobs that were enqueued just before the changes were read count as due.
  clock := clock_timestamp() + offset_ms * interval '1 millisecond';


  select array_agg(n.name order by n.no), array_agg(n.concurrency order by n.no), array_agg(n.rate order by n.no),
         array_agg(n.span order by n.no), array_agg(greatest(n.span, n.ms) order by n.no),
         array_agg(n.is_paused order by n.no), array_agg(n.name) filter (where n.concurrency = 1),
         count(n.rate) > 0 or exists (select from limit_hold h where h.until > clock), bool_or(n.has_key_numbers) is true
    into limit_names, numbers, rates, spans, kept_spans, paused, strict_limits, has_rates, has_key_numbers
    from (
      select d.no, d.name, coalesce(r.concurrency, d.concurrency) as concurrency, coalesce(r.rate_max, d.max) as rate,
             coalesce(r.rate_ms, d.ms) as span, d.ms, r.paused_at is not null as is_paused, r.has_key_numbers
        from rows from (jsonb_to_recordset(limits -> 'rules') as (name text, concurrency int, max int, ms float8))
             with ordinality as d (name, concurrency, max, ms, no)
        left join limit_rule r on r.name = d.name
    ) n;
  strict_limits := coalesce(strict_limits, '{}');
  if has_key_numbers then
    select coalesce(bool_or((select true from limit_key k where k.turn > n.name || E'\t' and k.turn < n.name || E'\n' and true order by k.turn limit 1)), false), has_rates or bool_or((select true from limit_key k where k.turn > n.name || E'\t' and k.turn < n.name || E'\n' and k.rate_max is not null order by k.turn limit 1)) is true
      into has_key_numbers, has_rates from unnest(limit_names) as n (name);
  end if;
  if limit_changed then
    lines := array(select unnest(lines) union select l.id from line l where l.due_at > l.since or (l.ordered and l.since > clock));
  end if;
  if cardinality(lines) > 0 then perform look_at_lines(lines, null, null, strict_limits, clock); end if;

  -- Count the permits before reading the first jobs of the key queues. A job that is released in between is then seen
  -- as running, as first in its queue, or as both, but is never missed.

  select coalesce(jsonb_object_agg(t.turn, t.jobs) filter (where t.jobs < t.most), '{}'),
         coalesce(jsonb_object(array_agg(t.turn) filter (where t.jobs >= t.most), array_agg(''::text) filter (where t.jobs >= t.most)), '{}')
    into running, full_turns
    from (select turn, count(*) as jobs, coalesce(case when has_key_numbers then (key_numbers(turn)).concurrency end, numbers[array_position(limit_names, split_part(turn, E'\t', 1))], case when (split_part(turn, E'\t', 1) collate "C" like '%#debounce') then 1 end) as most
            from (
            (select unnest(j.turns) collate "C" as turn from job j where j.status = 1 and j.line is not null order by j.bucket)
            union all
            select unnest(k.turns) from (
  select k.* from kept_permit k
   where k.until > clock and (select b.status in ('active', 'completing') from bucket b where b.id = k.bucket)
   order by k.job_id) k) j group by 1 offset 0) t;
  if breakers is not null then
    update limit_breaker b set trial_ended_at = clock where b.trial_job is not null and b.trial_ended_at is null
       and (select j.status = 1 and j.claim_seq = b.trial_seq from job j where j.id = b.trial_job) is not true;
  end if;
  if breakers is not null then
    has_open_breakers := exists (
      select from jsonb_object_keys(breakers) as n (name)
       where (select true from limit_breaker b where b.is_open and b.turn >= n.name || E'\t' and b.turn < n.name || E'\n' order by b.turn limit 1));
  end if;
  if has_open_breakers then
    has_rates := true;
    for trial in
      select b.turn, breakers ->> split_part(b.turn, E'\t', 1) as scope from limit_breaker b where b.trial_job is not null and coalesce(b.trial_ended_at > clock - interval '5000 milliseconds', true) order by b.turn
    loop
      if trial.scope = 'key' then full_turns := full_turns || jsonb_build_object(trial.turn, true);
      elsif trial.scope = 'rateKey' then spent_rates := spent_rates || jsonb_build_object(trial.turn, true);
      elsif trial.scope = 'all' and right(trial.turn, 1) = E'\t' then paused[array_position(limit_names, split_part(trial.turn, E'\t', 1))] := true;
      end if;
    end loop;
  end if;

    with due as materialized (
    select h.name, h.version, min(l.due_at) as due_at
      from unnest(handlers, versions) as h (name, version) cross join unnest(streams) as p
     cross join lateral (
       select l.due_at from line l
        where l.stream = hashtextextended(h.name || E'\t' || lane_name collate "C", p) and l.name = h.name and l.lane = lane_name and l.priority = p % 5 and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and h.version <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= h.version and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns)) and l.due_at <= clock
        order by l.stream, l.due_at limit 1
     ) l
     group by h.name, h.version
    ),
    uses as materialized (
      select u.job, paused[u.no] as is_paused, rates[u.no] is not null or u.shared or (breakers ? limit_names[u.no]) is true as needs_slot, r.free_at,
             least(r.room, case when u.shared and full_turns ? (limit_names[u.no] || E'\t') then 0
                                when u.shared then numbers[u.no] - coalesce((running ->> (limit_names[u.no] || E'\t'))::int, 0) end) as room
        from jsonb_to_recordset(limits -> 'uses') as u (job text, no int, shared boolean, shared_rate boolean)
       cross join lateral rate_room(limit_names[u.no] || E'\t', case when u.shared_rate then rates[u.no] end, spans[u.no], clock) r
       where u.job in (select name from due)
    ),
    names as materialized (
      select d.name, d.version, max(u.free_at) as free_at,
             case when bool_or(u.is_paused) then 0
                  -- Take one job more than there are free slots, to find out whether another job is waiting for a slot.
                  else least(want, min(u.room), case when bool_or(u.needs_slot) then free + 1 end) end as most
        from due d left join uses u on u.job = d.name group by d.name, d.version
    )
    select array_agg(name) filter (where most > 0), array_agg(version) filter (where most > 0), array_agg(most) filter (where most > 0),
           min(coalesce(free_at, clock + interval '1 second'))
      into open_names, open_versions, open_most, next_at from names;
  has_due_lines := next_at is not null;

  if has_rates then
    select full_turns || coalesce(jsonb_object_agg(h.turn, true), '{}'), least(next_at, min(h.until)) into full_turns, next_at
      from (select distinct limit_names[u.no] collate "C" as name from jsonb_to_recordset(limits -> 'uses') as u (no int, shared boolean, shared_rate boolean)
             where u.shared_rate and not u.shared) n
     cross join lateral (
       select h.turn, h.until from limit_hold h where h.turn > n.name || E'\t' and h.turn < n.name || E'\n' and h.until > clock offset 0) h;
  end if;

  select c.* into own from contender c where c.bucket = bucket_id;
  if not found and has_due_lines and limit_names is not null
     and (select n.grace_ms > 0 from bucket b join node n on n.id = b.node_id where b.id = bucket_id) then
    delete from contender c where c.bucket = any (array(
      select o.bucket from contender o where (select true from bucket b where b.id = o.bucket) is null order by o.bucket));
    insert into contender as c (bucket, kind, lane, ranks, job_names, job_versions, declared, declared_names, features, aging_ms, slots)
    values (bucket_id, hashtextextended(row(lane_name, priorities, handlers, versions, limits, features, boost_ms)::text, 0),
            lane_name, priorities, handlers, versions, limits, limit_names, features, boost_ms, 0)
    returning c.* into own;
  end if;
  has_rivals := own.bucket is not null and (select true from (
          select c.* from contender c
           where c.kind <> own.kind and c.declared_names && limit_names
             and (select b.status = 'active' from bucket b where b.id = c.bucket)
             and (select l.paused_at from lane l where l.name = c.lane) is null
           order by c.bucket) c limit 1) is true;

  if open_names is not null and strict_limits <> '{}' and among is null and not has_rivals and (pending_at <= clock) is not true then
    -- Every job name that may start must have only limits of one job at a time, without a rate, a hold or a breaker.
    select case when count(*) = count(distinct u.job) and bool_and(numbers[u.no] is not distinct from 1 and rates[u.no] is null
                                                                    and (breakers ? limit_names[u.no]) is not true)
                then array_agg(limit_names[u.no] || E'\t') end
      into simple_prefixes
      from jsonb_to_recordset(limits -> 'uses') as u (job text, no int)
     where u.job = any (open_names) and not (has_rates and exists (select from limit_hold h where h.until > clock));
    if simple_prefixes is not null then
      with heads as materialized (
        -- head_row is null if the first job of the queue is locked or has changed, or needs the general search.
        select f.id as line, f.line_row, f.head, f.has_key, j.head_row, j.place, j.ran or not f.has_key as needs_slot,
               row_number() over fair as slot, sum(j.bytes) over fair - j.bytes as bytes_before
          from (
            select l.* from unnest(open_names, open_versions, open_most) as n (name, version, most) cross join unnest(streams) as p
             cross join lateral (
               select l.id, l.ctid as line_row, l.head, l.head_row, l.turns, l.rate_turns, l.since,
                      l.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - l.since) * 1000 / boost_ms), 20)::int end as level, right(l.turns[1], 1) <> E'\t' as has_key,
                      -- Unordered jobs of one key can wait in several queues, which would all need the same permit.
                      l.ordered and cardinality(l.turns) = 1 and l.turns[1] ^@ any (simple_prefixes) and l.resumed_after is null
                        and (not has_key_numbers or (coalesce(case when has_key_numbers then (key_numbers(l.turns[1])).concurrency end, numbers[array_position(limit_names, split_part(l.turns[1], E'\t', 1))], case when (split_part(l.turns[1], E'\t', 1) collate "C" like '%#debounce') then 1 end) = 1 and coalesce(case when has_key_numbers then (key_numbers(coalesce(l.rate_turns[1], l.turns[1]))).rate_max end, rates[array_position(limit_names, split_part(coalesce(l.rate_turns[1], l.turns[1]), E'\t', 1))]) is null)) as is_strict
                 from line l where l.stream = hashtextextended(n.name || E'\t' || lane_name collate "C", p) and l.name = n.name and l.lane = lane_name and l.priority = p % 5 and l.due_at <= clock and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and n.version <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= n.version and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns))
              and not full_turns ?| l.turns and not (has_rates and spent_rates ?| coalesce(l.rate_turns, l.turns)) order by l.stream, l.due_at, l.head limit n.most
             ) l
             order by l.level desc, l.since, l.head limit want
          ) f
          left join lateral (
            select case when j.crashes < 2 then j.ctid end as head_row, (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end) as place, j.scheduled_at, j.executions > 0 as ran,
                   case when j.payload is null then coalesce((
                 select pg_column_size(p.payload) * case when pg_column_compression(p.payload) is null then 1 else 20 end
                   from job_payload p where p.job_id = j.id), 0) else 0 end as bytes
              
                from job j
               where f.is_strict and j.status = 3 and j.scheduled_at <= clock and j.lane = lane_name and j.priority = any (priorities) and case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)]
             and j.turns = f.turns and j.rate_turns is not distinct from f.rate_turns and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null)) and (j.id = f.head or among is not null) and j.ctid = case
                       when among is null and not more_changes and f.id <> all (array(select c.line from line_change c where c.line is not null order by c.at))
                       then f.head_row
                       else (select h.ctid from job h where h.line = f.id and h.line is not null and (h.status = 3 or (h.status = 2 and h.line_order = 2)) and (among is null or h.id = any (among) or h.parent_id = any (among))
                              order by h.line, (case when h.line_order = 0 then h.scheduled_at when h.executions = 0 then greatest(h.scheduled_at, h.created_at) else h.created_at end), h.id limit 1) end
                 for update of j skip locked
          ) j on true
        window fair as (order by f.level desc, f.since, j.scheduled_at, f.head rows unbounded preceding)
      ),
      cut as materialized (
        select count(head_row) = count(*) as is_simple,
               min(slot) filter (where (needs_slot and slot > free) or bytes_before >= 8000000) as slot
          from heads
      ),
      taken as not materialized (
        select * from heads where slot < (select case when is_simple then coalesce(slot, want + 1) else 0 end from cut)
      ),
      beginning as materialized (select array(select head_row from heads where slot <= free) as places),
      claimed as (
        update job j
           set status = 1, claim_seq = greatest(j.claim_seq + 1, case when j.claim_seq < claim_base::bigint + 999999 then claim_base::bigint + 1
                                  else (date_part('epoch', now()) * 1000)::bigint end), bucket = bucket_id,
               begun_at = case when j.ctid = any ((select places from beginning)::tid[]) then clock end,
               executions = j.executions + (j.ctid = any ((select places from beginning)::tid[]))::int
         where j.ctid = any (array(select head_row from taken))
        returning j as job, case when j.payload is null then j.id end as large_id
      ),
      advanced as (
        -- The next job of a key is usually like the claimed job, so the queue only moves to the back. The search for
        -- the next job starts behind the claimed job, and so skips the index entries of all jobs that have ended.
        update line l
           set head = n.id, head_row = n.ctid, served_at = clock, since = greatest(n.scheduled_at, clock), due_at = greatest(n.scheduled_at, clock)
          from taken t cross join lateral (
            select n.id, n.ctid, n.scheduled_at, n.name, n.version, n.lane, n.priority, n.turns, n.rate_turns,
                   n.status = 3 and not (n.waits is not null or n.undo is not distinct from 2) and not (n.line_order = 2 and exists (select from dead_letter d where d.line = n.line and d.line_order = 2 and d.unblocked is null)) as is_ordinary
              from job n where n.line = t.line and n.line is not null and (n.status = 3 or (n.status = 2 and n.line_order = 2)) and ((case when n.line_order = 0 then n.scheduled_at when n.executions = 0 then greatest(n.scheduled_at, n.created_at) else n.created_at end), n.id) > (t.place, t.head)
             order by n.line, (case when n.line_order = 0 then n.scheduled_at when n.executions = 0 then greatest(n.scheduled_at, n.created_at) else n.created_at end), n.id limit 1
          ) n
         where l.ctid = t.line_row and t.has_key and n.is_ordinary and (n.name, n.version, n.lane, n.priority, n.turns, n.rate_turns) is not distinct from (l.name, l.version, l.lane, l.priority, l.turns, l.rate_turns)
        returning t.slot
      )
      select (select array_agg(c.job) from claimed c),
             (select jsonb_object_agg(c.large_id, (select p.payload from job_payload p where p.job_id = c.large_id)) from claimed c where c.large_id is not null),
             (select is_simple from cut), (select slot from cut) is not null,
             array_agg(t.line), array_agg(t.line_row), array_agg(case when t.has_key then clock end)
        into jobs, large_payloads, is_done, cut_off, lines, line_rows, rests
        from taken t where t.slot not in (select slot from advanced);
      if lines is not null then perform look_at_lines(lines, line_rows, rests, strict_limits, clock); end if;
      more := is_done and (jobs is not null or cut_off);
    end if;
  end if;

  for round in 1 .. case when open_names is null or is_done then 0 else 5 end loop
    if has_rivals then
    with 
    open_lines as materialized (
      -- The first key queues of each stream, without the queues that need a permit which is used up.
      select l.* from unnest(open_names, open_versions, open_most) as n (name, version, most) cross join unnest(streams) as p
       cross join lateral (
         select l.id, l.ctid as line_row, l.head, l.head_row, l.turns, l.rate_turns, l.served_at, l.since, l.priority, l.stream, l.due_at,
                l.ordered and coalesce(case when has_key_numbers then (key_numbers(l.turns[1])).concurrency end, numbers[array_position(limit_names, split_part(l.turns[1], E'\t', 1))], case when (split_part(l.turns[1], E'\t', 1) collate "C" like '%#debounce') then 1 end) is not distinct from 1 as is_strict, n.most, l.resumed_after is not null
                  and not (is_fair_round and (l.resumed_after >= 10 or (not l.ordered and l.since = l.served_at))) as goes_first,
                has_open_breakers and exists (select from open_breakers(breakers, l.turns, l.rate_turns)) as is_trial
           from line l
          where l.stream = hashtextextended(n.name || E'\t' || lane_name collate "C", p) and l.name = n.name and l.lane = lane_name and l.priority = p % 5 and l.due_at <= clock and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and n.version <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= n.version and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns))
              and not full_turns ?| l.turns and not (has_rates and spent_rates ?| coalesce(l.rate_turns, l.turns))
          order by l.stream, l.due_at, l.head limit case when among is null then n.most end
       ) l
    ),
    oldest as materialized (
      -- A woken job counts as slightly older than the oldest job of its priority, whether or not that job has limits.
      -- This CTE is only evaluated if there is a woken job.
      select o.priority, least(o.since, (
               select j.scheduled_at from job j
                where j.status = 0 and j.crashes < 2 and j.lane = lane_name and j.priority = o.priority
                  and j.scheduled_at >= coalesce(floors[array_position(priorities, o.priority)], '-infinity')
                order by j.lane, j.priority, j.scheduled_at, j.id limit 1)) - interval '1 microsecond' as at
        from (select priority, min(since) as since from open_lines group by priority) o
    ),
    fronts as materialized (
      -- The key queues from open_lines that come first in claim order.
      select f.*, row_number() over () as rank from (
        select l.* from (
          select l.*, case when l.goes_first and not l.is_trial then (select o.at from oldest o where o.priority = l.priority) end as first_at,
                 case when l.is_trial then (select max(t.priority) from open_lines t where t.is_trial) end as trial_priority
            from open_lines l offset 0
        ) l
         order by coalesce(l.trial_priority, l.priority) + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - coalesce(l.first_at, l.since)) * 1000 / boost_ms), 20)::int end desc, coalesce(l.first_at, l.since), l.since, l.head
         limit case when among is null then want end
      ) f
    ),
    kind as materialized (
      -- is_simple marks the usual case, in which no permits need to be counted: every queue runs one job per key at a
      -- time, and has no other limit.
      select not has_rates and breakers is null and true <> all (paused) and bool_and(f.is_strict and cardinality(f.turns) = 1) as is_simple from fronts f
    ),
    rated as materialized (
      select jsonb_object_agg(t.turn, r.room) as room, jsonb_object_agg(t.turn, r.free_at) as free_at
        from (select distinct unnest(coalesce(f.rate_turns, f.turns)) as turn from fronts f where has_rates) t
       cross join lateral rate_room(t.turn, coalesce(case when has_key_numbers then (key_numbers(t.turn)).rate_max end, rates[array_position(limit_names, split_part(t.turn, E'\t', 1))]), coalesce(case when has_key_numbers then (key_numbers(t.turn)).rate_ms end, spans[array_position(limit_names, split_part(t.turn, E'\t', 1))]), clock) r
    ),
    needs as materialized (
      -- The permits that each key queue needs, and how many are free ("room", null if unlimited). A job cannot be
      -- claimed ahead (needs_slot) if it has a rate limit, a breaker, or a concurrency limit without a key.
      select t.rank, t.turn, t.rate_turn, ((select room from rated) ->> t.rate_turn)::int as rate_room,
             ((select free_at from rated) ->> t.rate_turn)::timestamptz as free_at,
             case when paused[t.no] then 0 else coalesce(case when has_key_numbers then (key_numbers(t.turn)).concurrency end, numbers[t.no], case when (split_part(t.turn, E'\t', 1) collate "C" like '%#debounce') then 1 end) - coalesce((running ->> t.turn)::int, 0) end as room,
             coalesce(case when has_key_numbers then (key_numbers(t.rate_turn)).rate_max end, rates[t.no]) is not null or (numbers[t.no] is not null and right(t.turn, 1) = E'\t')
               or (breakers ? limit_names[t.no]) is true as needs_slot
        from (select t.*, array_position(limit_names, split_part(t.turn, E'\t', 1)) as no
                from (select f.rank, unnest(f.turns) as turn, unnest(coalesce(f.rate_turns, f.turns)) as rate_turn from fronts f
                       where not (select is_simple from kind)) t offset 0) t
    ),
    rooms as materialized (
      select array_agg(room order by rank) as room, array_agg(free_at order by rank) as free_at, array_agg(needs_slot order by rank) as needs_slot
        from (select rank, coalesce(min(least(room, rate_room)), want) as room, coalesce(max(free_at), '-infinity') as free_at,
                     bool_or(needs_slot) as needs_slot from needs group by rank) n
    ),
    startable as materialized (
        select c.*, f.rank, c.ran or coalesce(r.needs_slot[f.rank], right(f.turns[1], 1) = E'\t') as needs_slot,
               greatest(c.scheduled_at, f.served_at) as since, coalesce(case when c.is_resumed then f.first_at end, greatest(c.scheduled_at, f.served_at)) as fair_at, c.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - coalesce(case when c.is_resumed then f.first_at end, greatest(c.scheduled_at, f.served_at))) * 1000 / boost_ms), 20)::int end as fair_level,
               least(c.scheduled_at, case when c.is_resumed then f.first_at end) as claim_at, case when c.is_resumed then f.first_at end is not null as goes_first
          from rooms r cross join fronts f cross join lateral (
            select * from (select j.ctid as place, j.id, coalesce(f.trial_priority, j.priority) as priority, j.scheduled_at, j.executions > 0 as ran, j.crashes >= 2 as is_suspect,
                j.payload is null as is_large, j.name, j.version, j.turns, j.rate_turns, (j.waits is not null or j.undo is not distinct from 2) as is_resumed 
                from job j
               where f.is_strict and j.status = 3 and j.scheduled_at <= clock and j.lane = lane_name and j.priority = any (priorities) and case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)]
             and j.turns = f.turns and j.rate_turns is not distinct from f.rate_turns and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null)) and (j.id = f.head or among is not null) and j.ctid = case
                       when among is null and not more_changes and f.id <> all (array(select c.line from line_change c where c.line is not null order by c.at))
                       then f.head_row
                       else (select h.ctid from job h where h.line = f.id and h.line is not null and (h.status = 3 or (h.status = 2 and h.line_order = 2)) and (among is null or h.id = any (among) or h.parent_id = any (among))
                              order by h.line, (case when h.line_order = 0 then h.scheduled_at when h.executions = 0 then greatest(h.scheduled_at, h.created_at) else h.created_at end), h.id limit 1) end
                 for update of j skip locked) head
            union all
            -- From other queues, take at most as many jobs as there are free permits. Later queues contribute fewer
            -- jobs.
            select * from (
              select j.ctid as place, j.id, coalesce(f.trial_priority, j.priority) as priority, j.scheduled_at, j.executions > 0 as ran, j.crashes >= 2 as is_suspect,
                j.payload is null as is_large, j.name, j.version, j.turns, j.rate_turns, (j.waits is not null or j.undo is not distinct from 2) as is_resumed
                from job j
               where not f.is_strict and j.line = f.id and j.line is not null and (j.status = 3 or (j.status = 2 and j.line_order = 2)) and (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end) <= clock and j.status = 3 and j.scheduled_at <= clock and j.lane = lane_name and j.priority = any (priorities) and case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)]
             and j.turns = f.turns and j.rate_turns is not distinct from f.rate_turns
                 and (among is null or j.id = any (among) or j.parent_id = any (among)) and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null))
               order by j.line, (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end), j.id limit least(greatest(r.room[f.rank], 0), f.most, 3 * want / f.rank + 1)
                 for update of j skip locked) several
          ) c
         where coalesce(r.room[f.rank], 1) > 0
    ),
    candidates as materialized (
      -- With "among", open_lines and fronts have no limit, because their first queues may have none of those jobs. So
      -- both limits are applied here. Otherwise a job could take the position of a job in a later queue, and overtake
      -- an older job without limits.
      select s.* from startable s where among is null or s.rank = any (array(
        select c.rank from (
          select c.*, f.most, row_number() over (partition by f.stream order by f.due_at, f.head) as nth
            from (select distinct on (c.rank) c.* from startable c order by c.rank, c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) c
            join fronts f on f.rank = c.rank
        ) c where c.nth <= c.most order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id limit want))
    ),
    crowded as materialized (
      -- The candidates that get no permit, because earlier candidates use up one of their limits. The first candidate
      -- always gets its permits, so every admission makes progress.
      select id from (
        select c.id, t.room, row_number() over (partition by t.sort, t.turn collate "C" order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) as nth
          from candidates c cross join lateral (
            select 0 as sort, t as turn, coalesce(case when has_key_numbers then (key_numbers(t)).concurrency end, numbers[array_position(limit_names, split_part(t, E'\t', 1))], case when (split_part(t, E'\t', 1) collate "C" like '%#debounce') then 1 end) - coalesce((running ->> t)::int, 0) as room from unnest(c.turns) t
            union all
            select 1, t, ((select room from rated) ->> t)::int from unnest(coalesce(c.rate_turns, c.turns)) t where has_rates
            union all
            select 3, open_breakers(breakers, c.turns, c.rate_turns), 1 where has_open_breakers
            union all
            select 2, '', suspect::int where c.is_suspect
          ) t
         where t.room is not null and (c.is_suspect or not (select is_simple from kind))
      ) t where nth > room
    ),
    rivals as materialized (
      select r.kind, would_admit(c, least(r.slots, 1000)::int, clock, is_fair_round, more_changes) as jobs
        from (select c.kind, (array_agg(c.bucket))[1] as bucket, sum(c.slots) as slots from (
          select c.* from contender c
           where c.kind <> own.kind and c.declared_names && limit_names
             and (select b.status = 'active' from bucket b where b.id = c.bucket)
             and (select l.paused_at from lane l where l.name = c.lane) is null
           order by c.bucket) c
               where c.slots > 0 and coalesce(c.offered_at > clock - interval '1250 milliseconds', true)
                 and c.declared_names && array(select distinct split_part(unnest(c.turns), E'\t', 1) from candidates c)
               group by c.kind) r
        join contender c on c.bucket = r.bucket
    ),
    contest as materialized (
      -- A woken job goes before all other jobs of its priority, including the jobs of other buckets.
      select c.kind, c.id, c.turns, c.rate_turns, c.since, c.scheduled_at,
             case when c.goes_first then max(c.fair_level) over same else c.fair_level end as fair_level,
             case when c.goes_first then min(c.fair_at) over same - interval '1 microsecond' else c.fair_at end as fair_at
        from (
          select null::bigint as kind, c.id, c.priority, c.scheduled_at, c.since, c.fair_at, c.fair_level, c.goes_first, c.turns, c.rate_turns from candidates c where c.id not in (select id from crowded)
          union all
          (select distinct on (j.id) r.kind, j.id, j.priority, j.scheduled_at, j.since, case when t.is_trial then j.since else j.fair_at end,
                  case when not t.is_trial then j.fair_level else coalesce((select max(l.priority) from open_lines l where l.is_trial), j.priority)
                       + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - j.since) * 1000 / boost_ms), 20)::int end end,
                  j.goes_first and not t.is_trial, j.turns, j.rate_turns
             from rivals r cross join lateral jsonb_to_recordset(r.jobs) as j (
               id uuid, priority smallint, scheduled_at timestamptz, since timestamptz, fair_at timestamptz, fair_level int,
               goes_first boolean, turns text[], rate_turns text[], name text, version int, lane text)
            -- would_admit ranks a job whose breaker is open like any other job, so its rank is corrected here.
            cross join lateral (select has_open_breakers and exists (select from open_breakers(breakers, j.turns, j.rate_turns)) as is_trial) t
            -- Ignore jobs that this bucket can run itself. There is no reason to leave a permit for such a job.
            where (j.lane = lane_name and j.priority = any (priorities) and case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)] and (not starts_with(j.turns[cardinality(j.turns)], E'#feature\t') or has_features(features, j.turns))) is not true order by j.id, r.kind)
        ) c window same as (partition by c.priority)
    ),
    ranks as materialized (
      select c.kind, c.id, t.sort, t.turn, row_number() over (partition by t.sort, t.turn collate "C" order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) <= t.room as wins
        from contest c cross join lateral (select 0 as sort, t as turn, coalesce(case when has_key_numbers then (key_numbers(t)).concurrency end, numbers[array_position(limit_names, split_part(t, E'\t', 1))], case when (split_part(t, E'\t', 1) collate "C" like '%#debounce') then 1 end) - coalesce((running ->> t)::int, 0) as room from unnest(c.turns) t
            union all
            select 1, t, ((select room from rated) ->> t)::int from unnest(coalesce(c.rate_turns, c.turns)) t where has_rates
            union all
            select 3, open_breakers(breakers, c.turns, c.rate_turns), 1 where has_open_breakers) t where t.room is not null
    ),
    outranked as materialized (select id, sort, turn from ranks where kind is null and not wins),
    refused as materialized (select id from crowded union all select id from outranked),
    offered as (
      update contender c set offered_at = clock
       where c.bucket = any (array(
         select c.bucket from (
          select c.* from contender c
           where c.kind <> own.kind and c.declared_names && limit_names
             and (select b.status = 'active' from bucket b where b.id = c.bucket)
             and (select l.paused_at from lane l where l.name = c.lane) is null
           order by c.bucket) c where c.slots > 0 and c.offered_at is null
            and c.kind in (select r.kind from ranks r where r.wins and (r.sort, r.turn) in (select sort, turn from outranked))))
    ),
    retired as (
      -- A bucket with no key queue does not compete for permits. The bucket registers again when it finds a due queue.
      delete from contender c where c.bucket = any (array(
        select c.bucket from (
          select c.* from contender c
           where c.kind <> own.kind and c.declared_names && limit_names
             and (select b.status = 'active' from bucket b where b.id = c.bucket)
             and (select l.paused_at from lane l where l.name = c.lane) is null
           order by c.bucket) c where c.kind in (select kind from rivals r where r.jobs is null)))
    ),
    standing as materialized (
      -- The positions of the candidates in claim order, for the comparison with jobs without limits. The candidates
      -- then fill these positions in fair order. The arrays are null if no job without limits is due.
      select array_agg(c.level order by c.level desc, c.scheduled_at, c.id) as levels, array_agg(c.scheduled_at order by c.level desc, c.scheduled_at, c.id) as times,
             array_agg(c.id order by c.level desc, c.scheduled_at, c.id) as ids
        from (select c.id, c.claim_at as scheduled_at, c.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - c.claim_at) * 1000 / boost_ms), 20)::int end as level from candidates c
               where pending_at <= clock and c.id not in (select id from refused)) c
    ),
    slots as materialized (
      -- Jobs without limits take part in the numbering, so that their slots stay free for the normal claim that
      -- follows.
      select s.*, row_number() over first as slot, sum(s.bytes) over first - s.bytes as bytes_before from (
        select c.place, c.nth, o.ids[c.nth] as id, o.levels[c.nth] as level, o.times[c.nth] as scheduled_at, c.needs_slot,
               case when c.is_large then coalesce((
                 select pg_column_size(p.payload) * case when pg_column_compression(p.payload) is null then 1 else 20 end
                   from job_payload p where p.job_id = c.id), 0) else 0 end as bytes
          from standing o cross join (
            select c.id, c.place, c.needs_slot, c.is_large, row_number() over (order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) as nth
              from candidates c where c.id not in (select id from refused)) c
        union all
        select null, null, j.id, j.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - j.scheduled_at) * 1000 / boost_ms), 20)::int end, j.scheduled_at, j.executions > 0, 0
          from unnest(priorities, floors) as t (p, floor) cross join lateral (
            select * from (
              select j.id, j.parent_id, j.name, j.version, j.priority, j.scheduled_at, j.executions from job j
               where j.status = 0 and j.crashes < 2 and j.lane = lane_name and j.priority = t.p
                 and j.scheduled_at between coalesce(t.floor, '-infinity') and clock
               order by j.lane, j.priority, j.scheduled_at, j.id limit want + 300
            ) j where case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)] and (among is null or j.id = any (among) or j.parent_id = any (among)) limit want
          ) j
         where not alone and pending_at <= clock and exists (select from candidates c where c.id not in (select id from refused))
      ) s window first as (order by s.level desc, s.scheduled_at, s.id, s.nth rows unbounded preceding)
    ),
    cut as materialized (
      select min(slot) as slot from slots where slot <= want and ((needs_slot and slot > free) or bytes_before >= 8000000)
    ),
    taken as materialized (
      select array_agg(place) as places, array_agg(place) filter (where slot <= free) as beginning
        from slots where place is not null and slot <= want and slot < coalesce((select slot from cut), want + 1)
    ),
    claimed as (
      update job j
         set status = 1, claim_seq = greatest(j.claim_seq + 1, case when j.claim_seq < claim_base::bigint + 999999 then claim_base::bigint + 1
                                  else (date_part('epoch', now()) * 1000)::bigint end), bucket = bucket_id,
             begun_at = case when j.ctid = any ((select beginning from taken)::tid[]) then clock end,
             executions = j.executions + (j.ctid = any ((select beginning from taken)::tid[]) is true)::int
       where j.ctid = any ((select places from taken)::tid[])
      returning j as job, j.line, j.id, j.payload is null as is_large, coalesce(j.rate_turns, j.turns) as rate_turns
    ),
    started as (
      insert into limit_start (turn, last_no, starts, at, keep_until, bucket)
      select t.turn, t.starts + coalesce((select s.last_no from limit_start s where s.turn = t.turn order by s.turn desc, s.last_no desc limit 1), 0),
             t.starts, clock, clock + greatest(case when has_key_numbers then (key_numbers(t.turn)).rate_ms end, kept_spans[array_position(limit_names, split_part(t.turn, E'\t', 1))]) * interval '1 millisecond' + interval '5 seconds', bucket_id
        from (select turn, count(*) as starts from (select unnest(c.rate_turns) as turn from claimed c where has_rates) c group by turn) t
       where coalesce(case when has_key_numbers then (key_numbers(t.turn)).rate_max end, rates[array_position(limit_names, split_part(t.turn, E'\t', 1))]) is not null
      returning 1
    ),
    looks as materialized (
      -- The key queues whose rows must be updated. A queue that started a job has a new first job. A queue that had no
      -- startable job is skipped until its rate allows a start, or else for one second.
      select f.id as line, f.line_row,
             case when not f.has_yielded then case when r.free_at[f.rank] > clock then r.free_at[f.rank] else clock + interval '1 second' end
                  when right(f.turns[1], 1) <> E'\t' or exists (select from unnest(f.turns || f.rate_turns) t where right(t, 1) <> E'\t')
                  then clock end as not_before
        from rooms r cross join (select f.id, f.line_row, f.rank, f.turns, f.rate_turns, f.id in (select c.line from claimed c) as has_yielded from fronts f offset 0) f
       where f.has_yielded or (among is null and f.rank not in (select c.rank from candidates c where suspect or not c.is_suspect))
    )
    select (select array_agg(c.job) from claimed c),
           (select jsonb_object_agg(c.id, (select p.payload from job_payload p where p.job_id = c.id)) from claimed c where c.is_large),
           exists (select from started), (select slot from cut) is not null,
           l.ids, l.places, l.not_before, exists (select from slots) or l.ids is not null,
           least(next_at, (select min(free_at) from needs)), (select jsonb_object_agg(turn, true) from outranked where sort = 0), (select jsonb_object_agg(turn, true) from outranked where sort = 1)
      into jobs, large_payloads, counted, cut_off, lines, line_rows, rests, more, next_at, left_turns, left_rates
      from (select array_agg(k.line) as ids, array_agg(k.line_row) as places, array_agg(k.not_before) as not_before from looks k) l;
    else
    with 
    open_lines as materialized (
      -- The first key queues of each stream, without the queues that need a permit which is used up.
      select l.* from unnest(open_names, open_versions, open_most) as n (name, version, most) cross join unnest(streams) as p
       cross join lateral (
         select l.id, l.ctid as line_row, l.head, l.head_row, l.turns, l.rate_turns, l.served_at, l.since, l.priority, l.stream, l.due_at,
                l.ordered and coalesce(case when has_key_numbers then (key_numbers(l.turns[1])).concurrency end, numbers[array_position(limit_names, split_part(l.turns[1], E'\t', 1))], case when (split_part(l.turns[1], E'\t', 1) collate "C" like '%#debounce') then 1 end) is not distinct from 1 as is_strict, n.most, l.resumed_after is not null
                  and not (is_fair_round and (l.resumed_after >= 10 or (not l.ordered and l.since = l.served_at))) as goes_first,
                has_open_breakers and exists (select from open_breakers(breakers, l.turns, l.rate_turns)) as is_trial
           from line l
          where l.stream = hashtextextended(n.name || E'\t' || lane_name collate "C", p) and l.name = n.name and l.lane = lane_name and l.priority = p % 5 and l.due_at <= clock and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and n.version <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= n.version and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns))
              and not full_turns ?| l.turns and not (has_rates and spent_rates ?| coalesce(l.rate_turns, l.turns))
          order by l.stream, l.due_at, l.head limit case when among is null then n.most end
       ) l
    ),
    oldest as materialized (
      -- A woken job counts as slightly older than the oldest job of its priority, whether or not that job has limits.
      -- This CTE is only evaluated if there is a woken job.
      select o.priority, least(o.since, (
               select j.scheduled_at from job j
                where j.status = 0 and j.crashes < 2 and j.lane = lane_name and j.priority = o.priority
                  and j.scheduled_at >= coalesce(floors[array_position(priorities, o.priority)], '-infinity')
                order by j.lane, j.priority, j.scheduled_at, j.id limit 1)) - interval '1 microsecond' as at
        from (select priority, min(since) as since from open_lines group by priority) o
    ),
    fronts as materialized (
      -- The key queues from open_lines that come first in claim order.
      select f.*, row_number() over () as rank from (
        select l.* from (
          select l.*, case when l.goes_first and not l.is_trial then (select o.at from oldest o where o.priority = l.priority) end as first_at,
                 case when l.is_trial then (select max(t.priority) from open_lines t where t.is_trial) end as trial_priority
            from open_lines l offset 0
        ) l
         order by coalesce(l.trial_priority, l.priority) + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - coalesce(l.first_at, l.since)) * 1000 / boost_ms), 20)::int end desc, coalesce(l.first_at, l.since), l.since, l.head
         limit case when among is null then want end
      ) f
    ),
    kind as materialized (
      -- is_simple marks the usual case, in which no permits need to be counted: every queue runs one job per key at a
      -- time, and has no other limit.
      select not has_rates and breakers is null and true <> all (paused) and bool_and(f.is_strict and cardinality(f.turns) = 1) as is_simple from fronts f
    ),
    rated as materialized (
      select jsonb_object_agg(t.turn, r.room) as room, jsonb_object_agg(t.turn, r.free_at) as free_at
        from (select distinct unnest(coalesce(f.rate_turns, f.turns)) as turn from fronts f where has_rates) t
       cross join lateral rate_room(t.turn, coalesce(case when has_key_numbers then (key_numbers(t.turn)).rate_max end, rates[array_position(limit_names, split_part(t.turn, E'\t', 1))]), coalesce(case when has_key_numbers then (key_numbers(t.turn)).rate_ms end, spans[array_position(limit_names, split_part(t.turn, E'\t', 1))]), clock) r
    ),
    needs as materialized (
      -- The permits that each key queue needs, and how many are free ("room", null if unlimited). A job cannot be
      -- claimed ahead (needs_slot) if it has a rate limit, a breaker, or a concurrency limit without a key.
      select t.rank, t.turn, t.rate_turn, ((select room from rated) ->> t.rate_turn)::int as rate_room,
             ((select free_at from rated) ->> t.rate_turn)::timestamptz as free_at,
             case when paused[t.no] then 0 else coalesce(case when has_key_numbers then (key_numbers(t.turn)).concurrency end, numbers[t.no], case when (split_part(t.turn, E'\t', 1) collate "C" like '%#debounce') then 1 end) - coalesce((running ->> t.turn)::int, 0) end as room,
             coalesce(case when has_key_numbers then (key_numbers(t.rate_turn)).rate_max end, rates[t.no]) is not null or (numbers[t.no] is not null and right(t.turn, 1) = E'\t')
               or (breakers ? limit_names[t.no]) is true as needs_slot
        from (select t.*, array_position(limit_names, split_part(t.turn, E'\t', 1)) as no
                from (select f.rank, unnest(f.turns) as turn, unnest(coalesce(f.rate_turns, f.turns)) as rate_turn from fronts f
                       where not (select is_simple from kind)) t offset 0) t
    ),
    rooms as materialized (
      select array_agg(room order by rank) as room, array_agg(free_at order by rank) as free_at, array_agg(needs_slot order by rank) as needs_slot
        from (select rank, coalesce(min(least(room, rate_room)), want) as room, coalesce(max(free_at), '-infinity') as free_at,
                     bool_or(needs_slot) as needs_slot from needs group by rank) n
    ),
    startable as materialized (
        select c.*, f.rank, c.ran or coalesce(r.needs_slot[f.rank], right(f.turns[1], 1) = E'\t') as needs_slot,
               greatest(c.scheduled_at, f.served_at) as since, coalesce(case when c.is_resumed then f.first_at end, greatest(c.scheduled_at, f.served_at)) as fair_at, c.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - coalesce(case when c.is_resumed then f.first_at end, greatest(c.scheduled_at, f.served_at))) * 1000 / boost_ms), 20)::int end as fair_level,
               least(c.scheduled_at, case when c.is_resumed then f.first_at end) as claim_at, case when c.is_resumed then f.first_at end is not null as goes_first
          from rooms r cross join fronts f cross join lateral (
            select * from (select j.ctid as place, j.id, coalesce(f.trial_priority, j.priority) as priority, j.scheduled_at, j.executions > 0 as ran, j.crashes >= 2 as is_suspect,
                j.payload is null as is_large, j.name, j.version, j.turns, j.rate_turns, (j.waits is not null or j.undo is not distinct from 2) as is_resumed 
                from job j
               where f.is_strict and j.status = 3 and j.scheduled_at <= clock and j.lane = lane_name and j.priority = any (priorities) and case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)]
             and j.turns = f.turns and j.rate_turns is not distinct from f.rate_turns and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null)) and (j.id = f.head or among is not null) and j.ctid = case
                       when among is null and not more_changes and f.id <> all (array(select c.line from line_change c where c.line is not null order by c.at))
                       then f.head_row
                       else (select h.ctid from job h where h.line = f.id and h.line is not null and (h.status = 3 or (h.status = 2 and h.line_order = 2)) and (among is null or h.id = any (among) or h.parent_id = any (among))
                              order by h.line, (case when h.line_order = 0 then h.scheduled_at when h.executions = 0 then greatest(h.scheduled_at, h.created_at) else h.created_at end), h.id limit 1) end
                 for update of j skip locked) head
            union all
            -- From other queues, take at most as many jobs as there are free permits. Later queues contribute fewer
            -- jobs.
            select * from (
              select j.ctid as place, j.id, coalesce(f.trial_priority, j.priority) as priority, j.scheduled_at, j.executions > 0 as ran, j.crashes >= 2 as is_suspect,
                j.payload is null as is_large, j.name, j.version, j.turns, j.rate_turns, (j.waits is not null or j.undo is not distinct from 2) as is_resumed
                from job j
               where not f.is_strict and j.line = f.id and j.line is not null and (j.status = 3 or (j.status = 2 and j.line_order = 2)) and (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end) <= clock and j.status = 3 and j.scheduled_at <= clock and j.lane = lane_name and j.priority = any (priorities) and case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)]
             and j.turns = f.turns and j.rate_turns is not distinct from f.rate_turns
                 and (among is null or j.id = any (among) or j.parent_id = any (among)) and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null))
               order by j.line, (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end), j.id limit least(greatest(r.room[f.rank], 0), f.most, 3 * want / f.rank + 1)
                 for update of j skip locked) several
          ) c
         where coalesce(r.room[f.rank], 1) > 0
    ),
    candidates as materialized (
      -- With "among", open_lines and fronts have no limit, because their first queues may have none of those jobs. So
      -- both limits are applied here. Otherwise a job could take the position of a job in a later queue, and overtake
      -- an older job without limits.
      select s.* from startable s where among is null or s.rank = any (array(
        select c.rank from (
          select c.*, f.most, row_number() over (partition by f.stream order by f.due_at, f.head) as nth
            from (select distinct on (c.rank) c.* from startable c order by c.rank, c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) c
            join fronts f on f.rank = c.rank
        ) c where c.nth <= c.most order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id limit want))
    ),
    crowded as materialized (
      -- The candidates that get no permit, because earlier candidates use up one of their limits. The first candidate
      -- always gets its permits, so every admission makes progress.
      select id from (
        select c.id, t.room, row_number() over (partition by t.sort, t.turn collate "C" order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) as nth
          from candidates c cross join lateral (
            select 0 as sort, t as turn, coalesce(case when has_key_numbers then (key_numbers(t)).concurrency end, numbers[array_position(limit_names, split_part(t, E'\t', 1))], case when (split_part(t, E'\t', 1) collate "C" like '%#debounce') then 1 end) - coalesce((running ->> t)::int, 0) as room from unnest(c.turns) t
            union all
            select 1, t, ((select room from rated) ->> t)::int from unnest(coalesce(c.rate_turns, c.turns)) t where has_rates
            union all
            select 3, open_breakers(breakers, c.turns, c.rate_turns), 1 where has_open_breakers
            union all
            select 2, '', suspect::int where c.is_suspect
          ) t
         where t.room is not null and (c.is_suspect or not (select is_simple from kind))
      ) t where nth > room
    ),
    refused as not materialized (select id from crowded),
    standing as materialized (
      -- The positions of the candidates in claim order, for the comparison with jobs without limits. The candidates
      -- then fill these positions in fair order. The arrays are null if no job without limits is due.
      select array_agg(c.level order by c.level desc, c.scheduled_at, c.id) as levels, array_agg(c.scheduled_at order by c.level desc, c.scheduled_at, c.id) as times,
             array_agg(c.id order by c.level desc, c.scheduled_at, c.id) as ids
        from (select c.id, c.claim_at as scheduled_at, c.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - c.claim_at) * 1000 / boost_ms), 20)::int end as level from candidates c
               where pending_at <= clock and c.id not in (select id from refused)) c
    ),
    slots as materialized (
      -- Jobs without limits take part in the numbering, so that their slots stay free for the normal claim that
      -- follows.
      select s.*, row_number() over first as slot, sum(s.bytes) over first - s.bytes as bytes_before from (
        select c.place, c.nth, o.ids[c.nth] as id, o.levels[c.nth] as level, o.times[c.nth] as scheduled_at, c.needs_slot,
               case when c.is_large then coalesce((
                 select pg_column_size(p.payload) * case when pg_column_compression(p.payload) is null then 1 else 20 end
                   from job_payload p where p.job_id = c.id), 0) else 0 end as bytes
          from standing o cross join (
            select c.id, c.place, c.needs_slot, c.is_large, row_number() over (order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) as nth
              from candidates c where c.id not in (select id from refused)) c
        union all
        select null, null, j.id, j.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - j.scheduled_at) * 1000 / boost_ms), 20)::int end, j.scheduled_at, j.executions > 0, 0
          from unnest(priorities, floors) as t (p, floor) cross join lateral (
            select * from (
              select j.id, j.parent_id, j.name, j.version, j.priority, j.scheduled_at, j.executions from job j
               where j.status = 0 and j.crashes < 2 and j.lane = lane_name and j.priority = t.p
                 and j.scheduled_at between coalesce(t.floor, '-infinity') and clock
               order by j.lane, j.priority, j.scheduled_at, j.id limit want + 300
            ) j where case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)] and (among is null or j.id = any (among) or j.parent_id = any (among)) limit want
          ) j
         where not alone and pending_at <= clock and exists (select from candidates c where c.id not in (select id from refused))
      ) s window first as (order by s.level desc, s.scheduled_at, s.id, s.nth rows unbounded preceding)
    ),
    cut as materialized (
      select min(slot) as slot from slots where slot <= want and ((needs_slot and slot > free) or bytes_before >= 8000000)
    ),
    taken as materialized (
      select array_agg(place) as places, array_agg(place) filter (where slot <= free) as beginning
        from slots where place is not null and slot <= want and slot < coalesce((select slot from cut), want + 1)
    ),
    claimed as (
      update job j
         set status = 1, claim_seq = greatest(j.claim_seq + 1, case when j.claim_seq < claim_base::bigint + 999999 then claim_base::bigint + 1
                                  else (date_part('epoch', now()) * 1000)::bigint end), bucket = bucket_id,
             begun_at = case when j.ctid = any ((select beginning from taken)::tid[]) then clock end,
             executions = j.executions + (j.ctid = any ((select beginning from taken)::tid[]) is true)::int
       where j.ctid = any ((select places from taken)::tid[])
      returning j as job, j.line, j.id, j.payload is null as is_large, coalesce(j.rate_turns, j.turns) as rate_turns
    ),
    started as (
      insert into limit_start (turn, last_no, starts, at, keep_until, bucket)
      select t.turn, t.starts + coalesce((select s.last_no from limit_start s where s.turn = t.turn order by s.turn desc, s.last_no desc limit 1), 0),
             t.starts, clock, clock + greatest(case when has_key_numbers then (key_numbers(t.turn)).rate_ms end, kept_spans[array_position(limit_names, split_part(t.turn, E'\t', 1))]) * interval '1 millisecond' + interval '5 seconds', bucket_id
        from (select turn, count(*) as starts from (select unnest(c.rate_turns) as turn from claimed c where has_rates) c group by turn) t
       where coalesce(case when has_key_numbers then (key_numbers(t.turn)).rate_max end, rates[array_position(limit_names, split_part(t.turn, E'\t', 1))]) is not null
      returning 1
    ),
    looks as materialized (
      -- The key queues whose rows must be updated. A queue that started a job has a new first job. A queue that had no
      -- startable job is skipped until its rate allows a start, or else for one second.
      select f.id as line, f.line_row,
             case when not f.has_yielded then case when r.free_at[f.rank] > clock then r.free_at[f.rank] else clock + interval '1 second' end
                  when right(f.turns[1], 1) <> E'\t' or exists (select from unnest(f.turns || f.rate_turns) t where right(t, 1) <> E'\t')
                  then clock end as not_before
        from rooms r cross join (select f.id, f.line_row, f.rank, f.turns, f.rate_turns, f.id in (select c.line from claimed c) as has_yielded from fronts f offset 0) f
       where f.has_yielded or (among is null and f.rank not in (select c.rank from candidates c where suspect or not c.is_suspect))
    )
    select (select array_agg(c.job) from claimed c),
           (select jsonb_object_agg(c.id, (select p.payload from job_payload p where p.job_id = c.id)) from claimed c where c.is_large),
           exists (select from started), (select slot from cut) is not null,
           l.ids, l.places, l.not_before, exists (select from slots) or l.ids is not null,
           least(next_at, (select min(free_at) from needs)), null, null
      into jobs, large_payloads, counted, cut_off, lines, line_rows, rests, more, next_at, left_turns, left_rates
      from (select array_agg(k.line) as ids, array_agg(k.line_row) as places, array_agg(k.not_before) as not_before from looks k) l;
    end if;
    if lines is not null then perform look_at_lines(lines, line_rows, rests, strict_limits, clock); end if;
    exit when jobs is not null;
    if left_turns is not null or left_rates is not null then
      -- Try another round, because queues of other keys may be behind the queues that must wait for another bucket.
      has_left := true;
      full_turns := full_turns || coalesce(left_turns, '{}');
      spent_rates := spent_rates || coalesce(left_rates, '{}');
      continue;
    end if;
    exit when lines is null or not has_rates;

    select jsonb_object_agg(t.turn, true), least(next_at, min(r.free_at)) into also_spent, next_at from (
      select turn from unnest(open_names, open_versions) as n (name, version) cross join unnest(streams) as p
       cross join lateral (
         select l.turns, l.rate_turns from line l where l.stream = hashtextextended(n.name || E'\t' || lane_name collate "C", p) and l.name = n.name and l.lane = lane_name and l.priority = p % 5 and l.due_at <= clock and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and n.version <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= n.version and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns))
              and not full_turns ?| l.turns and not (has_rates and spent_rates ?| coalesce(l.rate_turns, l.turns)) order by l.stream, l.due_at limit 2000
       ) l cross join unnest(coalesce(l.rate_turns, l.turns)) as turn
       group by turn having count(*) > 1
    ) t cross join lateral rate_room(t.turn, coalesce(case when has_key_numbers then (key_numbers(t.turn)).rate_max end, rates[array_position(limit_names, split_part(t.turn, E'\t', 1))]), coalesce(case when has_key_numbers then (key_numbers(t.turn)).rate_ms end, spans[array_position(limit_names, split_part(t.turn, E'\t', 1))]), clock) r
     where r.room = 0;
    exit when also_spent is null;
    spent_rates := spent_rates || also_spent;
  end loop;
  if counted then
    delete from limit_start s where s.ctid = any (array(
      select o.ctid from limit_start o where o.keep_until < least(clock, clock_timestamp()) order by o.keep_until limit 2 * want + 100 for update skip locked));
  end if;

  if has_rivals or own.slots = 0 or own.offered_at is not null then
    missed_offer := coalesce(own.offered_at <= clock - interval '1250 milliseconds', false);
    -- A bucket that claims ahead has fast handlers and will soon have a free slot, so it reports at least one slot.
    own.slots := greatest(free - (select count(j.begun_at) from unnest(jobs) j), (want > greatest(free, cardinality(jobs)))::int);
    -- An offer that the bucket does not take expires, even if the bucket keeps running admissions.
    if jobs is not null or missed_offer or not (more or has_left) then own.offered_at := null; end if;
    -- Reserve the slots after a missed offer. Otherwise a bucket that fills every slot with less urgent jobs would
    -- never have a free slot and a permit at the same time.
    if jobs is not null or more or not has_due_lines then own.reserved_until := null;
    elsif missed_offer then own.reserved_until := clock + interval '1 second';
    end if;
    if pending_at <= clock and own.reserved_until > clock then pending_at := own.reserved_until; end if;
    update contender c set slots = own.slots, offered_at = own.offered_at, reserved_until = own.reserved_until
     where c.bucket = bucket_id and (c.slots, c.offered_at, c.reserved_until) is distinct from (own.slots, own.offered_at, own.reserved_until);
  end if;

  if has_left then next_at := least(next_at, clock + interval '100 milliseconds'); end if;
  if more or more_changes then
    next_at := clock;
  else
    select least(next_at, min(l.due_at)) into next_at from (
    select h.name, h.version, min(l.due_at) as due_at
      from unnest(handlers, versions) as h (name, version) cross join unnest(streams) as p
     cross join lateral (
       select l.due_at from line l
        where l.stream = hashtextextended(h.name || E'\t' || lane_name collate "C", p) and l.name = h.name and l.lane = lane_name and l.priority = p % 5 and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and h.version <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= h.version and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns)) and l.due_at > clock
        order by l.stream, l.due_at limit 1
     ) l
     group by h.name, h.version) l;
  end if;
end
$ratchet$;
`;

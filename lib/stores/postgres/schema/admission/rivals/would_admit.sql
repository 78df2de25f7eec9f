-- Returns the jobs that the bucket "rival" would claim now with "want" free slots, under the limits that it declares.
-- Returns null if that bucket has no key queue at all.
create or replace function "ratchet".would_admit(rival "ratchet".contender, want integer, clock timestamptz, is_fair_round boolean, more_changes boolean)
returns jsonb language plpgsql stable as $ratchet$
declare
  lane_name constant text := rival.lane;
  priorities constant smallint[] := rival.ranks;
  handlers constant text[] := rival.job_names;
  versions constant integer[] := rival.job_versions;
  limits constant jsonb := rival.declared;
  boost_ms constant float8 := rival.aging_ms;
  free constant integer := want;
  floors constant timestamptz[] := '{}';
  suspect constant boolean := true;
  alone constant boolean := false;
  among constant uuid[] := null;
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
  next_at timestamptz;
  pending_at timestamptz;
begin
  features := rival.features;
  select min(l.due_at) into next_at from (
    select h.name, h.version, min(l.due_at) as due_at
      from unnest(handlers, versions) as h (name, version) cross join unnest(streams) as p
     cross join lateral (
       select l.due_at from line l
        where l.stream = hashtextextended(h.name || E'\t' || lane_name collate "C", p) and l.name = h.name and l.lane = lane_name and l.priority = p % 5 and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and h.version <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= h.version and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns)) and true
        order by l.stream, l.due_at limit 1
     ) l
     group by h.name, h.version) l;
  if next_at is null then return null; end if;
  if next_at > clock then return '[]'; end if;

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
  if open_names is null then return '[]'; end if;

  if has_rates then
    select full_turns || coalesce(jsonb_object_agg(h.turn, true), '{}'), least(next_at, min(h.until)) into full_turns, next_at
      from (select distinct limit_names[u.no] collate "C" as name from jsonb_to_recordset(limits -> 'uses') as u (no int, shared boolean, shared_rate boolean)
             where u.shared_rate and not u.shared) n
     cross join lateral (
       select h.turn, h.until from limit_hold h where h.turn > n.name || E'\t' and h.turn < n.name || E'\n' and h.until > clock offset 0) h;
  end if;
  select min(j.scheduled_at) into pending_at from (
    select j.scheduled_at from unnest(priorities, floors) as t (p, floor) cross join lateral (
      select j.scheduled_at from job j
       where j.status = 0 and j.crashes < 2 and j.lane = lane_name and j.priority = t.p and j.scheduled_at >= coalesce(t.floor, '-infinity')
       order by j.lane, j.priority, j.scheduled_at, j.id limit 1) j
    union all
    (select j.scheduled_at from job j where j.status = 0 and j.crashes >= 2 and j.lane = lane_name order by j.lane, j.scheduled_at limit 1)
  ) j;
  return (
    with 
    open_lines as materialized (
      -- The first key queues of each stream, without the queues that need a permit which is used up.
      select l.* from unnest(open_names, open_versions, open_most) as n (name, version, most) cross join unnest(streams) as p
       cross join lateral (
         select l.id, l.ctid as line_row, l.head, l.head_row, l.turns, l.rate_turns, l.served_at, l.since, l.priority,
                l.ordered and coalesce(case when has_key_numbers then (key_numbers(l.turns[1])).concurrency end, numbers[array_position(limit_names, split_part(l.turns[1], E'\t', 1))], case when (split_part(l.turns[1], E'\t', 1) collate "C" like '%#debounce') then 1 end) is not distinct from 1 as is_strict, n.most, l.resumed_after is not null
                  and not (is_fair_round and (l.resumed_after >= 10 or (not l.ordered and l.since = l.served_at))) as goes_first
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
          select l.*, case when l.goes_first then (select o.at from oldest o where o.priority = l.priority) end as first_at
            from open_lines l offset 0
        ) l
         order by l.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - coalesce(l.first_at, l.since)) * 1000 / boost_ms), 20)::int end desc, coalesce(l.first_at, l.since), l.since, l.head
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
    candidates as materialized (
        select c.*, f.rank, c.ran or coalesce(r.needs_slot[f.rank], right(f.turns[1], 1) = E'\t') as needs_slot,
               greatest(c.scheduled_at, f.served_at) as since, coalesce(case when c.is_resumed then f.first_at end, greatest(c.scheduled_at, f.served_at)) as fair_at, c.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - coalesce(case when c.is_resumed then f.first_at end, greatest(c.scheduled_at, f.served_at))) * 1000 / boost_ms), 20)::int end as fair_level,
               least(c.scheduled_at, case when c.is_resumed then f.first_at end) as claim_at, case when c.is_resumed then f.first_at end is not null as goes_first
          from rooms r cross join fronts f cross join lateral (
            select * from (select j.ctid as place, j.id, j.priority, j.scheduled_at, j.executions > 0 as ran, j.crashes >= 2 as is_suspect,
                j.payload is null as is_large, j.name, j.version, j.turns, j.rate_turns, (j.waits is not null or j.undo is not distinct from 2) as is_resumed 
                from job j
               where f.is_strict and j.status = 3 and j.scheduled_at <= clock and j.lane = lane_name and j.priority = any (priorities) and case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)]
             and j.turns = f.turns and j.rate_turns is not distinct from f.rate_turns and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null)) and (j.id = f.head or among is not null) and j.ctid = case
                       when among is null and not more_changes and f.id <> all (array(select c.line from line_change c where c.line is not null order by c.at))
                       then f.head_row
                       else (select h.ctid from job h where h.line = f.id and h.line is not null and (h.status = 3 or (h.status = 2 and h.line_order = 2)) and (among is null or h.id = any (among) or h.parent_id = any (among))
                              order by h.line, (case when h.line_order = 0 then h.scheduled_at when h.executions = 0 then greatest(h.scheduled_at, h.created_at) else h.created_at end), h.id limit 1) end
                 ) head
            union all
            -- From other queues, take at most as many jobs as there are free permits. Later queues contribute fewer
            -- jobs.
            select * from (
              select j.ctid as place, j.id, j.priority, j.scheduled_at, j.executions > 0 as ran, j.crashes >= 2 as is_suspect,
                j.payload is null as is_large, j.name, j.version, j.turns, j.rate_turns, (j.waits is not null or j.undo is not distinct from 2) as is_resumed
                from job j
               where not f.is_strict and j.line = f.id and j.line is not null and (j.status = 3 or (j.status = 2 and j.line_order = 2)) and (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end) <= clock and j.status = 3 and j.scheduled_at <= clock and j.lane = lane_name and j.priority = any (priorities) and case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)]
             and j.turns = f.turns and j.rate_turns is not distinct from f.rate_turns
                 and (among is null or j.id = any (among) or j.parent_id = any (among)) and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null))
               order by j.line, (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end), j.id limit least(greatest(r.room[f.rank], 0), f.most, 3 * want / f.rank + 1)
                 ) several
          ) c
         where coalesce(r.room[f.rank], 1) > 0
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
    )
    select coalesce(jsonb_agg(c), '[]') from (
      select c.id, c.priority, c.scheduled_at, c.since, c.fair_at, c.fair_level, c.goes_first, c.turns, c.rate_turns, c.name, c.version, lane_name as lane from candidates c
       where c.place = any ((select places from taken)::tid[])) c);
end
$ratchet$;

SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;
CREATE SCHEMA outside;
CREATE SCHEMA ratchet;
CREATE TABLE ratchet.job (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    status smallint DEFAULT 0 NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint DEFAULT 0 NOT NULL,
    bucket uuid,
    begun_at timestamp with time zone,
    executions integer DEFAULT 0 NOT NULL,
    failures integer DEFAULT 0 NOT NULL,
    crashes integer DEFAULT 0 NOT NULL,
    max_retries integer,
    backoff jsonb,
    timeout_ms bigint,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    last_error text,
    pause_requested boolean DEFAULT false NOT NULL,
    idempotency_key text,
    trace text,
    line uuid,
    line_order smallint,
    turns text[],
    rate_turns text[],
    limit_key text,
    outage_since timestamp with time zone,
    waits boolean,
    woken boolean,
    undo smallint,
    CONSTRAINT job_priority_check CHECK (((priority >= 0) AND (priority <= 4))),
    CONSTRAINT job_running_has_bucket CHECK (((status = 1) = (bucket IS NOT NULL)))
)
WITH (fillfactor='100', autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='1000', autovacuum_analyze_scale_factor='0.05', autovacuum_vacuum_cost_delay='0', vacuum_truncate=off);
CREATE FUNCTION ratchet.admit(offset_ms double precision, bucket_id uuid, bucket_epoch integer, priorities smallint[], floors timestamp with time zone[], want integer, free integer, handlers text[], versions integer[], limits jsonb, boost_ms double precision, suspect boolean, alone boolean, among uuid[], OUT bucket_status text, OUT jobs ratchet.job[], OUT large_payloads jsonb, OUT counted boolean, OUT cut_off boolean, OUT busy boolean, OUT clock timestamp with time zone, OUT next_at timestamp with time zone, OUT pending_at timestamp with time zone) RETURNS record
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
declare
  lane_name text;
  -- Of the node's limits, as they are in force.
  limit_names text[];
  numbers integer[];
  rates integer[];
  spans float8[];
  -- Starts are also kept for the rate of the code, which may count again.
  kept_spans float8[];
  paused boolean[];
  strict_limits text[];
  has_rates boolean;
  -- By turn: how many jobs hold one that has room, and those without.
  running jsonb;
  full_turns jsonb;
  spent_rates jsonb := '{}';
  also_spent jsonb;
  open_names text[];
  open_versions integer[];
  open_most integer[];
  lines uuid[];
  line_rows tid[];
  rests timestamptz[];
  limit_changed boolean;
  more_changes boolean := false;
  more boolean := false;
begin
  clock := clock_timestamp() + offset_ms * interval '1 millisecond';
  -- As in any claim: whoever takes the bucket away waits for this one.
  select b.lane, case when b.status = 'active' and exists (select from lane l where l.name = b.lane and l.paused_at is not null)
                      then 'paused' else b.status end
    into lane_name, bucket_status
    from bucket b where b.id = bucket_id and b.epoch = bucket_epoch and b.status in ('active', 'completing') for share of b;
  -- The handlers of the bucket's last admission have been called by now. Their starts count from here, which is never too early.
  update limit_start s
     set bucket = null, at = least(clock, s.at + interval '5 seconds'),
         keep_until = s.keep_until - interval '5 seconds' + least(clock - s.at, interval '5 seconds')
   where s.ctid = any (array(select u.ctid from limit_start u where u.bucket = bucket_id for update skip locked));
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
  -- In one snapshot: a change is either still noted, or in its line.
  select case when (select true from line_change c order by c.at limit 1) then clock else min(l.due_at) end into next_at
    from (
    select h.name, h.version, min(l.due_at) as due_at
      from unnest(handlers, versions) as h (name, version) cross join unnest(priorities) as p
     cross join lateral (
       select l.due_at from line l
        where l.stream = hashtextextended(h.name || E'\t' || lane_name collate "C", p) and l.name = h.name and l.lane = lane_name and l.priority = p and l.version <= h.version and true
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
  -- After the changes were read: what they tell of is due by this time.
  clock := clock_timestamp() + offset_ms * interval '1 millisecond';
  select array_agg(n.name order by n.no), array_agg(n.concurrency order by n.no), array_agg(n.rate order by n.no),
         array_agg(n.span order by n.no), array_agg(greatest(n.span, n.ms) order by n.no),
         array_agg(n.is_paused order by n.no), array_agg(n.name) filter (where n.concurrency = 1),
         count(n.rate) > 0 or exists (select from limit_hold h where h.until > clock)
    into limit_names, numbers, rates, spans, kept_spans, paused, strict_limits, has_rates
    from (
      select d.no, d.name, coalesce(r.concurrency, d.concurrency) as concurrency, coalesce(r.rate_max, d.max) as rate,
             coalesce(r.rate_ms, d.ms) as span, d.ms, r.paused_at is not null as is_paused
        from rows from (jsonb_to_recordset(limits -> 'rules') as (name text, concurrency int, max int, ms float8))
             with ordinality as d (name, concurrency, max, ms, no)
        left join limit_rule r on r.name = d.name
    ) n;
  strict_limits := coalesce(strict_limits, '{}');
  if limit_changed then
    lines := array(select unnest(lines) union select l.id from line l where l.due_at > l.since or (l.ordered and l.since > clock));
  end if;
  if cardinality(lines) > 0 then perform look_at_lines(lines, null, null, strict_limits, clock); end if;
  -- Before the heads are read: a job that is given back meanwhile is then seen as running, as the head of its line, or as both.
  select coalesce(jsonb_object_agg(t.turn, t.jobs) filter (where t.jobs < t.most), '{}'),
         coalesce(jsonb_object_agg(t.turn, true) filter (where t.jobs >= t.most), '{}')
    into running, full_turns
    from (select turn, count(*) as jobs, numbers[array_position(limit_names, split_part(turn, E'\t', 1))] as most
            from (select unnest(j.turns) collate "C" as turn from job j where j.status = 1 and j.line is not null order by j.bucket) j group by 1) t;
    with due as materialized (
    select h.name, h.version, min(l.due_at) as due_at
      from unnest(handlers, versions) as h (name, version) cross join unnest(priorities) as p
     cross join lateral (
       select l.due_at from line l
        where l.stream = hashtextextended(h.name || E'\t' || lane_name collate "C", p) and l.name = h.name and l.lane = lane_name and l.priority = p and l.version <= h.version and l.due_at <= clock
        order by l.stream, l.due_at limit 1
     ) l
     group by h.name, h.version
    ),
    uses as materialized (
      select u.job, paused[u.no] as is_paused, rates[u.no] is not null or u.shared as needs_slot, r.free_at,
             least(r.room, case when u.shared and full_turns ? (limit_names[u.no] || E'\t') then 0
                                when u.shared then numbers[u.no] - coalesce((running ->> (limit_names[u.no] || E'\t'))::int, 0) end) as room
        from jsonb_to_recordset(limits -> 'uses') as u (job text, no int, shared boolean, shared_rate boolean)
       cross join lateral rate_room(limit_names[u.no] || E'\t', case when u.shared_rate then rates[u.no] end, spans[u.no], clock) r
       where u.job in (select name from due)
    ),
    names as materialized (
      select d.name, d.version, max(u.free_at) as free_at,
             case when bool_or(u.is_paused) then 0
                  -- One more than the slots, to learn that it waits.
                  else least(want, min(u.room), case when bool_or(u.needs_slot) then free + 1 end) end as most
        from due d left join uses u on u.job = d.name group by d.name, d.version
    )
    select array_agg(name) filter (where most > 0), array_agg(version) filter (where most > 0), array_agg(most) filter (where most > 0),
           min(coalesce(free_at, clock + interval '1 second'))
      into open_names, open_versions, open_most, next_at from names;
  for round in 1 .. case when open_names is null then 0 else 5 end loop
    with fronts as materialized (
      -- The first lines in claim order at none of whose turns all room is taken.
      select f.*, row_number() over () as rank from (
        select l.* from unnest(open_names, open_versions, open_most) as n (name, version, most) cross join unnest(priorities) as p
         cross join lateral (
           select l.id, l.ctid as line_row, l.head, l.head_row, l.turns, l.rate_turns, l.served_at, l.since, l.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - l.since) * 1000 / boost_ms), 20)::int end as level,
                  l.ordered and split_part(l.turns[1], E'\t', 1) = any (strict_limits) as is_strict, n.most
             from line l
            where l.stream = hashtextextended(n.name || E'\t' || lane_name collate "C", p) and l.name = n.name and l.lane = lane_name and l.priority = p and l.due_at <= clock and l.version <= n.version
              and not full_turns ?| l.turns and not (has_rates and spent_rates ?| coalesce(l.rate_turns, l.turns))
            order by l.stream, l.due_at, l.head limit case when among is null then n.most end
         ) l
         order by l.level desc, l.since, l.head limit case when among is null then want end
      ) f
    ),
    kind as materialized (
      -- The usual case, in which nothing has to be reckoned: each is one job of a key at a time, and under no other limit.
      select not has_rates and true <> all (paused) and bool_and(f.is_strict and cardinality(f.turns) = 1) as is_simple from fronts f
    ),
    rated as materialized (
      select jsonb_object_agg(t.turn, r.room) as room, jsonb_object_agg(t.turn, r.free_at) as free_at
        from (select distinct unnest(coalesce(f.rate_turns, f.turns)) as turn from fronts f where has_rates) t
       cross join lateral rate_room(t.turn, rates[array_position(limit_names, split_part(t.turn, E'\t', 1))], spans[array_position(limit_names, split_part(t.turn, E'\t', 1))], clock) r
    ),
    needs as materialized (
      -- What each front needs, and how much room is there; null: any number. A turn that is not by key, or a rate, needs a free slot.
      select t.rank, t.turn, t.rate_turn, ((select room from rated) ->> t.rate_turn)::int as rate_room,
             ((select free_at from rated) ->> t.rate_turn)::timestamptz as free_at,
             case when paused[t.no] then 0 else numbers[t.no] - coalesce((running ->> t.turn)::int, 0) end as room,
             rates[t.no] is not null or (numbers[t.no] is not null and right(t.turn, 1) = E'\t') as needs_slot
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
               greatest(c.scheduled_at, f.served_at) as since, c.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - greatest(c.scheduled_at, f.served_at)) * 1000 / boost_ms), 20)::int end as fair_level
          from rooms r cross join fronts f cross join lateral (
            -- Of a line in order only the head, whoever has locked it. The line's row knows it, unless this snapshot shows a change.
            select * from (
              select j.ctid as place, j.id, j.priority, j.scheduled_at, j.executions > 0 as ran, j.crashes >= 2 as is_suspect,
                j.payload is null as is_large, j.turns, j.rate_turns
                from job j
               where f.is_strict and j.status = 3 and j.scheduled_at <= clock and j.lane = lane_name and j.priority = any (priorities) and j.version % 2100000000 <= versions[array_position(handlers, j.name)]
             and j.turns = f.turns and j.rate_turns is not distinct from f.rate_turns and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null)) and (j.id = f.head or among is not null) and j.ctid = case
                       when among is null and not more_changes and f.id <> all (array(select c.line from line_change c where c.line is not null order by c.at))
                       then f.head_row
                       else (select h.ctid from job h where h.line = f.id and h.line is not null and (h.status = 3 or (h.status = 2 and h.line_order = 2)) and (among is null or h.id = any (among) or h.parent_id = any (among))
                              order by h.line, (case when h.line_order = 0 then h.scheduled_at when h.executions = 0 then greatest(h.scheduled_at, h.created_at) else h.created_at end), h.id limit 1) end
                 for update of j skip locked) head
            union all
            -- Of any other as many as there is room for, and the fewer the later its turn.
            select * from (
              select j.ctid as place, j.id, j.priority, j.scheduled_at, j.executions > 0 as ran, j.crashes >= 2 as is_suspect,
                j.payload is null as is_large, j.turns, j.rate_turns
                from job j
               where not f.is_strict and j.line = f.id and j.line is not null and (j.status = 3 or (j.status = 2 and j.line_order = 2)) and (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end) <= clock and j.status = 3 and j.scheduled_at <= clock and j.lane = lane_name and j.priority = any (priorities) and j.version % 2100000000 <= versions[array_position(handlers, j.name)]
             and j.turns = f.turns and j.rate_turns is not distinct from f.rate_turns
                 and (among is null or j.id = any (among) or j.parent_id = any (among)) and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null))
               order by j.line, (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end), j.id limit least(greatest(r.room[f.rank], 0), f.most, 3 * want / f.rank + 1)
                 for update of j skip locked) several
          ) c
         where coalesce(r.room[f.rank], 1) > 0
    ),
    refused as materialized (
      -- Those that come too late at one of their turns. The first candidate never does, so that each admission gets on.
      select id from (
        select c.id, t.room, row_number() over (partition by t.sort, t.turn collate "C" order by c.fair_level desc, c.since, c.scheduled_at, c.id) as nth
          from candidates c cross join lateral (
            select 0 as sort, t as turn, numbers[array_position(limit_names, split_part(t, E'\t', 1))] - coalesce((running ->> t)::int, 0) as room from unnest(c.turns) t
            union all
            select 1, t, ((select room from rated) ->> t)::int from unnest(coalesce(c.rate_turns, c.turns)) t where has_rates
            union all
            select 2, '', suspect::int where c.is_suspect
          ) t
         where t.room is not null and (c.is_suspect or not (select is_simple from kind))
      ) t where nth > room
    ),
    standing as materialized (
      -- Against jobs without limits the candidates stand in claim order, and share these places in fair order. Null: no such job is due.
      select array_agg(c.level order by c.level desc, c.scheduled_at, c.id) as levels, array_agg(c.scheduled_at order by c.level desc, c.scheduled_at, c.id) as times,
             array_agg(c.id order by c.level desc, c.scheduled_at, c.id) as ids
        from (select c.id, c.scheduled_at, c.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - c.scheduled_at) * 1000 / boost_ms), 20)::int end as level from candidates c
               where pending_at <= clock and c.id not in (select id from refused)) c
    ),
    slots as materialized (
      -- The slots of jobs without limits stay free for the claim that follows.
      select s.*, row_number() over first as slot, sum(s.bytes) over first - s.bytes as bytes_before from (
        select c.place, c.nth, o.ids[c.nth] as id, o.levels[c.nth] as level, o.times[c.nth] as scheduled_at, c.needs_slot,
               case when c.is_large then coalesce((
                 select pg_column_size(p.payload) * case when pg_column_compression(p.payload) is null then 1 else 20 end
                   from job_payload p where p.job_id = c.id), 0) else 0 end as bytes
          from standing o cross join (
            select c.id, c.place, c.needs_slot, c.is_large, row_number() over (order by c.fair_level desc, c.since, c.scheduled_at, c.id) as nth
              from candidates c where c.id not in (select id from refused)) c
        union all
        select null, null, j.id, j.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - j.scheduled_at) * 1000 / boost_ms), 20)::int end, j.scheduled_at, j.executions > 0, 0
          from unnest(priorities, floors) as t (p, floor) cross join lateral (
            select * from (
              select j.id, j.parent_id, j.name, j.version, j.priority, j.scheduled_at, j.executions from job j
               where j.status = 0 and j.crashes < 2 and j.lane = lane_name and j.priority = t.p
                 and j.scheduled_at between coalesce(t.floor, '-infinity') and clock
               order by j.lane, j.priority, j.scheduled_at, j.id limit want + 300
            ) j where j.version % 2100000000 <= versions[array_position(handlers, j.name)] and (among is null or j.id = any (among) or j.parent_id = any (among)) limit want
          ) j
         where not alone and pending_at <= clock and exists (select from candidates)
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
         set status = 1, claim_seq = j.claim_seq + 1, bucket = bucket_id,
             begun_at = case when j.ctid = any ((select beginning from taken)::tid[]) then clock end,
             executions = j.executions + (j.ctid = any ((select beginning from taken)::tid[]) is true)::int
       where j.ctid = any ((select places from taken)::tid[])
      returning j as job, j.line, j.id, j.payload is null as is_large, coalesce(j.rate_turns, j.turns) as rate_turns
    ),
    started as (
      insert into limit_start (turn, last_no, starts, at, keep_until, bucket)
      select t.turn, t.starts + coalesce((select s.last_no from limit_start s where s.turn = t.turn order by s.turn desc, s.last_no desc limit 1), 0),
             t.starts, clock, clock + kept_spans[array_position(limit_names, split_part(t.turn, E'\t', 1))] * interval '1 millisecond' + interval '5 seconds', bucket_id
        from (select turn, count(*) as starts from (select unnest(c.rate_turns) as turn from claimed c where has_rates) c group by turn) t
       where rates[array_position(limit_names, split_part(t.turn, E'\t', 1))] is not null
      returning 1
    ),
    looks as materialized (
      -- Lines that have a new head, and those that yielded nothing: these rest until their rate is free, or for a second.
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
           least(next_at, (select min(free_at) from needs))
      into jobs, large_payloads, counted, cut_off, lines, line_rows, rests, more, next_at
      from (select array_agg(k.line) as ids, array_agg(k.line_row) as places, array_agg(k.not_before) as not_before from looks k) l;
    exit when lines is null;
    perform look_at_lines(lines, line_rows, rests, strict_limits, clock);
    exit when jobs is not null or not has_rates;
    select jsonb_object_agg(t.turn, true), least(next_at, min(r.free_at)) into also_spent, next_at from (
      select turn from unnest(open_names, open_versions) as n (name, version) cross join unnest(priorities) as p
       cross join lateral (
         select l.turns, l.rate_turns from line l where l.stream = hashtextextended(n.name || E'\t' || lane_name collate "C", p) and l.name = n.name and l.lane = lane_name and l.priority = p and l.due_at <= clock and l.version <= n.version
              and not full_turns ?| l.turns and not (has_rates and spent_rates ?| coalesce(l.rate_turns, l.turns)) order by l.stream, l.due_at limit 2000
       ) l cross join unnest(coalesce(l.rate_turns, l.turns)) as turn
       group by turn having count(*) > 1
    ) t cross join lateral rate_room(t.turn, rates[array_position(limit_names, split_part(t.turn, E'\t', 1))], spans[array_position(limit_names, split_part(t.turn, E'\t', 1))], clock) r
     where r.room = 0;
    exit when also_spent is null;
    spent_rates := spent_rates || also_spent;
  end loop;
  if counted then
    delete from limit_start s where s.ctid = any (array(
      select o.ctid from limit_start o where o.keep_until < least(clock, clock_timestamp()) order by o.keep_until limit 2 * want + 100 for update skip locked));
  end if;
  if more or more_changes then
    next_at := clock;
  else
    select least(next_at, min(l.due_at)) into next_at from (
    select h.name, h.version, min(l.due_at) as due_at
      from unnest(handlers, versions) as h (name, version) cross join unnest(priorities) as p
     cross join lateral (
       select l.due_at from line l
        where l.stream = hashtextextended(h.name || E'\t' || lane_name collate "C", p) and l.name = h.name and l.lane = lane_name and l.priority = p and l.version <= h.version and l.due_at > clock
        order by l.stream, l.due_at limit 1
     ) l
     group by h.name, h.version) l;
  end if;
end
$$;
CREATE FUNCTION ratchet.agree_on_disabled() RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
begin
  if not exists (select from node where disabled <> '{}') and not exists (select from lane where disabled <> '{}') then
    return;
  end if;
  lock table lane in share row exclusive mode;
  with serving as (
    select distinct n.id, l.name, coalesce(n.disabled -> l.name, '[]') as off
      from node n cross join lateral unnest(n.lanes) as l (name) where n.state = 'running'
  ),
  agreed as (
    select s.name, array(select p::smallint from unnest(array[0, 1, 3, 4]) p
                          where not exists (select from serving o where o.name = s.name and not o.off @> to_jsonb(p))) as disabled
      from (select distinct name from serving) s
  ),
  wanted as (
    select name, disabled from agreed where disabled <> '{}' or name in (select name from lane)
    union all
    select l.name, '{}' from lane l where l.disabled <> '{}' and l.name not in (select name from agreed)
  )
  insert into lane as l (name, disabled) select name, disabled from wanted order by name
  on conflict (name) do update set disabled = excluded.disabled where l.disabled <> excluded.disabled;
end
$$;
CREATE FUNCTION ratchet.ensure_partitions(days integer, first date DEFAULT NULL::date) RETURNS integer
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
declare
  today constant date := coalesce(first, (clock_timestamp() at time zone 'UTC')::date);
  parent text;
  day date;
  part text;
  ahead integer := 0;
begin
  if days not between 0 and 400 then
    raise exception 'ensure_partitions: days must be between 0 and 400, not %', days using errcode = '22023';
  end if;
  foreach parent in array array['job_history', 'execution'] loop
    for day in select generate_series(today - 1, today + days, interval '1 day')::date loop
      part := parent || '_' || to_char(day, 'YYYYMMDD');
      continue when exists (select from pg_inherits where inhrelid = to_regclass(part));
      -- Another maker may be faster at either step; what it made is as good.
      begin
        execute format('create table %I (like %I including all)', part, parent);
        execute format('alter table %I replica identity full', part);
      exception when duplicate_table or unique_violation then
      end;
      begin
        execute format('alter table %I attach partition %I for values from (%L) to (%L)', parent, part,
                       day || ' 00:00:00+00', (day + 1) || ' 00:00:00+00');
      exception when duplicate_table or invalid_object_definition or wrong_object_type then
      end;
    end loop;
  end loop;
  while exists (select from pg_inherits where inhrelid = to_regclass('job_history_' || to_char(today + ahead + 1, 'YYYYMMDD')))
    and exists (select from pg_inherits where inhrelid = to_regclass('execution_' || to_char(today + ahead + 1, 'YYYYMMDD'))) loop
    ahead := ahead + 1;
  end loop;
  return ahead;
end
$$;
CREATE FUNCTION ratchet.forget_waits() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
begin
  delete from step_wait w where w.job_id = old.id;
  return null;
end
$$;
CREATE FUNCTION ratchet.lock_admissions() RETURNS boolean
    LANGUAGE plpgsql
    SET lock_timeout TO '500ms'
    AS $$
begin
  perform pg_advisory_xact_lock(hashtext('nestjs-ratchet admissions'), 'line'::regclass::oid::integer);
  return true;
exception when lock_not_available then
  return false;
end
$$;
CREATE FUNCTION ratchet.look_at_lines(ids uuid[], line_rows tid[], not_before timestamp with time zone[], strict_limits text[], clock timestamp with time zone) RETURNS void
    LANGUAGE plpgsql
    AS $$
begin
  with heads as materialized (
    select l.id as line, coalesce(l.line_row, (select o.ctid from line o where o.id = l.id)) as line_row,
           hashtextextended(h.name || E'\t' || h.lane collate "C", h.priority) as stream, h.id, h.head_row, h.name, h.version, h.lane, h.priority, h.turns, h.rate_turns, h.line_order > 0 as ordered, h.scheduled_at,
           case when l.not_before = clock then clock end as served_at,
           greatest(l.not_before, case when h.line_order = 0 or split_part(h.turns[1], E'\t', 1) = any (strict_limits)
                                       then h.scheduled_at else least(h.scheduled_at, h.place) end) as due_at
      from unnest(ids, line_rows, not_before) as l (id, line_row, not_before)
      left join lateral (
        select * from (
          select j.id, j.ctid as head_row, j.name, j.version % 2100000000 as version, j.lane, j.priority, j.turns, j.rate_turns, j.line, j.line_order, j.scheduled_at, j.status,
                 (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end) as place
            from job j where j.line = l.id and j.line is not null and (j.status = 3 or (j.status = 2 and j.line_order = 2)) order by j.line, (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end), j.id limit 1
        ) j where j.status = 3 and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null))
      ) h on true
  ),
  gone as (delete from line l where l.ctid = any (array(select h.line_row from heads h where h.id is null and h.line_row is not null))),
  moved as (
    update line l
       set (stream, head, head_row, name, version, lane, priority, turns, rate_turns, served_at, since, due_at)
         = (h.stream, h.id, h.head_row, h.name, h.version, h.lane, h.priority, h.turns, h.rate_turns, coalesce(h.served_at, least(l.served_at, clock)),
            greatest(h.scheduled_at, h.served_at, least(l.served_at, clock)), greatest(h.due_at, least(l.served_at, clock)))
      from heads h
     where l.ctid = h.line_row and h.id is not null
       and (l.head, l.head_row, l.stream, l.due_at, l.turns, l.rate_turns)
           is distinct from (h.id, h.head_row, h.stream, greatest(h.due_at, least(l.served_at, clock)), h.turns, h.rate_turns)
  )
  insert into line (id, stream, head, head_row, name, version, lane, priority, turns, rate_turns, ordered, since, due_at)
  select h.line, h.stream, h.id, h.head_row, h.name, h.version, h.lane, h.priority, h.turns, h.rate_turns, h.ordered, h.scheduled_at, h.due_at
    from heads h where h.id is not null and h.line_row is null;
end
$$;
CREATE FUNCTION ratchet.note_departure() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    SET lock_timeout TO '100ms'
    AS $$
declare
  unclean constant boolean := exists (select from bucket b where b.node_id = old.id and b.node_epoch = old.epoch);
begin
  delete from departure where node_epoch in (
    select d.node_epoch from departure d
     where d.seen_at < old.heartbeat_at - case when d.handlers <@ old.handlers then interval '1 hour' else interval '30 days' end
       for update skip locked);
  insert into departure (node_epoch, node_id, handlers, state, crashed, seen_at)
  values (old.epoch, old.id, old.handlers, old.state, unclean,
          case when old.state = 'draining' and not unclean then clock_timestamp() else old.heartbeat_at end)
  on conflict do nothing;
  return null;
exception when insufficient_privilege or undefined_table or lock_not_available then
  -- The note only serves explanations. Were it to fail the statement, no node could leave, and no dead node's jobs be rescued.
  raise warning 'the departure of node % is not noted: %', old.id, sqlerrm;
  return null;
end
$$;
CREATE FUNCTION ratchet.note_line_change() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
begin
  if tg_op = 'DELETE' then
    insert into line_change (line, name) values (old.line, old.name);
  elsif new.status = 0 then
    -- A job with limits is never pending, where any claim could take it. This update comes here once more.
    update job set status = 3 where id = new.id;
  else
    insert into line_change (line, name) values (new.line, new.name);
  end if;
  return null;
end
$$;
CREATE FUNCTION ratchet.note_redrive() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
begin
  if not exists (select from job j where j.id = old.id) then return null; end if;
  -- One that had ended no longer fails fast: the jobs that it canceled would stop it again.
  update batch b
     set ended_at = null, failed = null, canceled = null, redrives = b.redrives + 1,
         stopped = b.stopped and b.ended_at is null, fails_fast = b.fails_fast and b.ended_at is null
   where old.parent_id is not null and b.id = (left(old.id::text, 28) || '00000000')::uuid and (b.whole or b.ended_at is null);
  if old.version <= 2100000000 then return null; end if;
  insert into step (job_id, name, no, kind, state, began_at) values (old.id, '@redriven', 0, 'note', 'succeeded', clock_timestamp())
  on conflict do nothing;
  update job j set undo = (
    select case when bool_or(s.name = '@undone') then null when bool_or(s.name = '@undo') then 2
                when bool_or(s.compensates or s.kind = 'batch') then 1 end
      from step s where s.job_id = old.id)
   where j.id = old.id;
  return null;
end
$$;
CREATE FUNCTION ratchet.rate_room(of_turn text, most integer, span_ms double precision, clock timestamp with time zone, OUT room integer, OUT free_at timestamp with time zone) RETURNS record
    LANGUAGE plpgsql STABLE
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
declare
  span constant interval := span_ms * interval '1 millisecond';
  newest bigint;
  oldest limit_start;
begin
  if most is not null then
    select s.last_no into newest from limit_start s where s.turn = of_turn order by s.turn desc, s.last_no desc limit 1;
    select s.* into oldest from limit_start s
     where s.turn = of_turn and s.last_no > newest - most
       and s.at > clock - span - case when s.bucket is null then interval '0' else interval '5 seconds' end
     order by s.turn, s.last_no limit 1;
    room := greatest(0, most - coalesce(newest - oldest.last_no + oldest.starts, 0));
    if room = 0 then
      free_at := greatest(oldest.at + span, case when oldest.bucket is not null then clock + interval '20 milliseconds' end);
    end if;
  end if;
  select greatest(free_at, max(h.until)) into free_at from limit_hold h
   where h.turn = any (array[of_turn, split_part(of_turn, E'\t', 1) || E'\t']) and h.until > clock;
  if free_at is not null then room := 0; end if;
end
$$;
CREATE FUNCTION ratchet.unstorable_points(points integer[]) RETURNS SETOF integer
    LANGUAGE plpgsql STABLE
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
declare
  code integer;
begin
  foreach code in array points loop
    begin
      perform unistr(chr(92) || '+' || lpad(to_hex(code), 6, '0'));
    exception when data_exception or syntax_error then
      return next code;
    end;
  end loop;
end
$$;
CREATE FUNCTION ratchet.uuid_at(at timestamp with time zone) RETURNS uuid
    LANGUAGE sql PARALLEL SAFE
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
  select encode(set_bit(set_bit(overlay(uuid_send(gen_random_uuid())
                 placing substring(int8send((extract(epoch from at) * 1000)::bigint) from 3) from 1 for 6), 52, 1), 53, 1), 'hex')::uuid
$$;
CREATE TABLE outside.call (
    no integer NOT NULL,
    job uuid,
    name text,
    key text,
    release text
);
CREATE SEQUENCE outside.call_no_seq
    AS integer
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
ALTER SEQUENCE outside.call_no_seq OWNED BY outside.call.no;
CREATE TABLE ratchet.batch (
    id uuid NOT NULL,
    name text NOT NULL,
    parent_id uuid,
    max_failures integer,
    fails_fast boolean NOT NULL,
    sent integer DEFAULT 0 NOT NULL,
    sent_at timestamp with time zone NOT NULL,
    closed boolean DEFAULT false NOT NULL,
    whole boolean DEFAULT false NOT NULL,
    stopped boolean DEFAULT false NOT NULL,
    redrives integer DEFAULT 0 NOT NULL,
    ended_at timestamp with time zone,
    failed integer,
    canceled integer
);
CREATE TABLE ratchet.batch_canceled (
    job_id uuid NOT NULL
);
CREATE TABLE ratchet.bucket (
    id uuid NOT NULL,
    node_id text NOT NULL,
    node_epoch bigint NOT NULL,
    lane text NOT NULL,
    priority smallint,
    kind text DEFAULT 'standard'::text NOT NULL,
    status text NOT NULL,
    epoch integer DEFAULT 1 NOT NULL,
    created_at timestamp with time zone DEFAULT now() NOT NULL,
    status_at timestamp with time zone DEFAULT now() NOT NULL,
    drainer_id text,
    drainer_epoch bigint,
    CONSTRAINT bucket_kind_check CHECK ((kind = ANY (ARRAY['standard'::text, 'fallback'::text]))),
    CONSTRAINT bucket_priority_check CHECK (((priority >= 0) AND (priority <= 4))),
    CONSTRAINT bucket_status_check CHECK ((status = ANY (ARRAY['active'::text, 'completing'::text, 'ready_to_drain'::text, 'lost'::text, 'draining'::text, 'ready_to_delete'::text])))
);
CREATE TABLE ratchet.dead_letter (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    outcome text DEFAULT 'failed'::text NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    backoff jsonb,
    timeout_ms bigint,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    error text,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone,
    idempotency_key text,
    trace text,
    line uuid,
    line_order smallint,
    turns text[],
    rate_turns text[],
    limit_key text,
    unblocked boolean
);
CREATE TABLE ratchet.departure (
    node_epoch bigint NOT NULL,
    node_id text NOT NULL,
    handlers text[] NOT NULL,
    state text NOT NULL,
    crashed boolean NOT NULL,
    seen_at timestamp with time zone NOT NULL
);
CREATE TABLE ratchet.execution (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
)
PARTITION BY RANGE (ended_at);
ALTER TABLE ONLY ratchet.execution REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20261225 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20261225 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20261226 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20261226 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20261227 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20261227 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20261228 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20261228 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20261229 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20261229 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20261230 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20261230 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20261231 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20261231 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20270101 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20270101 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20270102 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20270102 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20270103 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20270103 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20270104 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20270104 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20270105 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20270105 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20270106 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20270106 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20270107 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20270107 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20270108 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20270108 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20270109 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20270109 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
)
PARTITION BY RANGE (ended_at);
ALTER TABLE ONLY ratchet.job_history REPLICA IDENTITY FULL;
CREATE TABLE ratchet.start_mark (
    bucket uuid NOT NULL,
    no bigint NOT NULL,
    ids uuid[] NOT NULL,
    seqs bigint[] NOT NULL,
    begun_at timestamp with time zone NOT NULL
)
WITH (autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='2000', autovacuum_vacuum_cost_delay='0');
CREATE VIEW ratchet.executions AS
 SELECT e.job_id,
    e.claim_seq,
    e.number,
    e.node,
    e.outcome,
    e.error,
    e.began_at,
    e.ended_at,
    e.late_outcome,
    e.late_error,
    e.late_at
   FROM ratchet.execution e
UNION ALL
 SELECT j.id AS job_id,
    j.claim_seq,
    (j.executions + ((j.begun_at IS NULL))::integer) AS number,
    b.node_id AS node,
    'running'::text AS outcome,
    NULL::text AS error,
    w.began AS began_at,
    NULL::timestamp with time zone AS ended_at,
    NULL::text AS late_outcome,
    NULL::text AS late_error,
    NULL::timestamp with time zone AS late_at
   FROM ((ratchet.job j
     LEFT JOIN ratchet.bucket b ON ((b.id = j.bucket)))
     CROSS JOIN LATERAL ( SELECT COALESCE(j.begun_at, ( SELECT m.begun_at
                   FROM ratchet.start_mark m
                  WHERE ((m.bucket = j.bucket) AND (EXISTS ( SELECT
                           FROM UNNEST(m.ids, m.seqs) s(id, seq)
                          WHERE ((s.id = j.id) AND (s.seq = j.claim_seq)))))
                  ORDER BY m.no DESC
                 LIMIT 1)) AS began) w)
  WHERE ((j.status = 1) AND (w.began IS NOT NULL))
UNION ALL
 SELECT h.id AS job_id,
    h.claim_seq,
    h.executions AS number,
    h.node,
    h.outcome,
    h.error,
    h.begun_at AS began_at,
    h.ended_at,
    NULL::text AS late_outcome,
    NULL::text AS late_error,
    NULL::timestamp with time zone AS late_at
   FROM ratchet.job_history h
  WHERE (h.outcome <> 'canceled'::text)
UNION ALL
 SELECT d.id AS job_id,
    d.claim_seq,
    d.executions AS number,
    d.node,
    d.outcome,
    d.error,
    d.begun_at AS began_at,
    d.ended_at,
    d.late_outcome,
    d.late_error,
    d.late_at
   FROM ratchet.dead_letter d
  WHERE (d.outcome <> 'crashed'::text);
CREATE TABLE ratchet.failure_handler (
    job_name text NOT NULL,
    lane text NOT NULL,
    seen_at timestamp with time zone NOT NULL
);
CREATE TABLE ratchet.idempotency_key (
    key text NOT NULL,
    job_id uuid NOT NULL,
    expires_at timestamp with time zone NOT NULL
);
CREATE TABLE ratchet.job_history_20261225 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20261225 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20261226 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20261226 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20261227 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20261227 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20261228 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20261228 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20261229 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20261229 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20261230 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20261230 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20261231 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20261231 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20270101 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20270101 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20270102 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20270102 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20270103 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20270103 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20270104 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20270104 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20270105 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20270105 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20270106 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20270106 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20270107 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20270107 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20270108 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20270108 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20270109 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20270109 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_log (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number bigint NOT NULL,
    gap bigint NOT NULL,
    at timestamp with time zone NOT NULL,
    execution integer NOT NULL,
    node text NOT NULL,
    level text NOT NULL,
    message text NOT NULL,
    trace_id text
);
CREATE TABLE ratchet.job_payload (
    job_id uuid NOT NULL,
    payload jsonb NOT NULL
);
CREATE VIEW ratchet.jobs AS
 SELECT j.id,
    j.name,
        CASE
            WHEN (j.version > 2100000000) THEN (j.version - 2100000000)
            ELSE j.version
        END AS version,
        CASE
            WHEN ((j.status = 0) AND j.waits AND (j.scheduled_at > statement_timestamp())) THEN 'waiting'::text
            ELSE (ARRAY['pending'::text, 'running'::text, 'paused'::text, 'waiting'::text])[(j.status + 1)]
        END AS status,
    j.lane,
    j.priority,
    COALESCE(j.payload, p.payload) AS payload,
    NULL::jsonb AS result,
    j.last_error AS error,
    j.progress,
    j.scheduled_at,
    j.created_at,
        CASE
            WHEN (j.status = 1) THEN COALESCE(j.begun_at, ( SELECT m.begun_at
               FROM ratchet.start_mark m
              WHERE ((m.bucket = j.bucket) AND (EXISTS ( SELECT
                       FROM UNNEST(m.ids, m.seqs) s(id, seq)
                      WHERE ((s.id = j.id) AND (s.seq = j.claim_seq)))))
              ORDER BY m.no DESC
             LIMIT 1))
            ELSE NULL::timestamp with time zone
        END AS begun_at,
    NULL::timestamp with time zone AS ended_at,
    b.node_id AS node,
    j.executions,
    j.failures,
    j.crashes,
    j.claim_seq,
    j.max_retries,
    j.business_key,
    j.tags,
    j.metadata,
    j.parent_id,
    j.pause_requested,
    (NOT (j.undo IS DISTINCT FROM 2)) AS undoing
   FROM ((ratchet.job j
     LEFT JOIN ratchet.job_payload p ON (((j.payload IS NULL) AND (p.job_id = j.id))))
     LEFT JOIN ratchet.bucket b ON ((b.id = j.bucket)))
UNION ALL
 SELECT h.id,
    h.name,
        CASE
            WHEN (h.version > 2100000000) THEN (h.version - 2100000000)
            ELSE h.version
        END AS version,
    h.outcome AS status,
    h.lane,
    h.priority,
    COALESCE(h.payload, p.payload) AS payload,
    h.result,
    h.error,
    h.progress,
    h.scheduled_at,
    h.created_at,
    h.begun_at,
    h.ended_at,
    h.node,
    h.executions,
    h.failures,
    h.crashes,
    h.claim_seq,
    h.max_retries,
    h.business_key,
    h.tags,
    h.metadata,
    h.parent_id,
    false AS pause_requested,
    false AS undoing
   FROM (ratchet.job_history h
     LEFT JOIN ratchet.job_payload p ON (((h.payload IS NULL) AND (p.job_id = h.id))))
UNION ALL
 SELECT d.id,
    d.name,
        CASE
            WHEN (d.version > 2100000000) THEN (d.version - 2100000000)
            ELSE d.version
        END AS version,
    'failed'::text AS status,
    d.lane,
    d.priority,
    COALESCE(d.payload, p.payload) AS payload,
    NULL::jsonb AS result,
    d.error,
    d.progress,
    d.scheduled_at,
    d.created_at,
    d.begun_at,
    d.ended_at,
    d.node,
    d.executions,
    d.failures,
    d.crashes,
    d.claim_seq,
    d.max_retries,
    d.business_key,
    d.tags,
    d.metadata,
    d.parent_id,
    false AS pause_requested,
    false AS undoing
   FROM (ratchet.dead_letter d
     LEFT JOIN ratchet.job_payload p ON (((d.payload IS NULL) AND (p.job_id = d.id))));
CREATE TABLE ratchet.lane (
    name text NOT NULL,
    paused_at timestamp with time zone,
    disabled smallint[] DEFAULT '{}'::smallint[] NOT NULL
);
CREATE TABLE ratchet.lease (
    name text NOT NULL,
    node_id text NOT NULL,
    node_epoch bigint NOT NULL,
    expires_at timestamp with time zone NOT NULL
);
CREATE TABLE ratchet.limit_hold (
    turn text NOT NULL COLLATE pg_catalog."C",
    until timestamp with time zone NOT NULL
);
CREATE TABLE ratchet.limit_rule (
    name text NOT NULL,
    declared jsonb NOT NULL,
    seen_at timestamp with time zone NOT NULL,
    concurrency integer,
    rate_max integer,
    rate_ms double precision,
    paused_at timestamp with time zone,
    CONSTRAINT limit_rule_concurrency_check CHECK ((concurrency > 0)),
    CONSTRAINT limit_rule_rate_max_check CHECK ((rate_max > 0)),
    CONSTRAINT limit_rule_rate_ms_check CHECK ((rate_ms > (0)::double precision)),
    CONSTRAINT limit_rule_whole_rate CHECK (((rate_max IS NULL) = (rate_ms IS NULL)))
);
CREATE TABLE ratchet.limit_start (
    turn text NOT NULL COLLATE pg_catalog."C",
    last_no bigint NOT NULL,
    starts integer NOT NULL,
    at timestamp with time zone NOT NULL,
    keep_until timestamp with time zone NOT NULL,
    bucket uuid
)
WITH (autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0');
CREATE TABLE ratchet.line (
    id uuid NOT NULL,
    stream bigint NOT NULL,
    head uuid NOT NULL,
    head_row tid NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    version integer NOT NULL,
    lane text NOT NULL COLLATE pg_catalog."C",
    priority smallint NOT NULL,
    turns text[] NOT NULL,
    rate_turns text[],
    ordered boolean NOT NULL,
    served_at timestamp with time zone DEFAULT '-infinity'::timestamp with time zone NOT NULL,
    since timestamp with time zone NOT NULL,
    due_at timestamp with time zone NOT NULL
)
WITH (autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0');
CREATE TABLE ratchet.line_change (
    at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    line uuid,
    name text
)
WITH (autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0');
ALTER TABLE ONLY ratchet.line_change REPLICA IDENTITY FULL;
CREATE TABLE ratchet.migration (
    version integer NOT NULL,
    name text NOT NULL,
    oldest_node integer NOT NULL,
    applied_at timestamp with time zone DEFAULT now() NOT NULL
);
CREATE TABLE ratchet.node (
    id text NOT NULL,
    epoch bigint NOT NULL,
    host text NOT NULL,
    pid integer NOT NULL,
    version text NOT NULL,
    lanes text[] NOT NULL,
    handlers text[] NOT NULL,
    state text NOT NULL,
    started_at timestamp with time zone DEFAULT now() NOT NULL,
    heartbeat_at timestamp with time zone DEFAULT now() NOT NULL,
    running integer DEFAULT 0 NOT NULL,
    lag_ms integer DEFAULT 0 NOT NULL,
    process text,
    schedules text[] DEFAULT '{}'::text[] NOT NULL,
    grace_ms double precision DEFAULT 0 NOT NULL,
    disabled jsonb DEFAULT '{}'::jsonb NOT NULL,
    buffers boolean DEFAULT false NOT NULL,
    cordoned_at timestamp with time zone,
    profile jsonb,
    vitals text,
    vitals_at timestamp with time zone,
    CONSTRAINT node_state_check CHECK ((state = ANY (ARRAY['running'::text, 'draining'::text])))
);
CREATE SEQUENCE ratchet.node_epoch
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE TABLE ratchet.notice (
    node_id text NOT NULL,
    node_epoch bigint NOT NULL,
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    reason text NOT NULL,
    created_at timestamp with time zone DEFAULT now() NOT NULL
);
CREATE TABLE ratchet.occurrence (
    schedule_id text NOT NULL,
    due_at timestamp with time zone NOT NULL,
    through_at timestamp with time zone NOT NULL,
    count bigint DEFAULT 1 NOT NULL,
    outcome text NOT NULL,
    triggered boolean DEFAULT false NOT NULL,
    missed bigint DEFAULT 0 NOT NULL,
    delay_ms bigint DEFAULT 0 NOT NULL,
    job_id uuid,
    payload jsonb,
    decided_at timestamp with time zone NOT NULL,
    held_by uuid,
    CONSTRAINT occurrence_outcome_check CHECK ((outcome = ANY (ARRAY['enqueued'::text, 'waiting'::text, 'skipped'::text, 'missed'::text])))
)
WITH (autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0');
CREATE TABLE ratchet.operator_action (
    at timestamp with time zone NOT NULL,
    id uuid NOT NULL,
    actor text NOT NULL,
    via text NOT NULL,
    kind text NOT NULL,
    sentence text NOT NULL
);
CREATE TABLE ratchet.schedule (
    id text NOT NULL,
    revision bigint NOT NULL,
    name text NOT NULL,
    expression text NOT NULL,
    time_zone text NOT NULL,
    origin text NOT NULL,
    owner text,
    job_name text NOT NULL,
    job_version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    payload jsonb,
    max_retries integer,
    backoff jsonb,
    timeout_ms bigint,
    tags text[] NOT NULL,
    misfire text NOT NULL,
    catch_up integer,
    overlap text NOT NULL,
    jitter_ms bigint NOT NULL,
    scope text NOT NULL,
    business_key text,
    enabled boolean NOT NULL,
    paused boolean DEFAULT false NOT NULL,
    fault text,
    anchor_at timestamp with time zone NOT NULL,
    next_at timestamp with time zone,
    last_at timestamp with time zone,
    job_seq bigint DEFAULT 0 NOT NULL,
    untold bigint DEFAULT 0 NOT NULL,
    created_at timestamp with time zone NOT NULL,
    updated_at timestamp with time zone NOT NULL,
    orphaned_at timestamp with time zone,
    removed_at timestamp with time zone,
    CONSTRAINT schedule_finite CHECK ((isfinite(anchor_at) AND isfinite(next_at))),
    CONSTRAINT schedule_misfire_check CHECK ((misfire = ANY (ARRAY['skip'::text, 'once'::text, 'catchUp'::text]))),
    CONSTRAINT schedule_origin_check CHECK ((origin = ANY (ARRAY['annotation'::text, 'api'::text]))),
    CONSTRAINT schedule_overlap_check CHECK ((overlap = ANY (ARRAY['skip'::text, 'queue'::text, 'allow'::text]))),
    CONSTRAINT schedule_priority_check CHECK (((priority >= 0) AND (priority <= 4))),
    CONSTRAINT schedule_scope_check CHECK ((scope = ANY (ARRAY['cluster'::text, 'node'::text])))
)
WITH (autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='1000', autovacuum_analyze_scale_factor='0.05', autovacuum_vacuum_cost_delay='0');
CREATE SEQUENCE ratchet.schedule_revision
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE TABLE ratchet.signal (
    no bigint NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    id text NOT NULL,
    payload json NOT NULL,
    at timestamp with time zone NOT NULL
);
CREATE TABLE ratchet.signal_news (
    at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    signal text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    after uuid
)
WITH (autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0');
ALTER TABLE ONLY ratchet.signal_news REPLICA IDENTITY FULL;
ALTER TABLE ratchet.signal ALTER COLUMN no ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME ratchet.signal_no_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE ratchet.step (
    job_id uuid NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    no integer NOT NULL,
    kind text NOT NULL,
    state text NOT NULL,
    value json,
    error text,
    tries integer DEFAULT 0 NOT NULL,
    failures integer DEFAULT 0 NOT NULL,
    compensates boolean DEFAULT false NOT NULL,
    took text,
    began_at timestamp with time zone NOT NULL,
    ended_at timestamp with time zone
);
CREATE TABLE ratchet.step_wait (
    job_id uuid NOT NULL,
    step text NOT NULL COLLATE pg_catalog."C",
    branch text NOT NULL COLLATE pg_catalog."C",
    signal text COLLATE pg_catalog."C",
    key text COLLATE pg_catalog."C",
    since timestamp with time zone,
    until timestamp with time zone
)
WITH (autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0');
CREATE TABLE ratchet.tally (
    lane text NOT NULL,
    step_ms integer NOT NULL,
    slot integer NOT NULL,
    at timestamp with time zone NOT NULL,
    succeeded bigint NOT NULL,
    failed bigint NOT NULL,
    retried bigint NOT NULL,
    started bigint NOT NULL,
    timed bigint NOT NULL,
    wait_ms double precision NOT NULL,
    max_wait_ms double precision NOT NULL,
    duration_ms double precision NOT NULL,
    backlog bigint
)
WITH (fillfactor='70');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20261225 FOR VALUES FROM ('2026-12-25 00:00:00+00') TO ('2026-12-26 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20261226 FOR VALUES FROM ('2026-12-26 00:00:00+00') TO ('2026-12-27 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20261227 FOR VALUES FROM ('2026-12-27 00:00:00+00') TO ('2026-12-28 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20261228 FOR VALUES FROM ('2026-12-28 00:00:00+00') TO ('2026-12-29 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20261229 FOR VALUES FROM ('2026-12-29 00:00:00+00') TO ('2026-12-30 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20261230 FOR VALUES FROM ('2026-12-30 00:00:00+00') TO ('2026-12-31 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20261231 FOR VALUES FROM ('2026-12-31 00:00:00+00') TO ('2027-01-01 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20270101 FOR VALUES FROM ('2027-01-01 00:00:00+00') TO ('2027-01-02 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20270102 FOR VALUES FROM ('2027-01-02 00:00:00+00') TO ('2027-01-03 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20270103 FOR VALUES FROM ('2027-01-03 00:00:00+00') TO ('2027-01-04 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20270104 FOR VALUES FROM ('2027-01-04 00:00:00+00') TO ('2027-01-05 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20270105 FOR VALUES FROM ('2027-01-05 00:00:00+00') TO ('2027-01-06 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20270106 FOR VALUES FROM ('2027-01-06 00:00:00+00') TO ('2027-01-07 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20270107 FOR VALUES FROM ('2027-01-07 00:00:00+00') TO ('2027-01-08 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20270108 FOR VALUES FROM ('2027-01-08 00:00:00+00') TO ('2027-01-09 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20270109 FOR VALUES FROM ('2027-01-09 00:00:00+00') TO ('2027-01-10 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20261225 FOR VALUES FROM ('2026-12-25 00:00:00+00') TO ('2026-12-26 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20261226 FOR VALUES FROM ('2026-12-26 00:00:00+00') TO ('2026-12-27 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20261227 FOR VALUES FROM ('2026-12-27 00:00:00+00') TO ('2026-12-28 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20261228 FOR VALUES FROM ('2026-12-28 00:00:00+00') TO ('2026-12-29 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20261229 FOR VALUES FROM ('2026-12-29 00:00:00+00') TO ('2026-12-30 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20261230 FOR VALUES FROM ('2026-12-30 00:00:00+00') TO ('2026-12-31 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20261231 FOR VALUES FROM ('2026-12-31 00:00:00+00') TO ('2027-01-01 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20270101 FOR VALUES FROM ('2027-01-01 00:00:00+00') TO ('2027-01-02 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20270102 FOR VALUES FROM ('2027-01-02 00:00:00+00') TO ('2027-01-03 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20270103 FOR VALUES FROM ('2027-01-03 00:00:00+00') TO ('2027-01-04 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20270104 FOR VALUES FROM ('2027-01-04 00:00:00+00') TO ('2027-01-05 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20270105 FOR VALUES FROM ('2027-01-05 00:00:00+00') TO ('2027-01-06 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20270106 FOR VALUES FROM ('2027-01-06 00:00:00+00') TO ('2027-01-07 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20270107 FOR VALUES FROM ('2027-01-07 00:00:00+00') TO ('2027-01-08 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20270108 FOR VALUES FROM ('2027-01-08 00:00:00+00') TO ('2027-01-09 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20270109 FOR VALUES FROM ('2027-01-09 00:00:00+00') TO ('2027-01-10 00:00:00+00');
ALTER TABLE ONLY outside.call ALTER COLUMN no SET DEFAULT nextval('outside.call_no_seq'::regclass);
INSERT INTO outside.call VALUES
	(1, '01a2b092-6d17-73ea-a123-9ac0ecbf6a74', 'charge', '01a2b092-6d17-73ea-a123-9ac0ecbf6a74:charge', 'old'),
	(2, '01a2b092-6cfa-74ba-98d5-e884ffd0be93', 'a', '01a2b092-6cfa-74ba-98d5-e884ffd0be93:a', 'old'),
	(3, '01a2b092-6d17-73ea-a123-9ac0ecbf6a74', 'charge café', '01a2b092-6d17-73ea-a123-9ac0ecbf6a74:charge café', 'old'),
	(4, '01a2b092-6d17-73ea-a123-9ac0ecbf6a74', 'charge card #2 (50%)', '01a2b092-6d17-73ea-a123-9ac0ecbf6a74:charge card #2 (50%)', 'old'),
	(5, '01a2b092-6d17-73ea-a123-9ac0ecbf6a74', 'charge:1', '01a2b092-6d17-73ea-a123-9ac0ecbf6a74:charge:1', 'old'),
	(6, '01a2b092-6cef-7a32-91e5-c1426e96c0e0', 'a', '01a2b092-6cef-7a32-91e5-c1426e96c0e0:a', 'old'),
	(7, '01a2b092-6d1e-7860-bd28-3847f494e4f9', 'a', '01a2b092-6d1e-7860-bd28-3847f494e4f9:a', 'old'),
	(8, '01a2b092-6d24-7fd7-bdae-e33a48f1a4f3', 'c', '01a2b092-6d24-7fd7-bdae-e33a48f1a4f3:c', 'old'),
	(9, '01a2b092-6d24-7fd7-bdae-e33a48f1a4f3', 'b', '01a2b092-6d24-7fd7-bdae-e33a48f1a4f3:b', 'old'),
	(10, '01a2b092-6d29-7270-8615-e0b81997e8e3', 'a', '01a2b092-6d29-7270-8615-e0b81997e8e3:a', 'old'),
	(11, '01a2b092-6d24-7fd7-bdae-e33a48f1a4f3', 'a', '01a2b092-6d24-7fd7-bdae-e33a48f1a4f3:a', 'old'),
	(12, '01a2b092-6cfa-74ba-98d5-e884ffd0be93', 'b', '01a2b092-6cfa-74ba-98d5-e884ffd0be93:b', 'old'),
	(13, '01a2b092-6d1e-7860-bd28-3847f494e4f9', 'b', '01a2b092-6d1e-7860-bd28-3847f494e4f9:b', 'old'),
	(14, '01a2b092-6d75-7fa9-9454-37c04f0c3c2a', 'a', '01a2b092-6d75-7fa9-9454-37c04f0c3c2a:a', 'old'),
	(15, '01a2b092-6d88-76a7-bd5e-e7c9ffbba6b2', 'a', '01a2b092-6d88-76a7-bd5e-e7c9ffbba6b2:a', 'old'),
	(16, '01a2b092-6d24-7fd7-bdae-e33a48f1a4f3', 'e', '01a2b092-6d24-7fd7-bdae-e33a48f1a4f3:e', 'old'),
	(17, '01a2b092-6d93-7f4d-85ab-5212aaabc515', 'a', '01a2b092-6d93-7f4d-85ab-5212aaabc515:a', 'old'),
	(18, '01a2b092-6d29-7270-8615-e0b81997e8e3', 'b', '01a2b092-6d29-7270-8615-e0b81997e8e3:b', 'old'),
	(19, '01a2b092-6cfa-74ba-98d5-e884ffd0be93', 'c', '01a2b092-6cfa-74ba-98d5-e884ffd0be93:c', 'old'),
	(20, '01a2b092-6d75-7fa9-9454-37c04f0c3c2a', 'b', '01a2b092-6d75-7fa9-9454-37c04f0c3c2a:b', 'old'),
	(21, '01a2b092-6daa-7f56-bbcf-2f8b911a09f0', 'a', '01a2b092-6daa-7f56-bbcf-2f8b911a09f0:a', 'old'),
	(22, '01a2b092-6d88-76a7-bd5e-e7c9ffbba6b2', 'b', '01a2b092-6d88-76a7-bd5e-e7c9ffbba6b2:b', 'old'),
	(23, '01a2b092-6d29-7270-8615-e0b81997e8e3', 'c', '01a2b092-6d29-7270-8615-e0b81997e8e3:c', 'old'),
	(24, '01a2b092-6d88-76a7-bd5e-e7c9ffbba6b2', 'c', '01a2b092-6d88-76a7-bd5e-e7c9ffbba6b2:c', 'old'),
	(25, '01a2b092-6d75-7fa9-9454-37c04f0c3c2a', 'c', '01a2b092-6d75-7fa9-9454-37c04f0c3c2a:c', 'old'),
	(26, '01a2b092-6d93-7f4d-85ab-5212aaabc515', 'undo old a', '01a2b092-6d93-7f4d-85ab-5212aaabc515:@undo a', 'old'),
	(27, '01a2b092-6dd2-7612-a07a-88ecd62e5fd5', 'a', '01a2b092-6dd2-7612-a07a-88ecd62e5fd5:a', 'old'),
	(28, '01a2b092-6df8-783e-8b26-91b1d6fc0a8e', 'a', '01a2b092-6df8-783e-8b26-91b1d6fc0a8e:a', 'old'),
	(29, '01a2b092-6daa-7f56-bbcf-2f8b911a09f0', 'undo old a', '01a2b092-6daa-7f56-bbcf-2f8b911a09f0:@undo a', 'old'),
	(30, '01a2b092-6dc6-71de-b2ee-ed5f3e201331', 'a', '01a2b092-6dc6-71de-b2ee-ed5f3e201331:a', 'old'),
	(31, '01a2b092-6d29-7270-8615-e0b81997e8e3', 'undo old c', '01a2b092-6d29-7270-8615-e0b81997e8e3:@undo c', 'old'),
	(32, '01a2b092-6d75-7fa9-9454-37c04f0c3c2a', 'undo old c', '01a2b092-6d75-7fa9-9454-37c04f0c3c2a:@undo c', 'old'),
	(33, '01a2b092-6e1f-7cc6-afcf-f9ac00000001', 'a', '01a2b092-6e1f-7cc6-afcf-f9ac00000001:a', 'old'),
	(34, '01a2b092-6e1f-7cc6-afcf-f9ac00000002', 'a', '01a2b092-6e1f-7cc6-afcf-f9ac00000002:a', 'old'),
	(35, '01a2b092-6d29-7270-8615-e0b81997e8e3', 'undo old b', '01a2b092-6d29-7270-8615-e0b81997e8e3:@undo b', 'old'),
	(36, '01a2b092-6d75-7fa9-9454-37c04f0c3c2a', 'undo old b', '01a2b092-6d75-7fa9-9454-37c04f0c3c2a:@undo b', 'old'),
	(37, '01a2b092-6d88-76a7-bd5e-e7c9ffbba6b2', 'undo old c', '01a2b092-6d88-76a7-bd5e-e7c9ffbba6b2:@undo c', 'old'),
	(38, '01a2b092-6d88-76a7-bd5e-e7c9ffbba6b2', 'undo old b', '01a2b092-6d88-76a7-bd5e-e7c9ffbba6b2:@undo b', 'old'),
	(39, '01a2b092-6e27-7924-9035-8a8e00000001', 'a', '01a2b092-6e27-7924-9035-8a8e00000001:a', 'old'),
	(40, '01a2b092-6e27-7924-9035-8a8e00000003', 'a', '01a2b092-6e27-7924-9035-8a8e00000003:a', 'old'),
	(41, '01a2b092-6e77-774b-82dc-858c00000001', 'a', '01a2b092-6e77-774b-82dc-858c00000001:a', 'old'),
	(42, '01a2b092-6e27-7924-9035-8a8e00000002', 'a', '01a2b092-6e27-7924-9035-8a8e00000002:a', 'old'),
	(43, '01a2b092-6e27-7924-9035-8a8e00000003', 'b', '01a2b092-6e27-7924-9035-8a8e00000003:b', 'old'),
	(44, '01a2b092-6e77-774b-82dc-858c00000001', 'b', '01a2b092-6e77-774b-82dc-858c00000001:b', 'old'),
	(45, '01a2b092-6daa-7f56-bbcf-2f8b911a09f0', 'a', '01a2b092-6daa-7f56-bbcf-2f8b911a09f0:a:1', 'old'),
	(46, '01a2b092-6e77-774b-82dc-858c00000001', 'c', '01a2b092-6e77-774b-82dc-858c00000001:c', 'old'),
	(47, '01a2b092-6daa-7f56-bbcf-2f8b911a09f0', 'b', '01a2b092-6daa-7f56-bbcf-2f8b911a09f0:b:1', 'old');
INSERT INTO ratchet.batch VALUES
	('01a2b092-6e1f-7cc6-afcf-f9ac00000000', 'upgrade.workflow', NULL, 0, false, 2, '2026-12-26 04:18:36.227501+00', true, true, false, 0, NULL, NULL, NULL),
	('01a2b092-6e27-7924-9035-8a8e00000000', 'upgrade.workflow', '01a2b092-6db3-762e-9614-58bd5d7d58ac', 0, false, 3, '2026-12-26 04:18:36.239516+00', true, true, false, 0, NULL, NULL, NULL),
	('01a2b092-6e77-774b-82dc-858c00000000', 'upgrade.workflow', '01a2b092-6dc6-71de-b2ee-ed5f3e201331', 0, false, 1, '2026-12-26 04:18:36.326539+00', true, true, false, 0, NULL, NULL, NULL);
INSERT INTO ratchet.bucket VALUES
	('01a2b092-6681-7ad3-8697-84dc628bde98', 'second-life', 2, 'default', NULL, 'standard', 'active', 1, '2026-12-26 04:18:34.248245+00', '2026-12-26 04:18:34.248246+00', NULL, NULL),
	('01a2b092-668b-7af0-9f65-5f5765333bed', 'second-life', 2, 'workflows', NULL, 'standard', 'active', 1, '2026-12-26 04:18:34.25266+00', '2026-12-26 04:18:34.252661+00', NULL, NULL),
	('01a2b092-668d-7c15-9c3b-44d4fc6c5b53', 'second-life', 2, 'ahead', NULL, 'standard', 'active', 1, '2026-12-26 04:18:34.254789+00', '2026-12-26 04:18:34.254789+00', NULL, NULL),
	('01a2b092-6691-7933-920c-68fc556a3351', 'second-life', 2, 'mail', 4, 'standard', 'active', 1, '2026-12-26 04:18:34.259062+00', '2026-12-26 04:18:34.259062+00', NULL, NULL),
	('01a2b092-6694-7582-a878-d9c89131bf5d', 'second-life', 2, 'mail', 3, 'standard', 'active', 1, '2026-12-26 04:18:34.261574+00', '2026-12-26 04:18:34.261575+00', NULL, NULL),
	('01a2b092-6696-7941-8f09-fc7fad6463b6', 'second-life', 2, 'mail', 2, 'standard', 'active', 1, '2026-12-26 04:18:34.263983+00', '2026-12-26 04:18:34.263984+00', NULL, NULL),
	('01a2b092-6698-7fed-aac7-6bcb94192077', 'second-life', 2, 'mail', 1, 'standard', 'active', 1, '2026-12-26 04:18:34.266065+00', '2026-12-26 04:18:34.266065+00', NULL, NULL);
INSERT INTO ratchet.dead_letter VALUES
	('01a2b092-6d93-7f4d-85ab-5212aaabc515', 'upgrade.workflow', 2100000001, 'workflows', 2, '2026-12-26 04:18:36.058259+00', '2026-12-26 04:18:36.058259+00', '{"workflow": "undone"}', 2, 'second-life', '2026-12-26 04:18:36.186523+00', '2026-12-26 04:18:36.277406+00', 'failed', 2, 1, 0, NULL, NULL, NULL, NULL, '{undone}', NULL, NULL, NULL, '[UNRECOVERABLE] UnrecoverableError: out of stock
    at Handlers (app.js:1:1)', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2b092-6d88-76a7-bd5e-e7c9ffbba6b2', 'upgrade.workflow', 2100000001, 'workflows', 2, '2026-12-26 04:18:36.04262+00', '2026-12-26 04:18:36.04262+00', '{"workflow": "undo failed"}', 2, 'second-life', '2026-12-26 04:18:36.274293+00', '2026-12-26 04:18:36.359274+00', 'failed', 2, 1, 0, NULL, NULL, NULL, NULL, '{"undo failed"}', NULL, NULL, NULL, 'UndoFailedError: UNDO_FAILED: undo failed: the compensation of step "b" threw [UNRECOVERABLE] UnrecoverableError: the service refuses; mend it, and a redrive goes on with the undo. It had begun because of: [UNRECOVERABLE] UnrecoverableError: out of stock
    at Handlers (app.js:1:1)', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2b092-6f57-726e-ae40-04b168fd2617', 'upgrade.broken', 1, 'default', 2, '2026-12-26 04:18:36.522893+00', '2026-12-26 04:18:36.507456+00', '{"n": 1}', 2, 'second-life', '2026-12-26 04:18:36.524168+00', '2026-12-26 04:18:36.528682+00', 'failed', 2, 2, 0, NULL, NULL, NULL, 'dead', '{kept}', NULL, NULL, NULL, 'Error: broken for good
    at Handlers (app.js:1:1)', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2b092-6f63-7075-8071-ecbcbe5fc12b', 'upgrade.broken', 1, 'default', 2, '2026-12-26 04:18:36.529682+00', '2026-12-26 04:18:36.516627+00', NULL, 2, 'second-life', '2026-12-26 04:18:36.539372+00', '2026-12-26 04:18:36.54529+00', 'failed', 2, 2, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, 'Error: broken for good
    at Handlers (app.js:1:1)', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO ratchet.departure VALUES
	(1, 'first-life', '{upgrade.sum,upgrade.flaky,upgrade.broken,upgrade.broken#failed,upgrade.hold,upgrade.nap,upgrade.parent,upgrade.ahead,often#recurring,rarely#recurring,upgrade.workflow,upgrade.ordered}', 'running', true, '2026-12-26 04:18:32.290379+00');
INSERT INTO ratchet.execution_20261226 VALUES
	('01a2b092-5f28-7e3c-acd7-ed5f655de4fe', 1, 1, 'first-life', 'crashed', 'node first-life stopped; outcome unknown', '2026-12-26 04:18:32.418381+00', '2026-12-26 04:18:35.792975+00', NULL, NULL, NULL),
	('01a2b092-6cfe-7cd0-8fbe-eea2c16effe9', 1, 1, 'second-life', 'waited', NULL, '2026-12-26 04:18:35.909273+00', '2026-12-26 04:18:35.969022+00', NULL, NULL, NULL),
	('01a2b092-6d02-793c-8483-96a81541137a', 1, 1, 'second-life', 'waited', NULL, '2026-12-26 04:18:35.938916+00', '2026-12-26 04:18:36.024544+00', NULL, NULL, NULL),
	('01a2b092-6d0a-70fb-91be-c2afd0c6df8e', 1, 1, 'second-life', 'waited', NULL, '2026-12-26 04:18:35.938916+00', '2026-12-26 04:18:36.024544+00', NULL, NULL, NULL),
	('01a2b092-6d0d-7d78-b61c-7a28a96c84bf', 1, 1, 'second-life', 'waited', NULL, '2026-12-26 04:18:35.938916+00', '2026-12-26 04:18:36.024544+00', NULL, NULL, NULL),
	('01a2b092-6cef-7a32-91e5-c1426e96c0e0', 1, 1, 'second-life', 'waited', NULL, '2026-12-26 04:18:35.909273+00', '2026-12-26 04:18:36.13127+00', NULL, NULL, NULL),
	('01a2b092-6d17-73ea-a123-9ac0ecbf6a74', 1, 1, 'second-life', 'waited', NULL, '2026-12-26 04:18:35.938916+00', '2026-12-26 04:18:36.13127+00', NULL, NULL, NULL),
	('01a2b092-6d93-7f4d-85ab-5212aaabc515', 1, 1, 'second-life', 'failed', '[UNRECOVERABLE] UnrecoverableError: out of stock
    at Handlers (app.js:1:1)', '2026-12-26 04:18:36.078422+00', '2026-12-26 04:18:36.168346+00', NULL, NULL, NULL),
	('01a2b092-6daa-7f56-bbcf-2f8b911a09f0', 1, 1, 'second-life', 'failed', '[UNRECOVERABLE] UnrecoverableError: out of stock
    at Handlers (app.js:1:1)', '2026-12-26 04:18:36.141728+00', '2026-12-26 04:18:36.198503+00', NULL, NULL, NULL),
	('01a2b092-6cfa-74ba-98d5-e884ffd0be93', 1, 1, 'second-life', 'waited', NULL, '2026-12-26 04:18:35.909273+00', '2026-12-26 04:18:36.215981+00', NULL, NULL, NULL),
	('01a2b092-6d24-7fd7-bdae-e33a48f1a4f3', 1, 1, 'second-life', 'waited', NULL, '2026-12-26 04:18:36.004661+00', '2026-12-26 04:18:36.215981+00', NULL, NULL, NULL),
	('01a2b092-6d29-7270-8615-e0b81997e8e3', 1, 1, 'second-life', 'failed', '[UNRECOVERABLE] UnrecoverableError: out of stock
    at Handlers (app.js:1:1)', '2026-12-26 04:18:36.0363+00', '2026-12-26 04:18:36.230227+00', NULL, NULL, NULL),
	('01a2b092-6d75-7fa9-9454-37c04f0c3c2a', 1, 1, 'second-life', 'failed', '[UNRECOVERABLE] UnrecoverableError: out of stock
    at Handlers (app.js:1:1)', '2026-12-26 04:18:36.055978+00', '2026-12-26 04:18:36.242827+00', NULL, NULL, NULL),
	('01a2b092-6d88-76a7-bd5e-e7c9ffbba6b2', 1, 1, 'second-life', 'failed', '[UNRECOVERABLE] UnrecoverableError: out of stock
    at Handlers (app.js:1:1)', '2026-12-26 04:18:36.055978+00', '2026-12-26 04:18:36.242827+00', NULL, NULL, NULL),
	('01a2b092-6dd2-7612-a07a-88ecd62e5fd5', 1, 1, 'second-life', 'waited', NULL, '2026-12-26 04:18:36.200945+00', '2026-12-26 04:18:36.307445+00', NULL, NULL, NULL),
	('01a2b092-6df8-783e-8b26-91b1d6fc0a8e', 1, 1, 'second-life', 'waited', NULL, '2026-12-26 04:18:36.200945+00', '2026-12-26 04:18:36.324576+00', NULL, NULL, NULL),
	('01a2b092-6db3-762e-9614-58bd5d7d58ac', 1, 1, 'second-life', 'waited', NULL, '2026-12-26 04:18:36.200642+00', '2026-12-26 04:18:36.331489+00', NULL, NULL, NULL),
	('01a2b092-6daa-7f56-bbcf-2f8b911a09f0', 2, 2, 'second-life', 'failed', '[UNRECOVERABLE] UnrecoverableError: out of stock
    at Handlers (app.js:1:1)', '2026-12-26 04:18:36.223577+00', '2026-12-26 04:18:36.307445+00', NULL, NULL, NULL),
	('01a2b092-6d75-7fa9-9454-37c04f0c3c2a', 2, 2, 'second-life', 'waited', NULL, '2026-12-26 04:18:36.250634+00', '2026-12-26 04:18:36.342258+00', NULL, NULL, NULL),
	('01a2b092-6e1f-7cc6-afcf-f9ac00000002', 1, 1, 'second-life', 'waited', NULL, '2026-12-26 04:18:36.289465+00', '2026-12-26 04:18:36.352835+00', NULL, NULL, NULL),
	('01a2b092-6dc6-71de-b2ee-ed5f3e201331', 1, 1, 'second-life', 'waited', NULL, '2026-12-26 04:18:36.227045+00', '2026-12-26 04:18:36.359274+00', NULL, NULL, NULL),
	('01a2b092-6cfe-7cd0-8fbe-eea2c16effe9', 2, 2, 'second-life', 'waited', NULL, '2026-12-26 04:18:36.357006+00', '2026-12-26 04:18:36.403216+00', NULL, NULL, NULL),
	('01a2b092-6e27-7924-9035-8a8e00000002', 1, 1, 'second-life', 'waited', NULL, '2026-12-26 04:18:36.357006+00', '2026-12-26 04:18:36.415285+00', NULL, NULL, NULL),
	('01a2b092-6e77-774b-82dc-858c00000001', 1, 1, 'second-life', 'waited', NULL, '2026-12-26 04:18:36.357006+00', '2026-12-26 04:18:36.43582+00', NULL, NULL, NULL),
	('01a2b092-6daa-7f56-bbcf-2f8b911a09f0', 4, 3, 'second-life', 'waited', NULL, '2026-12-26 04:18:36.392807+00', '2026-12-26 04:18:36.444517+00', NULL, NULL, NULL),
	('01a2b092-6f47-781c-b3e4-5fdb68bfdf79', 1, 1, 'second-life', 'retried', 'Error: not yet
    at Handlers (app.js:1:1)', '2026-12-26 04:18:36.497368+00', '2026-12-26 04:18:36.501083+00', NULL, NULL, NULL),
	('01a2b092-6f4e-7499-a8b7-4416d3f6bb03', 1, 1, 'second-life', 'snoozed', NULL, '2026-12-26 04:18:36.497368+00', '2026-12-26 04:18:36.501083+00', NULL, NULL, NULL),
	('01a2b092-6f57-726e-ae40-04b168fd2617', 1, 1, 'second-life', 'retried', 'Error: broken for good
    at Handlers (app.js:1:1)', '2026-12-26 04:18:36.516903+00', '2026-12-26 04:18:36.521893+00', NULL, NULL, NULL),
	('01a2b092-6f63-7075-8071-ecbcbe5fc12b', 1, 1, 'second-life', 'retried', 'Error: broken for good
    at Handlers (app.js:1:1)', '2026-12-26 04:18:36.524168+00', '2026-12-26 04:18:36.528682+00', NULL, NULL, NULL);
INSERT INTO ratchet.failure_handler VALUES
	('upgrade.broken', 'default', '2026-12-26 04:18:34.183506+00');
INSERT INTO ratchet.idempotency_key VALUES
	('ended', '01a2b092-6f38-7469-9246-fa46aca71039', '2027-01-25 04:18:36.475331+00'),
	('live', '01a2b092-6f70-7057-88f9-cddd6d9b5cf4', '2027-01-25 04:18:36.531908+00');
INSERT INTO ratchet.job VALUES
	('01a2b092-5f28-7e3c-acd7-ed5f655de4fe', 'upgrade.hold', 1, 'default', 2, 1, '2026-12-26 04:18:32.382322+00', '2026-12-26 04:18:32.382322+00', '{"life": "first"}', 3, '01a2b092-6681-7ad3-8697-84dc628bde98', '2026-12-26 04:18:35.857202+00', 2, 0, 1, NULL, NULL, NULL, 'crashed-once', '{kept}', NULL, NULL, '{"done": 1}', 'node first-life stopped; outcome unknown', false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2b092-6dc6-71de-b2ee-ed5f3e201331', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '9999-01-01 00:00:00+00', '2026-12-26 04:18:36.104421+00', '{"workflow": "canceled batch"}', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, '{"canceled batch"}', NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, 1),
	('01a2b092-6d02-793c-8483-96a81541137a', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '2026-12-26 04:48:35.967186+00', '2026-12-26 04:18:35.907966+00', '{"workflow": "early signal"}', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, '{"early signal"}', NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, NULL),
	('01a2b092-6d0a-70fb-91be-c2afd0c6df8e', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '2027-01-15 04:18:35.967186+00', '2026-12-26 04:18:35.916293+00', '{"workflow": "signal or timer"}', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, '{"signal or timer"}', NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, NULL),
	('01a2b092-6d0d-7d78-b61c-7a28a96c84bf', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '2026-12-26 04:48:35.967186+00', '2026-12-26 04:18:35.919111+00', '{"workflow": "timer or signal"}', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, '{"timer or signal"}', NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, NULL),
	('01a2b092-6cef-7a32-91e5-c1426e96c0e0', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '2026-12-26 04:48:36.106281+00', '2026-12-26 04:18:35.892838+00', '{"workflow": "sleep"}', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, '{sleep}', NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, NULL),
	('01a2b092-6e1f-7cc6-afcf-f9ac00000002', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '2026-12-26 04:48:36.33972+00', '2026-12-26 04:18:36.229966+00', '{"workflow": "sleep"}', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, '01a2b092-6e1f-7cc6-afcf-f9ac00000000', NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, NULL),
	('01a2b092-6d1e-7860-bd28-3847f494e4f9', 'upgrade.workflow', 2100000001, 'workflows', 2, 1, '2026-12-26 04:18:35.936139+00', '2026-12-26 04:18:35.936139+00', '{"workflow": "cut off"}', 1, '01a2b092-668b-7af0-9f65-5f5765333bed', '2026-12-26 04:18:35.938916+00', 1, 0, 0, NULL, NULL, NULL, NULL, '{"cut off"}', NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, 1),
	('01a2b092-6cfa-74ba-98d5-e884ffd0be93', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '2027-01-15 04:18:36.164242+00', '2026-12-26 04:18:35.900264+00', '{"workflow": "long sleep"}', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, '{"long sleep"}', NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, 1),
	('01a2b092-6d17-73ea-a123-9ac0ecbf6a74', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '2026-12-26 04:48:35.967186+00', '2026-12-26 04:18:35.929567+00', '{"workflow": "long retry"}', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, '{"long retry"}', NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, NULL),
	('01a2b092-6de5-73b8-943e-ddbd20cf7df9', 'upgrade.ordered', 1, 'workflows', 2, 3, '2026-12-26 04:18:36.136768+00', '2026-12-26 04:18:36.136768+00', '{"queue": "behind a signal", "workflow": "quick"}', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, '{"behind a signal"}', NULL, NULL, NULL, NULL, false, NULL, NULL, '40b85726-dc34-8d9a-7439-98c8e254cd0c', 1, '{"upgrade.ordered	behind a signal"}', NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2b092-6dec-76aa-a168-7057bba1e4e5', 'upgrade.ordered', 1, 'workflows', 2, 3, '2026-12-26 04:18:36.142696+00', '2026-12-26 04:18:36.142696+00', '{"queue": "behind a signal", "workflow": "quick"}', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, '{"behind a signal"}', NULL, NULL, NULL, NULL, false, NULL, NULL, '40b85726-dc34-8d9a-7439-98c8e254cd0c', 1, '{"upgrade.ordered	behind a signal"}', NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2b092-6e0c-78cd-b67f-b8641f170dc3', 'upgrade.ordered', 1, 'workflows', 2, 3, '2026-12-26 04:18:36.174661+00', '2026-12-26 04:18:36.174661+00', '{"queue": "behind a sleep", "workflow": "quick"}', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, '{"behind a sleep"}', NULL, NULL, NULL, NULL, false, NULL, NULL, '278298ef-1db0-1361-007e-4306883a23df', 1, '{"upgrade.ordered	behind a sleep"}', NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2b092-6e16-7842-ad09-81e61f30c7a1', 'upgrade.ordered', 1, 'workflows', 2, 3, '2026-12-26 04:18:36.18437+00', '2026-12-26 04:18:36.18437+00', '{"queue": "behind a sleep", "workflow": "quick"}', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, '{"behind a sleep"}', NULL, NULL, NULL, NULL, false, NULL, NULL, '278298ef-1db0-1361-007e-4306883a23df', 1, '{"upgrade.ordered	behind a sleep"}', NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2b092-6d24-7fd7-bdae-e33a48f1a4f3', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '2026-12-26 04:48:36.125209+00', '2026-12-26 04:18:35.942452+00', '{"workflow": "parallel"}', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, '{parallel}', NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, NULL),
	('01a2b092-6d29-7270-8615-e0b81997e8e3', 'upgrade.workflow', 2100000001, 'workflows', 2, 1, '2026-12-26 04:18:35.998005+00', '2026-12-26 04:18:35.998005+00', '{"workflow": "undo cut off"}', 2, '01a2b092-668b-7af0-9f65-5f5765333bed', '2026-12-26 04:18:36.250634+00', 2, 0, 0, NULL, NULL, NULL, NULL, '{"undo cut off"}', NULL, NULL, NULL, '[UNRECOVERABLE] UnrecoverableError: out of stock
    at Handlers (app.js:1:1)', false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, 2),
	('01a2b092-6d75-7fa9-9454-37c04f0c3c2a', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '2026-12-26 04:48:36.328114+00', '2026-12-26 04:18:36.026601+00', '{"workflow": "undo at a retry"}', 2, NULL, NULL, 2, 0, 0, NULL, NULL, NULL, NULL, '{"undo at a retry"}', NULL, NULL, NULL, '[UNRECOVERABLE] UnrecoverableError: out of stock
    at Handlers (app.js:1:1)', false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, 2),
	('01a2b092-6df8-783e-8b26-91b1d6fc0a8e', 'upgrade.ordered', 2100000001, 'workflows', 2, 3, '2026-12-26 04:48:36.272953+00', '2026-12-26 04:18:36.156699+00', '{"queue": "behind a sleep", "workflow": "sleep"}', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, '{"behind a sleep"}', NULL, NULL, NULL, NULL, false, NULL, NULL, '278298ef-1db0-1361-007e-4306883a23df', 1, '{"upgrade.ordered	behind a sleep"}', NULL, NULL, NULL, true, NULL, NULL),
	('01a2b092-6db3-762e-9614-58bd5d7d58ac', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '9999-01-01 00:00:00+00', '2026-12-26 04:18:36.09035+00', '{"workflow": "batch"}', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, '{batch}', NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, 1),
	('01a2b092-6e27-7924-9035-8a8e00000003', 'upgrade.workflow', 2100000001, 'workflows', 2, 1, '2026-12-26 04:18:36.249252+00', '2026-12-26 04:18:36.249252+00', '{"workflow": "cut off"}', 1, '01a2b092-668b-7af0-9f65-5f5765333bed', '2026-12-26 04:18:36.357006+00', 1, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, '01a2b092-6db3-762e-9614-58bd5d7d58ac', NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, 1),
	('01a2b092-6e77-774b-82dc-858c00000001', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '2027-01-15 04:18:36.432549+00', '2026-12-26 04:18:36.331416+00', '{"workflow": "long sleep"}', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, '01a2b092-6dc6-71de-b2ee-ed5f3e201331', NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, 1),
	('01a2b092-6cfe-7cd0-8fbe-eea2c16effe9', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '9999-01-01 00:00:00+00', '2026-12-26 04:18:35.904105+00', '{"workflow": "signals"}', 2, NULL, NULL, 2, 0, 0, NULL, NULL, NULL, NULL, '{signals}', NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, NULL),
	('01a2b092-6e27-7924-9035-8a8e00000002', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '2026-12-26 04:48:36.401981+00', '2026-12-26 04:18:36.249252+00', '{"workflow": "sleep"}', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, '01a2b092-6db3-762e-9614-58bd5d7d58ac', NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, NULL),
	('01a2b092-6daa-7f56-bbcf-2f8b911a09f0', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '2026-12-26 04:48:36.434621+00', '2026-12-26 04:18:36.076491+00', '{"workflow": "redriven"}', 4, NULL, NULL, 3, 0, 0, NULL, NULL, NULL, NULL, '{redriven}', NULL, NULL, NULL, '[UNRECOVERABLE] UnrecoverableError: out of stock
    at Handlers (app.js:1:1)', false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, 1),
	('01a2b092-6f6c-77c4-9aa0-7bd2cffa36a9', 'upgrade.sum', 1, 'default', 2, 0, '2027-01-15 04:18:36.526318+00', '2026-12-26 04:18:36.526318+00', '{"a": 2, "b": 2}', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, 'live', '{later}', NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2b092-6f66-721d-84c0-579e9f4e6601', 'upgrade.hold', 1, 'default', 2, 1, '2026-12-26 04:18:36.520511+00', '2026-12-26 04:18:36.520511+00', NULL, 1, '01a2b092-6681-7ad3-8697-84dc628bde98', '2026-12-26 04:18:36.524168+00', 1, 0, 0, NULL, NULL, NULL, 'running', NULL, '{"trace": "def"}', NULL, '{"done": 1}', NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2b092-6f70-7057-88f9-cddd6d9b5cf4', 'upgrade.sum', 1, 'default', 2, 0, '2027-01-15 04:18:36.531908+00', '2026-12-26 04:18:36.531908+00', '{"a": 3, "b": 3}', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, '{later}', NULL, NULL, NULL, NULL, false, 'live', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2b092-6f76-7049-a644-707e9b852197', 'upgrade.sum', 1, 'default', 2, 2, '2026-12-26 05:18:36.536133+00', '2026-12-26 04:18:36.536133+00', NULL, 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2b092-6f8d-7a4e-8f9d-585964ac37f7', 'upgrade.ahead', 1, 'ahead', 2, 1, '2026-12-26 04:18:36.559463+00', '2026-12-26 04:18:36.559463+00', '{"hold": true}', 1, '01a2b092-668d-7c15-9c3b-44d4fc6c5b53', '2026-12-26 04:18:36.586814+00', 1, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, '{"done": 1}', NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2b092-6f8d-7a4e-8f9d-585a89eb304e', 'upgrade.ahead', 1, 'ahead', 2, 1, '2026-12-26 04:18:36.559463+00', '2026-12-26 04:18:36.559463+00', '{"hold": true}', 1, '01a2b092-668d-7c15-9c3b-44d4fc6c5b53', '2026-12-26 04:18:36.586814+00', 1, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, '{"done": 1}', NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2b092-6fce-7e61-8ba0-a0da1fc776af', 'upgrade.sum', 1, 'mail', 2, 0, '2026-12-26 04:18:36.623837+00', '2026-12-26 04:18:36.623837+00', '{"a": 5, "b": 5}', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2b092-6fd5-767e-9826-48b3086b9f4a', 'upgrade.next', 1, 'default', 2, 0, '2026-12-26 04:18:36.631799+00', '2026-12-26 04:18:36.631799+00', '{"since": "before"}', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, 'next', NULL, NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2b092-6f8d-7a4e-8f9d-585b0935fec8', 'upgrade.ahead', 1, 'ahead', 2, 0, '2026-12-26 04:18:36.559463+00', '2026-12-26 04:18:36.559463+00', '{"hold": false}', 2, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2b092-6dd2-7612-a07a-88ecd62e5fd5', 'upgrade.ordered', 2100000001, 'workflows', 2, 3, '9999-01-01 00:00:00+00', '2026-12-26 04:18:36.122546+00', '{"queue": "behind a signal", "workflow": "gate"}', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, '{"behind a signal"}', NULL, NULL, NULL, NULL, false, NULL, NULL, '40b85726-dc34-8d9a-7439-98c8e254cd0c', 1, '{"upgrade.ordered	behind a signal"}', NULL, NULL, NULL, true, NULL, NULL),
	('01a2b092-6f8d-7a4e-8f9d-585c2daf18d5', 'upgrade.ahead', 1, 'ahead', 2, 0, '2026-12-26 04:18:36.559463+00', '2026-12-26 04:18:36.559463+00', '{"hold": false}', 2, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2b092-7469-770a-a8ff-4309b122f426', 'upgrade.hold', 1, 'default', 2, 1, '2026-12-26 04:18:37.579+00', '2026-12-26 04:18:37.821212+00', '{}', 1, '01a2b092-6681-7ad3-8697-84dc628bde98', '2026-12-26 04:18:37.837332+00', 1, 0, 0, 0, NULL, NULL, 'q', NULL, '{"ratchet:missed": 0, "ratchet:schedule": "queue", "ratchet:scheduledFor": "2026-12-26T04:18:37.579Z"}', NULL, '{"done": 1}', NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2b092-7468-7a92-a840-6745fd1a941e', 'often#recurring', 1, 'default', 2, 1, '2026-12-26 04:18:36.316+00', '2026-12-26 04:18:37.955942+00', NULL, 1, '01a2b092-6681-7ad3-8697-84dc628bde98', NULL, 0, 0, 0, NULL, NULL, NULL, NULL, '{kept}', '{"ratchet:missed": 0, "ratchet:previous": "2026-12-26T04:18:35.316Z", "ratchet:schedule": "often", "ratchet:scheduledFor": "2026-12-26T04:18:36.316Z"}', NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO ratchet.job_history_20261226 VALUES
	('01a2b092-6e1f-7cc6-afcf-f9ac00000001', 'upgrade.workflow', 2100000001, 'workflows', 2, 'succeeded', '2026-12-26 04:18:36.229966+00', '2026-12-26 04:18:36.229966+00', '{"workflow": "quick"}', 1, 'second-life', '2026-12-26 04:18:36.289465+00', '2026-12-26 04:18:36.331489+00', 1, 0, 0, NULL, NULL, NULL, NULL, '01a2b092-6e1f-7cc6-afcf-f9ac00000000', NULL, '"old a"', NULL),
	('01a2b092-6e27-7924-9035-8a8e00000001', 'upgrade.workflow', 2100000001, 'workflows', 2, 'succeeded', '2026-12-26 04:18:36.249252+00', '2026-12-26 04:18:36.249252+00', '{"workflow": "quick"}', 1, 'second-life', '2026-12-26 04:18:36.357006+00', '2026-12-26 04:18:36.390219+00', 1, 0, 0, NULL, NULL, NULL, NULL, '01a2b092-6db3-762e-9614-58bd5d7d58ac', NULL, '"old a"', NULL),
	('01a2b092-6f38-7469-9246-fa46aca71039', 'upgrade.sum', 1, 'default', 2, 'succeeded', '2026-12-26 04:18:36.475331+00', '2026-12-26 04:18:36.475331+00', '{"a": 1, "b": 2}', 1, 'second-life', '2026-12-26 04:18:36.48382+00', '2026-12-26 04:18:36.490604+00', 1, 0, 0, NULL, NULL, '{kept}', NULL, NULL, NULL, '{"sum": 3}', NULL),
	('01a2b092-6f3f-7410-97f1-202ef3f6fadb', 'upgrade.sum', 1, 'default', 3, 'succeeded', '2026-12-26 04:18:36.482907+00', '2026-12-26 04:18:36.482907+00', NULL, 1, 'second-life', '2026-12-26 04:18:36.49135+00', '2026-12-26 04:18:36.496276+00', 1, 0, 0, NULL, NULL, NULL, '{"trace": "abc"}', NULL, NULL, '{"sum": 103, "text": "large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large "}', NULL),
	('01a2b092-6f47-781c-b3e4-5fdb68bfdf79', 'upgrade.flaky', 1, 'default', 2, 'succeeded', '2026-12-26 04:18:36.502083+00', '2026-12-26 04:18:36.490253+00', '{}', 2, 'second-life', '2026-12-26 04:18:36.516903+00', '2026-12-26 04:18:36.521893+00', 2, 1, 0, NULL, NULL, NULL, NULL, NULL, NULL, '"at last"', NULL),
	('01a2b092-6f52-735c-990e-550481dd1d69', 'upgrade.parent', 1, 'default', 2, 'succeeded', '2026-12-26 04:18:36.500226+00', '2026-12-26 04:18:36.500226+00', '{}', 1, 'second-life', '2026-12-26 04:18:36.516903+00', '2026-12-26 04:18:36.523818+00', 1, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, '{"child": "01a2b092-6f67-7eea-9083-d1a49b740ed7"}', NULL),
	('01a2b092-6f67-7eea-9083-d1a49b740ed7', 'upgrade.sum', 1, 'default', 2, 'succeeded', '2026-12-26 04:18:36.521835+00', '2026-12-26 04:18:36.521835+00', '{"a": 1, "b": 1}', 1, 'second-life', '2026-12-26 04:18:36.524168+00', '2026-12-26 04:18:36.528682+00', 1, 0, 0, NULL, NULL, NULL, NULL, '01a2b092-6f52-735c-990e-550481dd1d69', NULL, '{"sum": 2}', NULL),
	('01a2b092-6f71-7961-8d16-74a0e7e9c4f2', 'upgrade.broken#failed', 1, 'default', 2, 'succeeded', '2026-12-26 04:18:36.528682+00', '2026-12-26 04:18:36.528682+00', '{"job": {"id": "01a2b092-6f57-726e-ae40-04b168fd2617", "lane": "default", "name": "upgrade.broken", "node": "second-life", "tags": ["kept"], "crashes": 0, "version": 1, "failedAt": "2026-12-26T04:18:36.528682+00:00", "failures": 2, "metadata": null, "priority": 2, "createdAt": "2026-12-26T04:18:36.507456+00:00", "executions": 2, "businessKey": "dead"}, "error": "Error: broken for good\n    at Handlers (app.js:1:1)", "payload": {"n": 1}}', 1, 'second-life', '2026-12-26 04:18:36.539372+00', '2026-12-26 04:18:36.54529+00', 1, 0, 0, NULL, NULL, NULL, NULL, '01a2b092-6f57-726e-ae40-04b168fd2617', NULL, '"told of 01a2b092-6f57-726e-ae40-04b168fd2617"', NULL),
	('01a2b092-6f82-7fba-8e0a-778336911ae6', 'upgrade.sum', 1, 'default', 2, 'canceled', '2026-12-26 05:18:36.548753+00', '2026-12-26 04:18:36.548753+00', '{"a": 0, "b": 0}', 0, NULL, NULL, '2026-12-26 04:18:36.553256+00', 0, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2b092-6f81-7a4d-9dc9-2314522da627', 'upgrade.broken#failed', 1, 'default', 2, 'succeeded', '2026-12-26 04:18:36.54529+00', '2026-12-26 04:18:36.54529+00', NULL, 1, 'second-life', '2026-12-26 04:18:36.556242+00', '2026-12-26 04:18:36.56065+00', 1, 0, 0, NULL, NULL, NULL, NULL, '01a2b092-6f63-7075-8071-ecbcbe5fc12b', NULL, '"told of 01a2b092-6f63-7075-8071-ecbcbe5fc12b"', NULL),
	('01a2b092-6f8d-7a4e-8f9d-585754641785', 'upgrade.ahead', 1, 'ahead', 2, 'succeeded', '2026-12-26 04:18:36.559463+00', '2026-12-26 04:18:36.559463+00', '{"hold": false}', 1, 'second-life', '2026-12-26 04:18:36.573691+00', '2026-12-26 04:18:36.580907+00', 1, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2b092-6f8d-7a4e-8f9d-5858cc496f19', 'upgrade.ahead', 1, 'ahead', 2, 'succeeded', '2026-12-26 04:18:36.559463+00', '2026-12-26 04:18:36.559463+00', '{"hold": false}', 1, 'second-life', '2026-12-26 04:18:36.573691+00', '2026-12-26 04:18:36.580907+00', 1, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2b092-6f4e-7499-a8b7-4416d3f6bb03', 'upgrade.nap', 1, 'default', 2, 'succeeded', '2026-12-26 04:18:36.601083+00', '2026-12-26 04:18:36.496143+00', '{}', 2, 'second-life', '2026-12-26 04:18:36.615447+00', '2026-12-26 04:18:36.621568+00', 2, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, '"rested"', NULL),
	('01a2b092-7468-7a92-a840-674364795a77', 'often#recurring', 1, 'default', 2, 'succeeded', '2026-12-26 04:18:34.316+00', '2026-12-26 04:18:37.821212+00', NULL, 1, 'second-life', '2026-12-26 04:18:37.884887+00', '2026-12-26 04:18:37.892397+00', 1, 0, 0, NULL, NULL, '{kept}', '{"ratchet:missed": 1, "ratchet:schedule": "often", "ratchet:scheduledFor": "2026-12-26T04:18:34.316Z"}', NULL, NULL, NULL, NULL),
	('01a2b092-7468-7a92-a840-674417c6b3a5', 'often#recurring', 1, 'default', 2, 'succeeded', '2026-12-26 04:18:35.316+00', '2026-12-26 04:18:37.915771+00', NULL, 1, 'second-life', '2026-12-26 04:18:37.951285+00', '2026-12-26 04:18:37.952054+00', 1, 0, 0, NULL, NULL, '{kept}', '{"ratchet:missed": 0, "ratchet:previous": "2026-12-26T04:18:34.316Z", "ratchet:schedule": "often", "ratchet:scheduledFor": "2026-12-26T04:18:35.316Z"}', NULL, NULL, NULL, NULL);
INSERT INTO ratchet.job_payload VALUES
	('01a2b092-6f3f-7410-97f1-202ef3f6fadb', '{"a": 101, "b": 2, "text": "large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large "}'),
	('01a2b092-6f63-7075-8071-ecbcbe5fc12b', '{"n": 2, "text": "large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large "}'),
	('01a2b092-6f66-721d-84c0-579e9f4e6601', '{"text": "large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large "}'),
	('01a2b092-6f76-7049-a644-707e9b852197', '{"a": 4, "b": 4, "text": "large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large "}'),
	('01a2b092-6f81-7a4d-9dc9-2314522da627', '{"job": {"id": "01a2b092-6f63-7075-8071-ecbcbe5fc12b", "lane": "default", "name": "upgrade.broken", "node": "second-life", "tags": null, "crashes": 0, "version": 1, "failedAt": "2026-12-26T04:18:36.54529+00:00", "failures": 2, "metadata": null, "priority": 2, "createdAt": "2026-12-26T04:18:36.516627+00:00", "executions": 2, "businessKey": null}, "error": "Error: broken for good\n    at Handlers (app.js:1:1)", "payload": {"n": 2, "text": "large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large "}}');
INSERT INTO ratchet.lane VALUES
	('mail', '2026-12-26 04:18:36.612275+00', '{0}');
INSERT INTO ratchet.lease VALUES
	('ratchet:retention', 'first-life', 1, '2026-12-26 04:23:32.356559+00'),
	('ratchet:sweeps', 'first-life', 1, '2026-12-26 04:23:32.366953+00'),
	('ratchet:recurring', 'second-life', 2, '2026-12-26 04:18:40.793294+00');
INSERT INTO ratchet.limit_rule VALUES
	('upgrade.ordered', '{"jobs": ["upgrade.ordered"], "keyed": {"rateLimit": true, "concurrency": true}, "concurrency": 1}', '2026-12-26 04:18:34.288814+00', NULL, NULL, NULL, NULL);
INSERT INTO ratchet.line VALUES
	('40b85726-dc34-8d9a-7439-98c8e254cd0c', -1089230617567745513, '01a2b092-6dd2-7612-a07a-88ecd62e5fd5', '(1,3)', 'upgrade.ordered', 1, 'workflows', 2, '{"upgrade.ordered	behind a signal"}', NULL, true, '2026-12-26 04:18:36.200945+00', '9999-01-01 00:00:00+00', '9999-01-01 00:00:00+00'),
	('278298ef-1db0-1361-007e-4306883a23df', -1089230617567745513, '01a2b092-6df8-783e-8b26-91b1d6fc0a8e', '(0,80)', 'upgrade.ordered', 1, 'workflows', 2, '{"upgrade.ordered	behind a sleep"}', NULL, true, '2026-12-26 04:18:36.200945+00', '2026-12-26 04:48:36.272953+00', '2026-12-26 04:48:36.272953+00');
INSERT INTO ratchet.migration VALUES
	(1, 'one-node', 1, '2026-12-26 04:18:31.980875+00'),
	(2, 'job-control', 1, '2026-12-26 04:18:31.980875+00'),
	(3, 'many-nodes', 3, '2026-12-26 04:18:31.980875+00'),
	(4, 'keys-of-ended-jobs', 3, '2026-12-26 04:18:31.980875+00'),
	(5, 'recurring-schedules', 3, '2026-12-26 04:18:31.980875+00'),
	(6, 'buckets', 3, '2026-12-26 04:18:31.980875+00'),
	(7, 'identities', 3, '2026-12-26 04:18:31.980875+00'),
	(8, 'held-occurrences', 3, '2026-12-26 04:18:31.980875+00'),
	(9, 'operations', 3, '2026-12-26 04:18:31.980875+00'),
	(10, 'limits', 3, '2026-12-26 04:18:31.980875+00'),
	(11, 'steps', 3, '2026-12-26 04:18:31.980875+00');
INSERT INTO ratchet.node VALUES
	('second-life', 2, 'host', 1, 'unknown', '{default,workflows,ahead,mail}', '{upgrade.sum,upgrade.flaky,upgrade.broken,upgrade.broken#failed,upgrade.hold,upgrade.nap,upgrade.parent,upgrade.ahead,often#recurring,rarely#recurring,upgrade.workflow,upgrade.ordered}', 'running', '2026-12-26 04:18:34.183316+00', '2026-12-26 04:18:37.791795+00', 7, 172, '11c79e0b-fecf-47db-a78e-a57ac362ed47', '{often,rarely}', 2000, '{"mail": [0]}', false, NULL, '{"lanes": [{"lane": "default", "reserved": 0, "concurrency": 10}, {"lane": "workflows", "reserved": 0, "concurrency": 10}, {"lane": "ahead", "reserved": 0, "concurrency": 2}, {"lane": "mail", "reserved": 0, "concurrency": 10}], "slots": 10, "steps": true, "process": "11c79e0b-fecf-47db-a78e-a57ac362ed47", "versions": [1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1]}', '{"pooled":false,"clockMs":1798258717619,"runningMs":{},"awaitingTransaction":[],"aborted":[],"hung":[],"blocked":[],"lagMs":3,"faults":[],"diesOnSignal":false}', '2026-12-26 04:18:37.619965+00');
INSERT INTO ratchet.occurrence VALUES
	('often', '2026-12-26 04:18:34.316+00', '2026-12-26 04:18:34.316+00', 1, 'enqueued', false, 1, 0, '01a2b092-7468-7a92-a840-674364795a77', NULL, '2026-12-26 04:18:37.821212+00', NULL),
	('often', '2026-12-26 04:18:37.316+00', '2026-12-26 04:18:37.316+00', 1, 'waiting', false, 0, 0, '01a2b092-7468-7a92-a840-674625a35356', NULL, '2026-12-26 04:18:37.821212+00', NULL),
	('queue', '2026-12-26 04:18:37.579+00', '2026-12-26 04:18:37.579+00', 1, 'enqueued', false, 0, 0, '01a2b092-7469-770a-a8ff-4309b122f426', NULL, '2026-12-26 04:18:37.821212+00', NULL),
	('often', '2026-12-26 04:18:33.316+00', '2026-12-26 04:18:33.316+00', 1, 'missed', false, 0, 0, NULL, NULL, '2026-12-26 04:18:37.821212+00', NULL),
	('often', '2026-12-26 04:18:35.316+00', '2026-12-26 04:18:35.316+00', 1, 'enqueued', false, 0, 0, '01a2b092-7468-7a92-a840-674417c6b3a5', NULL, '2026-12-26 04:18:37.915771+00', NULL),
	('often', '2026-12-26 04:18:36.316+00', '2026-12-26 04:18:36.316+00', 1, 'enqueued', false, 0, 0, '01a2b092-7468-7a92-a840-6745fd1a941e', NULL, '2026-12-26 04:18:37.955942+00', NULL);
INSERT INTO ratchet.schedule VALUES
	('rarely', 2, 'rarely', '0 3 * * *', 'Europe/Lisbon', 'annotation', 'Handlers.rarely', 'rarely#recurring', 1, 'default', 2, NULL, NULL, NULL, NULL, '{}', 'once', NULL, 'skip', 0, 'cluster', NULL, true, false, NULL, '2026-12-26 04:18:32.316+00', '2026-12-27 03:00:00+00', NULL, 0, 0, '2026-12-26 04:18:32.324+00', '2026-12-26 04:18:32.324+00', NULL, NULL),
	('minutes', 3, 'minutes', '*/5 * * * *', 'UTC', 'api', NULL, 'upgrade.sum', 1, 'default', 2, '{"a": 6, "b": 6}', 0, NULL, NULL, '{}', 'once', NULL, 'skip', 0, 'cluster', NULL, true, false, NULL, '2026-12-26 04:18:36.568+00', '2026-12-26 04:20:00+00', NULL, 0, 0, '2026-12-26 04:18:36.572+00', '2026-12-26 04:18:36.572+00', NULL, NULL),
	('paused', 6, 'paused', '@every 1s', 'UTC', 'api', NULL, 'upgrade.sum', 1, 'default', 2, '{"a": 7, "b": 7, "text": "large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large "}', 0, NULL, NULL, '{}', 'once', NULL, 'skip', 0, 'cluster', NULL, true, true, NULL, '2026-12-26 04:18:36.591+00', NULL, NULL, 0, 0, '2026-12-26 04:18:36.593+00', '2026-12-26 04:18:36.604+00', NULL, NULL),
	('queue', 4, 'queue', '@every 1s', 'UTC', 'api', NULL, 'upgrade.hold', 1, 'default', 2, '{}', 0, NULL, NULL, '{}', 'once', NULL, 'queue', 0, 'cluster', 'q', true, false, NULL, '2026-12-26 04:18:36.579+00', '2026-12-26 04:18:38.579+00', '2026-12-26 04:18:37.579+00', 1, 0, '2026-12-26 04:18:36.583+00', '2026-12-26 04:18:36.583+00', NULL, NULL),
	('often', 1, 'often', '@every 1s', 'UTC', 'annotation', 'Handlers.often', 'often#recurring', 1, 'default', 2, NULL, NULL, NULL, NULL, '{kept}', 'once', NULL, 'skip', 0, 'cluster', NULL, true, false, NULL, '2026-12-26 04:18:32.316+00', '2026-12-26 04:18:38.316+00', '2026-12-26 04:18:36.316+00', 3, 0, '2026-12-26 04:18:32.324+00', '2026-12-26 04:18:32.324+00', NULL, NULL);
INSERT INTO ratchet.signal OVERRIDING SYSTEM VALUE VALUES
	(1, 'upgrade.go', 'signals', '1', '"old 1"', '2026-12-26 04:18:36.250936+00'),
	(2, 'upgrade.go', 'signals', '2', '"old 2"', '2026-12-26 04:18:36.2634+00'),
	(3, 'upgrade.go', 'early signal', '01a2b092-6e73-7703-a027-3dc7881891da', '"old"', '2026-12-26 04:18:36.275904+00');
INSERT INTO ratchet.step VALUES
	('01a2b092-6d02-793c-8483-96a81541137a', 'nap', 1, 'wait', 'open', '[{"branch":"time","delayMs":1800000}]', NULL, 0, 0, false, NULL, '2026-12-26 04:18:35.967186+00', NULL),
	('01a2b092-6d0a-70fb-91be-c2afd0c6df8e', 'either', 1, 'wait', 'open', '[{"branch":"go","signal":"upgrade.go","key":"signal or timer","sinceMs":0},{"branch":"late","delayMs":1728000000}]', NULL, 0, 0, false, NULL, '2026-12-26 04:18:35.967186+00', NULL),
	('01a2b092-6d0d-7d78-b61c-7a28a96c84bf', 'either', 1, 'wait', 'open', '[{"branch":"go","signal":"upgrade.go","key":"nobody","sinceMs":0},{"branch":"late","delayMs":1800000}]', NULL, 0, 0, false, NULL, '2026-12-26 04:18:35.967186+00', NULL),
	('01a2b092-6d17-73ea-a123-9ac0ecbf6a74', 'charge', 1, 'step', 'open', NULL, 'Error: the service is down
    at Handlers (app.js:1:1)', 1, 1, false, NULL, '2026-12-26 04:18:35.959492+00', NULL),
	('01a2b092-6d17-73ea-a123-9ac0ecbf6a74', '@retry 1 charge', 5, 'wait', 'open', NULL, NULL, 0, 0, false, NULL, '2026-12-26 04:18:35.959492+00', NULL),
	('01a2b092-6cfa-74ba-98d5-e884ffd0be93', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, true, NULL, '2026-12-26 04:18:35.932995+00', '2026-12-26 04:18:36.018064+00'),
	('01a2b092-6d17-73ea-a123-9ac0ecbf6a74', 'charge card #2 (50%)', 3, 'step', 'open', NULL, 'Error: the service is down
    at Handlers (app.js:1:1)', 1, 1, false, NULL, '2026-12-26 04:18:35.978127+00', NULL),
	('01a2b092-6d17-73ea-a123-9ac0ecbf6a74', '@retry 1 charge card #2 (50%)', 6, 'wait', 'open', NULL, NULL, 0, 0, false, NULL, '2026-12-26 04:18:35.978127+00', NULL),
	('01a2b092-6cef-7a32-91e5-c1426e96c0e0', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, false, NULL, '2026-12-26 04:18:35.937653+00', '2026-12-26 04:18:36.034517+00'),
	('01a2b092-6cfa-74ba-98d5-e884ffd0be93', 'a stays', 2, 'commit', 'succeeded', NULL, NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.054156+00', '2026-12-26 04:18:36.054156+00'),
	('01a2b092-6d17-73ea-a123-9ac0ecbf6a74', 'charge café', 4, 'step', 'open', NULL, 'Error: the service is down
    at Handlers (app.js:1:1)', 1, 1, false, NULL, '2026-12-26 04:18:36.029909+00', NULL),
	('01a2b092-6d17-73ea-a123-9ac0ecbf6a74', '@retry 1 charge café', 7, 'wait', 'open', NULL, NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.029909+00', NULL),
	('01a2b092-6d1e-7860-bd28-3847f494e4f9', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, false, NULL, '2026-12-26 04:18:35.986298+00', '2026-12-26 04:18:36.054156+00'),
	('01a2b092-6d24-7fd7-bdae-e33a48f1a4f3', 'b', 3, 'step', 'succeeded', '"old b"', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.041764+00', '2026-12-26 04:18:36.054156+00'),
	('01a2b092-6d29-7270-8615-e0b81997e8e3', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, true, NULL, '2026-12-26 04:18:36.047003+00', '2026-12-26 04:18:36.067846+00'),
	('01a2b092-6cef-7a32-91e5-c1426e96c0e0', 'a change', 2, 'changed', 'succeeded', 'true', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.07742+00', '2026-12-26 04:18:36.07742+00'),
	('01a2b092-6d17-73ea-a123-9ac0ecbf6a74', 'charge:1', 2, 'step', 'open', NULL, 'Error: the service is down
    at Handlers (app.js:1:1)', 1, 1, false, NULL, '2026-12-26 04:18:36.007144+00', NULL),
	('01a2b092-6d17-73ea-a123-9ac0ecbf6a74', '@retry 1 charge:1', 8, 'wait', 'open', NULL, NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.007144+00', NULL),
	('01a2b092-6d1e-7860-bd28-3847f494e4f9', 'b', 2, 'step', 'open', NULL, NULL, 0, 0, true, NULL, '2026-12-26 04:18:36.07742+00', NULL),
	('01a2b092-6d24-7fd7-bdae-e33a48f1a4f3', 'c', 4, 'step', 'failed', '{"name":"UnrecoverableError","message":"the service refuses","code":"UNRECOVERABLE"}', '[UNRECOVERABLE] UnrecoverableError: the service refuses
    at Handlers (app.js:1:1)', 1, 1, false, NULL, '2026-12-26 04:18:36.064378+00', '2026-12-26 04:18:36.07742+00'),
	('01a2b092-6cef-7a32-91e5-c1426e96c0e0', 'nap', 3, 'wait', 'open', '[{"branch":"time","delayMs":1800000}]', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.106281+00', NULL),
	('01a2b092-6d24-7fd7-bdae-e33a48f1a4f3', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.039122+00', '2026-12-26 04:18:36.106281+00'),
	('01a2b092-6d75-7fa9-9454-37c04f0c3c2a', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, true, NULL, '2026-12-26 04:18:36.073702+00', '2026-12-26 04:18:36.115164+00'),
	('01a2b092-6d88-76a7-bd5e-e7c9ffbba6b2', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, true, NULL, '2026-12-26 04:18:36.075706+00', '2026-12-26 04:18:36.123573+00'),
	('01a2b092-6cfa-74ba-98d5-e884ffd0be93', 'b', 3, 'step', 'succeeded', '"old b"', NULL, 0, 0, true, NULL, '2026-12-26 04:18:36.07742+00', '2026-12-26 04:18:36.125209+00'),
	('01a2b092-6d24-7fd7-bdae-e33a48f1a4f3', 'nap', 5, 'wait', 'open', '[{"branch":"time","delayMs":1800000}]', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.125209+00', NULL),
	('01a2b092-6d24-7fd7-bdae-e33a48f1a4f3', 'e', 6, 'step', 'succeeded', '"old e"', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.130291+00', '2026-12-26 04:18:36.140256+00'),
	('01a2b092-6cfa-74ba-98d5-e884ffd0be93', 'c', 4, 'step', 'succeeded', '"old c"', NULL, 0, 0, true, NULL, '2026-12-26 04:18:36.135527+00', '2026-12-26 04:18:36.143146+00'),
	('01a2b092-6d24-7fd7-bdae-e33a48f1a4f3', 'go', 7, 'wait', 'open', '[{"branch":"signal","signal":"upgrade.go","key":"parallel","sinceMs":0}]', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.155172+00', NULL),
	('01a2b092-6d29-7270-8615-e0b81997e8e3', 'b', 2, 'step', 'succeeded', '"old b"', NULL, 0, 0, true, NULL, '2026-12-26 04:18:36.125209+00', '2026-12-26 04:18:36.155172+00'),
	('01a2b092-6d93-7f4d-85ab-5212aaabc515', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, true, NULL, '2026-12-26 04:18:36.125209+00', '2026-12-26 04:18:36.155172+00'),
	('01a2b092-6cfa-74ba-98d5-e884ffd0be93', 'nap', 5, 'wait', 'open', '[{"branch":"time","delayMs":1728000000}]', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.164242+00', NULL),
	('01a2b092-6d75-7fa9-9454-37c04f0c3c2a', 'b', 2, 'step', 'succeeded', '"old b"', NULL, 0, 0, true, NULL, '2026-12-26 04:18:36.140256+00', '2026-12-26 04:18:36.164242+00'),
	('01a2b092-6d88-76a7-bd5e-e7c9ffbba6b2', 'b', 2, 'step', 'succeeded', '"old b"', NULL, 0, 0, true, NULL, '2026-12-26 04:18:36.140256+00', '2026-12-26 04:18:36.164242+00'),
	('01a2b092-6e77-774b-82dc-858c00000001', 'c', 4, 'step', 'succeeded', '"old c"', NULL, 0, 0, true, NULL, '2026-12-26 04:18:36.418125+00', '2026-12-26 04:18:36.424961+00'),
	('01a2b092-6d93-7f4d-85ab-5212aaabc515', '@undo', 0, 'note', 'succeeded', '{"error" : "[UNRECOVERABLE] UnrecoverableError: out of stock\n    at Handlers (app.js:1:1)"}', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.168346+00', '2026-12-26 04:18:36.168346+00'),
	('01a2b092-6d29-7270-8615-e0b81997e8e3', 'c', 3, 'step', 'succeeded', '"old c"', NULL, 0, 0, true, NULL, '2026-12-26 04:18:36.164242+00', '2026-12-26 04:18:36.208761+00'),
	('01a2b092-6db3-762e-9614-58bd5d7d58ac', 'children', 1, 'batch', 'open', '{"batchId":"01a2b092-6e27-7924-9035-8a8e00000000"}', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.208761+00', NULL),
	('01a2b092-6d75-7fa9-9454-37c04f0c3c2a', 'c', 3, 'step', 'succeeded', '"old c"', NULL, 0, 0, true, NULL, '2026-12-26 04:18:36.191155+00', '2026-12-26 04:18:36.225023+00'),
	('01a2b092-6d88-76a7-bd5e-e7c9ffbba6b2', 'c', 3, 'step', 'succeeded', '"old c"', NULL, 0, 0, true, NULL, '2026-12-26 04:18:36.191155+00', '2026-12-26 04:18:36.225023+00'),
	('01a2b092-6d29-7270-8615-e0b81997e8e3', '@undo', 0, 'note', 'succeeded', '{"error" : "[UNRECOVERABLE] UnrecoverableError: out of stock\n    at Handlers (app.js:1:1)"}', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.230227+00', '2026-12-26 04:18:36.230227+00'),
	('01a2b092-6d93-7f4d-85ab-5212aaabc515', '@undo a', 2, 'step', 'succeeded', NULL, NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.225352+00', '2026-12-26 04:18:36.234143+00'),
	('01a2b092-6dd2-7612-a07a-88ecd62e5fd5', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.227143+00', '2026-12-26 04:18:36.234143+00'),
	('01a2b092-6df8-783e-8b26-91b1d6fc0a8e', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.224801+00', '2026-12-26 04:18:36.236958+00'),
	('01a2b092-6d75-7fa9-9454-37c04f0c3c2a', '@undo', 0, 'note', 'succeeded', '{"error" : "[UNRECOVERABLE] UnrecoverableError: out of stock\n    at Handlers (app.js:1:1)"}', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.242827+00', '2026-12-26 04:18:36.242827+00'),
	('01a2b092-6d88-76a7-bd5e-e7c9ffbba6b2', '@undo', 0, 'note', 'succeeded', '{"error" : "[UNRECOVERABLE] UnrecoverableError: out of stock\n    at Handlers (app.js:1:1)"}', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.242827+00', '2026-12-26 04:18:36.242827+00'),
	('01a2b092-6d93-7f4d-85ab-5212aaabc515', '@undone', 3, 'note', 'succeeded', NULL, NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.253269+00', '2026-12-26 04:18:36.253269+00'),
	('01a2b092-6dd2-7612-a07a-88ecd62e5fd5', 'go', 2, 'wait', 'open', '[{"branch":"signal","signal":"upgrade.go","key":"gate","sinceMs":0}]', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.253269+00', NULL),
	('01a2b092-6dc6-71de-b2ee-ed5f3e201331', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, true, NULL, '2026-12-26 04:18:36.234143+00', '2026-12-26 04:18:36.272953+00'),
	('01a2b092-6e1f-7cc6-afcf-f9ac00000002', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.304578+00', '2026-12-26 04:18:36.314178+00'),
	('01a2b092-6cfe-7cd0-8fbe-eea2c16effe9', 'signal 1', 1, 'wait', 'succeeded', '{"key" : "signal", "value" : "old 1"}', NULL, 0, 0, false, 'upgrade.go	signals	1', '2026-12-26 04:18:35.932995+00', '2026-12-26 04:18:36.380141+00'),
	('01a2b092-6e27-7924-9035-8a8e00000002', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.36298+00', '2026-12-26 04:18:36.387838+00'),
	('01a2b092-6df8-783e-8b26-91b1d6fc0a8e', 'a change', 2, 'changed', 'succeeded', 'true', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.253269+00', '2026-12-26 04:18:36.253269+00'),
	('01a2b092-6df8-783e-8b26-91b1d6fc0a8e', 'nap', 3, 'wait', 'open', '[{"branch":"time","delayMs":1800000}]', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.272953+00', NULL),
	('01a2b092-6d29-7270-8615-e0b81997e8e3', '@undo c', 4, 'step', 'succeeded', NULL, NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.294791+00', '2026-12-26 04:18:36.30332+00'),
	('01a2b092-6d75-7fa9-9454-37c04f0c3c2a', '@undo c', 4, 'step', 'succeeded', NULL, NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.294808+00', '2026-12-26 04:18:36.30332+00'),
	('01a2b092-6db3-762e-9614-58bd5d7d58ac', '@end children', 2, 'wait', 'open', '[{"branch":"batch","signal":"@batch","key":"01a2b092-6e27-7924-9035-8a8e00000000"}]', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.30332+00', NULL),
	('01a2b092-6dc6-71de-b2ee-ed5f3e201331', 'children', 2, 'batch', 'open', '{"batchId":"01a2b092-6e77-774b-82dc-858c00000000"}', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.30332+00', NULL),
	('01a2b092-6e1f-7cc6-afcf-f9ac00000001', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.314+00', '2026-12-26 04:18:36.320495+00'),
	('01a2b092-6d75-7fa9-9454-37c04f0c3c2a', '@undo b', 5, 'step', 'open', NULL, 'Error: the service is down
    at Handlers (app.js:1:1)', 1, 1, false, NULL, '2026-12-26 04:18:36.321229+00', NULL),
	('01a2b092-6d75-7fa9-9454-37c04f0c3c2a', '@retry 1 @undo b', 6, 'wait', 'open', NULL, NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.321229+00', NULL),
	('01a2b092-6e1f-7cc6-afcf-f9ac00000002', 'a change', 2, 'changed', 'succeeded', 'true', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.328114+00', '2026-12-26 04:18:36.328114+00'),
	('01a2b092-6d88-76a7-bd5e-e7c9ffbba6b2', '@undo c', 4, 'step', 'succeeded', NULL, NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.335087+00', '2026-12-26 04:18:36.33972+00'),
	('01a2b092-6e1f-7cc6-afcf-f9ac00000002', 'nap', 3, 'wait', 'open', '[{"branch":"time","delayMs":1800000}]', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.33972+00', NULL),
	('01a2b092-6dc6-71de-b2ee-ed5f3e201331', '@end children', 3, 'wait', 'open', '[{"branch":"batch","signal":"@batch","key":"01a2b092-6e77-774b-82dc-858c00000000"}]', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.348872+00', NULL),
	('01a2b092-6d88-76a7-bd5e-e7c9ffbba6b2', '@undo b', 6, 'step', 'failed', '{"name":"UnrecoverableError","message":"the service refuses","code":"UNRECOVERABLE"}', '[UNRECOVERABLE] UnrecoverableError: the service refuses
    at Handlers (app.js:1:1)', 1, 1, false, NULL, '2026-12-26 04:18:36.348054+00', '2026-12-26 04:18:36.355924+00'),
	('01a2b092-6e27-7924-9035-8a8e00000001', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.371561+00', '2026-12-26 04:18:36.382111+00'),
	('01a2b092-6e27-7924-9035-8a8e00000003', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.371939+00', '2026-12-26 04:18:36.382111+00'),
	('01a2b092-6e27-7924-9035-8a8e00000003', 'b', 2, 'step', 'open', NULL, NULL, 0, 0, true, NULL, '2026-12-26 04:18:36.38538+00', NULL),
	('01a2b092-6e77-774b-82dc-858c00000001', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, true, NULL, '2026-12-26 04:18:36.370208+00', '2026-12-26 04:18:36.38538+00'),
	('01a2b092-6cfe-7cd0-8fbe-eea2c16effe9', 'signal 2', 2, 'wait', 'succeeded', '{"key" : "signal", "value" : "old 2"}', NULL, 0, 0, false, 'upgrade.go	signals	2', '2026-12-26 04:18:36.38538+00', '2026-12-26 04:18:36.3956+00'),
	('01a2b092-6e77-774b-82dc-858c00000001', 'a stays', 2, 'commit', 'succeeded', NULL, NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.396973+00', '2026-12-26 04:18:36.396973+00'),
	('01a2b092-6cfe-7cd0-8fbe-eea2c16effe9', 'signal 3', 3, 'wait', 'open', '[{"branch":"signal","signal":"upgrade.go","key":"signals","sinceMs":0}]', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.398931+00', NULL),
	('01a2b092-6e27-7924-9035-8a8e00000002', 'a change', 2, 'changed', 'succeeded', 'true', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.398931+00', '2026-12-26 04:18:36.398931+00'),
	('01a2b092-6daa-7f56-bbcf-2f8b911a09f0', '@round', 4, 'note', 'open', '{"restarts":1,"optional":[[1,3]]}', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.401981+00', NULL),
	('01a2b092-6e27-7924-9035-8a8e00000002', 'nap', 3, 'wait', 'open', '[{"branch":"time","delayMs":1800000}]', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.401981+00', NULL),
	('01a2b092-6e77-774b-82dc-858c00000001', 'b', 3, 'step', 'succeeded', '"old b"', NULL, 0, 0, true, NULL, '2026-12-26 04:18:36.398931+00', '2026-12-26 04:18:36.41108+00'),
	('01a2b092-6daa-7f56-bbcf-2f8b911a09f0', 'a', 5, 'step', 'succeeded', '"old a"', NULL, 0, 0, true, NULL, '2026-12-26 04:18:36.41108+00', '2026-12-26 04:18:36.422217+00'),
	('01a2b092-6e77-774b-82dc-858c00000001', 'nap', 5, 'wait', 'open', '[{"branch":"time","delayMs":1728000000}]', NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.432549+00', NULL),
	('01a2b092-6daa-7f56-bbcf-2f8b911a09f0', 'b', 6, 'step', 'open', NULL, 'Error: the service is down
    at Handlers (app.js:1:1)', 1, 1, false, NULL, '2026-12-26 04:18:36.432519+00', NULL),
	('01a2b092-6daa-7f56-bbcf-2f8b911a09f0', '@retry 1 b', 7, 'wait', 'open', NULL, NULL, 0, 0, false, NULL, '2026-12-26 04:18:36.432519+00', NULL);
INSERT INTO ratchet.step_wait VALUES
	('01a2b092-6d02-793c-8483-96a81541137a', 'nap', 'time', NULL, NULL, NULL, '2026-12-26 04:48:35.967186+00'),
	('01a2b092-6d0a-70fb-91be-c2afd0c6df8e', 'either', 'go', 'upgrade.go', 'signal or timer', '2026-12-26 04:18:35.916293+00', NULL),
	('01a2b092-6d0a-70fb-91be-c2afd0c6df8e', 'either', 'late', NULL, NULL, NULL, '2027-01-15 04:18:35.967186+00'),
	('01a2b092-6d0d-7d78-b61c-7a28a96c84bf', 'either', 'go', 'upgrade.go', 'nobody', '2026-12-26 04:18:35.919111+00', NULL),
	('01a2b092-6d0d-7d78-b61c-7a28a96c84bf', 'either', 'late', NULL, NULL, NULL, '2026-12-26 04:48:35.967186+00'),
	('01a2b092-6d17-73ea-a123-9ac0ecbf6a74', '@retry 1 charge', 'time', NULL, NULL, NULL, '2026-12-26 04:48:35.967186+00'),
	('01a2b092-6d17-73ea-a123-9ac0ecbf6a74', '@retry 1 charge card #2 (50%)', 'time', NULL, NULL, NULL, '2026-12-26 04:48:36.018064+00'),
	('01a2b092-6d17-73ea-a123-9ac0ecbf6a74', '@retry 1 charge café', 'time', NULL, NULL, NULL, '2026-12-26 04:48:36.054156+00'),
	('01a2b092-6d17-73ea-a123-9ac0ecbf6a74', '@retry 1 charge:1', 'time', NULL, NULL, NULL, '2026-12-26 04:48:36.07742+00'),
	('01a2b092-6cef-7a32-91e5-c1426e96c0e0', 'nap', 'time', NULL, NULL, NULL, '2026-12-26 04:48:36.106281+00'),
	('01a2b092-6d24-7fd7-bdae-e33a48f1a4f3', 'nap', 'time', NULL, NULL, NULL, '2026-12-26 04:48:36.125209+00'),
	('01a2b092-6d24-7fd7-bdae-e33a48f1a4f3', 'go', 'signal', 'upgrade.go', 'parallel', '2026-12-26 04:18:35.942452+00', NULL),
	('01a2b092-6cfa-74ba-98d5-e884ffd0be93', 'nap', 'time', NULL, NULL, NULL, '2027-01-15 04:18:36.164242+00'),
	('01a2b092-6dd2-7612-a07a-88ecd62e5fd5', 'go', 'signal', 'upgrade.go', 'gate', '2026-12-26 04:18:36.122546+00', NULL),
	('01a2b092-6df8-783e-8b26-91b1d6fc0a8e', 'nap', 'time', NULL, NULL, NULL, '2026-12-26 04:48:36.272953+00'),
	('01a2b092-6db3-762e-9614-58bd5d7d58ac', '@end children', 'batch', '@batch', '01a2b092-6e27-7924-9035-8a8e00000000', NULL, NULL),
	('01a2b092-6d75-7fa9-9454-37c04f0c3c2a', '@retry 1 @undo b', 'time', NULL, NULL, NULL, '2026-12-26 04:48:36.328114+00'),
	('01a2b092-6e1f-7cc6-afcf-f9ac00000002', 'nap', 'time', NULL, NULL, NULL, '2026-12-26 04:48:36.33972+00'),
	('01a2b092-6dc6-71de-b2ee-ed5f3e201331', '@end children', 'batch', '@batch', '01a2b092-6e77-774b-82dc-858c00000000', NULL, NULL),
	('01a2b092-6cfe-7cd0-8fbe-eea2c16effe9', 'signal 3', 'signal', 'upgrade.go', 'signals', '2026-12-26 04:18:35.904105+00', NULL),
	('01a2b092-6e27-7924-9035-8a8e00000002', 'nap', 'time', NULL, NULL, NULL, '2026-12-26 04:48:36.401981+00'),
	('01a2b092-6e77-774b-82dc-858c00000001', 'nap', 'time', NULL, NULL, NULL, '2027-01-15 04:18:36.432549+00'),
	('01a2b092-6daa-7f56-bbcf-2f8b911a09f0', '@retry 1 b', 'time', NULL, NULL, NULL, '2026-12-26 04:48:36.434621+00');
SELECT pg_catalog.setval('outside.call_no_seq', 47, true);
SELECT pg_catalog.setval('ratchet.node_epoch', 2, true);
SELECT pg_catalog.setval('ratchet.schedule_revision', 6, true);
SELECT pg_catalog.setval('ratchet.signal_no_seq', 3, true);
ALTER TABLE ONLY ratchet.batch_canceled
    ADD CONSTRAINT batch_canceled_pkey PRIMARY KEY (job_id);
ALTER TABLE ONLY ratchet.batch
    ADD CONSTRAINT batch_pkey PRIMARY KEY (id);
ALTER TABLE ONLY ratchet.bucket
    ADD CONSTRAINT bucket_pkey PRIMARY KEY (id);
ALTER TABLE ONLY ratchet.dead_letter
    ADD CONSTRAINT dead_letter_pkey PRIMARY KEY (id);
ALTER TABLE ONLY ratchet.departure
    ADD CONSTRAINT departure_pkey PRIMARY KEY (node_epoch);
ALTER TABLE ONLY ratchet.failure_handler
    ADD CONSTRAINT failure_handler_pkey PRIMARY KEY (job_name);
ALTER TABLE ONLY ratchet.idempotency_key
    ADD CONSTRAINT idempotency_key_pkey PRIMARY KEY (key);
ALTER TABLE ONLY ratchet.job_log
    ADD CONSTRAINT job_log_pkey PRIMARY KEY (job_id, claim_seq, number);
ALTER TABLE ONLY ratchet.job_payload
    ADD CONSTRAINT job_payload_pkey PRIMARY KEY (job_id);
ALTER TABLE ONLY ratchet.job
    ADD CONSTRAINT job_pkey PRIMARY KEY (id);
ALTER TABLE ratchet.job
    ADD CONSTRAINT job_status_check CHECK ((status = ANY (ARRAY[0, 1, 2, 3]))) NOT VALID;
ALTER TABLE ONLY ratchet.lane
    ADD CONSTRAINT lane_pkey PRIMARY KEY (name);
ALTER TABLE ONLY ratchet.lease
    ADD CONSTRAINT lease_pkey PRIMARY KEY (name);
ALTER TABLE ONLY ratchet.limit_hold
    ADD CONSTRAINT limit_hold_pkey PRIMARY KEY (turn);
ALTER TABLE ONLY ratchet.limit_rule
    ADD CONSTRAINT limit_rule_pkey PRIMARY KEY (name);
ALTER TABLE ONLY ratchet.limit_start
    ADD CONSTRAINT limit_start_pkey PRIMARY KEY (turn, last_no);
ALTER TABLE ONLY ratchet.line
    ADD CONSTRAINT line_pkey PRIMARY KEY (id);
ALTER TABLE ONLY ratchet.migration
    ADD CONSTRAINT migration_pkey PRIMARY KEY (version);
ALTER TABLE ONLY ratchet.node
    ADD CONSTRAINT node_epoch_key UNIQUE (epoch);
ALTER TABLE ONLY ratchet.node
    ADD CONSTRAINT node_pkey PRIMARY KEY (id);
ALTER TABLE ONLY ratchet.notice
    ADD CONSTRAINT notice_pkey PRIMARY KEY (node_id, node_epoch, job_id, claim_seq);
ALTER TABLE ONLY ratchet.occurrence
    ADD CONSTRAINT occurrence_pkey PRIMARY KEY (schedule_id, due_at);
ALTER TABLE ONLY ratchet.operator_action
    ADD CONSTRAINT operator_action_pkey PRIMARY KEY (at, id);
ALTER TABLE ONLY ratchet.schedule
    ADD CONSTRAINT schedule_pkey PRIMARY KEY (id);
ALTER TABLE ONLY ratchet.signal
    ADD CONSTRAINT signal_pkey PRIMARY KEY (no);
ALTER TABLE ONLY ratchet.start_mark
    ADD CONSTRAINT start_mark_pkey PRIMARY KEY (bucket, no);
ALTER TABLE ONLY ratchet.step
    ADD CONSTRAINT step_pkey PRIMARY KEY (job_id, name);
ALTER TABLE ONLY ratchet.step_wait
    ADD CONSTRAINT step_wait_pkey PRIMARY KEY (job_id, step, branch);
ALTER TABLE ONLY ratchet.tally
    ADD CONSTRAINT tally_pkey PRIMARY KEY (lane, step_ms, slot);
CREATE INDEX batch_open ON ratchet.batch USING btree (id) WHERE (ended_at IS NULL);
CREATE UNIQUE INDEX bucket_fallback ON ratchet.bucket USING btree (lane) WHERE ((kind = 'fallback'::text) AND (status = 'active'::text));
CREATE INDEX bucket_node ON ratchet.bucket USING btree (node_id, node_epoch);
CREATE INDEX dead_letter_ended ON ratchet.dead_letter USING btree (ended_at);
CREATE INDEX dead_letter_holds ON ratchet.dead_letter USING btree (line) WHERE ((line_order = 2) AND (unblocked IS NULL));
CREATE INDEX dead_letter_key ON ratchet.dead_letter USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX execution_job ON ONLY ratchet.execution USING btree (job_id, claim_seq);
CREATE INDEX execution_20261225_job_id_claim_seq_idx ON ratchet.execution_20261225 USING btree (job_id, claim_seq);
CREATE INDEX execution_20261226_job_id_claim_seq_idx ON ratchet.execution_20261226 USING btree (job_id, claim_seq);
CREATE INDEX execution_20261227_job_id_claim_seq_idx ON ratchet.execution_20261227 USING btree (job_id, claim_seq);
CREATE INDEX execution_20261228_job_id_claim_seq_idx ON ratchet.execution_20261228 USING btree (job_id, claim_seq);
CREATE INDEX execution_20261229_job_id_claim_seq_idx ON ratchet.execution_20261229 USING btree (job_id, claim_seq);
CREATE INDEX execution_20261230_job_id_claim_seq_idx ON ratchet.execution_20261230 USING btree (job_id, claim_seq);
CREATE INDEX execution_20261231_job_id_claim_seq_idx ON ratchet.execution_20261231 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270101_job_id_claim_seq_idx ON ratchet.execution_20270101 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270102_job_id_claim_seq_idx ON ratchet.execution_20270102 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270103_job_id_claim_seq_idx ON ratchet.execution_20270103 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270104_job_id_claim_seq_idx ON ratchet.execution_20270104 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270105_job_id_claim_seq_idx ON ratchet.execution_20270105 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270106_job_id_claim_seq_idx ON ratchet.execution_20270106 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270107_job_id_claim_seq_idx ON ratchet.execution_20270107 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270108_job_id_claim_seq_idx ON ratchet.execution_20270108 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270109_job_id_claim_seq_idx ON ratchet.execution_20270109 USING btree (job_id, claim_seq);
CREATE INDEX idempotency_key_expiry ON ratchet.idempotency_key USING btree (expires_at);
CREATE INDEX job_bucket ON ratchet.job USING btree (bucket) WHERE (status = 1);
CREATE UNIQUE INDEX job_business_key ON ratchet.job USING btree (business_key) WHERE (business_key IS NOT NULL);
CREATE INDEX job_claim ON ratchet.job USING btree (lane, priority, scheduled_at, id) WHERE ((status = 0) AND (crashes < 2));
CREATE INDEX job_history_key ON ONLY ratchet.job_history USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20261225_business_key_id_idx ON ratchet.job_history_20261225 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_id ON ONLY ratchet.job_history USING btree (id);
CREATE INDEX job_history_20261225_id_idx ON ratchet.job_history_20261225 USING btree (id);
CREATE INDEX job_history_20261226_business_key_id_idx ON ratchet.job_history_20261226 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20261226_id_idx ON ratchet.job_history_20261226 USING btree (id);
CREATE INDEX job_history_20261227_business_key_id_idx ON ratchet.job_history_20261227 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20261227_id_idx ON ratchet.job_history_20261227 USING btree (id);
CREATE INDEX job_history_20261228_business_key_id_idx ON ratchet.job_history_20261228 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20261228_id_idx ON ratchet.job_history_20261228 USING btree (id);
CREATE INDEX job_history_20261229_business_key_id_idx ON ratchet.job_history_20261229 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20261229_id_idx ON ratchet.job_history_20261229 USING btree (id);
CREATE INDEX job_history_20261230_business_key_id_idx ON ratchet.job_history_20261230 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20261230_id_idx ON ratchet.job_history_20261230 USING btree (id);
CREATE INDEX job_history_20261231_business_key_id_idx ON ratchet.job_history_20261231 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20261231_id_idx ON ratchet.job_history_20261231 USING btree (id);
CREATE INDEX job_history_20270101_business_key_id_idx ON ratchet.job_history_20270101 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270101_id_idx ON ratchet.job_history_20270101 USING btree (id);
CREATE INDEX job_history_20270102_business_key_id_idx ON ratchet.job_history_20270102 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270102_id_idx ON ratchet.job_history_20270102 USING btree (id);
CREATE INDEX job_history_20270103_business_key_id_idx ON ratchet.job_history_20270103 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270103_id_idx ON ratchet.job_history_20270103 USING btree (id);
CREATE INDEX job_history_20270104_business_key_id_idx ON ratchet.job_history_20270104 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270104_id_idx ON ratchet.job_history_20270104 USING btree (id);
CREATE INDEX job_history_20270105_business_key_id_idx ON ratchet.job_history_20270105 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270105_id_idx ON ratchet.job_history_20270105 USING btree (id);
CREATE INDEX job_history_20270106_business_key_id_idx ON ratchet.job_history_20270106 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270106_id_idx ON ratchet.job_history_20270106 USING btree (id);
CREATE INDEX job_history_20270107_business_key_id_idx ON ratchet.job_history_20270107 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270107_id_idx ON ratchet.job_history_20270107 USING btree (id);
CREATE INDEX job_history_20270108_business_key_id_idx ON ratchet.job_history_20270108 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270108_id_idx ON ratchet.job_history_20270108 USING btree (id);
CREATE INDEX job_history_20270109_business_key_id_idx ON ratchet.job_history_20270109 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270109_id_idx ON ratchet.job_history_20270109 USING btree (id);
CREATE INDEX job_line ON ratchet.job USING btree (line, (
CASE
    WHEN (line_order = 0) THEN scheduled_at
    WHEN (executions = 0) THEN GREATEST(scheduled_at, created_at)
    ELSE created_at
END), id) WHERE ((line IS NOT NULL) AND ((status = 3) OR ((status = 2) AND (line_order = 2))));
CREATE INDEX job_paused ON ratchet.job USING btree (lane, id) WHERE (status = 2);
CREATE INDEX job_recurring ON ratchet.job USING btree (((metadata ->> 'ratchet:schedule'::text))) WHERE ((metadata ->> 'ratchet:schedule'::text) IS NOT NULL);
CREATE INDEX job_suspect ON ratchet.job USING btree (lane, scheduled_at, id) WHERE ((status = 0) AND (crashes >= 2));
CREATE INDEX job_turns ON ratchet.job USING btree (bucket) WHERE ((status = 1) AND (line IS NOT NULL));
CREATE INDEX job_waiting ON ratchet.job USING btree (lane, priority, scheduled_at, id) WHERE (status = 3);
CREATE INDEX lane_disabled ON ratchet.lane USING btree (name) WHERE (disabled <> '{}'::smallint[]);
CREATE INDEX limit_start_kept ON ratchet.limit_start USING btree (keep_until);
CREATE INDEX limit_start_unconfirmed ON ratchet.limit_start USING btree (bucket) WHERE (bucket IS NOT NULL);
CREATE INDEX line_change_at ON ratchet.line_change USING btree (at);
CREATE INDEX line_due ON ratchet.line USING btree (stream, due_at, head);
CREATE INDEX occurrence_decided ON ratchet.occurrence USING btree (decided_at);
CREATE INDEX occurrence_waiting ON ratchet.occurrence USING btree (schedule_id, due_at) WHERE (outcome = 'waiting'::text);
CREATE INDEX schedule_annotated ON ratchet.schedule USING btree (id) WHERE ((origin = 'annotation'::text) AND (removed_at IS NULL));
CREATE UNIQUE INDEX schedule_business_key ON ratchet.schedule USING btree (business_key) WHERE (business_key IS NOT NULL);
CREATE INDEX schedule_due ON ratchet.schedule USING btree (next_at, id) WHERE (next_at IS NOT NULL);
CREATE INDEX schedule_removed ON ratchet.schedule USING btree (removed_at) WHERE (removed_at IS NOT NULL);
CREATE INDEX signal_news_at ON ratchet.signal_news USING btree (at);
CREATE INDEX signal_of_key ON ratchet.signal USING btree (name, key, at, no);
CREATE INDEX signal_repeats ON ratchet.signal USING btree (name, key, id, at);
CREATE INDEX step_wait_signal ON ratchet.step_wait USING btree (signal, key, job_id) WHERE (signal IS NOT NULL);
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20261225_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20261226_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20261227_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20261228_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20261229_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20261230_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20261231_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20270101_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20270102_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20270103_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20270104_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20270105_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20270106_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20270107_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20270108_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20270109_job_id_claim_seq_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20261225_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20261225_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20261226_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20261226_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20261227_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20261227_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20261228_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20261228_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20261229_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20261229_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20261230_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20261230_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20261231_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20261231_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20270101_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20270101_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20270102_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20270102_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20270103_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20270103_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20270104_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20270104_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20270105_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20270105_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20270106_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20270106_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20270107_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20270107_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20270108_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20270108_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20270109_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20270109_id_idx;
CREATE TRIGGER departure AFTER DELETE OR UPDATE OF epoch ON ratchet.node FOR EACH ROW EXECUTE FUNCTION ratchet.note_departure();
CREATE TRIGGER line_changed AFTER UPDATE OF status, scheduled_at, lane, priority ON ratchet.job FOR EACH ROW WHEN (((new.line IS NOT NULL) AND (new.status <> 1))) EXECUTE FUNCTION ratchet.note_line_change();
CREATE TRIGGER line_freed AFTER DELETE ON ratchet.dead_letter FOR EACH ROW WHEN ((old.line_order = 2)) EXECUTE FUNCTION ratchet.note_line_change();
CREATE TRIGGER line_left AFTER DELETE ON ratchet.job FOR EACH ROW WHEN (((old.line IS NOT NULL) AND (old.status <> 1))) EXECUTE FUNCTION ratchet.note_line_change();
CREATE TRIGGER redriven AFTER DELETE ON ratchet.dead_letter FOR EACH ROW WHEN (((old.version > 2100000000) OR (old.parent_id IS NOT NULL))) EXECUTE FUNCTION ratchet.note_redrive();
CREATE TRIGGER waits_over AFTER DELETE ON ratchet.job FOR EACH ROW WHEN ((old.waits IS NOT NULL)) EXECUTE FUNCTION ratchet.forget_waits();

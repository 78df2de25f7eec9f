-- Chooses the jobs that a bucket may claim under any limits, as chooseAdmissions in store/rules/admission.ts does. The fair
-- order is the usual claim order, except that a job's waiting time restarts whenever another job of its key queue starts.
-- The choice ends (cut_off) at the first job that needs a free slot and gets none, or after 8 MB of large payloads.
--
-- For the bucket that asks, the function locks the row versions that it ranks, so only those versions can be claimed.
-- "places" has the chosen rows, and "beginning" those of them that start at once. "lines" has the queues to update.
-- "charges" and spent_budgets come from weigh_costs.
-- For a rival, the function locks nothing, and describes the chosen jobs in rival_jobs.
create or replace function "ratchet".choose_in_fair_order(
  a "ratchet".admission_state, is_rival boolean, out places tid[], out beginning tid[], out rival_jobs jsonb,
  out cut_off boolean, out more boolean, out next_at timestamptz, out lines uuid[], out line_rows tid[], out skip_until timestamptz[],
  out left_permits jsonb, out left_rates jsonb, out left_trials text[], out winning_buckets uuid[], out idle_buckets uuid[],
  out charges jsonb, out spent_budgets jsonb
) language plpgsql as $ratchet$
begin
  with
  -- Part 1: choose the key queues.
  open_queues as materialized (
    -- The first key queues of each stream, without the queues that need a permit which is used up.
    select l.* from unnest(a.open_names, a.open_versions, a.open_counts) as n (name, version, most) cross join unnest(a.streams) as p
     cross join lateral (
       select l.id, l.ctid as line_row, l.head, l.head_row, l.turns, l.rate_turns, l.served_at, l.since, l.priority, l.stream, l.due_at,
              l.ordered and permit_concurrency(a, l.turns[1]) is not distinct from 1 as is_strict, n.most,
              -- A woken job could starve others if it waits in a loop, or if its key has more woken jobs than a claim takes.
              l.resumed_after is not null
                and not (a.is_fair_round and (l.resumed_after >= 10 or (not l.ordered and l.since = l.served_at))) as goes_first,
              -- Jobs with an open breaker get no head start and share one priority, so that they take turns as the trial.
              a.has_open_breakers and exists (select from open_breakers(a.breakers, l.turns, l.rate_turns)) as is_trial
         from line l
        where is_open_queue(a, l, n.name, n.version, p)
        order by l.stream, l.due_at, l.head limit case when a.among is null then n.most end
     ) l
  ),
  oldest as materialized (
    -- A woken job counts as slightly older than the oldest job of its priority, whether or not that job has limits.
    -- This CTE is only evaluated if there is a woken job.
    select o.priority, least(o.since, (
             select j.scheduled_at from job j
              where j.status = 0 and j.crashes < 2 and j.lane = a.lane and j.priority = o.priority
                and j.scheduled_at >= coalesce(a.floors[array_position(a.priorities, o.priority)], '-infinity')
              order by j.lane, j.priority, j.scheduled_at, j.id limit 1)) - interval '1 microsecond' as at
      from (select priority, min(since) as since from open_queues group by priority) o
  ),
  fronts as materialized (
    -- The key queues from open_queues that come first in claim order.
    select f.*, row_number() over () as rank from (
      select l.* from (
        select l.*, case when l.goes_first and not l.is_trial then (select o.at from oldest o where o.priority = l.priority) end as first_at,
               case when l.is_trial then (select max(t.priority) from open_queues t where t.is_trial) end as trial_priority
          from open_queues l offset 0
      ) l
       order by coalesce(l.trial_priority, l.priority) + priority_boost(a, coalesce(l.first_at, l.since)) desc,
                coalesce(l.first_at, l.since), l.since, l.head
       limit case when a.among is null then a.want end
    ) f
  ),

  -- Part 2: find out how many permits each of these queues can get.
  kind as materialized (
    -- is_simple marks the usual case, in which no permits need to be counted: every queue runs one job per key at a
    -- time, and has no other limit.
    select not a.has_rates and a.breakers is null and true <> all (a.paused) and bool_and(f.is_strict and cardinality(f.turns) = 1) as is_simple
      from fronts f
  ),
  rated as materialized (
    select jsonb_object_agg(t.turn, r.room) as room, jsonb_object_agg(t.turn, r.free_at) as free_at
      from (select distinct unnest(coalesce(f.rate_turns, f.turns)) as turn from fronts f where a.has_rates) t
     cross join lateral rate_room(t.turn, permit_rate(a, t.turn), permit_window_ms(a, t.turn), a.clock) r
  ),
  needs as materialized (
    -- The permits that each key queue needs, and how many are free ("room", null if unlimited). A job cannot be
    -- claimed ahead (needs_slot) if it has a rate limit, a breaker, or a concurrency limit without a key.
    select t.rank, t.turn, t.rate_turn, ((select room from rated) ->> t.rate_turn)::int as rate_room,
           ((select free_at from rated) ->> t.rate_turn)::timestamptz as free_at,
           case when a.paused[t.no] then 0 else permit_concurrency(a, t.turn, t.no) - coalesce((a.running ->> t.turn)::int, 0) end as room,
           permit_rate(a, t.rate_turn, t.no) is not null or (a.concurrencies[t.no] is not null and right(t.turn, 1) = E'\t')
             or (a.breakers ? a.limit_names[t.no]) is true as needs_slot
      from (select t.*, array_position(a.limit_names, split_part(t.turn, E'\t', 1)) as no
              from (select f.rank, unnest(f.turns) as turn, unnest(coalesce(f.rate_turns, f.turns)) as rate_turn from fronts f
                     where not (select is_simple from kind)) t offset 0) t
  ),
  rooms as materialized (
    select array_agg(room order by rank) as room, array_agg(free_at order by rank) as free_at, array_agg(needs_slot order by rank) as needs_slot
      from (select rank, coalesce(min(least(room, rate_room)), a.want) as room, coalesce(max(free_at), '-infinity') as free_at,
                   bool_or(needs_slot) as needs_slot from needs group by rank) n
  ),

  -- Part 3: lock the first jobs of the queues, and refuse those that get no permit.
  startable as materialized (
    select c.*, f.rank, f.is_trial, c.ran or coalesce(r.needs_slot[f.rank], right(f.turns[1], 1) = E'\t') as needs_slot,
           coalesce(c.first_at, c.since) as fair_at, c.priority + priority_boost(a, coalesce(c.first_at, c.since)) as fair_level,
           least(c.scheduled_at, c.first_at) as claim_at, c.first_at is not null as goes_first
      from rooms r cross join fronts f cross join lateral (
        select j.place, j.id, coalesce(f.trial_priority, j.priority) as priority, j.priority as job_priority, j.scheduled_at,
               j.executions > 0 as ran, j.crashes >= 2 as is_suspect, j.payload is null as is_large, j.name, j.version, j.turns, j.rate_turns,
               greatest(j.scheduled_at, f.served_at) as since, case when j.waits is not null or j.undo = 2 then f.first_at end as first_at
          from (
            -- A strictly ordered queue offers only its first job.
            (select j.ctid as place, j.xmax as changed_by, j.* from job j
              where f.is_strict and is_admissible(a, j, f.turns, f.rate_turns) and (j.id = f.head or a.among is not null)
                and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null))
                -- head_row points to that job, unless the queue has changed. With cursors, looking for the job costs less than for a change.
                and j.ctid = case
                      when a.among is null and not a.more_changes and not a.limits ? 'cursors'
                       and f.id <> all (array(select c.line from line_change c where c.line is not null order by c.at))
                      then f.head_row
                      else (select h.ctid from job h where h.line = f.id and is_in_key_queue(h)
                               and (a.among is null or h.id = any (a.among) or h.parent_id = any (a.among))
                             order by h.line, key_queue_position(h), h.id limit 1) end
             offset 0)
            union all
            (select j.ctid, j.xmax, j.* from job j
              where not f.is_strict and j.line = f.id and is_in_key_queue(j) and key_queue_position(j) <= a.clock
                and is_admissible(a, j, f.turns, f.rate_turns) and (a.among is null or j.id = any (a.among) or j.parent_id = any (a.among))
                and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null))
              -- This limit is null. But the planner cannot know that, and so reads the index in order instead of sorting the queue.
              order by j.line, key_queue_position(j), j.id limit nullif(a.want, a.want))
          ) j
         -- "offset" and "limit" keep this condition out of the scans, so only the rows that are taken get locked. A row that
         -- has changed since the snapshot has another ctid.
         where case when is_rival then true when j.changed_by = '0' or is_current_row(j.place)
                    then j.place = (select k.ctid from job k where k.ctid = j.place for update skip locked) end
         -- Take at most as many jobs as there are free permits. Later queues contribute fewer jobs.
         limit case when f.is_strict then 1 else least(greatest(r.room[f.rank], 0), f.most, 3 * a.want / f.rank + 1) end
      ) c
     where coalesce(r.room[f.rank], 1) > 0
  ),
  candidates as materialized (
    -- With "among", open_queues and fronts have no limit, because their first queues may have none of those jobs. So
    -- both limits are applied here. Otherwise a job could take the position of a job in a later queue, and overtake
    -- an older job without limits.
    select s.* from startable s where a.among is null or s.rank = any (array(
      select c.rank from (
        select c.*, f.most, row_number() over (partition by f.stream order by f.due_at, f.head) as nth
          from (select distinct on (c.rank) c.* from startable c order by c.rank, c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) c
          join fronts f on f.rank = c.rank
      ) c where c.nth <= c.most order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id limit a.want))
  ),
  crowded as materialized (
    -- The candidates that get no permit, because earlier candidates use up one of their limits. The first candidate
    -- always gets its permits, so every admission makes progress.
    -- "sort" is 0 for a concurrency, 1 for a rate, 2 for a job that is suspected of crashes, and 3 for a breaker's trial.
    select id from (
      select c.id, t.room,
             row_number() over (partition by t.sort, t.turn collate "C" order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) as nth
        from candidates c cross join lateral (
          select 0 as sort, t as turn, permit_concurrency(a, t) - coalesce((a.running ->> t)::int, 0) as room from unnest(c.turns) t
          union all
          select 1, t, ((select room from rated) ->> t)::int from unnest(coalesce(c.rate_turns, c.turns)) t where a.has_rates
          union all
          select 3, open_breakers(a.breakers, c.turns, c.rate_turns), 1 where a.has_open_breakers
          union all
          select 2, '', a.suspect::int where c.is_suspect
        ) t
       where t.room is not null and (c.is_suspect or not (select is_simple from kind))
    ) t where nth > room
  ),
  weighed as materialized (
    select w.* from (
      select array_agg(c.place) as places, array_agg(c.since) as sinces from (
        select c.place, c.since from candidates c where c.id not in (select id from crowded)
         order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) c
    ) c cross join lateral weigh_costs(a, c.places, c.sinces, is_rival) w
     where a.limits ? 'costs' and c.places is not null
  ),
  contest as materialized (
    select r.* from rank_against_rivals(
      a, (select jsonb_agg(c) from (select id, priority, scheduled_at, since, fair_at, fair_level, goes_first, is_trial, turns, rate_turns from candidates) c),
      array(select id from crowded) || (select refused_ids from weighed), (select room from rated)) r
     where a.has_rivals
  ),
  refused as materialized (
    select id from crowded union all select unnest(outranked_ids) from contest union all select unnest(refused_ids) from weighed
  ),

  -- Part 4: give the bucket's slots to the other candidates.
  standing as materialized (
    -- The positions of the candidates in claim order, for the comparison with jobs without limits. The candidates
    -- then fill these positions in fair order. The arrays are null if no job without limits is due.
    select array_agg(c.level order by c.level desc, c.scheduled_at, c.id) as levels,
           array_agg(c.scheduled_at order by c.level desc, c.scheduled_at, c.id) as times,
           array_agg(c.id order by c.level desc, c.scheduled_at, c.id) as ids
      from (select c.id, c.claim_at as scheduled_at, c.priority + priority_boost(a, c.claim_at) as level from candidates c
             where a.pending_at <= a.clock and c.id not in (select id from refused)) c
  ),
  slots as materialized (
    -- Jobs without limits take part in the numbering, so that their slots stay free for the normal claim that follows.
    -- The search reads past 300 of them, because some may have no handler on this node.
    select s.*, row_number() over first as slot, sum(s.bytes) over first - s.bytes as bytes_before from (
      select c.place, c.rank, c.nth, o.ids[c.nth] as id, o.levels[c.nth] as level, o.times[c.nth] as scheduled_at, c.needs_slot,
             case when c.is_large then coalesce((
               select pg_column_size(p.payload) * case when pg_column_compression(p.payload) is null then 1 else 20 end
                 from job_payload p where p.job_id = c.id), 0) else 0 end as bytes
        from standing o cross join (
          select c.id, c.place, c.rank, c.needs_slot, c.is_large,
                 row_number() over (order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) as nth
            from candidates c where c.id not in (select id from refused)) c
      union all
      select null, null, null, j.id, j.priority + priority_boost(a, j.scheduled_at), j.scheduled_at, j.executions > 0, 0
        from unnest(a.priorities, a.floors) as t (p, floor) cross join lateral (
          select * from (
            select j.id, j.parent_id, j.name, j.version, j.priority, j.scheduled_at, j.executions from job j
             where j.status = 0 and j.crashes < 2 and j.lane = a.lane and j.priority = t.p
               and j.scheduled_at between coalesce(t.floor, '-infinity') and a.clock
             order by j.lane, j.priority, j.scheduled_at, j.id limit a.want + 300
          ) j where fits_version(a, j.version, a.versions[array_position(a.handlers, j.name)])
            and (a.among is null or j.id = any (a.among) or j.parent_id = any (a.among)) limit a.want
        ) j
       where not a.alone and a.pending_at <= a.clock and exists (select from candidates c where c.id not in (select id from refused))
    ) s window first as (order by s.level desc, s.scheduled_at, s.id, s.nth rows unbounded preceding)
  ),
  cut as materialized (
    select min(slot) as slot from slots where slot <= a.want and ((needs_slot and slot > a.free) or bytes_before >= 8000000)
  ),
  taken as materialized (
    select place, rank, slot from slots where place is not null and slot <= a.want and slot < coalesce((select slot from cut), a.want + 1)
  ),
  to_update as materialized (
    -- The key queues whose rows must be updated. A queue that started a job has a new first job. A queue that had no
    -- startable job is skipped until its rate allows a start, or else for one second. weigh_costs sets the time for a budget.
    select f.id as line, f.line_row,
           case when not f.has_claim and f.skip_until is not null then f.skip_until
                when not f.has_claim then case when r.free_at[f.rank] > a.clock then r.free_at[f.rank] else a.clock + interval '1 second' end
                when right(f.turns[1], 1) <> E'\t' or exists (select from unnest(f.turns || f.rate_turns) t where right(t, 1) <> E'\t')
                then a.clock end as not_before
      from rooms r cross join (select f.id, f.line_row, f.rank, f.turns, f.rate_turns, ((select skips from weighed) ->> f.id::text)::timestamptz as skip_until,
                                      f.rank in (select rank from taken) as has_claim from fronts f where not is_rival offset 0) f
     where f.has_claim or (a.among is null and (f.skip_until is not null
                                                or f.rank not in (select c.rank from candidates c where a.suspect or not c.is_suspect)))
  )
  select t.places, t.beginning,
         (select jsonb_agg(to_jsonb(c) || jsonb_build_object('lane', a.lane)) from candidates c where is_rival and c.place = any (t.places)),
         (select slot from cut) is not null, exists (select from slots) or l.ids is not null, least(a.next_at, (select min(free_at) from needs), w.next_at),
         l.ids, l.places, l.not_before, r.left_permits, r.left_rates, r.left_trials, r.winning_buckets, r.idle_buckets, w.charges, nullif(w.spent, '{}')
    into places, beginning, rival_jobs, cut_off, more, next_at,
         lines, line_rows, skip_until, left_permits, left_rates, left_trials, winning_buckets, idle_buckets, charges, spent_budgets
    from (select array_agg(place) as places, array_agg(place) filter (where slot <= a.free) as beginning from taken) t
   cross join (select array_agg(k.line) as ids, array_agg(k.line_row) as places, array_agg(k.not_before) as not_before from to_update k) l
    left join contest r on true left join weighed w on true;
end
$ratchet$;

-- Finds the candidates whose permits go to better jobs of rivals. All buckets use the same ranking, so two buckets never
-- leave a permit to each other.
create or replace function "ratchet".rank_against_rivals(
  a "ratchet".admission_state, own_jobs jsonb, crowded_ids uuid[], rate_rooms jsonb,
  out outranked_ids uuid[], out left_permits jsonb, out left_rates jsonb, out left_trials text[],
  out winning_buckets uuid[], out idle_buckets uuid[]
) language plpgsql as $ratchet$
begin
  with candidates as materialized (
    select * from jsonb_to_recordset(own_jobs) as c (
      id uuid, priority smallint, scheduled_at timestamptz, since timestamptz, fair_at timestamptz, fair_level int,
      goes_first boolean, is_trial boolean, turns text[], rate_turns text[])
  ),
  rivals as materialized (
    select r.kind, choose_for_rival(a, c, least(r.slots, 1000)::int) as jobs
      from (select c.kind, (array_agg(c.bucket))[1] as bucket, sum(c.slots) as slots from active_rivals(a) c
             where c.slots > 0 and coalesce(c.offered_at > a.clock - interval '1250 milliseconds', true)
               and c.declared_names && array(select distinct split_part(unnest(c.turns), E'\t', 1) from candidates c)
             group by c.kind) r
      join contender c on c.bucket = r.bucket
  ),
  entries as materialized (
    select null::bigint as kind, c.* from candidates c where c.id not in (select unnest(crowded_ids))
    union all
    (select distinct on (j.id) r.kind, j.id, j.priority, j.scheduled_at, j.since, j.fair_at, j.fair_level, j.goes_first, j.is_trial,
            j.turns, j.rate_turns
       from rivals r cross join lateral jsonb_to_recordset(r.jobs) as j (
         id uuid, priority smallint, job_priority smallint, scheduled_at timestamptz, since timestamptz, fair_at timestamptz, fair_level int,
         goes_first boolean, is_trial boolean, turns text[], rate_turns text[], name text, version int, lane text)
      -- Ignore jobs that this bucket can run itself. There is no reason to leave a permit for such a job.
      where (j.lane = a.lane and j.job_priority = any (a.priorities) and fits_version(a, j.version, a.versions[array_position(a.handlers, j.name)])
        and (not starts_with(j.turns[cardinality(j.turns)], E'#feature\t') or has_features(a.features, j.turns))) is not true order by j.id, r.kind)
  ),
  contest as materialized (
    -- A woken job goes before all other jobs of its priority, including the jobs of other buckets. The trials of all buckets share
    -- one priority, as do those of one bucket. That priority comes only from the entries, because the rivals see no other jobs.
    select c.kind, c.id, c.turns, c.rate_turns, c.since, c.scheduled_at,
           case when c.is_trial then (select max(t.priority) from entries t where t.is_trial) + priority_boost(a, c.since)
                when c.goes_first then max(c.fair_level) over same else c.fair_level end as fair_level,
           case when c.goes_first then min(c.fair_at) over same - interval '1 microsecond' else c.fair_at end as fair_at
      from entries c window same as (partition by c.priority)
  ),
  ranks as materialized (
    select c.kind, c.id, t.sort, t.turn,
           row_number() over (partition by t.sort, t.turn collate "C" order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) <= t.room as wins
      from contest c cross join lateral (
        select 0 as sort, t as turn, permit_concurrency(a, t) - coalesce((a.running ->> t)::int, 0) as room from unnest(c.turns) t
        union all
        select 1, t, (rate_rooms ->> t)::int from unnest(coalesce(c.rate_turns, c.turns)) t where a.has_rates
        union all
        select 3, open_breakers(a.breakers, c.turns, c.rate_turns), 1 where a.has_open_breakers) t where t.room is not null
  ),
  outranked as materialized (select id, sort, turn from ranks where kind is null and not wins)
  select array_agg(o.id), jsonb_object_agg(o.turn, true) filter (where o.sort = 0), jsonb_object_agg(o.turn, true) filter (where o.sort = 1),
         array_agg(o.turn) filter (where o.sort = 3),
         array(select c.bucket from active_rivals(a) c where c.slots > 0 and c.offered_at is null
                  and c.kind in (select r.kind from ranks r where r.wins and (r.sort, r.turn) in (select sort, turn from outranked))),
         array(select c.bucket from active_rivals(a) c where c.kind in (select kind from rivals r where r.jobs is null))
    into outranked_ids, left_permits, left_rates, left_trials, winning_buckets, idle_buckets from outranked o;
end
$ratchet$;

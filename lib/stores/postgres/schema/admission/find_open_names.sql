-- Finds out how many jobs of each name may start. Only the permits that all jobs of a name share count here, so that a
-- name which is blocked as a whole costs no search through its keys.
create or replace function "ratchet".find_open_names(inout a "ratchet".admission_state) language plpgsql as $ratchet$
begin
  with due as materialized (select * from first_key_queues(a, 'due')),
  uses as materialized (
    select u.job, a.paused[u.no] as is_paused, a.rates[u.no] is not null or u.shared or (a.breakers ? a.limit_names[u.no]) is true as needs_slot,
           r.free_at,
           least(r.room, case when u.shared and a.full_permits ? (a.limit_names[u.no] || E'\t') then 0
                              when u.shared then a.concurrencies[u.no] - coalesce((a.running ->> (a.limit_names[u.no] || E'\t'))::int, 0) end) as room
      from jsonb_to_recordset(a.limits -> 'uses') as u (job text, no int, shared boolean, shared_rate boolean)
     cross join lateral rate_room(a.limit_names[u.no] || E'\t', case when u.shared_rate then a.rates[u.no] end, a.windows_ms[u.no], a.clock) r
     where u.job in (select name from due)
  ),
  names as materialized (
    select d.name, d.version, max(u.free_at) as free_at,
           case when bool_or(u.is_paused) then 0
                -- Take one job more than there are free slots, to find out whether another job is waiting for a slot.
                else least(a.want, min(u.room), case when bool_or(u.needs_slot) then a.free + 1 end) end as most
      from due d left join uses u on u.job = d.name group by d.name, d.version
  )
  select array_agg(name) filter (where most > 0), array_agg(version) filter (where most > 0), array_agg(most) filter (where most > 0),
         min(coalesce(free_at, a.clock + interval '1 second'))
    into a.open_names, a.open_versions, a.open_counts, a.next_at from names;
  a.has_due_queues := a.next_at is not null;
end
$ratchet$;

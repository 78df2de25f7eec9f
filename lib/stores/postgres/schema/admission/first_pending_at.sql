-- When the bucket's first job without limits is due. Jobs that are suspected of crashes have their own index.
create or replace function "ratchet".first_pending_at(a "ratchet".admission_state, out due_at timestamptz) language plpgsql as $ratchet$
begin
  select min(j.scheduled_at) into due_at from (
    select j.scheduled_at from unnest(a.priorities, a.floors) as t (p, floor) cross join lateral (
      select j.scheduled_at from job j
       where j.status = 0 and j.crashes < 2 and j.lane = a.lane and j.priority = t.p and j.scheduled_at >= coalesce(t.floor, '-infinity')
       order by j.lane, j.priority, j.scheduled_at, j.id limit 1) j
    union all
    (select j.scheduled_at from job j where j.status = 0 and j.crashes >= 2 and j.lane = a.lane order by j.lane, j.scheduled_at limit 1)
  ) j;
end
$ratchet$;

-- Finds used-up rates that several key queues share, such as the rate of a tenant, so that the next search skips all those
-- queues. If each search only postponed a few, the first would be due again before the queues behind them were reached.
create or replace function "ratchet".find_spent_rates(a "ratchet".admission_state, out permits jsonb, out next_at timestamptz)
language plpgsql as $ratchet$
begin
  select jsonb_object_agg(t.turn, true), least(a.next_at, min(r.free_at)) into permits, next_at from (
    select turn from unnest(a.open_names, a.open_versions) as n (name, version) cross join unnest(a.streams) as p
     cross join lateral (
       select l.turns, l.rate_turns from line l where is_open_queue(a, l, n.name, n.version, p) order by l.stream, l.due_at limit 2000
     ) l cross join unnest(coalesce(l.rate_turns, l.turns)) as turn
     group by turn having count(*) > 1
  ) t cross join lateral rate_room(t.turn, permit_rate(a, t.turn), permit_window_ms(a, t.turn), a.clock) r
   where r.room = 0;
end
$ratchet$;

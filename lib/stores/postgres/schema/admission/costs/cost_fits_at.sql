-- When the costs that count against a rate will have fallen to "room", or null if they are not above it now.
create or replace function "ratchet".cost_fits_at(of_turn text, room numeric, span_ms float8, clock timestamptz)
returns timestamptz language plpgsql stable as $ratchet$
begin
  return (
    select greatest(c.at + span_ms * interval '1 millisecond', case when c.buckets <> '{}' then clock + interval '20 milliseconds' end)
      from (select c.at, c.buckets, sum(c.cost) over (order by c.at desc, c.slot_ms desc) as total from limit_cost c
             where c.turn = of_turn collate "C"
               and c.at > clock - (span_ms + case when c.buckets = '{}' then 0 else 5000 end) * interval '1 millisecond') c
     where c.total > greatest(room, 0) order by c.total, c.at desc limit 1);
end
$ratchet$;

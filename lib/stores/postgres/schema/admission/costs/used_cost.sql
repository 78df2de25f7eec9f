-- The sum of the costs that count against a rate with a window of "span_ms" at "clock".
create or replace function "ratchet".used_cost(of_turn text, span_ms float8, clock timestamptz)
returns numeric language plpgsql stable set search_path = "ratchet", pg_temp as $ratchet$
begin
  return (select coalesce(sum(c.cost), 0) from limit_cost c
           where c.turn = of_turn collate "C"
             and c.at > clock - (span_ms + case when c.buckets = '{}' then 0 else 5000 end) * interval '1 millisecond');
end
$ratchet$;

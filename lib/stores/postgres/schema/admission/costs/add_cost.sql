-- Adds a cost to an entry of a budget. "confirmer" is the bucket that will confirm the start, or null for a cost that a handler has reported.
-- A new entry makes room by deleting the budget's expired entries. Those of an idle budget are deleted when a node declares its limits.
create or replace function "ratchet".add_cost(of_turn text, of_slot_ms bigint, amount numeric, window_ms float8, clock timestamptz, confirmer uuid)
returns void language plpgsql as $ratchet$
declare
  total numeric;
begin
  insert into limit_cost as c (turn, slot_ms, cost, at, keep_until, buckets)
  values (of_turn, of_slot_ms, amount, clock, to_timestamp((of_slot_ms + ceil(window_ms / 200) + window_ms + 10000) / 1000), array_remove(array[confirmer], null))
  on conflict (turn, slot_ms) do update
     set cost = c.cost + amount, at = greatest(c.at, clock), keep_until = greatest(c.keep_until, excluded.keep_until),
         buckets = array_remove(c.buckets, confirmer) || excluded.buckets
  returning c.cost into total;
  if total > amount then return; end if;
  delete from limit_cost c where c.ctid = any (array(
    select o.ctid from limit_cost o
     where o.turn = of_turn collate "C" and o.slot_ms < of_slot_ms - window_ms::bigint and (o.keep_until < least(clock, now())) is true
     order by o.turn, o.slot_ms for update skip locked));
end
$ratchet$;

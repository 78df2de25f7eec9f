-- The beginning of the slot that a cost belongs to, in milliseconds since 1970, as in slotOf of store/rules/budgets.ts.
create or replace function "ratchet".cost_slot(window_ms float8, clock timestamptz) returns bigint language sql stable as $ratchet$
  select (floor(date_part('epoch', clock) * 1000 / ceil(window_ms / 200)) * ceil(window_ms / 200))::bigint
$ratchet$;

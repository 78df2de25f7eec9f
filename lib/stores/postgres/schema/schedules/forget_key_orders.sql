-- Removes the order of the keys in a payload or a context of a schedule or an occurrence, when that value is erased or
-- encrypted. A trigger does this, because nodes of 0.4.0 change those values without knowing the column key_orders.
create or replace function "ratchet".forget_key_orders() returns trigger language plpgsql
set search_path = "ratchet", pg_temp as $ratchet$
begin
  if (jsonb_typeof(new.payload) in ('object', 'array')) is not true then new.key_orders := new.key_orders - 'payloadOrder'; end if;
  if new.extras -> 'context' is null then new.key_orders := new.key_orders - 'contextOrder'; end if;
  new.key_orders := nullif(new.key_orders, '{}');
  return new;
end
$ratchet$;

-- Keeps the retention of 0.4.0 from deleting an idempotency key that its live job still holds.
create or replace function "ratchet".keep_held_key()
returns trigger language plpgsql set search_path to "ratchet", pg_temp as $ratchet$
begin
  return case when not key_is_held(old, 'infinity', true) then old end;
end
$ratchet$;

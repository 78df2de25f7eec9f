-- Sets has_key_numbers at the commit, so that an open transaction of the app does not lock the limit's row. It runs as
-- its owner, because the app may have switched its role by then.
--
-- The flag changes for the first key of a limit that gets numbers of its own.
create or replace function "ratchet".note_key_numbers()
returns trigger language plpgsql security definer set search_path = "ratchet", pg_temp as $ratchet$
begin
  -- Any role could attach this function to a temporary table.
  if tg_relid <> 'limit_key'::regclass then return null; end if;
  update limit_rule set has_key_numbers = true where name = split_part(new.turn, E'\t', 1) collate "default" and not has_key_numbers;
  return null;
end
$ratchet$;

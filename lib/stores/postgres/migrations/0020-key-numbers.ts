/**
 * The part of migration 20 that lets `limits.set` for one key run in a transaction of the app. The first key of a limit
 * with its own numbers also changes the limit's row, and that row must not stay locked while the transaction is open.
 */
export const KEY_NUMBERS = String.raw`
-- Runs as its owner, because the app may have switched to a role without privileges by the time of its commit.
create or replace function $schema$.note_key_numbers()
returns trigger language plpgsql security definer set search_path = $schema$, pg_temp as $ratchet$
begin
  -- Any role could attach this function to a temporary table.
  if tg_relid <> 'limit_key'::regclass then return null; end if;
  update limit_rule set has_key_numbers = true where name = split_part(new.turn, E'\t', 1) collate "default" and not has_key_numbers;
  return null;
end
$ratchet$;

drop trigger if exists key_numbers_set on $schema$.limit_key;
create constraint trigger key_numbers_set after insert on $schema$.limit_key deferrable initially deferred
  for each row execute function $schema$.note_key_numbers();
`;

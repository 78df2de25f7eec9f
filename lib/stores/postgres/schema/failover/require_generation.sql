-- Raises an error if the generation that the caller has checked is no longer the current generation.
create or replace function "ratchet".require_generation(checked bigint) returns boolean language plpgsql stable
  set search_path = "ratchet", pg_temp as $ratchet$
begin
  if pg_is_in_recovery() then
    raise exception 'this server is a standby' using errcode = 'read_only_sql_transaction';
  end if;
  if exists (select from live_generation l where l.number = checked and l.table_oid = l.tableoid) then return true; end if;
  -- Accept a missing row in the first generation, because test helpers often empty all tables.
  if checked = 0 and not exists (select from generation g where g.is_only) then return true; end if;
  if exists (select from live_generation l where l.number < checked and l.table_oid = l.tableoid) then
    raise exception 'this server is no longer the primary' using errcode = 'read_only_sql_transaction';
  end if;
  raise exception 'the database has restarted or failed over, and this node must check for lost commits before it continues'
    using errcode = 'RTG01';
end
$ratchet$;

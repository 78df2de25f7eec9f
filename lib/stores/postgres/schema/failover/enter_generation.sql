-- Returns the number of the current generation, which is at least "known". Starts a new generation if the previous one
-- has ended. The new number includes the elapsed seconds. Otherwise it could repeat the number of a generation whose
-- own start was lost in a crash.
--
-- A standby gets a clear error, because it cannot read unlogged tables, and PostgreSQL's own error for that has a
-- misleading SQLSTATE. sql/generation.ts explains generations.
create or replace function "ratchet".enter_generation(known bigint) returns bigint language plpgsql
  set search_path = "ratchet", pg_temp as $ratchet$
declare
  entered bigint;
  is_first boolean;
  current_timeline text;
begin
  if pg_is_in_recovery() then
    raise exception 'this server is a standby' using errcode = 'read_only_sql_transaction';
  end if;
  select l.number into entered from live_generation l where l.number >= known and l.table_oid = l.tableoid;
  if found then return entered; end if;
  insert into generation (number) values (known) on conflict do nothing;
  is_first := found;
  perform from generation g where g.is_only for update;
  select l.number into entered from live_generation l where l.number >= known and l.table_oid = l.tableoid;
  if found then return entered; end if;
  begin
    current_timeline := left(pg_walfile_name(pg_current_wal_lsn()), 8);
  exception when others then
    -- Ignore the error. A host that uses its own storage instead of a write-ahead log may reject these functions.
  end;
  entered := known;
  if not is_first then
    update generation g
       set number = greatest(g.number, known) + 1000000 + greatest(0, date_part('epoch', clock_timestamp() - g.began_at))::bigint,
           began_at = clock_timestamp(),
           heartbeats = (select jsonb_object_agg(n.id, extract(epoch from n.heartbeat_at)) from node n)
     where g.is_only
    returning g.number into entered;
    -- Advance the sequence of node epochs and lock tokens, so that lost numbers are never issued again. A role without
    -- the UPDATE privilege cannot call setval, and must fetch the numbers one by one.
    if has_sequence_privilege('node_epoch', 'update') then
      perform setval('node_epoch', nextval('node_epoch') + 1000000);
    else
      perform count(nextval('node_epoch')) from generate_series(1, 1000000);
    end if;
  end if;
  update generation g
     set timeline = current_timeline, promoted_at = case when g.timeline <> current_timeline then g.began_at else g.promoted_at end
   where g.is_only;
  delete from live_generation l where l.number >= 0;
  insert into live_generation values (entered, 'live_generation'::regclass);
  return entered;
end
$ratchet$;

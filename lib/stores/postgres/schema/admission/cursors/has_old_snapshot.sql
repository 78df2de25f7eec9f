-- True if PostgreSQL still keeps the marker that postpone_renewal has left. Once a renewal is due, that proves a snapshot which
-- is older than the whole pause. The marker shows every cause, also a standby or a replication slot, and needs no privilege.
create or replace function "ratchet".has_old_snapshot() returns boolean language plpgsql as $ratchet$
declare
  -- A marker that another admission is leaving right now lies outside this range.
  newest_marker constant bigint := (select -c.no from current_cursors() c);
  read_before bigint;
begin
  -- The first scan tells the index which entries no snapshot needs, so the second scan reads only the others.
  for scan in 1 .. 2 loop
    read_before := pg_stat_get_xact_tuples_returned(to_regclass('admission_cursor_pkey'));
    perform from admission_cursor c where c.no between newest_marker and -1 order by c.no;
  end loop;
  return coalesce(pg_stat_get_xact_tuples_returned(to_regclass('admission_cursor_pkey')) > read_before, false);
end
$ratchet$;

-- If a renewal of the cursors is due, sets the time of the next one, and leaves a marker for has_old_snapshot. The marker is a
-- deleted row with a negative number. The function needs the lock of admissions, which may be shared, and it never waits.
create or replace function "ratchet".postpone_renewal(pause interval) returns void language plpgsql as $ratchet$
declare
  -- The statements of busy nodes have snapshots too, and an admission may wait half a second for the lock.
  min_pause constant interval := '2 seconds';
  due_no constant bigint := (select c.no from current_cursors() c where c.may_renew);
  marker constant bigint := -(due_no + 1);
begin
  perform from admission_cursor c where c.no = due_no for update skip locked;
  if not found then return; end if;
  update admission_cursor c set no = due_no + 1, renew_at = clock_timestamp() + greatest(min_pause, pause) where c.no = due_no;
  insert into admission_cursor (no, renew_at) values (marker, 'infinity');
  delete from admission_cursor c where c.no = marker;
end
$ratchet$;

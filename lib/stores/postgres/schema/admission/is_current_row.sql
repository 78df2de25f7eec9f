-- True if this version of a job's row is still the latest. The function is volatile, so it sees what has been committed since the
-- caller's statement began. Locking an outdated version would lock the latest one instead, and run a part of the caller's plan again.
-- A bulk action changes the jobs of a key queue faster than that, so an admission would follow the action through the whole queue.
create or replace function "ratchet".is_current_row(place tid) returns boolean language plpgsql as $ratchet$
begin
  return exists (select from job j where j.ctid = place);
end
$ratchet$;

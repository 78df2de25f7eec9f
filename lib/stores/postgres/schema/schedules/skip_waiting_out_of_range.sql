-- Skips the waiting occurrences that lie outside the new dates of a schedule.
create or replace function "ratchet".skip_waiting_out_of_range() returns trigger language plpgsql
set search_path = "ratchet", pg_temp as $ratchet$
begin
  update occurrence set outcome = 'skipped', job_id = null, decided_at = new.updated_at
   where schedule_id = new.id and outcome = 'waiting' and not triggered and (due_at < new.from_at or due_at > new.until_at);
  return null;
end
$ratchet$;

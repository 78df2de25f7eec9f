-- Pauses a job that a dormant schedule has just created, because it was triggered or a node of 0.4.0 has started a queued run.
create or replace function "ratchet".hold_new_jobs() returns trigger language plpgsql set search_path = "ratchet", pg_temp as $ratchet$
begin
  perform hold_schedule_jobs(array[new.id]);
  return null;
end
$ratchet$;

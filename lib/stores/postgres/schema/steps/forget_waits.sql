-- Deletes the open waits of a job that has left the table job.
create or replace function "ratchet".forget_waits() returns trigger language plpgsql
  set search_path = "ratchet", pg_temp set enable_seqscan = off as $ratchet$
begin
  delete from step_wait w where w.job_id = old.id;
  return null;
end
$ratchet$;

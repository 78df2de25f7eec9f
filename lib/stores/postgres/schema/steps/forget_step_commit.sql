-- Deletes the step_commit rows of a deleted step. A trigger does this, because the retention and a redrive both
-- delete steps.
create or replace function "ratchet".forget_step_commit() returns trigger language plpgsql
  set search_path = "ratchet", pg_temp set enable_seqscan = off as $ratchet$
begin
  delete from step_commit c where c.job_id = old.job_id and c.name = old.name;
  return null;
end
$ratchet$;

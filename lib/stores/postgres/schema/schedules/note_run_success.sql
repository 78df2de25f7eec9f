-- Adds a row to schedule_success if the job of a schedule has succeeded.
--
-- A trigger does this, so that the note commits with the outcome. The notes are
-- rows of their own, because the app may have locked the schedule's row.
create or replace function "ratchet".note_run_success() returns trigger language plpgsql
set search_path = "ratchet", pg_temp set enable_seqscan = off as $ratchet$
declare
  is_canceled boolean;
begin
  -- A cached plan would lock every partition, and so wait for retention. This plan skips those from before the job.
  execute 'select true from job_history where id = $1 and ended_at >= $2 and outcome = ''canceled''' into is_canceled
    using old.id, old.created_at - interval '1 day';
  -- A success may leave no history, but a failure or a cancel always leaves a row.
  insert into schedule_success select old.metadata ->> 'ratchet:schedule', old.metadata ->> 'ratchet:scheduledFor'
   where old.metadata ->> 'ratchet:scheduledFor' <> '' and not exists (select from dead_letter d where d.id = old.id)
     and is_canceled is null and exists (select from schedule s where s.id = old.metadata ->> 'ratchet:schedule')
      on conflict do nothing;
  return null;
end
$ratchet$;

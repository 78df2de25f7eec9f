-- Removes the hold that a schedule's job had when it failed, and holds the redriven job if its schedule is dormant. The
-- trigger runs at the end of the statement and after note_redrive, so the job is live and has its undo state.
create or replace function "ratchet".hold_redriven_run() returns trigger language plpgsql
set search_path = "ratchet", pg_temp set enable_seqscan = off as $ratchet$
begin
  if not exists (select from job j where j.id = old.id) then return null; end if;
  update job j set metadata = j.metadata - 'ratchet:hold' where j.id = old.id and j.metadata ->> 'ratchet:hold' is not null;
  perform hold_schedule_jobs(array[s.id]) from schedule s where s.id = old.metadata ->> 'ratchet:schedule' and s.dormant_at is not null;
  return null;
end
$ratchet$;

-- Pauses the jobs of dormant schedules, and marks them, so that update_dormancy resumes no job that an operator has
-- paused. A running job finishes its execution first. The rule must match needsHold in store/rules/dormancy.ts.
create or replace function "ratchet".hold_schedule_jobs(schedule_ids text[]) returns void language plpgsql
set search_path = "ratchet", pg_temp set enable_seqscan = off as $ratchet$
begin
  update job j
     set status = case j.status when 1 then 1 else 2 end, pause_requested = (j.status = 1), was_paused = true,
         metadata = j.metadata || '{"ratchet:hold": "dormant"}'
   where j.id = any (array(
    select h.id from job h
     where h.metadata ->> 'ratchet:schedule' = any (schedule_ids) and h.status <> 2 and not h.pause_requested and h.undo is distinct from 2
       for update skip locked));
end
$ratchet$;

-- Makes a new job wait for a job that onConflict "interrupt" has canceled, as asSuccessor in store/rules/interrupts.ts does.
create or replace function "ratchet".wait_for_job(job_id uuid, awaited_id uuid)
returns boolean language plpgsql set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
declare
  note constant jsonb := jsonb_build_object('waitsFor', awaited_id);
begin
  update job j
     set metadata = case when j.metadata is null then jsonb_build_object('ratchet:extras', note)
                         when jsonb_typeof(j.metadata) = 'object' and j.metadata <> '{}'
                           then j.metadata || jsonb_build_object('ratchet:extras', coalesce(j.metadata -> 'ratchet:extras', '{}') || note)
                         else jsonb_build_object('ratchet:extras', note || jsonb_build_object('metadata', j.metadata)) end
   where j.id = job_id;
  return reserve_job(job_id, 'awaits-predecessor', false);
end
$ratchet$;

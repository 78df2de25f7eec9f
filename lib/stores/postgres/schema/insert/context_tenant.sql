-- Returns a field of a job's saved context. A job from before the option context.tenant has its tenant only there.
create or replace function "ratchet".context_tenant(job_id uuid, field text)
returns text language plpgsql stable strict set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
begin
  return nullif(saved_extras(job_id) -> 'context' ->> field, '');
end
$ratchet$;

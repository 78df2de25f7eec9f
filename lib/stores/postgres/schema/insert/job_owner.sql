-- Returns the name and tenant of a live job. The function runs as its owner, because a role that may only enqueue
-- cannot read the metadata of jobs.
create or replace function "ratchet".job_owner(job_id uuid, out name text, out tenant text)
language plpgsql stable security definer set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
begin
  select j.name, j.metadata #>> '{ratchet:extras,tenant}' into name, tenant from job j where j.id = job_id;
end
$ratchet$;

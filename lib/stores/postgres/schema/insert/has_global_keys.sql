-- True if a worker has declared the job with perTenant: false. The function runs as its owner, for a role that may only enqueue.
create or replace function "ratchet".has_global_keys(name text)
returns boolean language plpgsql stable security definer set search_path to "ratchet", pg_temp as $ratchet$
begin
  return exists (select from job_scope s where s.job_name = name and s.has_global_keys);
end
$ratchet$;

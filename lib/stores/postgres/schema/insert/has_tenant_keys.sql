-- Reads job_scope with the rights of its owner, for a role that may only enqueue. Returns null if the job needs no
-- tenant.
create or replace function "ratchet".has_tenant_keys(name text)
returns boolean language plpgsql stable security definer set search_path to "ratchet", pg_temp as $ratchet$
begin
  return (select s.has_tenant_keys from job_scope s where s.job_name = name);
end
$ratchet$;

-- Does the work of unstored_tenant for a caller that may not read the job, or does not know the option context.tenant. The function
-- runs as its owner. So it takes the field from what the workers have declared, and reveals nothing else of the metadata.
create or replace function "ratchet".declared_tenant(job_id uuid)
returns text language plpgsql stable strict security definer set search_path to "ratchet", pg_temp as $ratchet$
declare
  extras constant jsonb := saved_extras(job_id);
  field text;
begin
  if extras ?| '{tenant,hasNoTenant}' or (extras ?| '{context,encrypted}') is not true then return extras ->> 'tenant'; end if;
  -- Services that share a schema can name different fields.
  select min(s.tenant_field) into field from job_scope s having count(distinct s.tenant_field) = 1;
  if field is null or extras ? 'encrypted' then return E'\x1f' || job_id::text; end if;
  return nullif(extras -> 'context' ->> field, '');
end
$ratchet$;

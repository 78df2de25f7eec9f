-- Returns the tenant of a key's job that is stored without one, as seenBy in store/rules/keys.ts does. "given" is the job
-- that asks for the key. If a tenant asks, and the context cannot be read here, the result starts with U+001F, which no tenant
-- contains. The job's id and its encrypted metadata follow. The caller can then repeat its call with the answer in "owners".
create or replace function "ratchet".unstored_tenant(job_id uuid, given jsonb)
returns text language plpgsql stable strict set search_path to "ratchet", pg_temp as $ratchet$
declare
  extras jsonb;
begin
  -- Nodes of 0.4.0 send no "owners", and would not understand the rejection.
  if given #>> '{metadata,ratchet:extras,tenant}' is null or not given ?| '{owners,is_sql}' then return context_tenant(job_id, given ->> 'tenant_field'); end if;
  if given ? 'is_sql' then return declared_tenant(job_id); end if;
  if given -> 'owners' ? job_id::text then return nullif(given -> 'owners' ->> job_id::text, ''); end if;
  extras := saved_extras(job_id);
  if extras is null and not (has_table_privilege('dead_letter', 'select') and has_table_privilege('job_history', 'select')) then return declared_tenant(job_id); end if;
  return coalesce(extras ->> 'tenant', nullif(extras -> 'context' ->> (given ->> 'tenant_field'), ''),
                  case when not extras ? 'hasNoTenant' then E'\x1f' || job_id::text || ' ' || (extras ->> 'encrypted') end);
end
$ratchet$;

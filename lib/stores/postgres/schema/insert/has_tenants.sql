-- True if a worker has the option context.tenant, or if any key is stored in a tenant's scope. Otherwise a call without a
-- tenant need not look at the scopes. The function runs as its owner, for a role that may only enqueue.
create or replace function "ratchet".has_tenants()
returns boolean language plpgsql stable security definer set search_path to "ratchet", pg_temp set enable_seqscan to 'off' set enable_sort to 'off' as $ratchet$
begin
  -- Each "order by" names a partial index, which is empty in an app without tenants.
  return coalesce(
    (select true from job_scope s order by s.job_name limit 1),
    (select true from idempotency_key k where strpos(k.key, E'\x1ftenant\x1f') = 1 order by regexp_replace(k.key, E'^\x1ftenant\x1f[^\x1f]*\x1f', '') limit 1),
    (select true from job j where j.business_key is not null and j.metadata #>> '{ratchet:extras,tenant}' is not null
      order by regexp_replace(j.business_key, E'^\x1ftenant\x1f[^\x1f]*\x1f', '') limit 1),
    false);
end
$ratchet$;

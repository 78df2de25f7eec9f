-- Returns the live job that holds another form of a business key, as findHolder in store/rules/keys.ts does. That is a job of
-- the same name that holds the key's twin, or that holds the key in any scope if the taker has no tenant.
create or replace function "ratchet".twin_holder(job_name text, key text, tenant text)
returns uuid language plpgsql stable set search_path to "ratchet", pg_temp set enable_seqscan to 'off' set enable_sort to 'off' set plan_cache_mode to 'force_generic_plan' as $ratchet$
begin
  if tenant is not null then
    return (select j.id from job j where j.business_key = twin_key(key, tenant)
               and (j.name = job_name and coalesce(j.metadata #>> '{ratchet:extras,tenant}', tenant) = tenant) is true);
  end if;
  -- "is true" keeps the planner from choosing another index while a table is empty. So does "order by", without which
  -- a plan that was made while no job had a business key would read all business keys.
  return (select j.id from job j where regexp_replace(j.business_key, E'^\x1ftenant\x1f[^\x1f]*\x1f', '') = key
             and j.metadata #>> '{ratchet:extras,tenant}' is not null and j.business_key <> key and (j.name = job_name) is true
           order by j.metadata #>> '{ratchet:extras,tenant}' limit 1);
end
$ratchet$;

-- Locks a business key across the scopes, for a schedule or a redrive, and returns true if no twin_holder has the key. The function
-- is volatile, so that it sees a job which was committed during the wait. With "raises", such a job is a unique violation.
create or replace function "ratchet".lock_twins(job_name text, key text, tenant text, raises boolean)
returns boolean language plpgsql set search_path to "ratchet", pg_temp as $ratchet$
begin
  if starts_with(key, E'\x1ftenant\x1f') or tenant is null and has_tenants() then
    perform lock_key_scopes(array[job_name], null, array[key]);
  end if;
  if twin_holder(job_name, key, tenant) is null then return true; end if;
  if raises then
    raise unique_violation using message = 'Another job took the business key at the same time.', constraint = 'job_business_key_twin';
  end if;
  return false;
end
$ratchet$;

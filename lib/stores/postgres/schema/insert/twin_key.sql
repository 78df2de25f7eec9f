-- Returns the form that a tenant's key would have if perTenant were switched on or off. Returns null without a tenant.
--
-- A key of a perTenant job is stored as scopedKey in jobs/rules/tenants.ts builds it. While perTenant is being turned on or
-- off, a tenant's calls use both the scoped and the bare form.
create or replace function "ratchet".twin_key(key text, tenant text) returns text language sql immutable
return case when starts_with(key, E'\x1ftenant\x1f') then substr(key, length(tenant) + 10) else E'\x1ftenant\x1f' || tenant || E'\x1f' || key end;

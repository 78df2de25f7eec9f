-- Returns the form that a tenant's key would have if perTenant were switched on or off. Returns null without a tenant.
--
-- A tenant's key is stored as scopedKey in jobs/rules/tenants.ts builds it. The key is bare if the call has no tenant, if the
-- job has perTenant: false, or if 0.4.0 has stored the key without perTenant: true.
create or replace function "ratchet".twin_key(key text, tenant text) returns text language sql immutable
return case when starts_with(key, E'\x1ftenant\x1f') then substr(key, length(tenant) + 10) else E'\x1ftenant\x1f' || tenant || E'\x1f' || key end;

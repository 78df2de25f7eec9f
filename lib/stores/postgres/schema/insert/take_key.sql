-- Takes an idempotency key, and returns nulls. If the key or its twin is taken, the function returns the owner instead.
-- The owner's tenant can be unknown, as unstored_tenant says.
create or replace function "ratchet".take_key(new_key text, new_id uuid, new_name text, new_tenant text, expiry timestamptz, offset_ms float8,
  given jsonb, has_default_period boolean, out id uuid, out name text, out tenant text)
language plpgsql set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
declare
  twin idempotency_key;
begin
  insert into idempotency_key as k (key, job_id, expires_at, name, named_until, tenant, lasts_while_live)
  values (new_key, new_id, expiry, new_name, expiry, new_tenant, has_default_period)
      on conflict (key) do update set job_id = new_id, expires_at = expiry, name = new_name, named_until = expiry, tenant = new_tenant, lasts_while_live = has_default_period
   where not key_is_held(k, clock_timestamp() + offset_ms * interval '1 millisecond', has_default_period);
  if not found then
    -- The insert has locked the key's row, so the row still exists.
    select k.job_id, case when k.named_until = k.expires_at then k.name end, case when k.named_until = k.expires_at then k.tenant end
      into strict id, name, tenant from idempotency_key k where k.key = new_key;
    tenant := coalesce(tenant, unstored_tenant(id, given));
    return;
  end if;
  if new_tenant is null then return; end if;

  if starts_with(new_key, E'\x1ftenant\x1f') then
    select k.* into twin from idempotency_key k where k.key = twin_key(new_key, new_tenant);
  else
    -- Both forms write the scoped row, so one open transaction waits for the other. Retention deletes this expired row.
    insert into idempotency_key as k (key, job_id, expires_at, tenant) values (twin_key(new_key, new_tenant), '00000000-0000-0000-0000-000000000000', 'epoch', new_tenant)
        on conflict (key) do update set job_id = k.job_id returning k.* into twin;
  end if;
  if key_is_held(twin, clock_timestamp() + offset_ms * interval '1 millisecond', has_default_period) then
    if twin.named_until is distinct from twin.expires_at then twin.name := null; twin.tenant := null; end if;
    if twin.name <> new_name then return; end if;
    twin.tenant := coalesce(twin.tenant, unstored_tenant(twin.job_id, given));
    if twin.tenant <> new_tenant and not starts_with(twin.tenant, E'\x1f') then return; end if;
    -- The new row expires instead of being deleted, because a role that only enqueues may not delete.
    update idempotency_key k set job_id = twin.job_id, expires_at = 'epoch' where k.key = new_key;
    select twin.job_id, twin.name, twin.tenant into id, name, tenant;
  end if;
end
$ratchet$;

-- The signature of schema 21. An enqueue that waits for migration 22 is inside this function or calls it next, and would fail if it were dropped.
create or replace function "ratchet".take_key(new_key text, new_id uuid, new_name text, new_tenant text, expiry timestamptz, offset_ms float8,
  tenant_field text default null, out id uuid, out name text, out tenant text)
language plpgsql set search_path to "ratchet", pg_temp as $ratchet$
begin
  select k.id, k.name, k.tenant into id, name, tenant
    from take_key(new_key, new_id, new_name, new_tenant, expiry, offset_ms, jsonb_build_object('tenant_field', tenant_field), false) k;
end
$ratchet$;

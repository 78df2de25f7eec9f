/**
 * Keeps the keys of tenants apart, as a part of migration 20. A key of a `perTenant` job is stored as `scopedKey` in
 * jobs/tenants.ts builds it. The scoped and the bare form of a key are twins: while `perTenant` is being turned on or
 * off, a tenant's calls use both forms. The SQL must not change once it is released.
 */
export const TENANT_KEYS = String.raw`
alter table $schema$.idempotency_key add column if not exists tenant text;
create index if not exists idempotency_key_tenant on $schema$.idempotency_key (tenant) where tenant is not null;
create index if not exists idempotency_key_twin on $schema$.idempotency_key (regexp_replace(key, E'^\x1ftenant\x1f[^\x1f]*\x1f', '')) where strpos(key, E'\x1ftenant\x1f') = 1;
create unique index if not exists job_business_key_twin on $schema$.job
  (regexp_replace(business_key, E'^\x1ftenant\x1f[^\x1f]*\x1f', ''), (metadata #>> '{ratchet:extras,tenant}'), name)
  where business_key is not null and metadata #>> '{ratchet:extras,tenant}' is not null;
create table if not exists $schema$.job_scope (job_name text primary key, has_tenant_keys boolean not null);

create or replace function $schema$.has_tenant_keys(name text)
returns boolean language plpgsql stable security definer set search_path to $schema$, pg_temp as $ratchet$
begin
  return (select s.has_tenant_keys from job_scope s where s.job_name = name);
end
$ratchet$;

create or replace function $schema$.job_owner(job_id uuid, out name text, out tenant text)
language plpgsql stable security definer set search_path to $schema$, pg_temp set enable_seqscan to 'off' as $ratchet$
begin
  select j.name, j.metadata #>> '{ratchet:extras,tenant}' into name, tenant from job j where j.id = job_id;
end
$ratchet$;

create or replace function $schema$.is_held_in_scope(job_name text, bare_key text, bare_business_key text, held_at timestamptz)
returns boolean language plpgsql stable security definer set search_path to $schema$, pg_temp set enable_seqscan to 'off' set plan_cache_mode to 'force_generic_plan' as $ratchet$
begin
  -- "is true" keeps the planner from choosing another index while a table is empty.
  return exists (select from idempotency_key k where regexp_replace(k.key, E'^\x1ftenant\x1f[^\x1f]*\x1f', '') = bare_key and strpos(k.key, E'\x1ftenant\x1f') = 1
                    and (k.name = job_name and k.expires_at > held_at) is true)
      or exists (select from job j where regexp_replace(j.business_key, E'^\x1ftenant\x1f[^\x1f]*\x1f', '') = bare_business_key
                    and j.metadata #>> '{ratchet:extras,tenant}' is not null and j.business_key <> bare_business_key and (j.name = job_name) is true);
end
$ratchet$;

create or replace function $schema$.context_tenant(job_id uuid, field text)
returns text language plpgsql stable strict set search_path to $schema$, pg_temp set enable_seqscan to 'off' as $ratchet$
declare
  saved jsonb;
begin
  select j.metadata into saved from job j where j.id = job_id;
  if not found and has_table_privilege('dead_letter', 'select') and has_table_privilege('job_history', 'select') then
    -- As in insert_job, this plan skips the partitions from before the time in the job's id.
    execute 'select metadata from dead_letter where id = $1 union all select metadata from job_history where id = $1 and ended_at >= $2' into saved
      using job_id, least(now(), to_timestamp(('x' || left(replace(job_id::text, '-', ''), 12))::bit(48)::bigint / 1000)) - interval '1 day';
  end if;
  return nullif(saved #> '{ratchet:extras,context}' ->> field, '');
end
$ratchet$;

create or replace function $schema$.twin_key(key text, tenant text) returns text language sql immutable
return case when starts_with(key, E'\x1ftenant\x1f') then substr(key, length(tenant) + 10) else E'\x1ftenant\x1f' || tenant || E'\x1f' || key end;

create or replace function $schema$.take_key(new_key text, new_id uuid, new_name text, new_tenant text, expiry timestamptz, offset_ms float8,
  tenant_field text default null, out id uuid, out name text, out tenant text)
language plpgsql set search_path to $schema$, pg_temp set enable_seqscan to 'off' as $ratchet$
declare
  twin idempotency_key;
begin
  insert into idempotency_key as k (key, job_id, expires_at, name, named_until, tenant) values (new_key, new_id, expiry, new_name, expiry, new_tenant)
      on conflict (key) do update set job_id = new_id, expires_at = expiry, name = new_name, named_until = expiry, tenant = new_tenant
   where k.expires_at <= clock_timestamp() + offset_ms * interval '1 millisecond';
  if not found then
    -- The insert has locked the key's row, so the row still exists.
    select k.job_id, case when k.named_until = k.expires_at then k.name end, case when k.named_until = k.expires_at then k.tenant end
      into strict id, name, tenant from idempotency_key k where k.key = new_key;
    tenant := coalesce(tenant, context_tenant(id, tenant_field));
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
  if twin.expires_at > clock_timestamp() + offset_ms * interval '1 millisecond' then
    if twin.named_until is distinct from twin.expires_at then twin.name := null; twin.tenant := null; end if;
    if twin.name <> new_name or coalesce(twin.tenant, context_tenant(twin.job_id, tenant_field)) <> new_tenant then return; end if;
    -- The new row expires instead of being deleted, because a role that only enqueues may not delete.
    update idempotency_key k set job_id = twin.job_id, expires_at = 'epoch' where k.key = new_key;
    select twin.job_id, twin.name, twin.tenant into id, name, tenant;
  end if;
end
$ratchet$;
`;

-- Inserts one job. Returns one of these strings:
--   created <id of the transaction or savepoint, as in xmin> [<id of the replaced job> [limited, if that job had limits]]
--   existing <id of the job that has the key>
--   repeated <id of the job that has the idempotency key> <its status, or nothing> <the key's job name>, only with key_check
--   held <id of the job that has the business key> <whether that job is running>
-- In the rare cases that this function leaves to its caller, such as a disabled priority or another tenant's key, it writes nothing and returns null.
-- sent_at_ms: when the statement was sent, on the same clock as the field called_us.
-- is_alone: true if the statement is a transaction of its own.
-- Sequential scans are off, because a plan that was made for an empty table would otherwise stay in use as the table grows.
--
-- This is a function because PostgreSQL caches the plans of a function's statements in each session, even behind a
-- pooler and for clients that cannot prepare statements. The insert names its columns, so that a column which is added
-- later gets its default.
create or replace function "ratchet".insert_job(given jsonb, offset_ms float8, sent_at_ms float8, is_alone boolean)
returns text language plpgsql set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
declare
  new_job job := jsonb_populate_record(null::job, given || '{"status":0}');
  inserted_at timestamptz := clock_timestamp() + offset_ms * interval '1 millisecond';
  replaced job;
  holder_id uuid;
  is_running boolean;
  writer xid;
  holder_name text;
  holder_status text;
  holder_tenant text;
  own_tenant text;
begin
  if exists (select from lane l where l.name = new_job.lane and new_job.priority = any (l.disabled)) then return null; end if;
  new_job.scheduled_at := coalesce((given ->> 'run_at')::timestamptz,
                                   inserted_at + coalesce((given ->> 'delay_ms')::float8, 0) * interval '1 millisecond');
  new_job.created_at := least(inserted_at, case when is_alone then now() else statement_timestamp() end
                                + (offset_ms - sent_at_ms + (given ->> 'called_us')::float8 / 1000) * interval '1 millisecond');
  -- Most jobs need nothing but the insert. Each expression that is skipped saves time, because PL/pgSQL sets up its
  -- expressions again in each transaction.
  if not given ?| '{parent_seq,key,business_key,line,large}' then
    insert into job (id, name, version, lane, priority, status, scheduled_at, created_at, payload, max_retries, backoff,
      timeout_ms, business_key, idempotency_key, tags, metadata, parent_id, trace, line, line_order, turns, rate_turns, limit_key)
    values (new_job.id, new_job.name, new_job.version, new_job.lane, new_job.priority, new_job.status, new_job.scheduled_at, new_job.created_at, new_job.payload, new_job.max_retries, new_job.backoff,
      new_job.timeout_ms, new_job.business_key, new_job.idempotency_key, new_job.tags, new_job.metadata, new_job.parent_id, new_job.trace, new_job.line, new_job.line_order, new_job.turns, new_job.rate_turns, new_job.limit_key) returning xmin into writer;
    return 'created ' || writer::text;
  end if;

  if given ? 'parent_seq' then
    perform require_generation((given ->> 'generation')::bigint);
    perform from job j
      where j.id = new_job.parent_id and j.claim_seq = (given ->> 'parent_seq')::bigint and j.status is not distinct from 1;
    if not found then return null; end if;
  end if;
  if is_alone and given ?| '{key,business_key}' then perform set_config('lock_timeout', '2s', true); end if;
  if given ? 'is_scope_unknown' and has_tenant_keys(new_job.name) is not null then return null; end if;
  own_tenant := new_job.metadata #>> '{ratchet:extras,tenant}';
  if own_tenant is not null and new_job.business_key is not null then
    if exists (select from job j where j.business_key = twin_key(new_job.business_key, own_tenant)) then return null; end if;
  elsif own_tenant is null and given ?| '{key,business_key}' then
    if is_held_in_scope(new_job.name, given ->> 'key', new_job.business_key, inserted_at) then return null; end if;
  end if;

  if given ? 'key' then
    new_job.idempotency_key := given ->> 'key';
    select k.id, coalesce(k.name, new_job.name), k.tenant into holder_id, holder_name, holder_tenant
      from take_key(new_job.idempotency_key, new_job.id, new_job.name, own_tenant, inserted_at + (given ->> 'key_ms')::float8 * interval '1 millisecond', offset_ms, given ->> 'tenant_field') k;
    if holder_id is not null then
      if holder_tenant <> own_tenant then return null; end if;
      if not given ? 'key_check' then return 'existing ' || holder_id::text; end if;
      -- A role that may only enqueue gets no status, because an error would abort its transaction.
      if not (has_table_privilege('dead_letter', 'select') and has_table_privilege('job_history', 'select')) then
        return format('repeated %s  %s', holder_id, holder_name);
      end if;
      holder_status := (
        select case when j.status = 1 then 'running' when j.status = 2 then 'paused'
                    when j.scheduled_at > inserted_at then case when j.waits then 'waiting' else 'pending' end
                    when j.status = 3 and not starts_with(j.turns[1], E'#feature\t') then 'waiting' else 'pending' end
          from job j where j.id = holder_id
         union all select 'failed' from dead_letter d where d.id = holder_id limit 1);
      if holder_status is null then
        -- A cached plan would lock every partition. This plan skips those from before the time in the job's id.
        execute 'select outcome from job_history where id = $1 and ended_at >= $2' into holder_status using holder_id,
          least(inserted_at, to_timestamp(('x' || left(replace(holder_id::text, '-', ''), 12))::bit(48)::bigint / 1000)) - interval '1 day';
      end if;
      return format('repeated %s %s %s', holder_id, holder_status, holder_name);
    end if;
  end if;

  if given ?| '{line,large}' then
    if given ? 'line' then new_job.status := 3; end if;
    if given ? 'large' then new_job.payload := null; end if;
  end if;
  if new_job.business_key is null then
    insert into job (id, name, version, lane, priority, status, scheduled_at, created_at, payload, max_retries, backoff,
      timeout_ms, business_key, idempotency_key, tags, metadata, parent_id, trace, line, line_order, turns, rate_turns, limit_key)
    values (new_job.id, new_job.name, new_job.version, new_job.lane, new_job.priority, new_job.status, new_job.scheduled_at, new_job.created_at, new_job.payload, new_job.max_retries, new_job.backoff,
      new_job.timeout_ms, new_job.business_key, new_job.idempotency_key, new_job.tags, new_job.metadata, new_job.parent_id, new_job.trace, new_job.line, new_job.line_order, new_job.turns, new_job.rate_turns, new_job.limit_key) returning xmin into writer;
  else
    if given ->> 'on_conflict' = 'replace' then
      delete from job j where j.business_key = new_job.business_key and j.status <> 1 and j.undo is null
         and (coalesce(j.metadata #>> '{ratchet:extras,tenant}', j.metadata #> '{ratchet:extras,context}' ->> (given ->> 'tenant_field')) <> own_tenant) is not true
      returning j.* into replaced;
      if found then
        insert into job_history (id, name, version, lane, priority, scheduled_at, created_at, payload, max_retries, business_key, tags, metadata,
          parent_id, claim_seq, executions, failures, crashes, progress, outcome, ended_at, error)
        values (replaced.id, replaced.name, replaced.version, replaced.lane, replaced.priority, replaced.scheduled_at, replaced.created_at, replaced.payload, replaced.max_retries, replaced.business_key, replaced.tags, replaced.metadata,
          replaced.parent_id, replaced.claim_seq, replaced.executions, replaced.failures, replaced.crashes, replaced.progress, 'canceled', inserted_at, 'superseded by ' || new_job.id::text);
      end if;
    end if;
    insert into job (id, name, version, lane, priority, status, scheduled_at, created_at, payload, max_retries, backoff,
      timeout_ms, business_key, idempotency_key, tags, metadata, parent_id, trace, line, line_order, turns, rate_turns, limit_key)
    values (new_job.id, new_job.name, new_job.version, new_job.lane, new_job.priority, new_job.status, new_job.scheduled_at, new_job.created_at, new_job.payload, new_job.max_retries, new_job.backoff,
      new_job.timeout_ms, new_job.business_key, new_job.idempotency_key, new_job.tags, new_job.metadata, new_job.parent_id, new_job.trace, new_job.line, new_job.line_order, new_job.turns, new_job.rate_turns, new_job.limit_key) on conflict do nothing
    returning xmin into writer;
    if not found then
      select j.id, j.status = 1 or j.undo is not null, j.metadata #>> '{ratchet:extras,tenant}' into holder_id, is_running, holder_tenant
        from job j where j.business_key = new_job.business_key and (coalesce(j.metadata #>> '{ratchet:extras,tenant}', j.metadata #> '{ratchet:extras,context}' ->> (given ->> 'tenant_field')) <> own_tenant) is not true;
      if found and given ->> 'on_conflict' = 'return' then
        -- A repeated call with the same idempotency key must return the existing job too.
        if given ? 'key' then update idempotency_key k set job_id = holder_id, tenant = coalesce(own_tenant, holder_tenant) where k.key = new_job.idempotency_key; end if;
        return 'existing ' || holder_id::text;
      end if;
      if given ? 'key' then delete from idempotency_key k where k.key = new_job.idempotency_key; end if;
      -- The caller must try again if the holder has ended since the insert, or is a new job that can be replaced.
      if holder_id is null or (given ->> 'on_conflict' = 'replace' and not is_running) then return null; end if;
      return 'held ' || holder_id::text || ' ' || is_running::text;
    end if;
  end if;
  if given ?| '{line,large}' then
    if given ? 'line' then insert into line_change (line, name) values (new_job.line, new_job.name); end if;
    if given ? 'large' then insert into job_payload (job_id, payload) values (new_job.id, given -> 'payload'); end if;
  end if;
  return concat_ws(' ', 'created', writer, replaced.id, case when replaced.line is not null then 'limited' end);
end
$ratchet$;

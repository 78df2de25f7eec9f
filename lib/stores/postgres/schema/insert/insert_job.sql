-- Inserts one job, and decides about its keys as store/rules/keys.ts does. Returns one of these strings:
--   created <id of the transaction or savepoint, as in xmin> [<id of the replaced job> [limited, if that job had limits]]
--   existing <id of the job that has the key> [<milliseconds until it is due, after a merge> [<its status>]]
--   existing <id of the job that has the key> <nothing> <nothing> <that job's name, if an older release has bound the key to another name>
--   repeated <id of the job that has the idempotency key> <its status, or nothing> <the key's job name>
--   held <id of the job that has the business key> <whether that job is running>
--   held <id of the job that has the business key> other <that job's name, which is not the new job's>
--   locked, as from merge_job
--   rejected fenced | disabled | contended | missing (the tenant) | idempotencyKey or businessKey (is another tenant's)
--   rejected unread idempotencyKey | businessKey <id of the key's job, whose tenant is unknown> [<its encrypted metadata>]
--   rejected name <id of the job that has the idempotency key> <the key's job name>
-- A rejected job leaves nothing behind. It raises no error, because an error would abort the caller's transaction. The
-- only exception is a key that another transaction takes while its twin is being replaced.
-- Besides the job, "given" can have these flags:
--   explains   mark_and_insert_job lacks this flag. It gets null instead of "rejected", and
--              "repeated" only with key_check. With the flag, the id after "created" may be 0.
--   key_check  Asks for the status after "repeated", and with the value "all" also after
--              "existing". With is_strict, an idempotency key of another job name is rejected.
--   is_check   Stops before the job is written, and returns "accepted".
--   has_key    The caller has already taken the idempotency key for this job.
--   is_part    The job is one of insert_jobs, which must be able to undo the call. So no job is replaced, and a debounced
--              job is only "accepted". The status is left out, and the caller has called lock_key_scopes.
--   is_apart   The payload is large, and the caller inserts it into job_payload.
--   is_sql     The role may only enqueue. So the caller notes the job's key queue, and rolls a rejected job back with an error.
-- "debounce_key" is the result of bareDebounceKeyOf, for a job whose debounce key follows its tenant.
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
  new_job job := jsonb_populate_record(null::job, given);
  inserted_at timestamptz := coalesce((given ->> 'now')::timestamptz, clock_timestamp() + offset_ms * interval '1 millisecond');
  is_disabled boolean := exists (select from lane l where l.name = new_job.lane and new_job.priority = any (l.disabled));
  own_tenant text;
  own_key text;
  has_key boolean;
  has_debounce_scopes boolean := false;
  is_replacing boolean;
  looks_first boolean;
  holds_both boolean;
  key_owner record;
  twin record;
  replaced job;
  holder_id uuid;
  holder_name text;
  holder_tenant text;
  is_running boolean;
  owner jsonb;
  writer xid;
  reply text;
begin
  new_job.scheduled_at := coalesce((given ->> 'run_at')::timestamptz,
                                   inserted_at + coalesce((given ->> 'delay_ms')::float8, 0) * interval '1 millisecond');
  new_job.created_at := least(inserted_at, case when is_alone then now() else statement_timestamp() end
                                + (offset_ms - sent_at_ms + (given ->> 'called_us')::float8 / 1000) * interval '1 millisecond');
  -- This block returns if the job is created or repeats an idempotency key. Otherwise it sets "reply".
  <<decision>>
  begin
    -- Each expression that is skipped saves time, because PL/pgSQL sets up its expressions again in each transaction.
    if given ?| '{parent_seq,key,business_key,line,large,is_check,is_sql}' or is_disabled then
      own_tenant := new_job.metadata #>> '{ratchet:extras,tenant}';
      own_key := coalesce(given ->> 'key', given ->> 'receipt');
      has_key := own_key is not null and given ? 'has_key';
      if given ? 'parent_seq' then
        perform require_generation((given ->> 'generation')::bigint);
        perform from job j
          where j.id = new_job.parent_id and j.claim_seq = (given ->> 'parent_seq')::bigint and j.status is not distinct from 1;
        if not found then reply := 'rejected fenced'; exit decision; end if;
      end if;
      if given ?| '{key,business_key,is_scope_unknown}' then
        new_job.idempotency_key := given ->> 'key';
        if is_alone then perform set_config('lock_timeout', '2s', true); end if;
        if own_tenant is not null or given ? 'tenant_field' or has_tenants() then
          new_job.idempotency_key := handler_key(new_job.idempotency_key);
          if (own_tenant is null or starts_with(coalesce(given ->> 'key', new_job.business_key), E'\x1ftenant\x1f')) and not given ? 'is_part' then
            perform lock_key_scopes(array[new_job.name], array[given ->> 'key'], array[new_job.business_key]);
          end if;
          -- A caller without "explains" may not have looked up the scope of a tenant's keys. It does so after a rejection.
          if given ? 'is_scope_unknown' and (own_tenant is null or not given ? 'explains') and has_tenant_keys(new_job.name) is not null
             or own_tenant is null and is_held_in_scope(new_job.name, given ->> 'key', new_job.business_key, inserted_at) then
            reply := 'rejected missing';
            exit decision;
          end if;
        end if;
      end if;
      if given ? 'debounce_key' then
        has_debounce_scopes := own_tenant is not null or given ? 'tenant_field' or has_tenants();
        if has_debounce_scopes and not given ? 'is_part' then
          if is_alone then perform set_config('lock_timeout', '2s', true); end if;
          perform lock_key_scopes(array[new_job.name], null, array[concat(E'\x1ftenant\x1f' || own_tenant || E'\x1f', given ->> 'debounce_key')]);
          -- The due time is the job's position, which must come after that of the call which held the lock.
          new_job.scheduled_at := greatest(new_job.scheduled_at, clock_timestamp() + (offset_ms + coalesce((given ->> 'delay_ms')::float8, 0)) * interval '1 millisecond');
        end if;
      end if;

      if own_key is not null and not has_key then
        -- An assignment is cheaper than a query, for which PostgreSQL starts an executor.
        key_owner := take_key(own_key, new_job.id, new_job.name, case when given ? 'key' then own_tenant end,
                              inserted_at + (given ->> 'key_ms')::float8 * interval '1 millisecond', offset_ms, given, has_default_period(given));
        has_key := key_owner.id is null;
        if not has_key then
          holder_id := key_owner.id;
          holder_name := coalesce(key_owner.name, new_job.name);
          holder_tenant := key_owner.tenant;
          reply := case when starts_with(holder_tenant, E'\x1f') then 'rejected unread idempotencyKey ' || substr(holder_tenant, 2)
                        when holder_tenant <> own_tenant then 'rejected idempotencyKey'
                        when holder_name <> new_job.name and given ? 'is_strict' then format('rejected name %s %s', holder_id, holder_name) end;
          exit decision when reply is not null;
          if not given ?| '{explains,key_check}' then return 'existing ' || holder_id::text; end if;
          if given ? 'key_check' and not given ? 'is_part' then owner := job_statuses(array[holder_id], inserted_at) -> holder_id::text; end if;
          -- An older release may have bound the key to a job of another name.
          if holder_name = new_job.name and owner ->> 'name' <> new_job.name then return format('existing %s   %s', holder_id, owner ->> 'name'); end if;
          return format('repeated %s %s %s', holder_id, owner ->> 'status', holder_name);
        end if;
      end if;
      if has_debounce_scopes and own_tenant is null then
        if is_debounced_in_scope(array[given ->> 'debounce_key']) then reply := 'rejected missing'; exit decision; end if;
      end if;
    end if;

    -- Most jobs now need nothing but the insert.
    if not (is_disabled or given ?| '{business_key,line,large,is_check,is_sql}') then
      insert into job (id, name, version, lane, priority, status, scheduled_at, created_at, payload, max_retries, backoff,
        timeout_ms, business_key, idempotency_key, tags, metadata, parent_id, trace, line, line_order, turns, rate_turns, limit_key)
      values (new_job.id, new_job.name, new_job.version, new_job.lane, new_job.priority, 0, new_job.scheduled_at,
        new_job.created_at, new_job.payload, new_job.max_retries, new_job.backoff,
        new_job.timeout_ms, new_job.business_key, new_job.idempotency_key, new_job.tags, new_job.metadata, new_job.parent_id,
        new_job.trace, new_job.line, new_job.line_order, new_job.turns, new_job.rate_turns, new_job.limit_key) returning xmin into writer;
      return 'created ' || writer::text;
    end if;

    new_job.status := case when given ? 'line' then 3 else 0 end;
    if given ? 'large' then new_job.payload := null; end if;
    if new_job.business_key is null then
      if is_disabled then reply := 'rejected disabled'; exit decision; end if;
      if given ?| '{is_check,debounce}' then
        if given ?| '{is_check,is_part}' then return 'accepted'; end if;
        reply := merge_job(given, offset_ms);
        holder_id := nullif(split_part(reply, ' ', 2), '');
        exit decision when reply is not null;
      end if;
      insert into job (id, name, version, lane, priority, status, scheduled_at, created_at, payload, max_retries, backoff,
        timeout_ms, business_key, idempotency_key, tags, metadata, parent_id, trace, line, line_order, turns, rate_turns, limit_key)
      values (new_job.id, new_job.name, new_job.version, new_job.lane, new_job.priority, new_job.status,
        new_job.scheduled_at, new_job.created_at, new_job.payload, new_job.max_retries, new_job.backoff,
        new_job.timeout_ms, new_job.business_key, new_job.idempotency_key, new_job.tags, new_job.metadata,
        new_job.parent_id, new_job.trace, new_job.line, new_job.line_order, new_job.turns, new_job.rate_turns, new_job.limit_key);
    else
      -- A stricter transaction may see a holder that has ended, so only a failed insert proves a conflict. But no
      -- index rejects a twin without a tenant.
      is_replacing := given @> '{"on_conflict":"replace"}' and not given ? 'is_part';
      looks_first := is_disabled or given ? 'is_part';
      if own_tenant is not null and not looks_first then
        looks_first := exists (select from job j where j.business_key = twin_key(new_job.business_key, own_tenant));
      end if;
      -- A further attempt is needed only if other transactions take and free the key between two statements. The number
      -- is high, because the error of SQL's "enqueue" would also fail the write that has called it.
      for attempt in 1 .. 101 loop
        if attempt > 100 then reply := 'rejected contended'; exit decision; end if;
        if looks_first or is_replacing or attempt > 1 then
          -- A stricter transaction may see an ended holder beside its own, newer job. uuid_send keeps the sort off the primary key.
          select j.id, j.status = 1 or j.undo is not null, o.name,
                 case when own_tenant is not null or has_key then coalesce(o.tenant, unstored_tenant(j.id, given)) end
            into holder_id, is_running, holder_name, holder_tenant from job j, job_owner(j.id) o where j.business_key = new_job.business_key order by uuid_send(j.id) desc;
          if own_tenant is not null then
            select j.id, j.status = 1 or j.undo is not null as is_running, o.tenant, t.owner into twin
              from job j, job_owner(j.id) o, lateral (select coalesce(o.tenant, unstored_tenant(j.id, given)) offset 0) t (owner)
             where j.business_key = twin_key(new_job.business_key, own_tenant) and o.name = new_job.name
               and (t.owner <> own_tenant and not starts_with(t.owner, E'\x1f')) is not true;
            -- If the tenant holds both forms of the key, replacing one job would not free the key.
            holds_both := holder_id is not null and twin.tenant is not null and given @> '{"on_conflict":"replace"}';
            is_running := case when holder_id is null then twin.is_running else is_running or holds_both end;
            if holder_id is null then holder_id := twin.id; holder_tenant := twin.owner; end if;
          end if;
          -- A role that only enqueues cannot read the permits, so they have a statement of their own.
          if is_running and holds_both is not true and given @> '{"on_conflict":"replace"}' then
            is_running := exists (select from job j where j.id = holder_id and not is_awaiting(j.turns));
          elsif not is_running and given ? 'interrupts' then
            -- A job that waits may have left code behind that ignores its timeout, so its successor must wait too.
            is_running := exists (select from job j where j.id = holder_id and j.executions > 0 and not is_awaiting(j.turns));
          end if;
          reply := case when holder_id is null then case when is_disabled then 'rejected disabled' end
                        when starts_with(holder_tenant, E'\x1f') then 'rejected unread businessKey ' || substr(holder_tenant, 2)
                        when holder_tenant <> own_tenant then 'rejected businessKey'
                        when holder_name <> new_job.name then format('held %s other %s', holder_id, holder_name)
                        when given ->> 'on_conflict' = 'return' then 'existing ' || holder_id::text
                        when is_running or not is_replacing then 'held ' || holder_id::text || ' ' || is_running::text
                        when is_disabled then 'rejected disabled' end;
          exit decision when reply is not null and (looks_first or attempt > 1);
          if reply is null and holder_id is not null then
            delete from job j where j.id = holder_id and (j.status <> 1 or is_awaiting(j.turns)) and j.undo is null returning j.* into replaced;
            continue when not found;
            insert into job_history (id, name, version, lane, priority, scheduled_at, created_at, payload, max_retries, business_key, tags, metadata,
              parent_id, claim_seq, executions, failures, crashes, progress, outcome, ended_at, error)
            values (replaced.id, replaced.name, replaced.version, replaced.lane, replaced.priority, replaced.scheduled_at,
              replaced.created_at, replaced.payload, replaced.max_retries, replaced.business_key, replaced.tags, replaced.metadata,
              replaced.parent_id, replaced.claim_seq, replaced.executions, replaced.failures, replaced.crashes, replaced.progress, 'canceled', inserted_at, 'superseded by ' || new_job.id::text);
          end if;
        end if;
        insert into job (id, name, version, lane, priority, status, scheduled_at, created_at, payload, max_retries, backoff,
          timeout_ms, business_key, idempotency_key, tags, metadata, parent_id, trace, line, line_order, turns, rate_turns, limit_key)
        values (new_job.id, new_job.name, new_job.version, new_job.lane, new_job.priority, new_job.status,
          new_job.scheduled_at, new_job.created_at, new_job.payload, new_job.max_retries, new_job.backoff,
          new_job.timeout_ms, new_job.business_key, new_job.idempotency_key, new_job.tags, new_job.metadata,
          new_job.parent_id, new_job.trace, new_job.line, new_job.line_order, new_job.turns, new_job.rate_turns, new_job.limit_key) on conflict do nothing;
        exit when found;
        -- The lock on a twin does not keep another transaction from taking the key itself. Only a rollback restores the twin.
        if replaced.id is not null then
          raise serialization_failure using message = 'ENQUEUE_CONFLICT: Another job took the businessKey at the same time. Run the transaction again.';
        end if;
      end loop;
    end if;

    if given ?| '{line,large}' then
      if given ? 'line' and not given ? 'is_sql' then insert into line_change (line, name) values (new_job.line, new_job.name); end if;
      if given ? 'large' and not given ? 'is_apart' then insert into job_payload (job_id, payload) values (new_job.id, given -> 'payload'); end if;
    end if;
    if replaced.line is not null then
      perform wait_for_job(new_job.id, (replaced.metadata #>> '{ratchet:extras,waitsFor}')::uuid) where is_awaiting(replaced.turns);
    end if;
    -- These two inserts do not return xmin, because that needs a privilege which a role that only enqueues lacks.
    if not given ? 'explains' then select j.xmin into writer from job j where j.id = new_job.id; end if;
    return concat_ws(' ', 'created', coalesce(writer, '0'), replaced.id, case when replaced.line is not null then 'limited' end);
  end;

  if starts_with(reply, 'existing') then
    -- A repeated call with the same idempotency key must return the existing job too.
    if has_key then update idempotency_key k set job_id = holder_id, tenant = coalesce(k.tenant, holder_tenant) where k.key = own_key; end if;
    if given ? 'is_part' or not given @> '{"key_check":"all"}' then return reply; end if;
    return format('existing %s %s %s', holder_id, split_part(reply, ' ', 3), job_statuses(array[holder_id], inserted_at) -> holder_id::text ->> 'status');
  end if;
  if has_key and not given ? 'is_sql' then delete from idempotency_key k where k.key = own_key; end if;
  return case when given ? 'explains' or starts_with(reply, 'held') then reply end;
end
$ratchet$;

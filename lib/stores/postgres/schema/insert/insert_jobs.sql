-- Inserts several jobs with keys, either all of them or none. Returns {"replies": [...], "statuses": {...}}, with a reply
-- of insert_job for each job. One statement inserts the jobs whose keys are free, and insert_job decides about the others.
--
-- Locks are taken in one order: the keys' scopes, idempotency keys, the jobs to replace, business
-- keys and debounce keys, each sorted by key. The function undoes a rejected call itself, because an exception block
-- would add a subtransaction to the caller's transaction. So what cannot be undone comes last: cancels and merges.
create or replace function "ratchet".insert_jobs(given json, offset_ms float8, sent_at_ms float8)
returns json language plpgsql set search_path to "ratchet", pg_temp set enable_seqscan to 'off' set jit to 'off' as $ratchet$
declare
  items constant jsonb[] := array(select i::jsonb from json_array_elements(given) i);
  inserted_at timestamptz := clock_timestamp() + offset_ms * interval '1 millisecond';
  uses record;
  -- True if a job's result can depend on any earlier job of the call, so that insert_job must get the jobs in their order.
  keeps_order boolean := false;
  is_usual boolean;
  -- These objects have job ids as their keys, because a search in an array would make the cost quadratic. They hold all jobs
  -- of the call, those that got their idempotency key, those of the bulk insert, and the replies that are known early.
  own_ids jsonb;
  with_key jsonb;
  in_bulk jsonb;
  answered jsonb;
  -- The id of the new job, by the id of the job that it replaces.
  successors jsonb;
  replaced_ids uuid[];
  asked_ids uuid[];
  holder_id uuid;
  merged text;
  part record;
  job_index integer;
  reply text;
  replies text[];
begin
  select bool_or(i ? 'key' and i #> '{metadata,ratchet:extras}' ? 'tenant') as tenant_keys, bool_or(i ?| '{key,receipt}') as keys,
         bool_or(i ? 'business_key' and i #> '{metadata,ratchet:extras}' ? 'tenant') as twins, bool_or(i @> '{"on_conflict":"replace"}') as replaces,
         bool_or(i ? 'line') as limits, bool_or(i ? 'large' and not i ? 'is_apart') as large, bool_or(i ? 'debounce') as debounce, bool_or(i ? 'key_check') as statuses,
         bool_or(i ? 'debounce_key') as debounce_keys, bool_or(i ? 'tenant_field') or has_tenants() as scopes
    into uses from unnest(items) i;

  if uses.scopes or uses.tenant_keys or uses.twins then
    perform lock_key_scopes(array_agg(i ->> 'name'), array_agg(i ->> 'key'), array_agg(i ->> 'business_key')) from unnest(items) i
     where uses.scopes and i #>> '{metadata,ratchet:extras,tenant}' is null or starts_with(coalesce(i ->> 'key', i ->> 'business_key'), E'\x1ftenant\x1f');
  end if;

  if uses.debounce_keys then
    perform lock_key_scopes(array_agg(i ->> 'name'), null, array_agg(concat(E'\x1ftenant\x1f' || tenant || E'\x1f', i ->> 'debounce_key')))
       from unnest(items) i, jsonb_extract_path_text(i, 'metadata', 'ratchet:extras', 'tenant') tenant
      where i ? 'debounce_key' and (uses.scopes or tenant is not null) having count(*) > 0;
  end if;

  -- The bulk insert sees only the conflicts that an index reports. If there may be any other, insert_job gets all jobs.
  -- One check covers all jobs that have the same lane, priority, parent and scope.
  is_usual := not exists (
    select from (select distinct on (i -> 'name', i -> 'lane', i -> 'priority', i -> 'parent_id', i -> 'parent_seq', i -> 'is_scope_unknown',
                                     i #> '{metadata,ratchet:extras}' ? 'tenant') i from unnest(items) i offset 0) k
     where insert_job(k.i - '{key,receipt,business_key,debounce_key}'::text[] || '{"is_check":true}', offset_ms, sent_at_ms, false) <> 'accepted'
  ) and not exists (
    select from unnest(items) i where uses.scopes and i ?| '{key,business_key}' and i #>> '{metadata,ratchet:extras,tenant}' is null
       and is_held_in_scope(i ->> 'name', i ->> 'key', i ->> 'business_key', inserted_at));
  if is_usual and uses.scopes and uses.debounce_keys then
    is_usual := not is_debounced_in_scope((select array_agg(distinct i ->> 'debounce_key') from unnest(items) i
                                            where i ? 'debounce_key' and i #>> '{metadata,ratchet:extras,tenant}' is null));
  end if;

  if uses.tenant_keys or uses.replaces or uses.debounce then own_ids := (select jsonb_object_agg(i ->> 'id', true) from unnest(items) i); end if;
  if uses.tenant_keys then
    -- A bare key comes before its twin, as in take_key. A stored owner is reported at once, because a later job of this
    -- call may take a key that only its twin has answered.
    select jsonb_object_agg(s.i ->> 'id', true) filter (where owner.id is null),
           jsonb_object_agg(s.i ->> 'id', insert_job(s.i || '{"is_part":true}', offset_ms, sent_at_ms, false)) filter (where not own_ids ? owner.id::text)
      into with_key, answered
      from (select i, k.key from unnest(items) with ordinality u (i, n), coalesce(i ->> 'key', i ->> 'receipt') k (key) where k.key is not null
             order by regexp_replace(k.key, E'^\x1ftenant\x1f[^\x1f]*\x1f', ''), length(k.key), k.key, n offset 0) s,
           take_key(s.key, (s.i ->> 'id')::uuid, s.i ->> 'name', case when s.i ? 'key' then s.i #>> '{metadata,ratchet:extras,tenant}' end,
                    inserted_at + (s.i ->> 'key_ms')::float8 * interval '1 millisecond', offset_ms, s.i, has_default_period(s.i)) owner;
  elsif uses.keys then
    with taken as (
      insert into idempotency_key as k (key, job_id, expires_at, name, named_until, lasts_while_live)
      select distinct on (e.key) e.key, (i ->> 'id')::uuid, e.at, i ->> 'name', e.at, has_default_period(i) from unnest(items) with ordinality u (i, n),
             lateral (select coalesce(i ->> 'key', i ->> 'receipt'), inserted_at + (i ->> 'key_ms')::float8 * interval '1 millisecond') e (key, at)
       where e.key is not null order by e.key, n
          on conflict (key) do update set job_id = excluded.job_id, expires_at = excluded.expires_at, name = excluded.name, named_until = excluded.named_until, tenant = null,
             lasts_while_live = excluded.lasts_while_live
       where not key_is_held(k, clock_timestamp() + offset_ms * interval '1 millisecond', excluded.lasts_while_live)
      returning k.job_id)
    select jsonb_object_agg(t.job_id, true) into with_key from taken t;
  end if;
  with_key := coalesce(with_key, '{}');

  -- No index rejects a twin without a tenant.
  if uses.twins then
    keeps_order := exists (select twin_key(i ->> 'business_key', i #>> '{metadata,ratchet:extras,tenant}') from unnest(items) i
                           intersect select i ->> 'business_key' from unnest(items) i where i ? 'business_key');
    is_usual := is_usual and not exists (
      select from job j where j.business_key = any (array(select twin_key(i ->> 'business_key', i #>> '{metadata,ratchet:extras,tenant}') from unnest(items) i)));
  end if;
  is_usual := is_usual and not keeps_order;

  -- A job that is replaced is not canceled until the call is certain. Its key only gets the new job's id as a prefix, so
  -- that a rejection can restore the key. The keys that are freed here let the new jobs join the bulk insert.
  if uses.replaces then
    select jsonb_object_agg(holder.id, s.i -> 'id') filter (where case when is_usual and s.is_first and not own_ids ? holder.id::text then
             insert_job(s.i - '{key,receipt}'::text[] || '{"is_part":true}', offset_ms, sent_at_ms, false) = format('held %s false', holder.id) end)
      into successors
      from (select i, row_number() over (partition by i ->> 'business_key' order by n) = 1 as is_first from unnest(items) with ordinality u (i, n)
             where with_key ? (i ->> 'id') or not i ?| '{key,receipt}' order by i ->> 'business_key' offset 0) s,
           -- The lock keeps a job from starting before it is replaced. A job of another name or tenant must not be locked.
           lateral (select j.id from job j where s.i @> '{"on_conflict":"replace"}' and j.business_key = s.i ->> 'business_key' and (j.status <> 1 or is_awaiting(j.turns)) and (j.name = s.i ->> 'name') is true
                       and (j.metadata #>> '{ratchet:extras,tenant}' <> s.i #>> '{metadata,ratchet:extras,tenant}') is not true for update) holder;
    if successors is not null then
      replaced_ids := array(select jsonb_object_keys(successors)::uuid);
      update job j set business_key = (successors ->> j.id::text) || j.business_key where j.id = any (replaced_ids);
    end if;
  end if;

  -- All jobs get the same time, because ordered jobs start by their time and then by their id.
  inserted_at := clock_timestamp() + offset_ms * interval '1 millisecond';
  with created as (
    insert into job (id, name, version, lane, priority, status, scheduled_at, created_at, payload, max_retries, backoff,
      timeout_ms, business_key, idempotency_key, tags, metadata, parent_id, trace, line, line_order, turns, rate_turns, limit_key)
    select j.id, j.name, j.version, j.lane, j.priority, case when j.line is null then 0 else 3 end,
           coalesce((i ->> 'run_at')::timestamptz, inserted_at + coalesce((i ->> 'delay_ms')::float8, 0) * interval '1 millisecond'),
           least(inserted_at, statement_timestamp() + (offset_ms - sent_at_ms + (i ->> 'called_us')::float8 / 1000) * interval '1 millisecond'),
           case when not i ? 'large' then j.payload end, j.max_retries, j.backoff,
           j.timeout_ms, j.business_key, handler_key(i ->> 'key'), j.tags, j.metadata, j.parent_id, j.trace, j.line, j.line_order, j.turns, j.rate_turns, j.limit_key
      from unnest(items) with ordinality u (i, n), jsonb_populate_record(null::job, i) j
     where is_usual and not i ? 'debounce' and (with_key ? (i ->> 'id') or not i ?| '{key,receipt}') order by j.business_key, n
        on conflict do nothing
    returning id)
  select coalesce(jsonb_object_agg(c.id, true), '{}') into in_bulk from created c;
  replies := array(select case when in_bulk ? (i ->> 'id') then 'created'
                               when is_usual and i ? 'debounce' and (with_key ? (i ->> 'id') or not i ?| '{key,receipt}') then 'accepted'
                               else answered ->> (i ->> 'id') end from unnest(items) i);

  -- A job that repeats an idempotency key comes last, when that key leads to its final job.
  for part in
    select n, i || jsonb_strip_nulls(jsonb_build_object('now', inserted_at, 'is_part', true, 'has_key', with_key -> (i ->> 'id'))) as item
      from unnest(items, replies) with ordinality u (i, r, n) where r is null
     order by case when keeps_order then n end, i ?| '{key,receipt}' and not with_key ? (i ->> 'id'), i ->> 'business_key', n
  loop
    for attempt in 1 .. 100 loop
      reply := insert_job(part.item, offset_ms, sent_at_ms, false);
      exit when not (part.item @> '{"on_conflict":"replace"}' and reply ~ '^held [^ ]+ false$') or own_ids ? split_part(reply, ' ', 2);
      -- This key was not freed before the bulk insert, for example because its holder is a twin or is newer than this call.
      update job j set business_key = (part.item ->> 'id') || j.business_key where j.id = split_part(reply, ' ', 2)::uuid and (j.status <> 1 or is_awaiting(j.turns)) and j.undo is null
      returning j.id into holder_id;
      if found then replaced_ids := array_append(replaced_ids, holder_id); end if;
      -- The reply "held" has freed the idempotency key.
      part.item := part.item - 'has_key';
    end loop;
    replies[part.n] := reply;
  end loop;

  if exists (select from unnest(replies) r where r like 'held%' or r like 'rejected%') then
    with undone as (select (i ->> 'id')::uuid as id, coalesce(i ->> 'key', i ->> 'receipt') as key, r from unnest(items, replies) u (i, r) where r ~ '^(created|existing|accepted)'),
    jobs as (delete from job j where j.id = any (array(select id from undone where r like 'created%'))),
    payloads as (delete from job_payload p where p.job_id = any (array(select id from undone where r like 'created%')))
    delete from idempotency_key k where k.key = any (array(select key from undone));
    if replaced_ids is not null then
      -- Setting scheduled_at fires the trigger line_changed, so that the job's key queue learns where the row is now.
      update job j set business_key = substr(j.business_key, 37), scheduled_at = j.scheduled_at where j.id = any (replaced_ids);
    end if;
    return json_build_object('replies', replies);
  end if;

  if uses.limits then
    insert into line_change (line, name) select distinct (i ->> 'line')::uuid, i ->> 'name' from unnest(items) i where i ? 'line' and in_bulk ? (i ->> 'id');
  end if;
  if uses.large then
    insert into job_payload (job_id, payload) select (i ->> 'id')::uuid, i -> 'payload' from unnest(items) i
     where i ? 'large' and not i ? 'is_apart' and in_bulk ? (i ->> 'id');
  end if;
  if replaced_ids is not null then
    perform wait_for_job(left(j.business_key, 36)::uuid, (j.metadata #>> '{ratchet:extras,waitsFor}')::uuid)
       from job j where j.id = any (replaced_ids) and is_awaiting(j.turns);
    with gone as (delete from job j where j.id = any (replaced_ids) returning j.*),
    canceled as (
      insert into job_history (id, name, version, lane, priority, scheduled_at, created_at, payload, max_retries, business_key, tags, metadata,
        parent_id, claim_seq, executions, failures, crashes, progress, outcome, ended_at, error)
      select id, name, version, lane, priority, scheduled_at, created_at, payload, max_retries, substr(business_key, 37), tags, metadata,
        parent_id, claim_seq, executions, failures, crashes, progress, 'canceled', inserted_at, 'superseded by ' || left(business_key, 36) from gone)
    select jsonb_object_agg(left(business_key, 36), concat_ws(' ', 'created 0', id, case when line is not null then 'limited' end)) into answered from gone;
    replies := array(select coalesce(answered ->> (i ->> 'id'), r) from unnest(items, replies) u (i, r));
  end if;

  if uses.debounce then
    -- The jobs of one debounce key are written once, with the first id and the last payload. Each further merge into one
    -- row would take longer than the merge before it.
    for part in
      select array_agg(n order by n) as indexes, min(n)::integer as first, max(n)::integer as last
        from unnest(items, replies) with ordinality u (i, r, n) where r = 'accepted'
       group by i #>> '{metadata,ratchet:extras,tenant}' collate "C", i #>> '{turns,0}' collate "C"
       order by i #>> '{metadata,ratchet:extras,tenant}' collate "C", i #>> '{turns,0}' collate "C"
    loop
      reply := insert_job(items[part.last] - '{key_check,receipt,parent_seq,debounce_key}'::text[] || jsonb_build_object('id', items[part.first] -> 'id', 'has_key', true),
                          offset_ms, sent_at_ms, false);
      -- Only an error can undo the earlier merges. A call in the app's transaction never gets "locked".
      if reply = 'locked' then
        raise lock_not_available using message = 'An open transaction holds a debounce key.';
      elsif starts_with(reply, 'rejected') then
        raise serialization_failure using message = 'ENQUEUE_CONFLICT: A lane or a scope changed during the call. Run the transaction again.';
      end if;
      merged := case when starts_with(reply, 'existing') then reply else concat_ws(' ', 'existing', items[part.first] ->> 'id',
        least((items[part.last] ->> 'delay_ms')::float8, (items[part.last] ->> 'max_wait_ms')::float8)) end;
      foreach job_index in array part.indexes loop
        replies[job_index] := case when job_index = part.first then reply else merged end;
        continue when replies[job_index] <> merged or not items[job_index] ?| '{key,receipt}';
        update idempotency_key k set job_id = split_part(merged, ' ', 2)::uuid where k.key = coalesce(items[job_index] ->> 'key', items[job_index] ->> 'receipt');
      end loop;
    end loop;
    -- A job that repeats the idempotency key of a merged job gets the id that the key leads to now.
    replies := array(select case when r like 'repeated%' and own_ids ? split_part(r, ' ', 2) then
      overlay(r placing (select k.job_id::text from idempotency_key k where k.key = i ->> 'key') from 10) else r end from unnest(items, replies) u (i, r));
  end if;

  if uses.statuses then
    asked_ids := array(select distinct split_part(r, ' ', 2)::uuid from unnest(items, replies) u (i, r) where i ? 'key_check' and r ~ '^(existing|repeated)');
  end if;
  return json_build_object('replies', replies, 'statuses', case when asked_ids <> '{}' then job_statuses(asked_ids, inserted_at) end);
end
$ratchet$;

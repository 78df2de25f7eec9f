-- Merges the given job into its tenant's last job in its key queue, if that job has never started. Returns
--   existing <id of that job> <milliseconds until it is due>
-- or null if the caller must insert the job, which it has to do in the same transaction.
-- If another transaction holds the key, the function waits up to 2 seconds, and then returns null. A caller that does the
-- waiting itself says in "waited_ms" how long it has waited. Within those 2 seconds, it gets the result "locked" instead.
--
-- insert_job calls this function. The rules must match jobs/definition/debounce.ts. The function never waits in
-- PostgreSQL's lock queue, but polls. So it cannot cause a deadlock or a lock timeout, which would abort the app's
-- transaction. If the key stays locked, the call becomes a separate job. That is safe, because the jobs of a key run
-- one after another. One transaction takes at most 50 advisory locks for new keys, because the server's lock table is
-- small. Without such a lock, two concurrent transactions can each create a job for the same key.
create or replace function "ratchet".merge_job(given jsonb, offset_ms float8)
returns text language plpgsql set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
declare
  new_job job := jsonb_populate_record(null::job, given);
  own_tenant constant text := new_job.metadata #>> '{ratchet:extras,tenant}';
  key_locks integer := coalesce(nullif(current_setting('ratchet.debounce_locks', true), ''), '0');
  has_key_lock boolean := false;
  pause_s float8 := 0.001;
  searched uuid;
  last_id uuid;
  target job;
  call_at timestamptz;
begin
  -- The insert that follows reports a disabled priority.
  if exists (select from lane l where l.name = new_job.lane and new_job.priority = any (l.disabled)) then return null; end if;
  loop
    searched := new_job.line;
    -- Without the option perTenant, a tenant's job may wait in the global queue. A merge moves that job to the tenant's queue.
    if given ? 'follows_tenant' and own_tenant is not null then
      select l.line into searched from unnest(debounce_lines(new_job.line, new_job.turns[1], own_tenant)) with ordinality l (line, no)
       order by exists (select from job j where j.line = l.line and (j.status = 3 or j.status = 2 and j.line_order = 2)
                           and (j.status = 3 and j.metadata #>> '{ratchet:extras,tenant}' = own_tenant) is true)
                or exists (select from job j where j.line = l.line and j.status = 2 and j.metadata #>> '{ratchet:extras,tenant}' = own_tenant) desc, l.no
       limit 1;
    end if;
    -- A plan that was made while no job waited would read all waiting jobs for "status = 3". So only job_line can answer these conditions.
    select j.id into last_id from (
      (select j.id, j.created_at, j.executions, j.metadata, j.rate_turns from job j where j.line = searched and (j.status = 3 or j.status = 2 and j.line_order = 2) and (j.status = 3) is true
          and j.metadata #>> '{ratchet:extras,tenant}' is not distinct from own_tenant
        order by j.line desc, (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end) desc, j.id desc limit 1)
      union all
      (select j.id, j.created_at, j.executions, j.metadata, j.rate_turns from job j where j.line = searched and j.status = 2 and j.metadata #>> '{ratchet:extras,tenant}' is not distinct from own_tenant)
      union all
      -- A job with an orderKey waits in this provisional queue until a node has declared where the job belongs.
      (select j.id, j.created_at, j.executions, j.metadata, j.rate_turns from job j
        where j.line = left(encode(sha256(convert_to(new_job.name || substr(new_job.turns[1], strpos(new_job.turns[1], E'\t')), 'UTF8')), 'hex'), 32)::uuid
          and (j.status = 3 or j.status = 2 and j.line_order = 2) and (j.status = 3) is true and right(j.rate_turns[1], 36) = j.id::text
          and j.metadata #>> '{ratchet:extras,tenant}' is not distinct from own_tenant
        order by j.line desc, (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end) desc, j.id desc limit 1)
      order by created_at desc, id desc limit 1
    ) j where j.executions = 0 and j.metadata ->> 'ratchet:schedule' is null
      -- A fork has steps before it starts, and those belong to its payload.
      and not exists (select from step s where s.job_id = j.id)
      -- An orderKey that no node has checked yet may be wrong, and a merge would then overwrite the payload of another key.
      and right(j.rate_turns[1], 36) is distinct from j.id::text
      -- A job from before the option context.tenant has its tenant only in its context.
      and (own_tenant is not null or j.metadata #> '{ratchet:extras,context}' ->> (given ->> 'tenant_field') is null);
    -- A later job in the twin queue would run its older payload after the merged one.
    if last_id is not null and given ? 'twin_keys' and searched = new_job.line then
      perform from jsonb_array_elements_text(given -> 'twin_keys') k, lateral (
        select from job t where t.line = left(encode(sha256(convert_to(k, 'UTF8')), 'hex'), 32)::uuid and (t.status = 3 or t.status = 2 and t.line_order = 2)
           and (t.status = 3 and t.metadata #>> '{ratchet:extras,tenant}' = own_tenant and t.created_at >= (select j.created_at from job j where j.id = last_id)) is true limit 1) t;
      if found then last_id := null; end if;
    end if;

    if last_id is null then
      -- The advisory lock keeps two calls from both creating the first job. The call that gets the lock looks once more,
      -- because the previous holder may just have committed a job.
      if has_key_lock or key_locks >= 50 then return null; end if;
      has_key_lock := pg_try_advisory_xact_lock(hashtextextended(concat(new_job.line, own_tenant), 'job'::regclass::oid::bigint));
      if has_key_lock then
        perform set_config('ratchet.debounce_locks', (key_locks + 1)::text, true);
        continue;
      end if;
    else
      if current_setting('transaction_isolation') = 'read committed' then
        select j.* into target from job j where j.id = last_id for update skip locked;
      else
        -- A stricter transaction cannot lock a row that has changed since its snapshot.
        begin
          select j.* into target from job j where j.id = last_id for update skip locked;
        exception when serialization_failure then
          return null;
        end;
      end if;
      exit when target.status in (3, 2) and target.executions = 0;
    end if;

    -- Most locks are short, such as that of an admission. So the first attempt of a call waits a little in any case.
    if given ? 'waited_ms' and (given -> 'waited_ms' <> '0' or clock_timestamp() > statement_timestamp() + interval '10 milliseconds') then
      return case when (given ->> 'waited_ms')::float8 < 2000 then 'locked' end;
    end if;
    if clock_timestamp() > statement_timestamp() + interval '2 seconds' then return null; end if;
    perform pg_sleep(pause_s);
    pause_s := least(pause_s * 2, 0.025);
  end loop;

  call_at := clock_timestamp() + offset_ms * interval '1 millisecond';
  new_job.idempotency_key := handler_key(given ->> 'key');
  new_job.scheduled_at := least(call_at + (given ->> 'delay_ms')::float8 * interval '1 millisecond',
                                target.created_at + (given ->> 'max_wait_ms')::float8 * interval '1 millisecond');
  -- The trigger line_changed records this update for the next admission, but not the queue that the job leaves.
  if target.line <> new_job.line then insert into line_change (line, name) values (target.line, target.name); end if;
  update job j
     set (version, lane, priority, max_retries, backoff, timeout_ms, tags, metadata, trace,
            idempotency_key, line, turns, rate_turns, limit_key)
       = (new_job.version, new_job.lane, new_job.priority, new_job.max_retries, new_job.backoff, new_job.timeout_ms, new_job.tags, new_job.metadata, new_job.trace,
            new_job.idempotency_key, new_job.line, new_job.turns, new_job.rate_turns, new_job.limit_key),
         merged_at = call_at, scheduled_at = new_job.scheduled_at, payload = case when not given ? 'large' then new_job.payload end
   where j.id = target.id;
  if target.payload is null then delete from job_payload p where p.job_id = target.id; end if;
  if given ? 'large' then insert into job_payload (job_id, payload) values (target.id, given -> 'payload'); end if;
  return concat_ws(' ', 'existing', target.id, greatest(0, ceil(extract(epoch from new_job.scheduled_at - call_at) * 1000)));
end
$ratchet$;

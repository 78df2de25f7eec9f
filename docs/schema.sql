-- The PostgreSQL schema of Ratchet after migration 22. "npm run docs:schema" generates this file, so do not edit it.
--
-- This file is for reading, and most of what it shows may change in any release. To create or upgrade a schema, use
-- "npx nestjs-ratchet migrate" or "npx nestjs-ratchet sql", which also take care of the privileges of roles.
--
-- Some stored names are older than the terms of the manual:
--   turn, turns   A permit of a limit, and a list of permits. A permit is the limit's name, a tab, and a key.
--   line          A key queue, which holds the jobs that wait for the same permits.
--
-- The function of a trigger comes before the first trigger that calls it. The other functions follow the views.

begin;
set local check_function_bodies = off;
create schema "ratchet";

-- =====================================================================================================================
-- Jobs
-- =====================================================================================================================

-- The jobs that have not ended. The statement that ends a job moves its row to job_history or dead_letter, so this
-- table is only as large as the backlog.
create table "ratchet".job (
  id uuid not null,
  name text not null,
  -- The version of the format of the payload. A job that has recorded steps has 2 050 000 000 or 2 100 000 000 added.
  version integer not null,
  lane text not null,
  -- 0 lowest, 1 low, 2 normal, 3 high, 4 critical.
  priority smallint not null,
  -- 0 pending, 1 running, 2 paused, 3 waiting for a limit, or for a node that knows a feature. A job at a wait of its
  -- steps has no status of its own: see "waits".
  status smallint not null default 0,
  scheduled_at timestamptz not null,
  created_at timestamptz not null,
  -- Null if the payload is in job_payload.
  payload jsonb,
  -- The number of the latest claim. An outcome is only recorded if it carries this number.
  claim_seq bigint not null default 0,
  -- The bucket that has claimed the running job.
  bucket uuid,
  -- When the running execution started. A job that was claimed ahead can be running without this time.
  begun_at timestamptz,
  executions integer not null default 0,
  failures integer not null default 0,
  crashes integer not null default 0,
  max_retries integer,
  backoff jsonb,
  timeout_ms bigint,
  business_key text,
  tags text[],
  metadata jsonb,
  -- The parent job, or the batch.
  parent_id uuid,
  progress jsonb,
  last_error text,
  -- True if the job was paused while it was running. The pause applies when that execution releases the job.
  pause_requested boolean not null default false,
  -- The ctx.idempotencyKey of the job, as handler_key has derived it from the key at the enqueue.
  idempotency_key text,
  -- The trace context of the enqueue.
  trace text,
  -- The id of the key queue. Null for a job that needs no permit.
  line uuid,
  -- 0 unordered, 1 ordered by the first permit, 2 ordered, and a failed or paused job also blocks the key queue.
  line_order smallint,
  -- The permits that the job needs. A permit of the limit "#feature" reserves the job for nodes that have that feature.
  turns text[],
  -- The permits under which rates count the job. Null if they equal "turns".
  rate_turns text[],
  -- The limitKey that the enqueue has passed, from which a node can compute the permits later.
  limit_key text,
  -- When the job was first snoozed, in a series of snoozes for a service that is down.
  outage_since timestamptz,
  -- With true, a pending job is suspended at a wait until scheduled_at, which is its first timer. Null if the job has
  -- never had a wait.
  waits boolean,
  -- True if a signal arrived while the job was running.
  woken boolean,
  -- 1 the job has steps to compensate if it fails or is canceled, 2 the compensations have started.
  undo smallint,
  -- When the job was first due. Null until a retry, a snooze or a crash has moved scheduled_at.
  first_due_at timestamptz,
  -- True if the job was paused since its enqueue or its last redrive.
  was_paused boolean,
  -- When the last debounced call was merged into the job.
  merged_at timestamptz,
  constraint job_pkey primary key (id),
  constraint job_priority_check check (priority >= 0 and priority <= 4),
  constraint job_running_has_bucket check ((status = 1) = (bucket is not null))
) with (
  fillfactor = 100,
  autovacuum_vacuum_scale_factor = 0.02,
  autovacuum_vacuum_threshold = 1000,
  autovacuum_analyze_scale_factor = 0.05,
  autovacuum_vacuum_cost_delay = 0,
  vacuum_truncate = off
);
alter table "ratchet".job add constraint job_status_check check (status = any (array[0, 1, 2, 3])) not valid;
-- Finds the jobs of a bucket. The index is partial, so that the statement that records an outcome cannot use it.
create index job_bucket on "ratchet".job (bucket) where status = 1;
create unique index job_business_key on "ratchet".job (business_key) where business_key is not null;
create unique index job_business_key_twin on "ratchet".job (regexp_replace(business_key, '^tenant[^]*'::text, ''::text), (metadata #>> '{ratchet:extras,tenant}'::text[]), name) where business_key is not null and (metadata #>> '{ratchet:extras,tenant}'::text[]) is not null;
-- A claim reads one range for each priority. Delayed jobs lie behind that range, and cost nothing.
create index job_claim on "ratchet".job (lane, priority, scheduled_at, id) where status = 0 and crashes < 2;
-- The jobs of each key queue, in their order.
create index job_line on "ratchet".job (line, (
case
    when line_order = 0 then scheduled_at
    when executions = 0 then greatest(scheduled_at, created_at)
    else created_at
end), id) where line is not null and (status = 3 or status = 2 and line_order = 2);
create index job_paused on "ratchet".job (lane, id) where status = 2;
create index job_paused_line on "ratchet".job (line) where status = 2 and line is not null;
-- Finds the live jobs of a schedule.
create index job_recurring on "ratchet".job ((metadata ->> 'ratchet:schedule'::text)) where (metadata ->> 'ratchet:schedule'::text) is not null;
-- Jobs that were running in two or more crashes are claimed one at a time, so that they cannot harm other jobs.
create index job_suspect on "ratchet".job (lane, scheduled_at, id) where status = 0 and crashes >= 2;
create index job_tenant on "ratchet".job ((metadata #>> '{ratchet:extras,tenant}'::text[]), id) where (metadata #>> '{ratchet:extras,tenant}'::text[]) is not null;
-- The permits in use are counted from these rows and from kept_permit.
create index job_turns on "ratchet".job (bucket) where status = 1 and line is not null;
create index job_waiting on "ratchet".job (lane, priority, scheduled_at, id) where status = 3;

-- Keeps the table debounce_failure. The triggers for a delete fire at the end of the statement, when the job has
-- arrived in its next table.
--
-- The table notes which failed or paused debounced jobs a later success of the same tenant has superseded, for
-- control/workflows.ts. The history cannot answer that question, because it has no keys and may be dropped. A trigger
-- keeps the notes, because many statements end a job.
create or replace function "ratchet".note_debounced_end()
returns trigger language plpgsql set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
declare
  own_tenant constant text := old.metadata #>> '{ratchet:extras,tenant}';
  is_new boolean;
  lines uuid[];
  overtaken uuid[];
begin
  -- A job that gets its key only now may have been committed long ago. Its row in debounce_failure keeps was_last from applying.
  if tg_op = 'UPDATE' then
    insert into debounce_failure (job_id, line, created_at, tenant)
    select new.id, new.line, new.created_at, own_tenant where exists (select from debounce_failure f where f.line = new.line and f.tenant is not distinct from own_tenant and not f.is_superseded)
        on conflict do nothing;
    return null;
  end if;
  if exists (select from dead_letter d where d.id = old.id) then
    insert into debounce_failure (job_id, line, created_at, tenant) values (old.id, old.line, old.created_at, own_tenant) on conflict do nothing;
    -- No call is merged into the job any more, so the note of a success becomes final, or is dropped.
    update debounce_failure f
       set is_superseded = f.merged_at is not distinct from old.merged_at, superseded_by = case when f.merged_at is not distinct from old.merged_at then f.superseded_by end
     where f.job_id = old.id and f.superseded_by is not null and not f.is_superseded;
    -- If the key has no live job now, each job without a row is committed later, even if its call came first.
    if not exists (select from job j where j.line = old.line and j.status = 3 and j.metadata #>> '{ratchet:extras,tenant}' is not distinct from own_tenant)
       and not exists (select from job j where j.line = old.line and j.status = 2 and j.metadata #>> '{ratchet:extras,tenant}' is not distinct from own_tenant) then
      update debounce_failure f set was_last = true where f.job_id = any (array(
        select o.job_id from debounce_failure o where o.line = old.line and o.tenant is not distinct from own_tenant and not o.is_superseded and not o.was_last for update skip locked));
    end if;
    return null;
  end if;
  -- A redriven job keeps its row, because the job may fail again.
  if exists (select from job j where j.id = old.id) then return null; end if;
  delete from debounce_failure f where f.job_id = old.id;
  is_new := not found;
  if tg_table_name <> 'job' then return null; end if;
  if old.status <> 1 then return null; end if;
  lines := debounce_lines(old.line, old.turns[1], own_tenant);
  -- These jobs have let this job go first, because they are paused, or were resumed only after this job had started.
  overtaken := array(
    select j.id from job j where j.line = any (lines) and j.status = 2 and j.metadata #>> '{ratchet:extras,tenant}' is not distinct from own_tenant
    union all
    select j.id from job j where j.line = old.line and is_in_key_queue(j) and key_queue_position(j) <= greatest(old.scheduled_at, old.created_at)
       and j.was_paused and j.metadata #>> '{ratchet:extras,tenant}' is not distinct from own_tenant);
  if overtaken = '{}' and not exists (select from debounce_failure f where f.line = any (lines) and not f.is_superseded) then return null; end if;
  -- A success may leave no history, but a cancel always does.
  if exists (select from job_history h where h.id = old.id and h.outcome = 'canceled') then return null; end if;
  insert into debounce_failure (job_id, line, created_at, tenant)
  select j.id, j.line, j.created_at, own_tenant from job j where j.id = any (overtaken) on conflict do nothing;
  -- A locked row is being deleted, and an outcome must not wait for that. A merged call can still give a live job the
  -- newest payload, so the note for such a job only counts while the job's merged_at stays the same.
  update debounce_failure f
     set superseded_by = old.id, (is_superseded, merged_at) = (select count(*) = 0, max(j.merged_at) from job j where j.id = f.job_id)
   where f.job_id = any (array(
    select o.job_id from debounce_failure o
     where o.line = any (lines) and o.tenant is not distinct from own_tenant and not o.is_superseded
       and ((coalesce((select j.merged_at from job j where j.id = o.job_id), o.created_at), o.job_id) < (old.created_at, old.id) or o.was_last and is_new)
       for update skip locked));
  return null;
end
$ratchet$;

create trigger debounced_ended after delete on "ratchet".job
  for each row when (old.line_order = 1 and (split_part(old.turns[1], E'\t'::text, 1) collate "C") ~~ '%#debounce'::text)
  execute function "ratchet".note_debounced_end();

create trigger debounced_keyed after update of line on "ratchet".job
  for each row when (old.status = 1 and new.line is distinct from old.line and new.line_order = 1 and (split_part(new.turns[1], E'\t'::text, 1) collate "C") ~~ '%#debounce'::text)
  execute function "ratchet".note_debounced_end();

-- Records in line_change that a job's key queue may have another first job. A trigger does this, because many
-- statements release, pause, move and delete jobs.
create or replace function "ratchet".note_line_change()
returns trigger language plpgsql set search_path to "ratchet", pg_temp as $ratchet$
declare
  right_line uuid;
begin
  if tg_op = 'DELETE' then
    insert into line_change (line, name) values (old.line, old.name);
    return null;
  end if;
  right_line := new.line;
  if new.line_order = 0 and new.version > 2050000000 then
    right_line := left(encode(sha256(convert_to(
      row(new.name, new.version, new.lane, new.priority, new.turns, new.rate_turns, is_resumed(new))::text, 'UTF8')), 'hex'), 32)::uuid;
  end if;
  if new.status <> 0 or right_line <> new.line then
    insert into line_change (line, name) values (new.line, new.name);
  end if;
  if new.status = 0 or right_line <> new.line then
    -- A job with limits must never be pending, because any claim could then take the job without a permit.
    -- This update fires the trigger a second time.
    update job set status = case when status = 0 then 3 else status end, line = right_line where id = new.id;
  end if;
  return null;
end
$ratchet$;

create trigger line_changed after update of status, scheduled_at, lane, priority on "ratchet".job
  for each row when (new.line is not null and new.status <> 1)
  execute function "ratchet".note_line_change();

create trigger line_left after delete on "ratchet".job
  for each row when (old.line is not null and old.status <> 1)
  execute function "ratchet".note_line_change();

-- Adds a row to schedule_success if the job of a schedule has succeeded.
--
-- A trigger does this, so that the note commits with the outcome. The notes are
-- rows of their own, because the app may have locked the schedule's row.
create or replace function "ratchet".note_run_success()
returns trigger language plpgsql set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
declare
  is_canceled boolean;
begin
  -- A cached plan would lock every partition, and so wait for retention. This plan skips those from before the job.
  execute 'select true from job_history where id = $1 and ended_at >= $2 and outcome = ''canceled''' into is_canceled
    using old.id, old.created_at - interval '1 day';
  -- A success may leave no history, but a failure or a cancel always leaves a row.
  insert into schedule_success select old.metadata ->> 'ratchet:schedule', old.metadata ->> 'ratchet:scheduledFor'
   where old.metadata ->> 'ratchet:scheduledFor' <> '' and not exists (select from dead_letter d where d.id = old.id)
     and is_canceled is null and exists (select from schedule s where s.id = old.metadata ->> 'ratchet:schedule')
      on conflict do nothing;
  return null;
end
$ratchet$;

create trigger run_ended after delete on "ratchet".job
  for each row when ((old.metadata ->> 'ratchet:schedule'::text) is not null and old.status = 1)
  execute function "ratchet".note_run_success();

-- Deletes the open waits of a job that has left the table job.
create or replace function "ratchet".forget_waits()
returns trigger language plpgsql set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
begin
  delete from step_wait w where w.job_id = old.id;
  return null;
end
$ratchet$;

create trigger waits_over after delete on "ratchet".job
  for each row when (old.waits is not null)
  execute function "ratchet".forget_waits();

-- The payloads above about 1 kB. A payload stays here when its job moves to another table.
create table "ratchet".job_payload (
  job_id uuid not null,
  payload jsonb not null,
  constraint job_payload_pkey primary key (job_id)
);

-- The jobs that have succeeded or were canceled. ensure_partitions creates a partition for each day (UTC), named
-- job_history_YYYYMMDD, and retention drops whole partitions. The table job explains the columns.
create table "ratchet".job_history (
  id uuid not null,
  name text not null,
  version integer not null,
  lane text not null,
  priority smallint not null,
  outcome text not null,
  scheduled_at timestamptz not null,
  created_at timestamptz not null,
  payload jsonb,
  claim_seq bigint not null,
  node text,
  begun_at timestamptz,
  ended_at timestamptz not null,
  executions integer not null,
  failures integer not null,
  crashes integer not null,
  max_retries integer,
  business_key text,
  tags text[],
  metadata jsonb,
  parent_id uuid,
  progress jsonb,
  result jsonb,
  error text
) partition by range (ended_at);
alter table "ratchet".job_history replica identity full;
create index job_history_bare_key on "ratchet".job_history (regexp_replace(business_key, '^tenant[^]*'::text, ''::text)) where starts_with(business_key, 'tenant'::text);
create index job_history_id on "ratchet".job_history (id);
create index job_history_key on "ratchet".job_history (business_key, id) where business_key is not null;
create index job_history_tenant on "ratchet".job_history ((metadata #>> '{ratchet:extras,tenant}'::text[]), id) where (metadata #>> '{ratchet:extras,tenant}'::text[]) is not null;

-- The jobs that have failed permanently. A row keeps all that a redrive needs. The table job explains most columns.
create table "ratchet".dead_letter (
  id uuid not null,
  name text not null,
  version integer not null,
  lane text not null,
  priority smallint not null,
  scheduled_at timestamptz not null,
  created_at timestamptz not null,
  payload jsonb,
  claim_seq bigint not null,
  node text,
  begun_at timestamptz,
  ended_at timestamptz not null,
  outcome text not null default 'failed'::text,
  executions integer not null,
  failures integer not null,
  crashes integer not null,
  max_retries integer,
  backoff jsonb,
  timeout_ms bigint,
  business_key text,
  tags text[],
  metadata jsonb,
  parent_id uuid,
  progress jsonb,
  error text,
  -- How the last handler ended, if it ended after its claim, for example after a timeout.
  late_outcome text,
  late_error text,
  late_at timestamptz,
  idempotency_key text,
  trace text,
  line uuid,
  line_order smallint,
  turns text[],
  rate_turns text[],
  limit_key text,
  -- True if an operator has let the key queue continue without this job.
  unblocked boolean,
  constraint dead_letter_pkey primary key (id)
);
create index dead_letter_bare_key on "ratchet".dead_letter (regexp_replace(business_key, '^tenant[^]*'::text, ''::text)) where starts_with(business_key, 'tenant'::text);
create index dead_letter_ended on "ratchet".dead_letter (ended_at);
create index dead_letter_holds on "ratchet".dead_letter (line) where line_order = 2 and unblocked is null;
create index dead_letter_key on "ratchet".dead_letter (business_key, id) where business_key is not null;
create index dead_letter_tenant on "ratchet".dead_letter ((metadata #>> '{ratchet:extras,tenant}'::text[]), id) where (metadata #>> '{ratchet:extras,tenant}'::text[]) is not null;

create trigger debounced_deleted after delete on "ratchet".dead_letter
  for each row when (old.line_order = 1 and (split_part(old.turns[1], E'\t'::text, 1) collate "C") ~~ '%#debounce'::text)
  execute function "ratchet".note_debounced_end();

create trigger line_freed after delete on "ratchet".dead_letter
  for each row when (old.line_order = 2)
  execute function "ratchet".note_line_change();

-- Updates the batch, the undo state and the key queue of a redriven job. A trigger does this, so that every kind of
-- redrive has the same effect. The trigger runs at the end of the statement, when the job is live again.
create or replace function "ratchet".note_redrive()
returns trigger language plpgsql set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
begin
  if not exists (select from job j where j.id = old.id) then return null; end if;
  -- Reopen the batch that the job belongs to. A batch that had already ended stops failing fast, because its canceled
  -- jobs would otherwise stop the batch again.
  update batch b
     set ended_at = null, failed = null, canceled = null, redrives = b.redrives + 1,
         stopped = b.stopped and b.ended_at is null, fails_fast = b.fails_fast and b.ended_at is null
   where old.parent_id is not null and b.id = (left(old.id::text, 28) || '00000000')::uuid and (b.whole or b.ended_at is null);
  if (old.version > 2100000000 or (old.version between 2050000001 and 2097483647 and (select true from step mark where mark.job_id = old.id limit 1) is true)) then
    insert into step (job_id, name, no, kind, state, began_at) values (old.id, '@redriven', 0, 'note', 'succeeded', clock_timestamp())
    on conflict do nothing;
    update job j set undo = (
      select case when bool_or(s.name = '@undone') then null when bool_or(s.name = '@undo') then 2
                  when bool_or(s.compensates or s.kind = 'batch') then 1 end
        from step s where s.job_id = old.id)
     where j.id = old.id;
  end if;
  -- This update changes nothing, but fires the trigger line_changed, which chooses the key queue of the job again.
  update job j set status = j.status where j.id = old.id and j.line_order = 0 and j.version > 2050000000;
  return null;
end
$ratchet$;

create trigger redriven after delete on "ratchet".dead_letter
  for each row when (old.version > 2050000000 or old.parent_id is not null)
  execute function "ratchet".note_redrive();

-- Removes the hold that a schedule's job had when it failed, and holds the redriven job if its schedule is dormant. The
-- trigger runs at the end of the statement and after note_redrive, so the job is live and has its undo state.
create or replace function "ratchet".hold_redriven_run()
returns trigger language plpgsql set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
begin
  if not exists (select from job j where j.id = old.id) then return null; end if;
  update job j set metadata = j.metadata - 'ratchet:hold' where j.id = old.id and j.metadata ->> 'ratchet:hold' is not null;
  perform hold_schedule_jobs(array[s.id]) from schedule s where s.id = old.metadata ->> 'ratchet:schedule' and s.dormant_at is not null;
  return null;
end
$ratchet$;

create trigger redriven_run after delete on "ratchet".dead_letter
  for each row when ((old.metadata ->> 'ratchet:schedule'::text) is not null)
  execute function "ratchet".hold_redriven_run();

-- The debounced jobs that have failed, were paused while a later job of their key ran, or got their key only after a
-- job of that key had failed. A row stays until its job has succeeded, was canceled or was deleted. The function
-- note_debounced_end keeps this table.
create table "ratchet".debounce_failure (
  job_id uuid not null,
  line uuid not null,
  created_at timestamptz not null,
  -- True once the job has failed, and a later job of the key has succeeded. A redrive by filter then leaves the job
  -- out.
  is_superseded boolean not null default false,
  -- True once the key has had no live job after this failure. A job without a row was then committed later, whenever it
  -- was created.
  was_last boolean not null default false,
  tenant text,
  -- The later job that has succeeded. Null if that happened before migration 21.
  superseded_by uuid,
  -- The merged_at of the live job at that success. If a call was merged since, superseded_by does not count.
  merged_at timestamptz,
  constraint debounce_failure_pkey primary key (job_id)
);
create index debounce_failure_line on "ratchet".debounce_failure (line, was_last) where not is_superseded;

-- The executions that have ended and that no row of a job describes, such as a failed attempt before a retry. The table
-- has a partition for each day, like job_history.
create table "ratchet".execution (
  job_id uuid not null,
  claim_seq bigint not null,
  number integer not null,
  node text,
  outcome text not null,
  error text,
  began_at timestamptz,
  ended_at timestamptz not null,
  -- How the handler ended, if it ended after its claim, for example after a timeout.
  late_outcome text,
  late_error text,
  late_at timestamptz
) partition by range (ended_at);
alter table "ratchet".execution replica identity full;
create index execution_job on "ratchet".execution (job_id, claim_seq);

-- The lines that handlers have written with ctx.logger. There is no foreign key, because a job moves from table to
-- table.
create table "ratchet".job_log (
  job_id uuid not null,
  claim_seq bigint not null,
  number bigint not null,
  -- The number of lines that were dropped right before this line.
  gap bigint not null,
  at timestamptz not null,
  execution integer not null,
  node text not null,
  level text not null,
  message text not null,
  trace_id text,
  constraint job_log_pkey primary key (job_id, claim_seq, number)
);

-- The job that each idempotency key refers to, until the key expires. Receipts are rows here too, so that a spooled job
-- is restored only once, and a debounced call is merged only once.
create table "ratchet".idempotency_key (
  key text not null,
  job_id uuid not null,
  expires_at timestamptz not null,
  -- The job name of the call that took the key.
  name text,
  -- The name and the tenant count only if this equals expires_at, because 0.2.0 stored a key over an expired one
  -- without changing the name.
  named_until timestamptz,
  -- The tenant of the call that took the key, or else of the job that the key refers to.
  tenant text,
  -- True if the key stays taken after expires_at, while its job is live. Null if an older release has stored the key.
  lasts_while_live boolean,
  constraint idempotency_key_pkey primary key (key)
);
create index idempotency_key_expiry on "ratchet".idempotency_key (expires_at);
create index idempotency_key_tenant on "ratchet".idempotency_key (tenant) where tenant is not null;
create index idempotency_key_twin on "ratchet".idempotency_key (regexp_replace(key, '^tenant[^]*'::text, ''::text)) where strpos(key, 'tenant'::text) = 1;

-- Keeps the retention of 0.4.0 from deleting an idempotency key that its live job still holds.
create or replace function "ratchet".keep_held_key()
returns trigger language plpgsql set search_path to "ratchet", pg_temp as $ratchet$
begin
  return case when not key_is_held(old, 'infinity', true) then old end;
end
$ratchet$;

create trigger held_key_kept before delete on "ratchet".idempotency_key
  for each row when (old.expires_at <= now() and old.lasts_while_live is not false)
  execute function "ratchet".keep_held_key();

-- The names of the jobs that have an @OnJobFailure handler. The statement that dead-letters such a job also inserts the
-- job "<name>#failed" into this lane.
create table "ratchet".failure_handler (
  job_name text not null,
  lane text not null,
  seen_at timestamptz not null,
  constraint failure_handler_pkey primary key (job_name)
);

-- Notes that a job was discarded soon after its end. Without the note, a watcher would take the missing job for a
-- success without history, and the check after a failover would take it for a lost commit.
create table "ratchet".discarded_job (
  -- A hash of the id, so that nothing of the job is kept.
  key bigint not null,
  at timestamptz not null,
  constraint discarded_job_pkey primary key (key)
);

-- =====================================================================================================================
-- Nodes, buckets and lanes
-- =====================================================================================================================

-- Numbers the registrations of nodes, and the fencing tokens of the app's locks.
create sequence "ratchet".node_epoch;

-- The registered worker processes, with what each can run and its last heartbeat. A node is identified by its id and
-- its epoch.
create table "ratchet".node (
  id text not null,
  epoch bigint not null,
  host text not null,
  pid integer not null,
  version text not null,
  lanes text[] not null,
  handlers text[] not null,
  state text not null,
  started_at timestamptz not null default now(),
  heartbeat_at timestamptz not null default now(),
  running integer not null default 0,
  lag_ms integer not null default 0,
  process text,
  schedules text[] not null default '{}'::text[],
  -- The node's own heartbeat grace. A node with a shorter grace does not declare this node dead any sooner.
  grace_ms float8 not null default 0,
  -- The priorities that the node has disabled, as {"lane": [0, 1]}.
  disabled jsonb not null default '{}'::jsonb,
  -- When an operator drained the node.
  cordoned_at timestamptz,
  profile jsonb,
  -- The measurements of the last heartbeat. They are text, so that no value can make a heartbeat fail.
  vitals text,
  vitals_at timestamptz,
  -- The features that the node knows.
  features text[],
  -- Always null. The registration of a node of 0.4.0 names the column.
  features_epoch bigint,
  constraint node_pkey primary key (id),
  constraint node_epoch_key unique (epoch),
  constraint node_state_check check (state = any (array['running'::text, 'draining'::text]))
);

-- Rejects a node that cannot decrypt, once the database has a data key.
--
-- The feature "encryption" does that too, but an operator may delete the features in order to roll back.
create or replace function "ratchet".check_node_decrypts()
returns trigger language plpgsql set search_path to "ratchet", pg_temp as $ratchet$
begin
  if ('encryption' = any (new.features)) is not true and exists (select from data_key) then
    raise exception 'Node "%" (nestjs-ratchet %) may not start, because the jobs in this database are encrypted, and this node '
      'cannot decrypt them. Deploy a build that sets the module option encryption. To stop using encryption, read '
      '"Turning encryption off" in docs/security.md', new.id, new.version;
  end if;
  return new;
end
$ratchet$;

create trigger decryption_checked before insert on "ratchet".node
  for each row
  execute function "ratchet".check_node_decrypts();

-- Records a node in the table departure when the node leaves, is declared dead, or loses its id to a new process.
create or replace function "ratchet".note_departure()
returns trigger language plpgsql set search_path to "ratchet", pg_temp set lock_timeout to '100ms' as $ratchet$
declare
  unclean constant boolean := exists (select from bucket b where b.node_id = old.id and b.node_epoch = old.epoch);
begin
  delete from departure where node_epoch in (
    select d.node_epoch from departure d
     where d.seen_at < old.heartbeat_at - case when d.handlers <@ old.handlers then interval '1 hour' else interval '30 days' end
       for update skip locked);
  insert into departure (node_epoch, node_id, handlers, state, crashed, seen_at)
  values (old.epoch, old.id, old.handlers, old.state, unclean,
          case when old.state = 'draining' and not unclean then clock_timestamp() else old.heartbeat_at end)
  on conflict do nothing;
  return null;
exception when insufficient_privilege or undefined_table or lock_not_available then
  -- The note only serves explanations. Were it to fail the statement, no node could leave, and no dead node's jobs be rescued.
  raise warning 'the departure of node % is not noted: %', old.id, sqlerrm;
  return null;
end
$ratchet$;

create trigger departure after delete or update of epoch on "ratchet".node
  for each row
  execute function "ratchet".note_departure();

-- Rejects a node that lacks an active feature.
--
-- This is a trigger, so that the check commits with the registration. The statement that the error suggests deactivates only
-- the features that the node lacks.
create or replace function "ratchet".check_node_features()
returns trigger language plpgsql set search_path to "ratchet", pg_temp as $ratchet$
declare
  lacking text;
  literals text;
begin
  perform pg_advisory_xact_lock_shared(hashtext('nestjs-ratchet features'), 'feature'::regclass::oid::integer);
  select string_agg(f.name, ', ' order by f.name), string_agg(quote_literal(f.name), ', ' order by f.name) into lacking, literals
    from feature f where f.activated_at is not null and (f.name = any (new.features)) is not true;
  if lacking is not null then
    raise exception 'Node "%" (nestjs-ratchet %) may not start, because the app uses features that this node lacks: %. '
      'The node would handle some jobs wrongly. Deploy a build that has these features. To roll back on purpose, stop the newer '
      'processes, run "delete from %.feature where name in (%)", and start this node again. First read "Turning encryption off" in docs/security.md',
      new.id, new.version, lacking, quote_ident(tg_table_schema), literals;
  end if;
  return new;
end
$ratchet$;

create trigger features_checked before insert on "ratchet".node
  for each row
  execute function "ratchet".check_node_features();

-- Updates the dormancy of schedules when a node registers, starts to drain, leaves or is declared dead. A trigger does
-- this, so that it also happens for nodes of 0.4.0, and before the jobs of a dead node are rescued.
create or replace function "ratchet".follow_nodes()
returns trigger language plpgsql set search_path to "ratchet", pg_temp as $ratchet$
begin
  -- The heartbeats have the store's time, which a test may have moved.
  perform update_dormancy(greatest(clock_timestamp(), (select max(n.heartbeat_at) from node n)), false);
  return null;
exception when insufficient_privilege or lock_not_available or deadlock_detected then
  -- The nodes repeat the update. Were it to fail the statement, no node could start or be declared dead.
  raise warning 'the dormancy of schedules is not updated: %', sqlerrm;
  return null;
end
$ratchet$;

create trigger nodes_changed after insert or delete or update of state, epoch on "ratchet".node
  for each row
  execute function "ratchet".follow_nodes();

-- The nodes that have left or died, so that a diagnosis can say which node last had a handler.
create table "ratchet".departure (
  node_epoch bigint not null,
  node_id text not null,
  handlers text[] not null,
  state text not null,
  -- True if the node left buckets behind.
  crashed boolean not null,
  seen_at timestamptz not null,
  constraint departure_pkey primary key (node_epoch)
);

-- A bucket owns the jobs that one node has claimed in one lane. A claim takes a shared lock on the row, so a node that
-- takes the bucket away must wait for that claim.
create table "ratchet".bucket (
  id uuid not null,
  node_id text not null,
  node_epoch bigint not null,
  lane text not null,
  priority smallint,
  kind text not null default 'standard'::text,
  status text not null,
  -- Increases when the bucket is taken from its owner.
  epoch integer not null default 1,
  created_at timestamptz not null default now(),
  status_at timestamptz not null default now(),
  -- The node that is rescuing the jobs of a lost bucket.
  drainer_id text,
  drainer_epoch bigint,
  constraint bucket_pkey primary key (id),
  constraint bucket_kind_check check (kind = any (array['standard'::text, 'fallback'::text])),
  constraint bucket_priority_check check (priority >= 0 and priority <= 4),
  constraint bucket_status_check check (status = any (array['active'::text, 'completing'::text, 'ready_to_drain'::text, 'lost'::text, 'draining'::text, 'ready_to_delete'::text]))
);
-- Each lane has at most one active fallback bucket.
create unique index bucket_fallback on "ratchet".bucket (lane) where kind = 'fallback'::text and status = 'active'::text;
create index bucket_node on "ratchet".bucket (node_id, node_epoch);

-- Always empty. Release 0.4.0 needs this table to tell the version of a schema whose table "migration" was emptied.
create table "ratchet".start_mark (
  bucket uuid not null,
  no bigint not null,
  ids uuid[] not null,
  seqs bigint[] not null,
  begun_at timestamptz not null,
  constraint start_mark_pkey primary key (bucket, no)
) with (
  autovacuum_vacuum_scale_factor = 0,
  autovacuum_vacuum_threshold = 2000,
  autovacuum_vacuum_cost_delay = 0
);

-- Notifies a node that one of its running jobs was canceled. The next heartbeat of that node fetches and deletes the
-- row.
create table "ratchet".notice (
  node_id text not null,
  node_epoch bigint not null,
  job_id uuid not null,
  claim_seq bigint not null,
  reason text not null,
  created_at timestamptz not null default now(),
  constraint notice_pkey primary key (node_id, node_epoch, job_id, claim_seq)
);

-- The state of each lane that is paused or has disabled priorities. Other lanes need no row.
create table "ratchet".lane (
  name text not null,
  paused_at timestamptz,
  -- The priorities that every live node of the lane has disabled.
  disabled smallint[] not null default '{}'::smallint[],
  constraint lane_pkey primary key (name)
);
create index lane_disabled on "ratchet".lane (name) where disabled <> '{}'::smallint[];

-- Locks that expire. Ratchet's own leases choose one node for work such as retention. The app's locks have names that
-- begin with "lock:", and their owner is in node_id.
create table "ratchet".lease (
  name text not null,
  node_id text not null,
  node_epoch bigint not null,
  expires_at timestamptz not null,
  constraint lease_pkey primary key (name)
);

-- The features that a process has tried to activate, such as encryption. A node that lacks an active feature cannot
-- register.
create table "ratchet".feature (
  name text not null,
  -- When a process last tried to activate the feature.
  wanted_at timestamptz not null,
  -- Null while some node lacks the feature.
  activated_at timestamptz,
  constraint feature_pkey primary key (name)
);

-- =====================================================================================================================
-- Schedules
-- =====================================================================================================================

-- Numbers the revisions of schedules.
create sequence "ratchet".schedule_revision;

-- The recurring schedules, each with the template of its jobs and the time at which it is next due.
create table "ratchet".schedule (
  id text not null,
  revision bigint not null,
  name text not null,
  expression text not null,
  time_zone text not null,
  origin text not null,
  owner text,
  job_name text not null,
  job_version integer not null,
  lane text not null,
  priority smallint not null,
  payload jsonb,
  max_retries integer,
  backoff jsonb,
  timeout_ms bigint,
  tags text[] not null,
  misfire text not null,
  catch_up integer,
  overlap text not null,
  jitter_ms bigint not null,
  scope text not null,
  business_key text,
  enabled boolean not null,
  paused boolean not null default false,
  fault text,
  anchor_at timestamptz not null,
  next_at timestamptz,
  last_at timestamptz,
  -- Increases with each job and each waiting occurrence. A node that has read the jobs of the schedule under a lower
  -- number must read them again.
  job_seq bigint not null default 0,
  -- The number of missed occurrences that no run has reported yet.
  untold bigint not null default 0,
  created_at timestamptz not null,
  updated_at timestamptz not null,
  -- Infinite while the schedule is dormant, so that no node of 0.4.0 removes it. A removed schedule has a time here
  -- until its jobs are canceled.
  orphaned_at timestamptz,
  removed_at timestamptz,
  from_at timestamptz,
  until_at timestamptz,
  -- What each job gets under the key ratchet:extras of its metadata.
  extras jsonb,
  -- Only nodes of 0.4.0 write and read this column.
  features text[],
  -- The order of the keys in the payload and the context, if jsonb changes that order.
  key_orders jsonb,
  -- Since when no live node declares the schedule.
  dormant_at timestamptz,
  -- The due time of a dormant schedule, whose next_at is null.
  dormant_next_at timestamptz,
  -- When the last dormancy ended. The due times before that are subject to misfire.
  woke_at timestamptz,
  constraint schedule_pkey primary key (id),
  constraint schedule_finite check (isfinite(anchor_at) and isfinite(next_at)),
  constraint schedule_misfire_check check (misfire = any (array['skip'::text, 'once'::text, 'catchUp'::text])),
  constraint schedule_origin_check check (origin = any (array['annotation'::text, 'api'::text])),
  constraint schedule_overlap_check check (overlap = any (array['skip'::text, 'queue'::text, 'allow'::text])),
  constraint schedule_priority_check check (priority >= 0 and priority <= 4),
  constraint schedule_scope_check check (scope = any (array['cluster'::text, 'node'::text]))
) with (
  autovacuum_vacuum_scale_factor = 0.02,
  autovacuum_vacuum_threshold = 1000,
  autovacuum_analyze_scale_factor = 0.05,
  autovacuum_vacuum_cost_delay = 0
);
create index schedule_annotated on "ratchet".schedule (id) where origin = 'annotation'::text and removed_at is null;
create unique index schedule_business_key on "ratchet".schedule (business_key) where business_key is not null;
create index schedule_due on "ratchet".schedule (next_at, id) where next_at is not null;
create index schedule_removed on "ratchet".schedule (removed_at) where removed_at is not null;

-- Skips the waiting occurrences that lie outside the new dates of a schedule.
create or replace function "ratchet".skip_waiting_out_of_range()
returns trigger language plpgsql set search_path to "ratchet", pg_temp as $ratchet$
begin
  update occurrence set outcome = 'skipped', job_id = null, decided_at = new.updated_at
   where schedule_id = new.id and outcome = 'waiting' and not triggered and (due_at < new.from_at or due_at > new.until_at);
  return null;
end
$ratchet$;

create trigger dates_changed after update of from_at, until_at on "ratchet".schedule
  for each row when (new.from_at is distinct from old.from_at or new.until_at is distinct from old.until_at)
  execute function "ratchet".skip_waiting_out_of_range();

-- Keeps the due time of a dormant schedule in dormant_next_at, where no node looks for due schedules, and restores that
-- time when the schedule wakes. A trigger does this, because nodes of 0.4.0 change schedules without knowing these columns.
-- Those nodes remove a schedule five minutes after its orphaned_at, so that time is infinite while the schedule is dormant.
create or replace function "ratchet".keep_dormant()
returns trigger language plpgsql set search_path to "ratchet", pg_temp as $ratchet$
declare
  due_at constant timestamptz := case when new.enabled and not new.paused and new.scope = 'cluster' and new.fault is null and new.removed_at is null
                                      then coalesce(new.next_at, new.dormant_next_at) end;
begin
  if new.dormant_at is null then
    new.next_at := due_at;
    new.dormant_next_at := null;
    new.orphaned_at := new.removed_at;
  else
    new.next_at := null;
    new.dormant_next_at := due_at;
    new.orphaned_at := 'infinity';
  end if;
  return new;
end
$ratchet$;

create trigger dormant_changed before update on "ratchet".schedule
  for each row when (new.dormant_at is not null or old.dormant_at is not null)
  execute function "ratchet".keep_dormant();

-- Pauses a job that a dormant schedule has just created, because it was triggered or a node of 0.4.0 has started a queued run.
create or replace function "ratchet".hold_new_jobs()
returns trigger language plpgsql set search_path to "ratchet", pg_temp as $ratchet$
begin
  perform hold_schedule_jobs(array[new.id]);
  return null;
end
$ratchet$;

create trigger dormant_fired after update of job_seq on "ratchet".schedule
  for each row when (new.dormant_at is not null)
  execute function "ratchet".hold_new_jobs();

-- Removes the order of the keys in a payload or a context of a schedule or an occurrence, when that value is erased or
-- encrypted. A trigger does this, because nodes of 0.4.0 change those values without knowing the column key_orders.
create or replace function "ratchet".forget_key_orders()
returns trigger language plpgsql set search_path to "ratchet", pg_temp as $ratchet$
begin
  if (jsonb_typeof(new.payload) in ('object', 'array')) is not true then new.key_orders := new.key_orders - 'payloadOrder'; end if;
  if new.extras -> 'context' is null then new.key_orders := new.key_orders - 'contextOrder'; end if;
  new.key_orders := nullif(new.key_orders, '{}');
  return new;
end
$ratchet$;

create trigger values_changed before update of payload, extras on "ratchet".schedule
  for each row when (new.key_orders is not null)
  execute function "ratchet".forget_key_orders();

-- What became of each due time of a schedule. The primary key ensures that a due time fires only once.
create table "ratchet".occurrence (
  schedule_id text not null,
  due_at timestamptz not null,
  -- One row can stand for a range of missed occurrences. This is the last of them, and "count" is their number.
  through_at timestamptz not null,
  count bigint not null default 1,
  outcome text not null,
  triggered boolean not null default false,
  missed bigint not null default 0,
  delay_ms bigint not null default 0,
  job_id uuid,
  -- Like "tags" and "extras", the value that a triggered occurrence has instead of that of its schedule.
  payload jsonb,
  decided_at timestamptz not null,
  -- The job that held the business key.
  held_by uuid,
  tags text[],
  extras jsonb,
  -- Nothing reads this column. Nodes of 0.4.0 write it.
  is_checked boolean not null default false,
  -- Like the column of schedule, for the values of a triggered occurrence that had to wait.
  key_orders jsonb,
  constraint occurrence_pkey primary key (schedule_id, due_at),
  constraint occurrence_outcome_check check (outcome = any (array['enqueued'::text, 'waiting'::text, 'skipped'::text, 'missed'::text]))
) with (
  autovacuum_vacuum_scale_factor = 0.02,
  autovacuum_vacuum_threshold = 1000,
  autovacuum_vacuum_cost_delay = 0
);
create index occurrence_decided on "ratchet".occurrence (decided_at);
create index occurrence_waiting on "ratchet".occurrence (schedule_id, due_at) where outcome = 'waiting'::text;

create trigger values_changed before update of payload, extras on "ratchet".occurrence
  for each row when (new.key_orders is not null)
  execute function "ratchet".forget_key_orders();

-- =====================================================================================================================
-- Limits
-- =====================================================================================================================

-- Each limit as a node last declared it, with the numbers and the pause that were set at run time.
create table "ratchet".limit_rule (
  name text not null,
  declared jsonb not null,
  seen_at timestamptz not null,
  concurrency integer,
  rate_max integer,
  rate_ms float8,
  paused_at timestamptz,
  -- True once a key of the limit has had its own numbers. Admissions read limit_key only for such limits.
  has_key_numbers boolean not null default false,
  constraint limit_rule_pkey primary key (name),
  constraint limit_rule_concurrency_check check (concurrency > 0),
  constraint limit_rule_rate_max_check check (rate_max > 0),
  constraint limit_rule_rate_ms_check check (rate_ms > 0::float8),
  constraint limit_rule_whole_rate check ((rate_max is null) = (rate_ms is null))
);

-- The numbers that were set for one key of a limit. Each takes precedence over the same number of the whole limit.
create table "ratchet".limit_key (
  turn text collate "C" not null,
  concurrency integer,
  rate_max integer,
  rate_ms float8,
  constraint limit_key_pkey primary key (turn),
  constraint limit_key_concurrency_check check (concurrency > 0),
  constraint limit_key_rate_max_check check (rate_max > 0),
  constraint limit_key_rate_ms_check check (rate_ms > 0::float8),
  constraint limit_key_whole_rate check ((rate_max is null) = (rate_ms is null))
);
create index limit_key_rate on "ratchet".limit_key (turn) where rate_max is not null;

-- Sets has_key_numbers at the commit, so that an open transaction of the app does not lock the limit's row. It runs as
-- its owner, because the app may have switched its role by then.
--
-- The flag changes for the first key of a limit that gets numbers of its own.
create or replace function "ratchet".note_key_numbers()
returns trigger language plpgsql security definer set search_path to "ratchet", pg_temp as $ratchet$
begin
  -- Any role could attach this function to a temporary table.
  if tg_relid <> 'limit_key'::regclass then return null; end if;
  update limit_rule set has_key_numbers = true where name = split_part(new.turn, E'\t', 1) collate "default" and not has_key_numbers;
  return null;
end
$ratchet$;

create constraint trigger key_numbers_set after insert on "ratchet".limit_key deferrable initially deferred
  for each row
  execute function "ratchet".note_key_numbers();

-- The keys of limits that may start no job until a certain time. A hold on the empty key applies to all keys.
create table "ratchet".limit_hold (
  turn text collate "C" not null,
  until timestamptz not null,
  constraint limit_hold_pkey primary key (turn)
);

-- The jobs that one admission has started under one rate. The starts of a key are numbered, so two rows give the number
-- of starts in a window.
create table "ratchet".limit_start (
  turn text collate "C" not null,
  last_no bigint not null,
  starts integer not null,
  at timestamptz not null,
  keep_until timestamptz not null,
  -- Set until that bucket has confirmed that the handlers were called.
  bucket uuid,
  constraint limit_start_pkey primary key (turn, last_no)
) with (
  autovacuum_vacuum_scale_factor = 0.02,
  autovacuum_vacuum_threshold = 1000,
  autovacuum_vacuum_cost_delay = 0
);
create index limit_start_kept on "ratchet".limit_start (keep_until);
create index limit_start_unconfirmed on "ratchet".limit_start (bucket) where bucket is not null;

-- The costs under one key of a rate with a cost. A row has the sum for one two-hundredth of the window, so the number
-- of rows does not depend on the number of jobs.
create table "ratchet".limit_cost (
  turn text collate "C" not null,
  -- When that part of the window begins, in milliseconds since 1970.
  slot_ms bigint not null,
  cost numeric not null,
  -- The latest start or report. The whole sum counts for one window from this time.
  at timestamptz not null,
  keep_until timestamptz not null,
  -- The buckets that have yet to confirm that the handlers were called.
  buckets uuid[] not null,
  constraint limit_cost_pkey primary key (turn, slot_ms)
) with (
  autovacuum_vacuum_scale_factor = 0.02,
  autovacuum_vacuum_threshold = 1000,
  autovacuum_vacuum_cost_delay = 0
);
create index limit_cost_kept on "ratchet".limit_cost (keep_until);
create index limit_cost_unconfirmed on "ratchet".limit_cost (turn) where buckets <> '{}'::uuid[];

-- The first job that does not fit into one key of a rate with a cost. Later jobs must leave its cost free. A row counts
-- only while its job waits.
create table "ratchet".limit_waiter (
  turn text collate "C" not null,
  job_id uuid not null,
  claim_seq bigint not null,
  line uuid not null,
  cost numeric not null,
  priority smallint not null,
  since timestamptz not null,
  -- When an admission will check the job again. The row stops counting 5 seconds later.
  check_at timestamptz not null,
  -- The key queues that were last skipped for this key. A lower cost wakes them.
  lines uuid[] not null default '{}'::uuid[],
  constraint limit_waiter_pkey primary key (turn)
) with (
  fillfactor = 70
);

-- The state of each circuit breaker that has had a failure.
create table "ratchet".limit_breaker (
  turn text collate "C" not null,
  -- The times of the recent failures, while the breaker is closed.
  failures timestamptz[] not null default '{}'::timestamptz[],
  is_open boolean not null default false,
  -- Failures of jobs that were claimed before this time do not count.
  opened_at timestamptz,
  -- With trial_seq, the claim of the current trial.
  trial_job uuid,
  trial_seq bigint,
  trial_ended_at timestamptz,
  keep_until timestamptz not null,
  constraint limit_breaker_pkey primary key (turn)
) with (
  fillfactor = 70
);
create index limit_breaker_open on "ratchet".limit_breaker (turn) where is_open;
create index limit_breaker_trial on "ratchet".limit_breaker (turn) where trial_job is not null;

-- The key queues, each with its first job as an admission last saw that job. An admission (a claim of jobs with limits)
-- reads this table instead of the backlog. Only admissions write here.
create table "ratchet".line (
  id uuid not null,
  -- A hash of the name, the lane and the priority, which is cheaper to index than those columns.
  stream bigint not null,
  -- The id of the first job. head_row is the ctid of that job.
  head uuid not null,
  head_row tid not null,
  name text collate "C" not null,
  version integer not null,
  lane text collate "C" not null,
  priority smallint not null,
  turns text[] not null,
  rate_turns text[],
  ordered boolean not null,
  -- When the queue last started a job. The queue then moves to the back, so that one key cannot delay the others.
  served_at timestamptz not null default '-infinity'::timestamptz,
  -- Since when the first job has been waiting.
  since timestamptz not null,
  -- When an admission should next consider the queue.
  due_at timestamptz not null,
  -- The number of executions of the first job. Null unless that job has been at a wait or is being undone.
  resumed_after integer,
  constraint line_pkey primary key (id)
) with (
  autovacuum_vacuum_scale_factor = 0.02,
  autovacuum_vacuum_threshold = 1000,
  autovacuum_vacuum_cost_delay = 0
);
create index line_due on "ratchet".line (stream, due_at, head);

-- The runs of schedules that have succeeded, for ctx.lastSucceeded. Each firing deletes all but the latest.
create table "ratchet".schedule_success (
  schedule_id text not null,
  -- The planned time as ISO text, as in the job's metadata. A row with an empty string shows that the runs before
  -- migration 20 have been looked up.
  due_at text collate "C" not null,
  constraint schedule_success_pkey primary key (schedule_id, due_at)
);

-- The job names of an app with tenants, as a worker last declared them. An enqueue without the definition reads this
-- table.
create table "ratchet".job_scope (
  job_name text not null,
  -- Null if the job needs no tenant. Otherwise nodes of 0.4.0 scope the keys if this is true.
  has_tenant_keys boolean,
  -- True if the job has perTenant: false.
  has_global_keys boolean,
  -- The option context.tenant of the worker.
  tenant_field text,
  constraint job_scope_pkey primary key (job_name)
);

-- Lets a call without a tenant and the call of a tenant wait for each other. The function lock_key_scopes explains the
-- rows.
create unlogged table "ratchet".key_lock (
  area box not null,
  created_at timestamptz not null default clock_timestamp(),
  constraint key_lock_area exclude using gist (area with &&)
);
alter table "ratchet".key_lock replica identity full;

-- Says for each debounced or ordered job name where its jobs wait, as a node last declared it. A job with an orderKey
-- joins that queue at once.
create table "ratchet".queue_rule (
  job_name text not null,
  rule jsonb not null,
  constraint queue_rule_pkey primary key (job_name)
);

-- The key queues whose first job may have changed. Enqueues and triggers insert here instead of updating the table
-- line, so an open transaction blocks nothing. Admissions consume the rows.
create table "ratchet".line_change (
  at timestamptz not null default clock_timestamp(),
  -- Null if a limit has changed.
  line uuid,
  name text
) with (
  autovacuum_vacuum_scale_factor = 0.02,
  autovacuum_vacuum_threshold = 1000,
  autovacuum_vacuum_cost_delay = 0
);
alter table "ratchet".line_change replica identity full;
create index line_change_at on "ratchet".line_change (at);

-- Where admissions find the live rows while an old snapshot keeps dead ones. The function place_cursors explains the
-- rules. The table has one row. Without cursors, only no and renew_at are set.
create table "ratchet".admission_cursor (
  -- Rises with each update, so that the live version of the row is the last entry of the index. A deleted row with a
  -- negative number is the marker of has_old_snapshot.
  no bigint not null,
  -- From this time on, an admission may read the indexes from their start, and place or drop the cursors.
  renew_at timestamptz not null,
  -- For each stream of the table line that has rows, the first due_at.
  queues jsonb,
  -- The older rows of line_change are applied, except for those of open_transactions.
  changes_from timestamptz,
  -- For the id of each open transaction, a time before which it has written nothing.
  open_transactions jsonb,
  -- Together with new_holders, the ids of all running jobs with limits, and of some that have ended.
  holders uuid[],
  new_holders uuid[],
  -- The ctids of the recent rows of limit_start that have a bucket.
  unconfirmed_starts tid[],
  constraint admission_cursor_pkey primary key (no)
) with (
  autovacuum_vacuum_scale_factor = 0.02,
  autovacuum_vacuum_threshold = 1000,
  autovacuum_vacuum_cost_delay = 0
);

-- The permits of a job whose claim has ended, but whose handler may still be running. The node deletes the row when the
-- handler ends.
create table "ratchet".kept_permit (
  job_id uuid not null,
  claim_seq bigint not null,
  bucket uuid not null,
  turns text[] not null,
  rate_turns text[],
  until timestamptz not null,
  constraint kept_permit_pkey primary key (job_id, claim_seq)
);

-- One row for each bucket whose jobs wait for limits. The row holds the arguments that the bucket passes to "admit", so
-- that other buckets can compute which jobs this bucket would take, and leave permits for those jobs.
create table "ratchet".contender (
  bucket uuid not null,
  -- A hash of the arguments. Buckets with the same hash would take the same jobs.
  kind bigint not null,
  lane text not null,
  ranks smallint[] not null,
  job_names text[] not null,
  job_versions integer[] not null,
  declared jsonb not null,
  declared_names text[] not null,
  aging_ms float8 not null,
  -- The number of free slots that the bucket had after its last admission.
  slots integer not null,
  -- When another bucket left a permit for this bucket. Null if no such offer is open.
  offered_at timestamptz,
  -- Until this time, the bucket claims no jobs without limits, so that its slots stay free for an offered permit.
  reserved_until timestamptz,
  features text[],
  constraint contender_pkey primary key (bucket)
) with (
  fillfactor = 50,
  autovacuum_vacuum_scale_factor = 0,
  autovacuum_vacuum_threshold = 1000,
  autovacuum_vacuum_cost_delay = 0
);

-- =====================================================================================================================
-- Steps, signals and batches
-- =====================================================================================================================

-- The records of steps and waits, which a later execution of the job replays.
create table "ratchet".step (
  job_id uuid not null,
  name text collate "C" not null,
  no integer not null,
  kind text not null,
  state text not null,
  -- The type is json, because jsonb would change the order of keys.
  value json,
  error text,
  tries integer not null default 0,
  failures integer not null default 0,
  compensates boolean not null default false,
  -- The signal that ended the wait.
  took text,
  began_at timestamptz not null,
  ended_at timestamptz,
  -- The order in which the handler received results and failures.
  answer_no integer,
  -- The claim under which the step ran in a transaction of the app. Such a record is only valid if step_commit has a
  -- matching row.
  needs_commit bigint,
  -- True if the step may have changed rows in that transaction.
  wrote_rows boolean,
  constraint step_pkey primary key (job_id, name)
);

-- Deletes the step_commit rows of a deleted step. A trigger does this, because the retention and a redrive both
-- delete steps.
create or replace function "ratchet".forget_step_commit()
returns trigger language plpgsql set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
begin
  delete from step_commit c where c.job_id = old.job_id and c.name = old.name;
  return null;
end
$ratchet$;

create trigger step_forgotten after delete on "ratchet".step
  for each row when (old.needs_commit is not null)
  execute function "ratchet".forget_step_commit();

-- Proves that the app's transaction around a step has committed, because the row is inserted in that transaction.
create table "ratchet".step_commit (
  job_id uuid not null,
  name text collate "C" not null,
  claim_seq bigint not null,
  constraint step_commit_pkey primary key (job_id, name, claim_seq)
);

-- Runs when the app commits the transaction around a step, and makes that commit fail in two cases:
-- 1. Ratchet has stopped the handler.
-- 2. A later execution did not see the commit and runs the step again. This check needs READ COMMITTED, because a
--    transaction at a higher isolation level cannot see the later execution.
create or replace function "ratchet".fence_step_commit()
returns trigger language plpgsql set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
declare
  is_lost boolean := new.name = '@stopped';
begin
  if not is_lost and current_setting('transaction_isolation') = 'read committed' then
    is_lost := exists (select from job j where j.id = new.job_id and j.claim_seq > new.claim_seq)
      or exists (select from step s where s.job_id = new.job_id and s.name = new.name and s.state <> 'open'
                    and s.needs_commit is distinct from new.claim_seq);
  end if;
  if is_lost then
    raise exception 'CLAIM_LOST: This transaction was rolled back, because the execution of job % that opened it has ended.', new.job_id;
  end if;
  return null;
end
$ratchet$;

create constraint trigger fenced after insert on "ratchet".step_commit deferrable initially deferred
  for each row
  execute function "ratchet".fence_step_commit();

-- What the open waits of live jobs wait for: a signal, the end of a batch, or a time.
create table "ratchet".step_wait (
  job_id uuid not null,
  step text collate "C" not null,
  branch text collate "C" not null,
  signal text collate "C",
  key text collate "C",
  since timestamptz,
  until timestamptz,
  -- The tenant of a job that waits for a signal, or the empty string.
  tenant text collate "C" not null default ''::text,
  per_tenant boolean not null default false,
  constraint step_wait_pkey primary key (job_id, step, branch)
) with (
  autovacuum_vacuum_scale_factor = 0.02,
  autovacuum_vacuum_threshold = 1000,
  autovacuum_vacuum_cost_delay = 0
);
-- Lets a global signal wake the jobs of all tenants in the order of their ids.
create index step_wait_of_tenants on "ratchet".step_wait (signal, key, job_id) where tenant <> ''::text;
create index step_wait_signal on "ratchet".step_wait (signal, key, tenant, job_id) where signal is not null;

-- The signals that were sent, so that a job also finds a signal that arrived before its wait began.
create table "ratchet".signal (
  no bigint not null generated always as identity,
  name text collate "C" not null,
  key text collate "C" not null,
  -- Not unique, because a second sender would have to wait for the first sender's transaction. A job skips the repeats.
  id text not null,
  payload json not null,
  at timestamptz not null,
  -- The tenant that has sent the signal, or the empty string.
  tenant text collate "C" not null default ''::text,
  -- If this is true here or in step_wait, the signal does not reach the wait of another tenant.
  per_tenant boolean not null default false,
  constraint signal_pkey primary key (no)
);
create index signal_of_key on "ratchet".signal (name, key, at, no);
create index signal_repeats on "ratchet".signal (name, key, id, at);
create index signal_tenant on "ratchet".signal (tenant) where tenant <> ''::text and ascii(tenant) <> 31;

-- The signals and the ends of batches whose waiting jobs have yet to be woken.
create table "ratchet".signal_news (
  at timestamptz not null default clock_timestamp(),
  signal text collate "C" not null,
  key text collate "C" not null,
  -- The last job that was woken, if one statement could not wake all jobs.
  after uuid,
  tenant text collate "C" not null default ''::text
) with (
  autovacuum_vacuum_scale_factor = 0.02,
  autovacuum_vacuum_threshold = 1000,
  autovacuum_vacuum_cost_delay = 0
);
alter table "ratchet".signal_news replica identity full;
create index signal_news_at on "ratchet".signal_news (at);

-- The signals of signalOrStart. The live job with this name and business key reads them, each only once.
create table "ratchet".inbox (
  -- A hash of the inbox, the tenant, the signal and its id, so that a repeat is dropped.
  id uuid not null,
  no bigint not null generated always as identity,
  -- A hash of the job name and the business key.
  inbox uuid not null,
  name text not null,
  business_key text not null,
  signal text collate "C" not null,
  -- The tenant that has sent the signal, or the empty string.
  tenant text collate "C" not null default ''::text,
  payload json not null,
  -- The job to enqueue if the key has no live job.
  start text,
  at timestamptz not null,
  -- 0 the job has yet to be woken, 1 unread, 2 unread and set aside for the next job of the key, 3 read.
  state smallint not null default 0,
  -- The job that is to read the signal, or that has read it in the wait "step".
  job_id uuid,
  -- Describes the unread signals for which a job was last started. The same signals start no second job.
  offered text,
  step text collate "C",
  constraint inbox_pkey primary key (id)
) with (
  autovacuum_vacuum_scale_factor = 0.02,
  autovacuum_vacuum_threshold = 1000,
  autovacuum_vacuum_cost_delay = 0
);
create index inbox_active on "ratchet".inbox (inbox, no) where state < 2;
create index inbox_at on "ratchet".inbox (at) where state >= 2;
create index inbox_new on "ratchet".inbox (inbox) where state = 0;
create index inbox_reader on "ratchet".inbox (job_id) where state = 3;
create index inbox_tenant on "ratchet".inbox (tenant) where tenant <> ''::text;
create index inbox_unread on "ratchet".inbox (inbox, no) where state < 3;

-- The values of ctx.emit. A row has what one job has emitted between two writes. There is no foreign key, because a job
-- moves from table to table.
create table "ratchet".stream (
  job_id uuid not null,
  -- The row's position in the job's stream, from 1 and without gaps.
  no integer not null,
  -- Identifies the execution. A reader notices by this column that a failover has replaced a row.
  writer text not null,
  -- JSON that says which attempts have started, grown or been dropped.
  changes text,
  -- The values as JSON, or their envelope.
  content text not null,
  constraint stream_pkey primary key (job_id, no)
);
create index stream_changes on "ratchet".stream (job_id, no) where changes is not null;

-- The signals that the ended jobs of a chain have received, so that a successor from ctx.continue skips them.
create table "ratchet".signal_taken (
  -- The id of the first job of the chain.
  chain_id uuid not null,
  -- A hash of the name, the key and the id.
  signal bytea not null,
  at timestamptz not null,
  constraint signal_taken_pkey primary key (chain_id, signal)
);
create index signal_taken_at on "ratchet".signal_taken (at);

-- The batches of jobs. The ids of a batch's jobs follow the id of the batch, so those jobs are counted as a range of
-- each table.
create table "ratchet".batch (
  id uuid not null,
  name text not null,
  parent_id uuid,
  max_failures integer,
  fails_fast boolean not null,
  sent integer not null default 0,
  sent_at timestamptz not null,
  closed boolean not null default false,
  -- True if all payloads were sent. Otherwise the batch cannot succeed.
  whole boolean not null default false,
  stopped boolean not null default false,
  -- Counts the redrives, so that a check that has missed a redrive cannot end the batch.
  redrives integer not null default 0,
  ended_at timestamptz,
  failed integer,
  canceled integer,
  tenant text,
  constraint batch_pkey primary key (id)
);
create index batch_of_parent on "ratchet".batch (parent_id) where ended_at is null and parent_id is not null;
create index batch_open on "ratchet".batch (id) where ended_at is null;
create index batch_tenant on "ratchet".batch (tenant) where tenant is not null;

-- The canceled jobs of batches. job_history has no index that separates them from the jobs that have succeeded.
create table "ratchet".batch_canceled (
  job_id uuid not null,
  constraint batch_canceled_pkey primary key (job_id)
);

-- =====================================================================================================================
-- Operations
-- =====================================================================================================================

-- The migrations that were applied.
create table "ratchet".migration (
  version integer not null,
  name text not null,
  -- The schema version that a node must know to keep working after this migration.
  oldest_node integer not null,
  applied_at timestamptz not null default now(),
  constraint migration_pkey primary key (version)
);

-- One row that describes the current generation of the database. A crash, a failover or a restore begins a new
-- generation, whose claim numbers and epochs lie above all that may have been lost.
create table "ratchet".generation (
  is_only boolean not null default true,
  number bigint not null,
  began_at timestamptz not null default clock_timestamp(),
  -- For each node, the last heartbeat that the database still had when this generation began.
  heartbeats jsonb,
  -- The WAL timeline of the server, or null if the host does not expose it.
  timeline text,
  -- When a generation last began on a different timeline.
  promoted_at timestamptz,
  -- When a node last found that commits were lost.
  lost_commits_at timestamptz,
  constraint generation_pkey primary key (is_only),
  constraint generation_is_only_check check (is_only)
);

-- A generation lasts as long as its row here is valid. PostgreSQL empties an unlogged table after a crash and at a
-- promotion. After a restore, the table has a new oid that no longer matches table_oid.
create unlogged table "ratchet".live_generation (
  number bigint not null,
  table_oid oid not null,
  constraint live_generation_pkey primary key (number)
);

-- The keys that encrypt the values of jobs, each wrapped by a key of the app. Keep this table in every backup, because
-- nothing else can decrypt those values.
create table "ratchet".data_key (
  id text not null,
  -- Not unique, so that rows from a backup can be inserted beside a key that the app has created in the meantime.
  generation integer not null,
  -- The name of the app's key. Null if the app's KMS wraps this key.
  wrapped_by text,
  wrapped text not null,
  created_at timestamptz not null default now(),
  constraint data_key_pkey primary key (id)
);

-- Has one row with the progress of the archiver while archiving is on. Retention then deletes only the jobs that are
-- archived.
create table "ratchet".archive (
  id boolean not null default true,
  -- The run that may save its progress.
  run_id text,
  progress text not null,
  saved_at timestamptz not null,
  constraint archive_pkey primary key (id),
  constraint archive_id_check check (id)
);

-- The counters behind the dashboard's charts, for each lane and interval. The table is a ring: a later interval takes
-- over the slot of an old interval.
create table "ratchet".tally (
  -- The empty string stands for all lanes.
  lane text not null,
  -- The length of the interval that begins at "at".
  step_ms integer not null,
  slot integer not null,
  at timestamptz not null,
  succeeded bigint not null,
  failed bigint not null,
  retried bigint not null,
  -- The number of waits in wait_ms.
  started bigint not null,
  -- The number of durations in duration_ms.
  timed bigint not null,
  wait_ms float8 not null,
  max_wait_ms float8 not null,
  duration_ms float8 not null,
  -- The highest number of due jobs that was counted in the interval.
  backlog bigint,
  constraint tally_pkey primary key (lane, step_ms, slot)
) with (
  fillfactor = 70
);

-- The log of what operators have done from the command line or the dashboard.
create table "ratchet".operator_action (
  at timestamptz not null,
  id uuid not null,
  actor text not null,
  via text not null,
  kind text not null,
  sentence text not null,
  tenant text,
  constraint operator_action_pkey primary key (at, id)
);

-- =====================================================================================================================
-- Views
-- =====================================================================================================================

-- All jobs of job, job_history and dead_letter, with the status as a word, the version that was enqueued, and the
-- payload from wherever it is stored.
create or replace view "ratchet".jobs as
 select j.id, j.name,
        case
            when j.version > 2100000000 then j.version - 2100000000
            when j.version >= 2050000001 and j.version <= 2097483647 and (( select true
               from "ratchet".step mark
              where mark.job_id = j.id
             limit 1)) is true then j.version - 2050000000
            else j.version
        end as version,
        case
            when j.status = 0 and j.waits and j.scheduled_at > statement_timestamp() then 'waiting'::text
            else (array['pending'::text, 'running'::text, 'paused'::text, 'waiting'::text])[j.status + 1]
        end as status,
    j.lane, j.priority, coalesce(j.payload, p.payload) as payload, null::jsonb as result, j.last_error as error,
    j.progress, j.scheduled_at, j.created_at,
        case
            when j.status = 1 then j.begun_at
            else null::timestamptz
        end as begun_at,
    null::timestamptz as ended_at, b.node_id as node, j.executions, j.failures, j.crashes, j.claim_seq,
    j.max_retries, j.business_key, j.tags, j.metadata, j.parent_id, j.pause_requested,
    not j.undo is distinct from 2 as undoing
   from "ratchet".job j
     left join "ratchet".job_payload p on j.payload is null and p.job_id = j.id
     left join "ratchet".bucket b on b.id = j.bucket
union all
 select h.id, h.name,
        case
            when h.version > 2100000000 then h.version - 2100000000
            when h.version >= 2050000001 and h.version <= 2097483647 and (( select true
               from "ratchet".step mark
              where mark.job_id = h.id
             limit 1)) is true then h.version - 2050000000
            else h.version
        end as version,
    h.outcome as status, h.lane, h.priority, coalesce(h.payload, p.payload) as payload, h.result, h.error, h.progress,
    h.scheduled_at, h.created_at, h.begun_at, h.ended_at, h.node, h.executions, h.failures, h.crashes, h.claim_seq,
    h.max_retries, h.business_key, h.tags, h.metadata, h.parent_id, false as pause_requested, false as undoing
   from "ratchet".job_history h
     left join "ratchet".job_payload p on h.payload is null and p.job_id = h.id
union all
 select d.id, d.name,
        case
            when d.version > 2100000000 then d.version - 2100000000
            when d.version >= 2050000001 and d.version <= 2097483647 and (( select true
               from "ratchet".step mark
              where mark.job_id = d.id
             limit 1)) is true then d.version - 2050000000
            else d.version
        end as version,
    'failed'::text as status, d.lane, d.priority, coalesce(d.payload, p.payload) as payload, null::jsonb as result,
    d.error, d.progress, d.scheduled_at, d.created_at, d.begun_at, d.ended_at, d.node, d.executions, d.failures,
    d.crashes, d.claim_seq, d.max_retries, d.business_key, d.tags, d.metadata, d.parent_id, false as pause_requested,
    false as undoing
   from "ratchet".dead_letter d
     left join "ratchet".job_payload p on d.payload is null and p.job_id = d.id;

-- All executions: the rows of execution, and those that the rows of running and ended jobs describe.
create or replace view "ratchet".executions as
 select e.job_id, e.claim_seq, e.number, e.node, e.outcome, e.error, e.began_at, e.ended_at, e.late_outcome,
    e.late_error, e.late_at
   from "ratchet".execution e
union all
 select j.id as job_id, j.claim_seq, j.executions as number, b.node_id as node, 'running'::text as outcome,
    null::text as error, j.begun_at as began_at, null::timestamptz as ended_at, null::text as late_outcome,
    null::text as late_error, null::timestamptz as late_at
   from "ratchet".job j
     left join "ratchet".bucket b on b.id = j.bucket
  where j.status = 1 and j.begun_at is not null
union all
 select h.id as job_id, h.claim_seq, h.executions as number, h.node, h.outcome, h.error, h.begun_at as began_at,
    h.ended_at, null::text as late_outcome, null::text as late_error, null::timestamptz as late_at
   from "ratchet".job_history h
  where h.outcome <> 'canceled'::text
union all
 select d.id as job_id, d.claim_seq, d.executions as number, d.node, d.outcome, d.error, d.begun_at as began_at,
    d.ended_at, d.late_outcome, d.late_error, d.late_at
   from "ratchet".dead_letter d
  where d.outcome <> 'crashed'::text;

-- =====================================================================================================================
-- Functions
-- =====================================================================================================================

-- What one call of "admit" knows so far. Each step takes this state as its argument "a".
create type "ratchet".admission_state as (
  -- The arguments of "admit". read_cursors adds the key "cursors" to "limits". This type must get no further attribute, because an
  -- admission that has waited for that migration would continue with a state that lacks the attribute.
  offset_ms float8, bucket_id uuid, priorities smallint[], floors timestamptz[], want integer, free integer, handlers text[],
  versions integer[], limits jsonb, boost_ms float8, suspect boolean, alone boolean, among uuid[],
  -- Facts about the bucket and its node. "streams" has each priority twice, because 5 is added for the queues of woken jobs.
  lane text, features text[], knows_hashed_keys boolean, breakers jsonb, streams integer[], claim_base bigint,
  -- In a fair round, woken jobs that could starve other jobs get no head start.
  is_fair_round boolean,
  -- The current time, when to admit again, and when the first job without limits is due.
  clock timestamptz, next_at timestamptz, pending_at timestamptz,
  -- True if apply_queue_changes has left changes for the next admission.
  more_changes boolean,
  -- From read_limits, with one entry for each declared limit. "keep_ms" says how long starts are kept. It also covers the
  -- window declared in code, which applies again when an override ends.
  limit_names text[], concurrencies integer[], rates integer[], windows_ms float8[], keep_ms float8[], paused boolean[],
  -- "strict_limits" have a concurrency of 1. Holds and open breakers also set "has_rates".
  strict_limits text[], has_rates boolean, has_key_numbers boolean, has_open_breakers boolean,
  -- Objects keyed by permit. "running" counts the holders where permits are still free. The others list what is used up.
  running jsonb, full_permits jsonb, spent_rates jsonb,
  -- From find_open_names: the handlers whose jobs may start, and how many jobs at most.
  open_names text[], open_versions integer[], open_counts integer[], has_due_queues boolean,
  -- From lock_free_keys: the rows of "line" that may be claimed from. Null under the exclusive lock.
  locked_rows tid[],
  -- If set, searches of "line" start at this due time. That skips the index entries of the rows that claims have moved,
  -- which PostgreSQL cannot discard while overlapping admissions may still see them. With cursors, it is infinity, and applies
  -- to the streams that have no cursor.
  first_due_at timestamptz,
  -- From find_rivals. All but the first come from the bucket's row in "contender", and are null without that row.
  has_rivals boolean, kind bigint, reported_slots integer, offered_at timestamptz, reserved_until timestamptz
);

-- The buckets that share a limit with this bucket, can run different jobs, and are claiming.
create or replace function "ratchet".active_rivals(a "ratchet".admission_state)
returns setof "ratchet".contender language sql stable as $ratchet$
  select c.* from contender c
   where c.kind <> a.kind and c.declared_names && a.limit_names
     and (select b.status = 'active' from bucket b where b.id = c.bucket)
     and (select l.paused_at from lane l where l.name = c.lane) is null
   order by c.bucket
$ratchet$;

-- Adds a cost to an entry of a budget. "confirmer" is the bucket that will confirm the start, or null for a cost that a handler has reported.
-- A new entry makes room by deleting the budget's expired entries. Those of an idle budget are deleted when a node declares its limits.
create or replace function "ratchet".add_cost(
  of_turn text, of_slot_ms bigint, amount numeric, window_ms float8, clock timestamptz, confirmer uuid
)
returns void language plpgsql as $ratchet$
declare
  total numeric;
begin
  insert into limit_cost as c (turn, slot_ms, cost, at, keep_until, buckets)
  values (of_turn, of_slot_ms, amount, clock, to_timestamp((of_slot_ms + ceil(window_ms / 200) + window_ms + 10000) / 1000), array_remove(array[confirmer], null))
  on conflict (turn, slot_ms) do update
     set cost = c.cost + amount, at = greatest(c.at, clock), keep_until = greatest(c.keep_until, excluded.keep_until),
         buckets = array_remove(c.buckets, confirmer) || excluded.buckets
  returning c.cost into total;
  if total > amount then return; end if;
  delete from limit_cost c where c.ctid = any (array(
    select o.ctid from limit_cost o
     where o.turn = of_turn collate "C" and o.slot_ms < of_slot_ms - window_ms::bigint and (o.keep_until < least(clock, now())) is true
     order by o.turn, o.slot_ms for update skip locked));
end
$ratchet$;

-- Claims jobs that wait for limits. This is a function for two reasons: permits must be counted in a snapshot that is
-- taken after the lock, and the lock must not be held across a round trip.
-- "limits" holds the limits that the node declares:
--   {"rules": [{name, concurrency, max, ms}], "uses": [{job, no, shared, shared_rate}], "hashed_keys": true,
--    "breakers": {name: scope}, "costs": [name]}
-- Every node sends "hashed_keys". Nodes without a breaker leave out "breakers", and nodes without a rate with a cost leave out "costs".
-- Such a rate counts no starts here, so it only keeps its jobs from being claimed ahead. The files in costs/ apply it.
-- "uncalled" lists the ids of the jobs from earlier admissions whose handlers the bucket has yet to call, if there are any.
-- "want" is the most jobs to claim. The first "free" of them start at once, and the others are claimed ahead.
-- "suspect" allows one job that is suspected of crashes. With "alone", no slots are left for jobs without limits.
-- "among" restricts the admission to these jobs and their children, for manualRatchet.
--
-- limits/admit.ts calls this function, and lists its rules. The other files of this folder are its steps. The steps
-- inherit the settings of "admit". Even those that only read are volatile, so that each of their statements takes a new
-- snapshot.
--
-- The functions in terms/ are inlined when PostgreSQL plans a statement, so they cost no call and can match an index.
-- For that, a function must be one SELECT, stable, not strict, and without a SET clause. A scalar function must also
-- have no subquery.
--
-- Terms in the SQL:
-- - "turn" is a permit, written as a limit's name, a tab and a key. "room" is the number of free permits.
-- - "line" is a key queue, which holds jobs that wait for the same permits. "head" is the first job of that queue.
-- - "stream" is the key queues of one job name, lane and priority. "fronts" are the queues that a search takes jobs
--   from.
-- - A job's "status" is 0 for pending, 1 for running, 2 for paused and 3 for waiting.
-- - "line_order" is 0 for an unordered queue, 1 for an ordered queue, and 2 if a failed or paused job also blocks the
--   queue.
create or replace function "ratchet".admit(
  offset_ms float8, bucket_id uuid, bucket_epoch integer, priorities smallint[], floors timestamptz[], want integer,
  free integer, handlers text[], versions integer[], limits jsonb, boost_ms float8, suspect boolean, alone boolean,
  among uuid[], out bucket_status text, out jobs "ratchet".job[], out large_payloads jsonb, out counted boolean,
  out cut_off boolean, out busy boolean, out clock timestamptz, out next_at timestamptz, out pending_at timestamptz
)
returns record language plpgsql set search_path to "ratchet", pg_temp set plan_cache_mode to 'force_generic_plan' set jit to 'off' set enable_seqscan to 'off' set enable_bitmapscan to 'off' set enable_hashjoin to 'off' set enable_mergejoin to 'off' set enable_material to 'off' set enable_memoize to 'off' set enable_incremental_sort to 'off' as $ratchet$
declare
  a admission_state;
  shared record;
  shortcut record;
  search record;
  spent record;
  is_done boolean := false;
  more boolean := false;
  -- True if any search has left a permit to a rival.
  has_left boolean := false;
  dead_before constant bigint := dead_entries_read();
  has_cursors boolean;
  wants_cursors boolean;
  is_renewal_due boolean := false;
  needs_exclusive_lock boolean := false;
  cursors record;
  -- Null unless this admission uses cursors.
  cursor_snapshot pg_snapshot;
  changes_from timestamptz;
  moved_queues uuid[];
  start_rows tid[];
begin
  -- Claim numbers come from the current generation of the database.
  a.claim_base := enter_generation(0);
  clock := clock_timestamp() + offset_ms * interval '1 millisecond';
  -- "uncalled" is removed, because the rest of "limits" tells which buckets are of the same kind.
  -- Fair rounds are chosen at random, because a counter could fall into step with the admissions of another limit.
  select offset_ms, bucket_id, priorities, floors, want, free, handlers, versions, boost_ms, suspect, alone, among, clock,
         case when limits ? 'uncalled' then limits - 'uncalled' else limits end, limits ? 'hashed_keys', limits -> 'breakers',
         array(select p + woken from unnest(priorities) as p, unnest(array[0, 5]) as woken), random() * 4 < 1, false, '{}'::jsonb
    into a.offset_ms, a.bucket_id, a.priorities, a.floors, a.want, a.free, a.handlers, a.versions, a.boost_ms, a.suspect, a.alone, a.among, a.clock,
         a.limits, a.knows_hashed_keys, a.breakers,
         a.streams, a.is_fair_round, a.has_open_breakers, a.spent_rates;

  -- Share-lock the bucket like every other claim, so that a node that takes the bucket away waits for this admission.
  select b.lane, case when b.status = 'active' and exists (select from lane l where l.name = b.lane and l.paused_at is not null)
                      then 'paused' else b.status end, (select n.features from node n where n.id = b.node_id and n.epoch = b.node_epoch),
         (select c.holders from current_cursors() c) is not null
    into a.lane, bucket_status, a.features, has_cursors
    from bucket b where b.id = bucket_id and b.epoch = bucket_epoch and b.status in ('active', 'completing') for share of b;
  perform confirm_starts(a, limits -> 'uncalled');
  if bucket_status is distinct from 'active' then return; end if;

  pending_at := first_pending_at(a);
  if want = 0 then
    next_at := clock;
    return;
  end if;
  -- Read both tables in one snapshot, so that every change is visible either in "line_change" or in "line".
  -- With cursors, this check is left out, because another admission could move the cursors before the tables are read.
  if not has_cursors then
    select case when (select true from line_change c order by c.at limit 1) then clock else min(l.due_at) end into next_at
      from first_key_queues(a, 'all') l;
    if next_at is null or next_at > clock then return; end if;
  end if;

  a.pending_at := pending_at;
  -- A check that has met many dead entries is the first sign of an old snapshot.
  wants_cursors := has_cursors or dead_entries_read() - dead_before >= 2000;
  -- The exclusive lock needs fewer statements, so the lock is only shared if admissions overlap.
  if not pg_try_advisory_xact_lock(hashtext('nestjs-ratchet admissions'), 'line'::regclass::oid::integer) then
    -- Admissions may overlap for a whole backup, so they also look for an old snapshot. Only the exclusive lock can place cursors.
    if wants_cursors and not has_cursors then
      select c.may_renew into is_renewal_due from current_cursors() c;
      needs_exclusive_lock := case when not found then true when is_renewal_due then has_old_snapshot() else false end;
    end if;
    if not needs_exclusive_lock then
      -- With unapplied changes, next_at is the current time, and the first queue is unknown.
      shared := admit_in_parallel(a, nullif(next_at, clock));
      is_done := shared.is_done is true;
      busy := shared.busy;
    end if;
    if not is_done and busy is not true then busy := not lock_admissions(); end if;
    if busy then
      next_at := clock + interval '1 second';
      return;
    end if;
  end if;

  if is_done then
    a := shared.a;
    jobs := shared.jobs;
    large_payloads := shared.large_payloads;
    cut_off := shared.cut_off;
    if is_renewal_due then perform postpone_renewal(null); end if;
  else
    cursors := read_cursors(a, wants_cursors);
    a := cursors.a;
    cursor_snapshot := cursors.snapshot;
    shortcut := claim_only_job(a);
    if shortcut.jobs is not null then
      jobs := shortcut.jobs;
      if cursor_snapshot is not null then perform save_cursors(a, cursor_snapshot, jobs, null, null); end if;
      clock := shortcut.clock;
      next_at := clock;
      return;
    end if;
    a := apply_queue_changes(a);
    a := find_free_permits(a);
    a := find_rivals(a);
  end if;
  clock := a.clock;

  if not is_done and a.open_names is not null and a.strict_limits <> '{}' and among is null and not a.has_rivals and (pending_at <= clock) is not true then
    shortcut := claim_one_per_key(a);
    jobs := shortcut.jobs;
    large_payloads := shortcut.large_payloads;
    cut_off := shortcut.cut_off;
    is_done := shortcut.is_done is true;
  end if;
  more := is_done and (jobs is not null or cut_off is true);

  -- A search that claims nothing is repeated without the permits that blocked it, because other keys may be further back.
  for round in 1 .. case when a.open_names is null or is_done then 0 else 5 end loop
    search := claim_in_fair_order(a);
    jobs := search.jobs;
    large_payloads := search.large_payloads;
    cut_off := search.cut_off;
    start_rows := search.start_rows;
    counted := search.counted;
    moved_queues := moved_queues || search.moved_queues;
    more := search.more;
    a.next_at := search.next_at;
    exit when jobs is not null;
    if search.spent_budgets is not null then
      a.limits := jsonb_set(a.limits, '{spent_budgets}', coalesce(a.limits -> 'spent_budgets', '{}') || search.spent_budgets);
    end if;
    if search.left_permits is not null or search.left_rates is not null or search.left_trials is not null then
      has_left := true;
      a.full_permits := a.full_permits || coalesce(search.left_permits, '{}');
      a.spent_rates := a.spent_rates || coalesce(search.left_rates, '{}');
      if search.left_trials is not null then a := find_open_names(block_breakers(a, search.left_trials)); end if;
    elsif search.spent_budgets is null then
      exit when not (search.has_moved_queues and a.has_rates);
      spent := find_spent_rates(a);
      a.next_at := spent.next_at;
      exit when spent.permits is null;
      a.spent_rates := a.spent_rates || spent.permits;
    end if;
  end loop;

  -- Only a few expired starts are deleted at a time, because other admissions wait for the lock. With cursors, the search begins
  -- with the starts that have expired since the last admission, and reads the older ones only after a renewal.
  if counted or cursor_snapshot is not null then
    changes_from := a.limits #>> '{cursors,changes_from}';
    delete from limit_start s where s.ctid = any (array(
      select o.ctid from limit_start o where o.keep_until >= coalesce(changes_from, '-infinity') and o.keep_until < least(clock, now())
       order by o.keep_until limit case when changes_from = '-infinity' then 20000 else 2 * want + 100 end for update skip locked));
  end if;
  if cursor_snapshot is not null then a := save_cursors(a, cursor_snapshot, jobs, moved_queues, start_rows); end if;
  if a.has_rivals or a.reported_slots = 0 or a.offered_at is not null then
    a := update_contender(a, jobs, more, has_left);
    pending_at := a.pending_at;
  end if;

  -- The bucket soon checks whether the rival has taken the permit.
  if has_left then a.next_at := least(a.next_at, clock + interval '100 milliseconds'); end if;
  if more or a.more_changes then
    next_at := clock;
  else
    select least(a.next_at, min(l.due_at)) into next_at from first_key_queues(a, 'later') l;
  end if;
end
$ratchet$;

-- Claims jobs under the shared lock. If neither is_done nor busy is true, the function has changed nothing and holds no
-- lock, and the admission needs the exclusive lock. Inside this function, the SQLSTATE RA001 stands for that case.
--
-- An admission that finds the lock taken comes here, and shares the lock with other admissions of ordered keys. The
-- rules:
-- 1. All ordered jobs of a key wait in one queue, so the queue's row in "line" serves as the lock of the key's permit.
-- 2. An admission first locks the row, then checks the permit, and then reads the first job, each in a new snapshot.
-- 3. One admission at a time consumes changes and inserts rows. It leaves the changes of the rows that it cannot lock.
-- 4. An admission never waits for a key, and never asks for the exclusive lock while it holds the shared lock.
create or replace function "ratchet".admit_in_parallel(
  inout a "ratchet".admission_state, first_due_at timestamptz, out jobs "ratchet".job[], out large_payloads jsonb,
  out cut_off boolean, out is_done boolean, out busy boolean
)
returns record language plpgsql as $ratchet$
declare
  claim record;
begin
  if a.among is not null or a.breakers is not null or a.pending_at <= a.clock then return; end if;
  a.first_due_at := first_due_at;
  select c.kind, c.slots into a.kind, a.reported_slots from contender c
   where c.bucket = a.bucket_id and c.offered_at is null and c.reserved_until is null;
  if not found or has_only_ordered_keys(read_limits(a)) is not true then return; end if;

  perform share_admission_lock(a);
  a := apply_unlocked_changes(a);
  if a.pending_at <= a.clock or not has_only_ordered_keys(a) then raise sqlstate 'RA001'; end if;
  a := find_open_names(a);
  if a.open_names is not null then a.locked_rows := lock_free_keys(a); end if;
  if a.locked_rows <> '{}' then
    claim := claim_one_per_key(a);
    if claim.is_done is not true then raise sqlstate 'RA001'; end if;
    jobs := claim.jobs;
    large_payloads := claim.large_payloads;
    cut_off := claim.cut_off;
  end if;
  -- The admission that holds the skipped rows or changes may not claim their jobs, so the bucket soon tries again.
  if a.locked_rows is not null or a.more_changes then a.next_at := least(a.next_at, a.clock + interval '20 milliseconds'); end if;
  a.more_changes := false;
  a.first_due_at := null;
  is_done := true;
exception
  when lock_not_available then busy := true;
  -- Only a rollback can release the shared lock and the rows.
  when sqlstate 'RA001' then null;
end
$ratchet$;

-- Stores in the table lane which priorities all live nodes of each lane have disabled. Call this after the arrival or
-- departure of a node has committed.
--
-- The priority "normal" is never stored as disabled, because every job that names no priority has it.
create or replace function "ratchet".agree_on_disabled()
returns void language plpgsql set search_path to "ratchet", pg_temp as $ratchet$
begin
  if not exists (select from node where disabled <> '{}') and not exists (select from lane where disabled <> '{}') then
    return;
  end if;
  lock table lane in share row exclusive mode;
  with serving as (
    select distinct n.id, l.name, coalesce(n.disabled -> l.name, '[]') as off
      from node n cross join lateral unnest(n.lanes) as l (name) where n.state = 'running'
  ),
  agreed as (
    select s.name, array(select p::smallint from unnest(array[0, 1, 3, 4]) p
                          where not exists (select from serving o where o.name = s.name and not o.off @> to_jsonb(p))) as disabled
      from (select distinct name from serving) s
  ),
  wanted as (
    select name, disabled from agreed where disabled <> '{}' or name in (select name from lane)
    union all
    select l.name, '{}' from lane l where l.disabled <> '{}' and l.name not in (select name from agreed)
  )
  insert into lane as l (name, disabled) select name, disabled from wanted order by name
  on conflict (name) do update set disabled = excluded.disabled where l.disabled <> excluded.disabled;
end
$ratchet$;

-- Blocks the jobs of every open breaker whose trial is running, or whose trial's report may still arrive.
--
-- An open breaker first stops its jobs with an ordinary hold. This step takes over after the hold, and lets only one
-- job at a time start as a trial. store/rules/breaker.ts has the rules.
create or replace function "ratchet".apply_breakers(inout a "ratchet".admission_state)
returns "ratchet".admission_state language plpgsql as $ratchet$
begin
  -- A trial can end without a report, for example because its node died.
  update limit_breaker b set trial_ended_at = a.clock where b.trial_job is not null and b.trial_ended_at is null
     and (select j.status = 1 and j.claim_seq = b.trial_seq from job j where j.id = b.trial_job) is not true;
  a.has_open_breakers := exists (
    select from jsonb_object_keys(a.breakers) as n (name)
     where (select true from limit_breaker b where b.is_open and b.turn >= n.name || E'\t' and b.turn < n.name || E'\n' order by b.turn limit 1));
  if not a.has_open_breakers then return; end if;
  a.has_rates := true;
  a := block_breakers(a, array(
    select b.turn collate "default" from limit_breaker b
     where b.trial_job is not null and coalesce(b.trial_ended_at > a.clock - interval '5000 milliseconds', true) order by b.turn));
end
$ratchet$;

-- Brings the table "line" up to date with "line_change". A change without a queue means that a limit has changed, so the
-- limits are read after the changes, and every postponed queue is checked again.
create or replace function "ratchet".apply_queue_changes(inout a "ratchet".admission_state)
returns "ratchet".admission_state language plpgsql as $ratchet$
declare
  lines uuid[];
  limit_changed boolean;
begin
  with noted as (
    delete from line_change c where c.ctid = any (array(
      select o.ctid from line_change o where o.at >= coalesce((a.limits #>> '{cursors,changes_from}')::timestamptz, '-infinity') order by o.at limit 50000))
    returning c.line
  )
  select array_agg(distinct n.line) filter (where n.line is not null), bool_or(n.line is null), count(*) = 50000
    into lines, limit_changed, a.more_changes from noted n;
  -- Read the clock again, so that jobs that were enqueued just before the changes were read count as due.
  a.clock := clock_timestamp() + a.offset_ms * interval '1 millisecond';
  a := read_limits(a);
  if limit_changed then
    lines := array(select unnest(lines) union select l.id from line l where l.due_at > l.since or (l.ordered and l.since > a.clock));
  end if;
  if cardinality(lines) > 0 then perform look_at_lines(lines, null, null, a.strict_limits, a.clock); end if;
  if cardinality(lines) > 0 and a.limits ? 'cursors' then a := move_cursors(a, lines); end if;
end
$ratchet$;

-- Like apply_queue_changes, but under the shared lock.
create or replace function "ratchet".apply_unlocked_changes(inout a "ratchet".admission_state)
returns "ratchet".admission_state language plpgsql as $ratchet$
declare
  lines uuid[];
begin
  a.more_changes := (select true from line_change c order by c.at limit 1) is true;
  if a.more_changes then a.first_due_at := null; end if;
  if a.more_changes and pg_try_advisory_xact_lock(hashtext('nestjs-ratchet queue changes'), 'line'::regclass::oid::integer) then
    with changes as materialized (
      select c.change_row, (select true from line l where l.id = c.line for update skip locked) is true
                           or (c.line is not null and (select true from line l where l.id = c.line) is null) as is_free
        from (select o.ctid as change_row, o.line from line_change o order by o.at limit 50000) c
    ),
    noted as (delete from line_change c where c.ctid = any (array(select change_row from changes where is_free)) returning c.line)
    select array_agg(distinct n.line), (select count(*) = 50000 or bool_or(not is_free) from changes) is true
      into lines, a.more_changes from noted n;
  end if;
  a.clock := clock_timestamp() + a.offset_ms * interval '1 millisecond';
  a := read_limits(a);
  if lines is not null then perform look_at_lines(lines, null, null, a.strict_limits, a.clock); end if;
end
$ratchet$;

-- Makes each of the jobs the trial of its open breakers, and returns the ids of those jobs as a JSON array. Call this in
-- the transaction in which "admit" has claimed the jobs.
create or replace function "ratchet".begin_trials(breakers jsonb, jobs "ratchet".job[])
returns jsonb language plpgsql set search_path to "ratchet", pg_temp as $ratchet$
declare
  ids jsonb;
begin
  if (select true from limit_breaker b where b.is_open order by b.turn limit 1) is null then return null; end if;
  with begun as (
    update limit_breaker b set trial_job = t.id, trial_seq = t.claim_seq, trial_ended_at = null
      from (select j.id, j.claim_seq, open_breakers(breakers, j.turns, j.rate_turns) as turn from unnest(jobs) j) t
     where b.turn = t.turn collate "C" and b.is_open
    returning b.trial_job
  )
  select jsonb_agg(trial_job) into ids from begun;
  return ids;
end
$ratchet$;

-- Blocks all jobs of these open breakers, because another job is their trial.
create or replace function "ratchet".block_breakers(inout a "ratchet".admission_state, turns text[])
returns "ratchet".admission_state language plpgsql as $ratchet$
declare
  turn text;
  scope text;
begin
  foreach turn in array turns loop
    scope := a.breakers ->> split_part(turn, E'\t', 1);
    if scope = 'key' then a.full_permits := a.full_permits || jsonb_build_object(turn, true);
    elsif scope = 'rateKey' then a.spent_rates := a.spent_rates || jsonb_build_object(turn, true);
    elsif scope = 'all' and right(turn, 1) = E'\t' then a.paused[array_position(a.limit_names, split_part(turn, E'\t', 1))] := true;
    end if;
  end loop;
end
$ratchet$;

-- Treats a key on hold as full, if its limit has a concurrency per key but one shared rate. rate_room applies all other
-- holds, but never sees the keys of such a limit.
create or replace function "ratchet".block_held_keys(inout a "ratchet".admission_state)
returns "ratchet".admission_state language plpgsql as $ratchet$
begin
  select a.full_permits || coalesce(jsonb_object_agg(h.turn, true), '{}'), least(a.next_at, min(h.until)) into a.full_permits, a.next_at
    from (select distinct a.limit_names[u.no] collate "C" as name from jsonb_to_recordset(a.limits -> 'uses') as u (no int, shared boolean, shared_rate boolean)
           where u.shared_rate and not u.shared) n
   cross join lateral (
     select h.turn, h.until from limit_hold h where h.turn > n.name || E'\t' and h.turn < n.name || E'\n' and h.until > a.clock offset 0) h;
end
$ratchet$;

-- Charges the costs of the jobs that "admit" has just claimed, and confirms the bucket's earlier charges, except under the rates of the jobs
-- in "uncalled". "weighed" is the result "charges" of weigh_costs. Returns the charges of each claimed job, by the job's id.
--
-- Call this after "admit", in the same transaction. A bucket that confirmed first would hold rows that the admission before it needs, while
-- it waits for that admission's lock. Every writer of limit_cost takes its rows in the order of the primary key.
create or replace function "ratchet".charge_costs(
  bucket_id uuid, clock timestamptz, jobs "ratchet".job[], weighed jsonb, uncalled jsonb
)
returns jsonb language plpgsql set search_path to "ratchet", pg_temp set enable_seqscan to 'off' set enable_bitmapscan to 'off' set jit to 'off' as $ratchet$
declare
  charges jsonb;
  -- A job that was canceled can still be called, but no longer shows its rates. Its entry is null, so nothing is confirmed.
  uncalled_turns text[] := '{}';
  entry record;
begin
  if weighed is not null then
    select jsonb_object_agg(j.id, (
             select jsonb_agg(jsonb_strip_nulls(n) || jsonb_build_object(
                      'slotMs', cost_slot((n -> 'windowMs')::float8, clock), 'cost', case when (w -> 'mustFail')::boolean then '0' else n -> 'cost' end))
               from jsonb_array_elements(w -> 'needs') as n))
      into charges from unnest(jobs) j cross join lateral (select weighed -> j.id::text) as x (w) where w is not null;
  end if;
  if uncalled is not null then
    uncalled_turns := array(
      select t.turn from jsonb_array_elements_text(uncalled) as o (id)
        left join lateral (select coalesce(j.rate_turns, j.turns) as rate_turns from job j where j.id = o.id::uuid limit 1) j on true
        left join unnest(j.rate_turns) as t (turn) on true);
  end if;

  for entry in
    select c.turn, c.slot_ms, null::numeric as cost, null::float8 as window_ms from limit_cost c
     where c.buckets <> '{}' and bucket_id = any (c.buckets) and c.turn <> all (uncalled_turns)
    union all
    select n.turn collate "C", n."slotMs", sum(n.cost), max(n."windowMs")
      from jsonb_each(charges) as j cross join jsonb_to_recordset(j.value) as n (turn text, "slotMs" bigint, cost numeric, "windowMs" float8)
     where n.cost > 0 group by 1, 2
     order by 1, 2, 3 nulls first
  loop
    if entry.cost is null then
      update limit_cost c set buckets = array_remove(c.buckets, bucket_id), at = greatest(c.at, least(clock, c.at + interval '5 seconds'))
       where c.turn = entry.turn and c.slot_ms = entry.slot_ms;
    else
      perform add_cost(entry.turn, entry.slot_ms, entry.cost, entry.window_ms, clock, bucket_id);
    end if;
  end loop;
  return charges;
end
$ratchet$;

-- Returns the jobs that the bucket "rival" would claim now with "slots" free slots, under the limits that it declares. The
-- steps are those of the rival's own admission. Returns null if that bucket has no key queue at all.
-- The only write is that apply_breakers notes ended trials, which any admission may do under the exclusive lock.
create or replace function "ratchet".choose_for_rival(
  a "ratchet".admission_state, rival "ratchet".contender, slots integer
)
returns jsonb language plpgsql as $ratchet$
declare
  r admission_state;
  first_due_at timestamptz;
begin
  select a.clock, a.is_fair_round, a.more_changes, rival.lane, rival.ranks, rival.job_names, rival.job_versions, rival.features, rival.aging_ms,
         rival.declared, rival.declared ? 'hashed_keys', rival.declared -> 'breakers',
         array(select p + woken from unnest(rival.ranks) as p, unnest(array[0, 5]) as woken), slots, slots, true, false, false, false, '{}'::jsonb
    into r.clock, r.is_fair_round, r.more_changes, r.lane, r.priorities, r.handlers, r.versions, r.features, r.boost_ms,
         r.limits, r.knows_hashed_keys, r.breakers,
         r.streams, r.want, r.free, r.suspect, r.alone, r.has_rivals, r.has_open_breakers, r.spent_rates;
  if a.limits ? 'cursors' then select jsonb_set(r.limits, '{cursors}', a.limits -> 'cursors'), a.first_due_at into r.limits, r.first_due_at; end if;
  select min(l.due_at) into first_due_at from first_key_queues(r, 'all') l;
  if first_due_at is null then return null; end if;
  if first_due_at <= r.clock then r := find_free_permits(read_limits(r)); end if;
  if r.open_names is null then return '[]'; end if;
  r.pending_at := first_pending_at(r);
  return coalesce((choose_in_fair_order(r, true)).rival_jobs, '[]');
end
$ratchet$;

-- Chooses the jobs that a bucket may claim under any limits, as chooseAdmissions in store/rules/admission.ts does. The fair
-- order is the usual claim order, except that a job's waiting time restarts whenever another job of its key queue starts.
-- The choice ends (cut_off) at the first job that needs a free slot and gets none, or after 8 MB of large payloads.
--
-- For the bucket that asks, the function locks the row versions that it ranks, so only those versions can be claimed.
-- "places" has the chosen rows, and "beginning" those of them that start at once. "lines" has the queues to update.
-- "charges" and spent_budgets come from weigh_costs.
-- For a rival, the function locks nothing, and describes the chosen jobs in rival_jobs.
create or replace function "ratchet".choose_in_fair_order(
  a "ratchet".admission_state, is_rival boolean, out places tid[], out beginning tid[], out rival_jobs jsonb,
  out cut_off boolean, out more boolean, out next_at timestamptz, out lines uuid[], out line_rows tid[],
  out skip_until timestamptz[], out left_permits jsonb, out left_rates jsonb, out left_trials text[],
  out winning_buckets uuid[], out idle_buckets uuid[], out charges jsonb, out spent_budgets jsonb
)
returns record language plpgsql as $ratchet$
begin
  with
  -- Part 1: choose the key queues.
  open_queues as materialized (
    -- The first key queues of each stream, without the queues that need a permit which is used up.
    select l.* from unnest(a.open_names, a.open_versions, a.open_counts) as n (name, version, most) cross join unnest(a.streams) as p
     cross join lateral (
       select l.id, l.ctid as line_row, l.head, l.head_row, l.turns, l.rate_turns, l.served_at, l.since, l.priority, l.stream, l.due_at,
              l.ordered and permit_concurrency(a, l.turns[1]) is not distinct from 1 as is_strict, n.most,
              -- A woken job could starve others if it waits in a loop, or if its key has more woken jobs than a claim takes.
              l.resumed_after is not null
                and not (a.is_fair_round and (l.resumed_after >= 10 or (not l.ordered and l.since = l.served_at))) as goes_first,
              -- Jobs with an open breaker get no head start and share one priority, so that they take turns as the trial.
              a.has_open_breakers and exists (select from open_breakers(a.breakers, l.turns, l.rate_turns)) as is_trial
         from line l
        where is_open_queue(a, l, n.name, n.version, p)
        order by l.stream, l.due_at, l.head limit case when a.among is null then n.most end
     ) l
  ),
  oldest as materialized (
    -- A woken job counts as slightly older than the oldest job of its priority, whether or not that job has limits.
    -- This CTE is only evaluated if there is a woken job.
    select o.priority, least(o.since, (
             select j.scheduled_at from job j
              where j.status = 0 and j.crashes < 2 and j.lane = a.lane and j.priority = o.priority
                and j.scheduled_at >= coalesce(a.floors[array_position(a.priorities, o.priority)], '-infinity')
              order by j.lane, j.priority, j.scheduled_at, j.id limit 1)) - interval '1 microsecond' as at
      from (select priority, min(since) as since from open_queues group by priority) o
  ),
  fronts as materialized (
    -- The key queues from open_queues that come first in claim order.
    select f.*, row_number() over () as rank from (
      select l.* from (
        select l.*, case when l.goes_first and not l.is_trial then (select o.at from oldest o where o.priority = l.priority) end as first_at,
               case when l.is_trial then (select max(t.priority) from open_queues t where t.is_trial) end as trial_priority
          from open_queues l offset 0
      ) l
       order by coalesce(l.trial_priority, l.priority) + priority_boost(a, coalesce(l.first_at, l.since)) desc,
                coalesce(l.first_at, l.since), l.since, l.head
       limit case when a.among is null then a.want end
    ) f
  ),

  -- Part 2: find out how many permits each of these queues can get.
  kind as materialized (
    -- is_simple marks the usual case, in which no permits need to be counted: every queue runs one job per key at a
    -- time, and has no other limit.
    select not a.has_rates and a.breakers is null and true <> all (a.paused) and bool_and(f.is_strict and cardinality(f.turns) = 1) as is_simple
      from fronts f
  ),
  rated as materialized (
    select jsonb_object_agg(t.turn, r.room) as room, jsonb_object_agg(t.turn, r.free_at) as free_at
      from (select distinct unnest(coalesce(f.rate_turns, f.turns)) as turn from fronts f where a.has_rates) t
     cross join lateral rate_room(t.turn, permit_rate(a, t.turn), permit_window_ms(a, t.turn), a.clock) r
  ),
  needs as materialized (
    -- The permits that each key queue needs, and how many are free ("room", null if unlimited). A job cannot be
    -- claimed ahead (needs_slot) if it has a rate limit, a breaker, or a concurrency limit without a key.
    select t.rank, t.turn, t.rate_turn, ((select room from rated) ->> t.rate_turn)::int as rate_room,
           ((select free_at from rated) ->> t.rate_turn)::timestamptz as free_at,
           case when a.paused[t.no] then 0 else permit_concurrency(a, t.turn, t.no) - coalesce((a.running ->> t.turn)::int, 0) end as room,
           permit_rate(a, t.rate_turn, t.no) is not null or (a.concurrencies[t.no] is not null and right(t.turn, 1) = E'\t')
             or (a.breakers ? a.limit_names[t.no]) is true as needs_slot
      from (select t.*, array_position(a.limit_names, split_part(t.turn, E'\t', 1)) as no
              from (select f.rank, unnest(f.turns) as turn, unnest(coalesce(f.rate_turns, f.turns)) as rate_turn from fronts f
                     where not (select is_simple from kind)) t offset 0) t
  ),
  rooms as materialized (
    select array_agg(room order by rank) as room, array_agg(free_at order by rank) as free_at, array_agg(needs_slot order by rank) as needs_slot
      from (select rank, coalesce(min(least(room, rate_room)), a.want) as room, coalesce(max(free_at), '-infinity') as free_at,
                   bool_or(needs_slot) as needs_slot from needs group by rank) n
  ),

  -- Part 3: lock the first jobs of the queues, and refuse those that get no permit.
  startable as materialized (
    select c.*, f.rank, f.is_trial, c.ran or coalesce(r.needs_slot[f.rank], right(f.turns[1], 1) = E'\t') as needs_slot,
           coalesce(c.first_at, c.since) as fair_at, c.priority + priority_boost(a, coalesce(c.first_at, c.since)) as fair_level,
           least(c.scheduled_at, c.first_at) as claim_at, c.first_at is not null as goes_first
      from rooms r cross join fronts f cross join lateral (
        select j.place, j.id, coalesce(f.trial_priority, j.priority) as priority, j.priority as job_priority, j.scheduled_at,
               j.executions > 0 as ran, j.crashes >= 2 as is_suspect, j.payload is null as is_large, j.name, j.version, j.turns, j.rate_turns,
               greatest(j.scheduled_at, f.served_at) as since, case when j.waits is not null or j.undo = 2 then f.first_at end as first_at
          from (
            -- A strictly ordered queue offers only its first job.
            (select j.ctid as place, j.xmax as changed_by, j.* from job j
              where f.is_strict and is_admissible(a, j, f.turns, f.rate_turns) and (j.id = f.head or a.among is not null)
                and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null))
                -- head_row points to that job, unless the queue has changed. With cursors, looking for the job costs less than for a change.
                and j.ctid = case
                      when a.among is null and not a.more_changes and not a.limits ? 'cursors'
                       and f.id <> all (array(select c.line from line_change c where c.line is not null order by c.at))
                      then f.head_row
                      else (select h.ctid from job h where h.line = f.id and is_in_key_queue(h)
                               and (a.among is null or h.id = any (a.among) or h.parent_id = any (a.among))
                             order by h.line, key_queue_position(h), h.id limit 1) end
             offset 0)
            union all
            (select j.ctid, j.xmax, j.* from job j
              where not f.is_strict and j.line = f.id and is_in_key_queue(j) and key_queue_position(j) <= a.clock
                and is_admissible(a, j, f.turns, f.rate_turns) and (a.among is null or j.id = any (a.among) or j.parent_id = any (a.among))
                and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null))
              -- This limit is null. But the planner cannot know that, and so reads the index in order instead of sorting the queue.
              order by j.line, key_queue_position(j), j.id limit nullif(a.want, a.want))
          ) j
         -- "offset" and "limit" keep this condition out of the scans, so only the rows that are taken get locked. A row that
         -- has changed since the snapshot has another ctid.
         where case when is_rival then true when j.changed_by = '0' or is_current_row(j.place)
                    then j.place = (select k.ctid from job k where k.ctid = j.place for update skip locked) end
         -- Take at most as many jobs as there are free permits. Later queues contribute fewer jobs.
         limit case when f.is_strict then 1 else least(greatest(r.room[f.rank], 0), f.most, 3 * a.want / f.rank + 1) end
      ) c
     where coalesce(r.room[f.rank], 1) > 0
  ),
  candidates as materialized (
    -- With "among", open_queues and fronts have no limit, because their first queues may have none of those jobs. So
    -- both limits are applied here. Otherwise a job could take the position of a job in a later queue, and overtake
    -- an older job without limits.
    select s.* from startable s where a.among is null or s.rank = any (array(
      select c.rank from (
        select c.*, f.most, row_number() over (partition by f.stream order by f.due_at, f.head) as nth
          from (select distinct on (c.rank) c.* from startable c order by c.rank, c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) c
          join fronts f on f.rank = c.rank
      ) c where c.nth <= c.most order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id limit a.want))
  ),
  crowded as materialized (
    -- The candidates that get no permit, because earlier candidates use up one of their limits. The first candidate
    -- always gets its permits, so every admission makes progress.
    -- "sort" is 0 for a concurrency, 1 for a rate, 2 for a job that is suspected of crashes, and 3 for a breaker's trial.
    select id from (
      select c.id, t.room,
             row_number() over (partition by t.sort, t.turn collate "C" order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) as nth
        from candidates c cross join lateral (
          select 0 as sort, t as turn, permit_concurrency(a, t) - coalesce((a.running ->> t)::int, 0) as room from unnest(c.turns) t
          union all
          select 1, t, ((select room from rated) ->> t)::int from unnest(coalesce(c.rate_turns, c.turns)) t where a.has_rates
          union all
          select 3, open_breakers(a.breakers, c.turns, c.rate_turns), 1 where a.has_open_breakers
          union all
          select 2, '', a.suspect::int where c.is_suspect
        ) t
       where t.room is not null and (c.is_suspect or not (select is_simple from kind))
    ) t where nth > room
  ),
  weighed as materialized (
    select w.* from (
      select array_agg(c.place) as places, array_agg(c.since) as sinces from (
        select c.place, c.since from candidates c where c.id not in (select id from crowded)
         order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) c
    ) c cross join lateral weigh_costs(a, c.places, c.sinces, is_rival) w
     where a.limits ? 'costs' and c.places is not null
  ),
  contest as materialized (
    select r.* from rank_against_rivals(
      a, (select jsonb_agg(c) from (select id, priority, scheduled_at, since, fair_at, fair_level, goes_first, is_trial, turns, rate_turns from candidates) c),
      array(select id from crowded) || (select refused_ids from weighed), (select room from rated)) r
     where a.has_rivals
  ),
  refused as materialized (
    select id from crowded union all select unnest(outranked_ids) from contest union all select unnest(refused_ids) from weighed
  ),

  -- Part 4: give the bucket's slots to the other candidates.
  standing as materialized (
    -- The positions of the candidates in claim order, for the comparison with jobs without limits. The candidates
    -- then fill these positions in fair order. The arrays are null if no job without limits is due.
    select array_agg(c.level order by c.level desc, c.scheduled_at, c.id) as levels,
           array_agg(c.scheduled_at order by c.level desc, c.scheduled_at, c.id) as times,
           array_agg(c.id order by c.level desc, c.scheduled_at, c.id) as ids
      from (select c.id, c.claim_at as scheduled_at, c.priority + priority_boost(a, c.claim_at) as level from candidates c
             where a.pending_at <= a.clock and c.id not in (select id from refused)) c
  ),
  slots as materialized (
    -- Jobs without limits take part in the numbering, so that their slots stay free for the normal claim that follows.
    -- The search reads past 300 of them, because some may have no handler on this node.
    select s.*, row_number() over first as slot, sum(s.bytes) over first - s.bytes as bytes_before from (
      select c.place, c.rank, c.nth, o.ids[c.nth] as id, o.levels[c.nth] as level, o.times[c.nth] as scheduled_at, c.needs_slot,
             case when c.is_large then coalesce((
               select pg_column_size(p.payload) * case when pg_column_compression(p.payload) is null then 1 else 20 end
                 from job_payload p where p.job_id = c.id), 0) else 0 end as bytes
        from standing o cross join (
          select c.id, c.place, c.rank, c.needs_slot, c.is_large,
                 row_number() over (order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) as nth
            from candidates c where c.id not in (select id from refused)) c
      union all
      select null, null, null, j.id, j.priority + priority_boost(a, j.scheduled_at), j.scheduled_at, j.executions > 0, 0
        from unnest(a.priorities, a.floors) as t (p, floor) cross join lateral (
          select * from (
            select j.id, j.parent_id, j.name, j.version, j.priority, j.scheduled_at, j.executions from job j
             where j.status = 0 and j.crashes < 2 and j.lane = a.lane and j.priority = t.p
               and j.scheduled_at between coalesce(t.floor, '-infinity') and a.clock
             order by j.lane, j.priority, j.scheduled_at, j.id limit a.want + 300
          ) j where fits_version(a, j.version, a.versions[array_position(a.handlers, j.name)])
            and (a.among is null or j.id = any (a.among) or j.parent_id = any (a.among)) limit a.want
        ) j
       where not a.alone and a.pending_at <= a.clock and exists (select from candidates c where c.id not in (select id from refused))
    ) s window first as (order by s.level desc, s.scheduled_at, s.id, s.nth rows unbounded preceding)
  ),
  cut as materialized (
    select min(slot) as slot from slots where slot <= a.want and ((needs_slot and slot > a.free) or bytes_before >= 8000000)
  ),
  taken as materialized (
    select place, rank, slot from slots where place is not null and slot <= a.want and slot < coalesce((select slot from cut), a.want + 1)
  ),
  to_update as materialized (
    -- The key queues whose rows must be updated. A queue that started a job has a new first job. A queue that had no
    -- startable job is skipped until its rate allows a start, or else for one second. weigh_costs sets the time for a budget.
    select f.id as line, f.line_row,
           case when not f.has_claim and f.skip_until is not null then f.skip_until
                when not f.has_claim then case when r.free_at[f.rank] > a.clock then r.free_at[f.rank] else a.clock + interval '1 second' end
                when right(f.turns[1], 1) <> E'\t' or exists (select from unnest(f.turns || f.rate_turns) t where right(t, 1) <> E'\t')
                then a.clock end as not_before
      from rooms r cross join (select f.id, f.line_row, f.rank, f.turns, f.rate_turns, ((select skips from weighed) ->> f.id::text)::timestamptz as skip_until,
                                      f.rank in (select rank from taken) as has_claim from fronts f where not is_rival offset 0) f
     where f.has_claim or (a.among is null and (f.skip_until is not null
                                                or f.rank not in (select c.rank from candidates c where a.suspect or not c.is_suspect)))
  )
  select t.places, t.beginning,
         (select jsonb_agg(to_jsonb(c) || jsonb_build_object('lane', a.lane)) from candidates c where is_rival and c.place = any (t.places)),
         (select slot from cut) is not null, exists (select from slots) or l.ids is not null, least(a.next_at, (select min(free_at) from needs), w.next_at),
         l.ids, l.places, l.not_before, r.left_permits, r.left_rates, r.left_trials, r.winning_buckets, r.idle_buckets, w.charges, nullif(w.spent, '{}')
    into places, beginning, rival_jobs, cut_off, more, next_at,
         lines, line_rows, skip_until, left_permits, left_rates, left_trials, winning_buckets, idle_buckets, charges, spent_budgets
    from (select array_agg(place) as places, array_agg(place) filter (where slot <= a.free) as beginning from taken) t
   cross join (select array_agg(k.line) as ids, array_agg(k.line_row) as places, array_agg(k.not_before) as not_before from to_update k) l
    left join contest r on true left join weighed w on true;
end
$ratchet$;

-- One search for jobs under any limits: claims what choose_in_fair_order has chosen and locked, and counts the starts
-- against the rates. "more" is true if another admission may find jobs at once. left_permits, left_rates and left_trials
-- list what the search has left to rivals. moved_queues and start_rows list what the search has written in "line" and "limit_start".
-- The result of "admit" must keep its columns, so large_payloads also carries the argument "weighed" of charge_costs, as "charges".
create or replace function "ratchet".claim_in_fair_order(
  a "ratchet".admission_state, out jobs "ratchet".job[], out large_payloads jsonb, out counted boolean,
  out cut_off boolean, out more boolean, out next_at timestamptz, out has_moved_queues boolean, out left_permits jsonb,
  out left_rates jsonb, out left_trials text[], out moved_queues uuid[], out start_rows tid[], out spent_budgets jsonb
)
returns record language plpgsql as $ratchet$
declare
  choice record := choose_in_fair_order(a, false);
begin
  cut_off := choice.cut_off;
  more := choice.more;
  next_at := choice.next_at;
  left_permits := choice.left_permits;
  left_rates := choice.left_rates;
  left_trials := choice.left_trials;
  spent_budgets := choice.spent_budgets;
  moved_queues := choice.lines;
  has_moved_queues := moved_queues is not null;

  if choice.places is not null then
    with claimed as (
      update job j
         set status = 1, claim_seq = next_claim_seq(a, j), bucket = a.bucket_id,
             begun_at = case when j.ctid = any (choice.beginning) then a.clock end,
             executions = j.executions + (j.ctid = any (choice.beginning) is true)::int
       where j.ctid = any (choice.places)
      returning j as job, j.id, j.payload is null as is_large, coalesce(j.rate_turns, j.turns) as rate_turns
    ),
    started as (
      insert into limit_start (turn, last_no, starts, at, keep_until, bucket)
      select t.turn, t.starts + coalesce((select s.last_no from limit_start s where s.turn = t.turn order by s.turn desc, s.last_no desc limit 1), 0),
             t.starts, a.clock,
             a.clock + greatest(case when a.has_key_numbers then (key_numbers(t.turn)).rate_ms end,
                                a.keep_ms[array_position(a.limit_names, split_part(t.turn, E'\t', 1))]) * interval '1 millisecond'
                     + interval '5 seconds', a.bucket_id
        from (select turn, count(*) as starts from (select unnest(c.rate_turns) as turn from claimed c where a.has_rates) c group by turn) t
       where permit_rate(a, t.turn) is not null and (a.limits -> 'costs' ? split_part(t.turn, E'\t', 1)) is not true
      returning ctid as start_row
    )
    select array_agg(c.job), jsonb_object_agg(c.id, (select p.payload from job_payload p where p.job_id = c.id)) filter (where c.is_large),
           exists (select from started), array(select s.start_row from started s)
      into jobs, large_payloads, counted, start_rows from claimed c;
    if choice.charges <> '{}' then large_payloads := coalesce(large_payloads, '{}') || jsonb_build_object('charges', choice.charges); end if;
  end if;

  if choice.winning_buckets <> '{}' then update contender c set offered_at = a.clock where c.bucket = any (choice.winning_buckets); end if;
  -- A bucket with no key queue does not compete for permits. The bucket registers again when it finds a due queue.
  if choice.idle_buckets <> '{}' then delete from contender c where c.bucket = any (choice.idle_buckets); end if;
  if has_moved_queues then perform look_at_lines(choice.lines, choice.line_rows, choice.skip_until, a.strict_limits, a.clock); end if;
end
$ratchet$;

-- The shortcut for ordered limits of one job per key, where no two queues compete for a permit. It must claim exactly
-- what claim_in_fair_order would claim. If a job or limit is of another kind, it claims nothing and is_done is not true.
--
-- One statement chooses and claims, so that only the row versions which were ranked can be claimed.
create or replace function "ratchet".claim_one_per_key(
  a "ratchet".admission_state, out jobs "ratchet".job[], out large_payloads jsonb, out cut_off boolean,
  out is_done boolean
)
returns record language plpgsql as $ratchet$
declare
  -- The limits that the shortcut for one job per key can handle, each followed by a tab.
  simple_prefixes text[];
  lines uuid[];
  line_rows tid[];
  skip_until timestamptz[];
begin
  -- Every job name that may start must have only limits of one job at a time, without a rate, a hold or a breaker.
  select case when count(*) = count(distinct u.job) and bool_and(a.concurrencies[u.no] is not distinct from 1 and a.rates[u.no] is null
                                                                  and (a.breakers ? a.limit_names[u.no]) is not true)
              then array_agg(a.limit_names[u.no] || E'\t') end
    into simple_prefixes
    from jsonb_to_recordset(a.limits -> 'uses') as u (job text, no int)
   where u.job = any (a.open_names) and not (a.has_rates and exists (select from limit_hold h where h.until > a.clock));
  if simple_prefixes is null then return; end if;

  with heads as materialized (
    -- head_row is null if the first job of the queue is locked or has changed, or needs the general search.
    select f.id as line, f.line_row, f.head, f.has_key, j.head_row, j.place, j.ran or not f.has_key as needs_slot,
           row_number() over fair as slot, sum(j.bytes) over fair - j.bytes as bytes_before
      from (
        select l.id, l.line_row, l.head, l.head_row, l.turns, l.rate_turns, l.since,
               l.priority + priority_boost(a, l.since) as level, right(l.turns[1], 1) <> E'\t' as has_key,
               -- Unordered jobs of one key can wait in several queues, which would all need the same permit.
               l.ordered and cardinality(l.turns) = 1 and l.turns[1] ^@ any (simple_prefixes) and l.resumed_after is null
                 and (not a.has_key_numbers
                      or (permit_concurrency(a, l.turns[1]) = 1 and permit_rate(a, coalesce(l.rate_turns[1], l.turns[1])) is null)) as is_strict
          from (
            select l.* from unnest(a.open_names, a.open_versions, a.open_counts) as n (name, version, most) cross join unnest(a.streams) as p
             cross join lateral (
               select l.ctid as line_row, l.* from line l where is_open_queue(a, l, n.name, n.version, p) order by l.stream, l.due_at, l.head limit n.most
             ) l where a.locked_rows is null
            union all
            select l.ctid, l.* from line l where l.ctid = any (a.locked_rows)
          ) l
         order by level desc, l.since, l.head limit a.want
      ) f
      left join lateral (
        select case when j.crashes < 2 then j.ctid end as head_row, key_queue_position(j) as place, j.scheduled_at, j.executions > 0 as ran,
               case when j.payload is null then coalesce((
             select pg_column_size(p.payload) * case when pg_column_compression(p.payload) is null then 1 else 20 end
               from job_payload p where p.job_id = j.id), 0) else 0 end as bytes
            from job j
           where f.is_strict and is_admissible(a, j, f.turns, f.rate_turns)
             and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null))
             and (j.id = f.head or a.among is not null) and j.ctid = case
                   when a.among is null and not a.more_changes and not a.limits ? 'cursors'
                    and f.id <> all (array(select c.line from line_change c where c.line is not null order by c.at))
                   then f.head_row
                   else (select h.ctid from job h where h.line = f.id and is_in_key_queue(h)
                            and (a.among is null or h.id = any (a.among) or h.parent_id = any (a.among))
                          order by h.line, key_queue_position(h), h.id limit 1) end
             for update of j skip locked
      ) j on true
    window fair as (order by f.level desc, f.since, j.scheduled_at, f.head rows unbounded preceding)
  ),
  cut as materialized (
    select count(head_row) = count(*) as is_simple,
           min(slot) filter (where (needs_slot and slot > a.free) or bytes_before >= 8000000) as slot
      from heads
  ),
  taken as not materialized (
    select * from heads where slot < (select case when is_simple then coalesce(slot, a.want + 1) else 0 end from cut)
  ),
  beginning as materialized (select array(select head_row from heads where slot <= a.free) as places),
  claimed as (
    update job j
       set status = 1, claim_seq = next_claim_seq(a, j), bucket = a.bucket_id,
           begun_at = case when j.ctid = any ((select places from beginning)::tid[]) then a.clock end,
           executions = j.executions + (j.ctid = any ((select places from beginning)::tid[]))::int
     where j.ctid = any (array(select head_row from taken))
    returning j as job, case when j.payload is null then j.id end as large_id
  ),
  advanced as (
    -- The next job of a key is usually like the claimed job, so the queue only moves to the back. The search for
    -- the next job starts behind the claimed job, and so skips the index entries of all jobs that have ended.
    update line l
       set head = n.id, head_row = n.ctid, served_at = a.clock, since = greatest(n.scheduled_at, a.clock), due_at = greatest(n.scheduled_at, a.clock)
      from taken t cross join lateral (
        select n.id, n.ctid, n.scheduled_at, n.name, n.version, n.lane, n.priority, n.turns, n.rate_turns,
               n.status = 3 and not (n.waits is not null or n.undo is not distinct from 2)
               and not (n.line_order = 2 and exists (select from dead_letter d where d.line = n.line and d.line_order = 2 and d.unblocked is null)) as is_ordinary
          from job n where n.line = t.line and is_in_key_queue(n) and (key_queue_position(n), n.id) > (t.place, t.head)
         order by n.line, key_queue_position(n), n.id limit 1
      ) n
     where l.ctid = t.line_row and t.has_key and n.is_ordinary
       and (n.name, n.version, n.lane, n.priority, n.turns, n.rate_turns) is not distinct from (l.name, l.version, l.lane, l.priority, l.turns, l.rate_turns)
    returning t.slot
  )
  select (select array_agg(c.job) from claimed c),
         (select jsonb_object_agg(c.large_id, (select p.payload from job_payload p where p.job_id = c.large_id)) from claimed c
           where c.large_id is not null),
         (select is_simple from cut), (select slot from cut) is not null,
         array_agg(t.line), array_agg(t.line_row), array_agg(case when t.has_key then a.clock end)
    into jobs, large_payloads, is_done, cut_off, lines, line_rows, skip_until
    from taken t where t.slot not in (select slot from advanced);
  if lines is not null then perform look_at_lines(lines, line_rows, skip_until, a.strict_limits, a.clock); end if;
end
$ratchet$;

-- The shortcut for a single new job, which is what most admissions of a quiet app find. If that job is alone in its key queue
-- and no other queue could start a job, there is nothing to rank, and the queue needs no row in "line". In every other case, the
-- function changes nothing and returns null. It must claim exactly what claim_in_fair_order would claim, and needs the exclusive lock.
create or replace function "ratchet".claim_only_job(
  a "ratchet".admission_state, out jobs "ratchet".job[], out clock timestamptz
)
returns record language plpgsql as $ratchet$
declare
  change_rows tid[];
  lines uuid[];
begin
  if a.free = 0 or a.among is not null or a.breakers is not null then return; end if;
  select array_agg(c.ctid), array_agg(c.line) into change_rows, lines
    from (select c.ctid, c.line from line_change c
           where c.at >= coalesce((a.limits #>> '{cursors,changes_from}')::timestamptz, '-infinity') order by c.at limit 2) c;
  a.clock := clock_timestamp() + a.offset_ms * interval '1 millisecond';
  clock := a.clock;
  if cardinality(lines) is distinct from 1 or a.pending_at <= a.clock then return; end if;
  a := find_rivals(read_limits(a));
  if a.has_rates or true = any (a.paused) or a.has_rivals or (a.reported_slots > 0) is not true or a.offered_at is not null then return; end if;
  -- As in find_free_permits, the permits are counted before the queue is read.
  a := count_permits(a);

  update job j
     set status = 1, claim_seq = next_claim_seq(a, j), bucket = a.bucket_id, begun_at = a.clock, executions = j.executions + 1
   where j.ctid = (
           select k.ctid from job k
            where k.ctid = (select max(q.ctid) from (select q.ctid from job q where q.line = lines[1] and is_in_key_queue(q)
                                                      order by q.line, key_queue_position(q), q.id limit 2) q having count(*) = 1)
              and is_admissible(a, k, k.turns, k.rate_turns) and key_queue_position(k) <= a.clock and not a.full_permits ?| k.turns
              and k.crashes < 2 and k.payload is not null and not starts_with(k.turns[cardinality(k.turns)], E'#feature\t')
              for update skip locked)
     and not exists (select from dead_letter d where d.line = lines[1] and d.line_order = 2 and d.unblocked is null)
     and not exists (select from line l where l.id = lines[1])
     and not exists (select from unnest(a.handlers, a.versions) as h (name, version) cross join unnest(a.streams) as p
                      cross join lateral (select from line l where is_open_queue(a, l, h.name, h.version, p) order by l.stream, l.due_at limit 1) l)
  returning array[j] into jobs;
  if found then delete from line_change c where c.ctid = change_rows[1]; end if;
end
$ratchet$;

-- Confirms the starts of the bucket's earlier admissions, except for the jobs in "uncalled". The node has called their
-- handlers by now, so they count against their rates from this moment, which is never earlier than the real start.
-- An unconfirmed start counts for 5 seconds longer than its window.
create or replace function "ratchet".confirm_starts(a "ratchet".admission_state, uncalled jsonb)
returns void language plpgsql as $ratchet$
declare
  -- The rows of limit_start that count the uncalled jobs, each as the text of its key and time.
  uncalled_starts text[] := '{}';
  start_rows constant tid[] := coalesce((select c.unconfirmed_starts from current_cursors() c),
                                        array(select u.ctid from limit_start u where u.bucket = a.bucket_id));
begin
  if start_rows = '{}' then return; end if;
  if uncalled is not null then
    -- A job that was canceled can still be called, but no longer shows its start. Its entry is null, so nothing is confirmed.
    uncalled_starts := array(
      select case when j.begun_at is not null then (t.turn, j.begun_at)::text end
        from jsonb_array_elements_text(uncalled) as o (id)
        left join lateral (select j.begun_at, coalesce(j.rate_turns, j.turns) as rate_turns from job j where j.id = o.id::uuid limit 1) j on true
        left join unnest(j.rate_turns) as t (turn) on true);
  end if;
  update limit_start s
     set bucket = null, at = least(a.clock, s.at + interval '5 seconds'),
         keep_until = s.keep_until - interval '5 seconds' + least(a.clock - s.at, interval '5 seconds')
   where s.ctid = any (array(
     select u.ctid from limit_start u
      where u.ctid = any (start_rows) and u.bucket is not distinct from a.bucket_id and (u.turn, u.at)::text <> all (uncalled_starts)
        for update skip locked));
end
$ratchet$;

-- Returns a field of a job's saved context. A job from before the option context.tenant has its tenant only there.
create or replace function "ratchet".context_tenant(job_id uuid, field text)
returns text language plpgsql stable strict set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
begin
  return nullif(saved_extras(job_id) -> 'context' ->> field, '');
end
$ratchet$;

-- Applies the corrections of costs that handlers have reported, and returns CorrectedCosts. "corrections" is a JSON array of
-- {turn, amount, windowMs, slotMs}. A lower cost wakes the key queues that wait for its budget.
--
-- The function takes no lock of admissions. An admission that overlaps with it counts as having come first.
create or replace function "ratchet".correct_costs(offset_ms float8, corrections jsonb)
returns jsonb language plpgsql set search_path to "ratchet", pg_temp set enable_seqscan to 'off' set jit to 'off' as $ratchet$
declare
  clock constant timestamptz := clock_timestamp() + offset_ms * interval '1 millisecond';
  slotted constant jsonb := (
    select jsonb_agg(jsonb_build_object('slotMs', cost_slot((c.value -> 'windowMs')::float8, clock)) || c.value order by c.ordinality)
      from jsonb_array_elements(corrections) with ordinality as c);
  entry record;
  lowered text[] := '{}';
begin
  for entry in
    select c.turn collate "C" as turn, c."slotMs" as slot_ms, c.amount > 0 as is_higher, sum(c.amount) as amount, max(c."windowMs") as window_ms
      from jsonb_to_recordset(slotted) as c (turn text, "slotMs" bigint, amount numeric, "windowMs" float8) group by 1, 2, 3 order by 1, 2, 3
  loop
    if entry.is_higher then
      perform add_cost(entry.turn, entry.slot_ms, entry.amount, entry.window_ms, clock, null);
    else
      update limit_cost c set cost = greatest(0, c.cost + entry.amount) where c.turn = entry.turn and c.slot_ms = entry.slot_ms;
      lowered := lowered || entry.turn;
    end if;
  end loop;
  -- The table "line" may not show yet that an overlapping admission has skipped a queue, so every listed queue gets a change.
  insert into line_change (line, name)
  select distinct l.id, l.name from limit_waiter w cross join lateral (select l.id, l.name from line l where l.id = any (w.lines) offset 0) l
   where w.turn = any (lowered) and w.check_at + interval '5 seconds' > clock;
  return jsonb_build_object('slotsMs', jsonb_path_query_array(slotted, '$[*].slotMs'), 'mayStartJobs', found);
end
$ratchet$;

-- When the costs that count against a rate will have fallen to "room", or null if they are not above it now.
create or replace function "ratchet".cost_fits_at(of_turn text, room numeric, span_ms float8, clock timestamptz)
returns timestamptz language plpgsql stable as $ratchet$
begin
  return (
    select greatest(c.at + span_ms * interval '1 millisecond', case when c.buckets <> '{}' then clock + interval '20 milliseconds' end)
      from (select c.at, c.buckets, sum(c.cost) over (order by c.at desc, c.slot_ms desc) as total from limit_cost c
             where c.turn = of_turn collate "C"
               and c.at > clock - (span_ms + case when c.buckets = '{}' then 0 else 5000 end) * interval '1 millisecond') c
     where c.total > greatest(room, 0) order by c.total, c.at desc limit 1);
end
$ratchet$;

-- The beginning of the slot that a cost belongs to, in milliseconds since 1970, as in slotOf of store/rules/budgets.ts.
create or replace function "ratchet".cost_slot(window_ms float8, clock timestamptz)
returns bigint language sql stable as $ratchet$
  select (floor(date_part('epoch', clock) * 1000 / ceil(window_ms / 200)) * ceil(window_ms / 200))::bigint
$ratchet$;

-- Counts the holders of each permit that is in use.
create or replace function "ratchet".count_permits(inout a "ratchet".admission_state)
returns "ratchet".admission_state language plpgsql as $ratchet$
begin
  select coalesce(jsonb_object_agg(t.turn, t.jobs) filter (where t.jobs < t.most), '{}'),
         coalesce(jsonb_object(array_agg(t.turn) filter (where t.jobs >= t.most), array_agg(''::text) filter (where t.jobs >= t.most)), '{}')
    into a.running, a.full_permits
    from (select turn, count(*) as jobs, permit_concurrency(a, turn) as most from (
      select h.turn collate "C" from held_permits((a.limits #>> '{cursors,holders}')::uuid[], a.clock) h) h group by 1 offset 0) t;
end
$ratchet$;

-- The cursors of admissions, as they apply in the snapshot of the statement. See place_cursors. Without cursors, there is either
-- no row, or a row in which only "no" and may_renew are set.
create or replace function "ratchet".current_cursors()
returns table(no bigint, may_renew boolean, queues jsonb, changes_from timestamptz, holders uuid[], unconfirmed_starts tid[]) language sql stable as $ratchet$
  select c.no, clock_timestamp() not between coalesce(c.changes_from, '-infinity') and c.renew_at, c.queues,
         least(c.changes_from, (select min(t.value::timestamptz) from jsonb_each_text(c.open_transactions) t
                                 where pg_visible_in_snapshot(t.key::xid8, pg_current_snapshot()))),
         c.holders || c.new_holders, c.unconfirmed_starts
    from (select * from admission_cursor c order by c.no desc limit 1) c
$ratchet$;

-- The waiter of a budget, if that job still has its share, as in isStillWaiting and ownStopsOf of store/rules/budgets.ts.
create or replace function "ratchet".current_waiter(of_turn text, most integer, clock timestamptz)
returns "ratchet".limit_waiter language plpgsql stable set search_path to "ratchet", pg_temp as $ratchet$
declare
  waiter limit_waiter;
begin
  select w.* into waiter from limit_waiter w
   where w.turn = of_turn collate "C" and w.cost <= most and w.check_at + interval '5 seconds' > clock
     and (select j.status = 3 and j.claim_seq = w.claim_seq and j.scheduled_at <= clock and not exists (
            select from unnest(j.turns, coalesce(j.rate_turns, j.turns)) as t (turn, rate_turn)
             cross join unnest(array[split_part(t.turn, E'\t', 1) || E'\t',
                                     case when t.rate_turn = split_part(t.turn, E'\t', 1) || E'\t' then t.turn else t.rate_turn end]) as s (turn)
             where s.turn not in (of_turn collate "C", split_part(of_turn, E'\t', 1) || E'\t' collate "C")
               and ((select h.until > clock from limit_hold h where h.turn = s.turn collate "C")
                    or (select r.paused_at is not null from limit_rule r
                         where r.name = split_part(s.turn, E'\t', 1) collate "C" and r.name || E'\t' = s.turn collate "C")))
            from job j where j.id = w.job_id);
  return waiter;
end
$ratchet$;

-- A counter of the index entries that this session has read in vain, because their rows are dead. Only a difference within one
-- transaction has a meaning. PostgreSQL reads such an entry only once, unless a snapshot may still need its row.
-- The result is null if an index is missing.
create or replace function "ratchet".dead_entries_read()
returns bigint language sql stable as $ratchet$
  select pg_stat_get_xact_tuples_returned(to_regclass('line_due')) - pg_stat_get_xact_tuples_fetched(to_regclass('line_due'))
       + pg_stat_get_xact_tuples_returned(to_regclass('line_change_at')) - pg_stat_get_xact_tuples_fetched(to_regclass('line_change_at'))
       + pg_stat_get_xact_tuples_returned(to_regclass('job_turns')) - pg_stat_get_xact_tuples_fetched(to_regclass('job_turns'))
$ratchet$;

-- Returns the key queues in which a tenant's jobs with one debounce key can be: the given queue, and its twins, as twinQueuesOf in
-- store/rules/keys.ts does. "permit" is the job's first permit. A job without a tenant has only its own queue.
create or replace function "ratchet".debounce_lines(line uuid, permit text, tenant text)
returns uuid[] language plpgsql immutable set search_path to "ratchet", pg_temp as $ratchet$
declare
  prefix text;
  key text;
begin
  if tenant is null then return array[line]; end if;
  prefix := split_part(permit, E'\t', 1) || E'\t';
  key := substr(permit, length(prefix) + 1);
  return line || array(
    select left(encode(sha256(convert_to(prefix || twin, 'UTF8')), 'hex'), 32)::uuid
      from unnest(array[case when key = '' then tenant else twin_key(key, tenant) end, case when key = tenant then '' end]) twin where twin is not null);
end
$ratchet$;

-- Does the work of unstored_tenant for a caller that may not read the job, or does not know the option context.tenant. The function
-- runs as its owner. So it takes the field from what the workers have declared, and reveals nothing else of the metadata.
create or replace function "ratchet".declared_tenant(job_id uuid)
returns text language plpgsql stable strict security definer set search_path to "ratchet", pg_temp as $ratchet$
declare
  extras constant jsonb := saved_extras(job_id);
  field text;
begin
  if extras ?| '{tenant,hasNoTenant}' or (extras ?| '{context,encrypted}') is not true then return extras ->> 'tenant'; end if;
  -- Services that share a schema can name different fields.
  select min(s.tenant_field) into field from job_scope s having count(distinct s.tenant_field) = 1;
  if field is null or extras ? 'encrypted' then return E'\x1f' || job_id::text; end if;
  return nullif(extras -> 'context' ->> field, '');
end
$ratchet$;

-- Enqueues a job from SQL, and returns its id. See "Enqueueing from SQL" in docs/postgresql.md.
--
-- The function is for triggers and for programs in other languages. It must do what enqueueNamed does in a process
-- without the job's definition, and test/postgres/every-version/sql-enqueue.spec.ts compares the two.
--
-- PostgreSQL has no implicit cast from json to jsonb, so each type needs an overload. An untyped literal or parameter
-- would fit both, so a third overload takes text, which PostgreSQL prefers. The name gets the default collation,
-- because a function passes the collation of its arguments on to its variables. A case-insensitive collation of the
-- caller's column would make the pattern matches fail.
--
-- The other functions of this folder are the SQL form of rules in jobs/ and support/input/. A function that reads a
-- value takes the job's name and the value's path, which are only used in error messages. Such a function is strict, so
-- it returns null for an absent value. A backslash appears only in an E'…' string, because PostgreSQL parses a
-- function's body with the caller's standard_conforming_strings.
create or replace function "ratchet".enqueue(name text, payload json, options anycompatible default null::jsonb)
returns uuid language plpgsql set search_path to "ratchet", pg_temp as $ratchet$
declare
  job_name constant text collate "default" := name;
  options_text constant text collate "default" := options::text;
begin
  return _enqueue_job(job_name, _enqueue_parse(job_name, 'payload', payload::text collate "default", 'PAYLOAD_NOT_JSON'),
    case when options is not null then _enqueue_parse(job_name, 'options', options_text, 'INVALID_ENQUEUE_OPTION') end,
    options_text, payload::text collate "default");
end
$ratchet$;

-- Enqueues a job from SQL, and returns its id. See "Enqueueing from SQL" in docs/postgresql.md.
--
-- The function is for triggers and for programs in other languages. It must do what enqueueNamed does in a process
-- without the job's definition, and test/postgres/every-version/sql-enqueue.spec.ts compares the two.
--
-- PostgreSQL has no implicit cast from json to jsonb, so each type needs an overload. An untyped literal or parameter
-- would fit both, so a third overload takes text, which PostgreSQL prefers. The name gets the default collation,
-- because a function passes the collation of its arguments on to its variables. A case-insensitive collation of the
-- caller's column would make the pattern matches fail.
--
-- The other functions of this folder are the SQL form of rules in jobs/ and support/input/. A function that reads a
-- value takes the job's name and the value's path, which are only used in error messages. Such a function is strict, so
-- it returns null for an absent value. A backslash appears only in an E'…' string, because PostgreSQL parses a
-- function's body with the caller's standard_conforming_strings.
create or replace function "ratchet".enqueue(
  name text, payload jsonb default null::jsonb, options anycompatible default null::jsonb
)
returns uuid language plpgsql set search_path to "ratchet", pg_temp as $ratchet$
declare
  job_name constant text collate "default" := name;
  options_text constant text collate "default" := options::text;
begin
  return _enqueue_job(job_name, payload,
    case when options is not null then _enqueue_parse(job_name, 'options', options_text, 'INVALID_ENQUEUE_OPTION') end, options_text, null);
end
$ratchet$;

-- Enqueues a job from SQL, and returns its id. See "Enqueueing from SQL" in docs/postgresql.md.
--
-- The function is for triggers and for programs in other languages. It must do what enqueueNamed does in a process
-- without the job's definition, and test/postgres/every-version/sql-enqueue.spec.ts compares the two.
--
-- PostgreSQL has no implicit cast from json to jsonb, so each type needs an overload. An untyped literal or parameter
-- would fit both, so a third overload takes text, which PostgreSQL prefers. The name gets the default collation,
-- because a function passes the collation of its arguments on to its variables. A case-insensitive collation of the
-- caller's column would make the pattern matches fail.
--
-- The other functions of this folder are the SQL form of rules in jobs/ and support/input/. A function that reads a
-- value takes the job's name and the value's path, which are only used in error messages. Such a function is strict, so
-- it returns null for an absent value. A backslash appears only in an E'…' string, because PostgreSQL parses a
-- function's body with the caller's standard_conforming_strings.
create or replace function "ratchet".enqueue(name text, payload text, options anycompatible default null::jsonb)
returns uuid language plpgsql set search_path to "ratchet", pg_temp as $ratchet$
declare
  job_name constant text collate "default" := name;
  options_text constant text collate "default" := options::text;
begin
  return _enqueue_job(job_name, _enqueue_parse(job_name, 'payload', payload::text collate "default", 'PAYLOAD_NOT_JSON'),
    case when options is not null then _enqueue_parse(job_name, 'options', options_text, 'INVALID_ENQUEUE_OPTION') end,
    options_text, payload::text collate "default");
end
$ratchet$;

-- Creates the partitions of job_history and execution, from the day before "first" (null: today) to "days" days after
-- it. Returns the number of following days that have partitions. A role that does not own the tables may call this
-- function, but needs the right to insert into job_history to pass "first".
-- The function runs with its owner's rights, so any role could otherwise create any number of tables by choosing other first days.
create or replace function "ratchet".ensure_partitions(days integer, first date default null::date)
returns integer language plpgsql security definer set search_path to "ratchet", pg_temp as $ratchet$
declare
  today constant date := coalesce(first, (clock_timestamp() at time zone 'UTC')::date);
  -- Inside this function, current_user is the owner.
  caller constant name := coalesce(nullif(current_setting('role'), 'none'), session_user);
  parent text;
  day date;
  part text;
  ahead integer := 0;
begin
  if days not between 0 and 400 then
    raise exception 'ensure_partitions: days must be between 0 and 400, not %', days using errcode = '22023';
  end if;
  if first is not null and not has_table_privilege(caller, 'job_history', 'insert') then
    raise exception 'ensure_partitions: role % may not choose the first day (%), because it may not insert into job_history. '
      'Leave out the second argument, or use the role of a worker', caller, first using errcode = '42501';
  end if;
  foreach parent in array array['job_history', 'execution'] loop
    for day in select generate_series(today - 1, today + days, interval '1 day')::date loop
      part := parent || '_' || to_char(day, 'YYYYMMDD');
      continue when exists (select from pg_inherits where inhrelid = to_regclass(part));
      -- Another maker may be faster at either step; what it made is as good.
      begin
        execute format('create table %I (like %I including all)', part, parent);
        execute format('alter table %I replica identity full', part);
      exception when duplicate_table or unique_violation then
      end;
      begin
        execute format('alter table %I attach partition %I for values from (%L) to (%L)', parent, part,
                       day || ' 00:00:00+00', (day + 1) || ' 00:00:00+00');
      exception when duplicate_table or invalid_object_definition or wrong_object_type then
      end;
    end loop;
  end loop;
  while exists (select from pg_inherits where inhrelid = to_regclass('job_history_' || to_char(today + ahead + 1, 'YYYYMMDD')))
    and exists (select from pg_inherits where inhrelid = to_regclass('execution_' || to_char(today + ahead + 1, 'YYYYMMDD'))) loop
    ahead := ahead + 1;
  end loop;
  return ahead;
end
$ratchet$;

-- Returns the number of the current generation, which is at least "known". Starts a new generation if the previous one
-- has ended. The new number includes the elapsed seconds. Otherwise it could repeat the number of a generation whose
-- own start was lost in a crash.
--
-- A standby gets a clear error, because it cannot read unlogged tables, and PostgreSQL's own error for that has a
-- misleading SQLSTATE. sql/generation.ts explains generations.
create or replace function "ratchet".enter_generation(known bigint)
returns bigint language plpgsql set search_path to "ratchet", pg_temp as $ratchet$
declare
  entered bigint;
  is_first boolean;
  current_timeline text;
begin
  if pg_is_in_recovery() then
    raise exception 'this server is a standby' using errcode = 'read_only_sql_transaction';
  end if;
  select l.number into entered from live_generation l where l.number >= known and l.table_oid = l.tableoid;
  if found then return entered; end if;
  insert into generation (number) values (known) on conflict do nothing;
  is_first := found;
  perform from generation g where g.is_only for update;
  select l.number into entered from live_generation l where l.number >= known and l.table_oid = l.tableoid;
  if found then return entered; end if;
  begin
    current_timeline := left(pg_walfile_name(pg_current_wal_lsn()), 8);
  exception when others then
    -- Ignore the error. A host that uses its own storage instead of a write-ahead log may reject these functions.
  end;
  entered := known;
  if not is_first then
    update generation g
       set number = greatest(g.number, known) + 1000000 + greatest(0, date_part('epoch', clock_timestamp() - g.began_at))::bigint,
           began_at = clock_timestamp(),
           heartbeats = (select jsonb_object_agg(n.id, extract(epoch from n.heartbeat_at)) from node n)
     where g.is_only
    returning g.number into entered;
    -- Advance the sequence of node epochs and lock tokens, so that lost numbers are never issued again. A role without
    -- the UPDATE privilege cannot call setval, and must fetch the numbers one by one.
    if has_sequence_privilege('node_epoch', 'update') then
      perform setval('node_epoch', nextval('node_epoch') + 1000000);
    else
      perform count(nextval('node_epoch')) from generate_series(1, 1000000);
    end if;
  end if;
  update generation g
     set timeline = current_timeline, promoted_at = case when g.timeline <> current_timeline then g.began_at else g.promoted_at end
   where g.is_only;
  delete from live_generation l where l.number >= 0;
  insert into live_generation values (entered, 'live_generation'::regclass);
  return entered;
end
$ratchet$;

-- Finds out which permits are free, and which job names may start. The limits must have been read.
create or replace function "ratchet".find_free_permits(inout a "ratchet".admission_state)
returns "ratchet".admission_state language plpgsql as $ratchet$
begin
  -- Count the permits before reading the first jobs of the key queues. A job that is released in between is then seen
  -- as running, as first in its queue, or as both, but is never missed.
  a := count_permits(a);
  if a.breakers is not null then a := apply_breakers(a); end if;
  a := find_open_names(a);
  if a.has_rates then a := block_held_keys(a); end if;
end
$ratchet$;

-- Finds out how many jobs of each name may start. Only the permits that all jobs of a name share count here, so that a
-- name which is blocked as a whole costs no search through its keys.
create or replace function "ratchet".find_open_names(inout a "ratchet".admission_state)
returns "ratchet".admission_state language plpgsql as $ratchet$
begin
  with due as materialized (select * from first_key_queues(a, 'due')),
  uses as materialized (
    select u.job, a.paused[u.no] as is_paused, a.rates[u.no] is not null or u.shared or (a.breakers ? a.limit_names[u.no]) is true as needs_slot,
           r.free_at,
           least(r.room, case when u.shared and a.full_permits ? (a.limit_names[u.no] || E'\t') then 0
                              when u.shared then a.concurrencies[u.no] - coalesce((a.running ->> (a.limit_names[u.no] || E'\t'))::int, 0) end) as room
      from jsonb_to_recordset(a.limits -> 'uses') as u (job text, no int, shared boolean, shared_rate boolean)
     cross join lateral rate_room(a.limit_names[u.no] || E'\t', case when u.shared_rate then a.rates[u.no] end, a.windows_ms[u.no], a.clock) r
     where u.job in (select name from due)
  ),
  names as materialized (
    select d.name, d.version, max(u.free_at) as free_at,
           case when bool_or(u.is_paused) then 0
                -- Take one job more than there are free slots, to find out whether another job is waiting for a slot.
                else least(a.want, min(u.room), case when bool_or(u.needs_slot) then a.free + 1 end) end as most
      from due d left join uses u on u.job = d.name group by d.name, d.version
  )
  select array_agg(name) filter (where most > 0), array_agg(version) filter (where most > 0), array_agg(most) filter (where most > 0),
         min(coalesce(free_at, a.clock + interval '1 second'))
    into a.open_names, a.open_versions, a.open_counts, a.next_at from names;
  a.has_due_queues := a.next_at is not null;
end
$ratchet$;

-- Reads or inserts the bucket's row in "contender", and checks for rivals. A node of the test kit has a grace period of 0
-- and gets no row, because such a node does not poll for offers.
--
-- Rivals are buckets that share a limit, but can run different jobs. If a rival has a more urgent or older job, a
-- bucket leaves the permit to that rival, which is called an offer. An offer expires after 1250 ms. That is long enough
-- for a node that polls once a second, and keeps a full or dead node from blocking the others.
create or replace function "ratchet".find_rivals(inout a "ratchet".admission_state)
returns "ratchet".admission_state language plpgsql as $ratchet$
begin
  select c.kind, c.slots, c.offered_at, c.reserved_until into a.kind, a.reported_slots, a.offered_at, a.reserved_until
    from contender c where c.bucket = a.bucket_id;
  if not found and a.has_due_queues and a.limit_names is not null
     and (select n.grace_ms > 0 from bucket b join node n on n.id = b.node_id where b.id = a.bucket_id) then
    delete from contender c where c.bucket = any (array(
      select o.bucket from contender o where (select true from bucket b where b.id = o.bucket) is null order by o.bucket));
    insert into contender as c (bucket, kind, lane, ranks, job_names, job_versions, declared, declared_names, features, aging_ms, slots)
    values (a.bucket_id, hashtextextended(row(a.lane, a.priorities, a.handlers, a.versions, a.limits - 'cursors', a.features, a.boost_ms)::text, 0),
            a.lane, a.priorities, a.handlers, a.versions, a.limits - 'cursors', a.limit_names, a.features, a.boost_ms, 0)
    returning c.kind, c.slots into a.kind, a.reported_slots;
  end if;
  a.has_rivals := a.kind is not null and (select true from active_rivals(a) limit 1) is true;
end
$ratchet$;

-- Finds used-up rates that several key queues share, such as the rate of a tenant, so that the next search skips all those
-- queues. If each search only postponed a few, the first would be due again before the queues behind them were reached.
create or replace function "ratchet".find_spent_rates(
  a "ratchet".admission_state, out permits jsonb, out next_at timestamptz
)
returns record language plpgsql as $ratchet$
begin
  select jsonb_object_agg(t.turn, true), least(a.next_at, min(r.free_at)) into permits, next_at from (
    select turn from unnest(a.open_names, a.open_versions) as n (name, version) cross join unnest(a.streams) as p
     cross join lateral (
       select l.turns, l.rate_turns from line l where is_open_queue(a, l, n.name, n.version, p) order by l.stream, l.due_at limit 2000
     ) l cross join unnest(coalesce(l.rate_turns, l.turns)) as turn
     group by turn having count(*) > 1
  ) t cross join lateral rate_room(t.turn, permit_rate(a, t.turn), permit_window_ms(a, t.turn), a.clock) r
   where r.room = 0;
end
$ratchet$;

-- For each handler, when its first key queue is due. "which" is the constant 'due', 'later' or 'all'.
create or replace function "ratchet".first_key_queues(a "ratchet".admission_state, which text)
returns table(name text, version integer, due_at timestamptz) language sql stable as $ratchet$
  select h.name, h.version, min(l.due_at)
    from unnest(a.handlers, a.versions) as h (name, version) cross join unnest(a.streams) as p
   cross join lateral (
     select l.due_at from line l
      where is_handler_queue(a, l, h.name, h.version, p)
        and case which when 'due' then l.due_at <= a.clock when 'later' then l.due_at > a.clock when 'all' then true end
      order by l.stream, l.due_at limit 1) l
   group by h.name, h.version
$ratchet$;

-- When the bucket's first job without limits is due. Jobs that are suspected of crashes have their own index.
create or replace function "ratchet".first_pending_at(a "ratchet".admission_state, out due_at timestamptz)
returns timestamptz language plpgsql as $ratchet$
begin
  select min(j.scheduled_at) into due_at from (
    select j.scheduled_at from unnest(a.priorities, a.floors) as t (p, floor) cross join lateral (
      select j.scheduled_at from job j
       where j.status = 0 and j.crashes < 2 and j.lane = a.lane and j.priority = t.p and j.scheduled_at >= coalesce(t.floor, '-infinity')
       order by j.lane, j.priority, j.scheduled_at, j.id limit 1) j
    union all
    (select j.scheduled_at from job j where j.status = 0 and j.crashes >= 2 and j.lane = a.lane order by j.lane, j.scheduled_at limit 1)
  ) j;
end
$ratchet$;

-- The first key queue of each stream that has one. The argument is that column of the cursors, or null without cursors.
create or replace function "ratchet".first_queue_of_each_stream(queues jsonb)
returns table(stream bigint, due_at timestamptz, name text, lane text, priority smallint) language sql stable as $ratchet$
  with recursive firsts as (
    (select l.stream, l.due_at, l.name, l.lane, l.priority from line l where queues is null order by l.stream, l.due_at limit 1)
    union all
    select l.* from firsts f cross join lateral (
      select l.stream, l.due_at, l.name, l.lane, l.priority from line l where l.stream > f.stream order by l.stream, l.due_at limit 1) l
  )
  select * from firsts
  union all
  select l.* from jsonb_each_text(queues) c cross join lateral (
    select l.stream, l.due_at, l.name, l.lane, l.priority from line l
     where l.stream = c.key::bigint and l.due_at >= c.value::timestamptz order by l.stream, l.due_at limit 1) l
$ratchet$;

-- True if the handler can run the job. A job with steps has 2100000000 added to its version, or 2050000000 if the keys of
-- its steps are hashed.
create or replace function "ratchet".fits_version(
  a "ratchet".admission_state, job_version integer, handler_version integer
)
returns boolean language sql stable as $ratchet$
  select case when a.knows_hashed_keys and job_version between 2050000001 and 2097483647 and handler_version <= 47483647
              then job_version - 2050000000 else job_version % 2100000000 end <= handler_version
$ratchet$;

-- Returns a job's ctx.idempotencyKey. Must match handlerKeyOf in store/rules/keys.ts.
create or replace function "ratchet".handler_key(key text)
returns text language sql stable return case when starts_with(key, 'tenant'::text) then ((overlay(overlay("left"(encode(sha256(convert_to(key, 'UTF8'::name)), 'hex'::text), 32) placing '4'::text from 13) placing '8'::text from 17))::uuid)::text else key end;

-- True if the idempotency key of a job for insert_job lasts while the job is live. A node of 0.4.0 does not say so, and its
-- default period is one day.
create or replace function "ratchet".has_default_period(given jsonb)
returns boolean language sql immutable return coalesce(((given -> 'key_lasts'::text))::boolean, ((given ? 'key'::text) and ((given -> 'key_ms'::text) = '86400000'::jsonb)));

-- True if "features" has every feature for which a job with these permits is reserved.
create or replace function "ratchet".has_features(features text[], turns text[])
returns boolean language plpgsql immutable as $ratchet$
declare
  turn text;
begin
  foreach turn in array turns loop
    if starts_with(turn, E'#feature\t') and (split_part(turn, E'\t', 2) = any (features)) is not true then return false; end if;
  end loop;
  return true;
end
$ratchet$;

-- True if a worker has declared the job with perTenant: false. The function runs as its owner, for a role that may only enqueue.
create or replace function "ratchet".has_global_keys(name text)
returns boolean language plpgsql stable security definer set search_path to "ratchet", pg_temp as $ratchet$
begin
  return exists (select from job_scope s where s.job_name = name and s.has_global_keys);
end
$ratchet$;

-- Nothing calls this function. It shows that the schema has this migration, even if the table "migration" was emptied.
create or replace function "ratchet".has_migration_20()
returns boolean language sql immutable return true;

-- Nothing calls this function. It shows that the schema has this migration, even if the table "migration" was emptied.
create or replace function "ratchet".has_migration_21("ratchet".job)
returns boolean language sql immutable return true;

-- Nothing calls this function. It shows that the schema has this migration, even if the table "migration" was emptied.
create or replace function "ratchet".has_migration_22("ratchet".job)
returns boolean language sql immutable return true;

-- True if PostgreSQL still keeps the marker that postpone_renewal has left. Once a renewal is due, that proves a snapshot which
-- is older than the whole pause. The marker shows every cause, also a standby or a replication slot, and needs no privilege.
create or replace function "ratchet".has_old_snapshot()
returns boolean language plpgsql as $ratchet$
declare
  -- A marker that another admission is leaving right now lies outside this range.
  newest_marker constant bigint := (select -c.no from current_cursors() c);
  read_before bigint;
begin
  -- The first scan tells the index which entries no snapshot needs, so the second scan reads only the others.
  for scan in 1 .. 2 loop
    read_before := pg_stat_get_xact_tuples_returned(to_regclass('admission_cursor_pkey'));
    perform from admission_cursor c where c.no between newest_marker and -1 order by c.no;
  end loop;
  return coalesce(pg_stat_get_xact_tuples_returned(to_regclass('admission_cursor_pkey')) > read_before, false);
end
$ratchet$;

-- True if every stream with due jobs starts with an ordered key that needs no other permit. Null if no job is due.
-- False if there are cursors, if the bucket has rivals, or if a limit is on hold or has just changed.
create or replace function "ratchet".has_only_ordered_keys(a "ratchet".admission_state)
returns boolean language plpgsql as $ratchet$
begin
  return (select c.holders from current_cursors() c) is null
     and not a.has_key_numbers and not exists (select from limit_hold h where h.until > a.clock)
     and (select true from active_rivals(a) limit 1) is null
     and (select bool_and(l.ordered and cardinality(l.turns) = 1 and l.resumed_after is null and right(l.turns[1], 1) <> E'\t'
                          and split_part(l.turns[1], E'\t', 1) = any (a.strict_limits) and permit_rate(a, l.turns[1]) is null
                          and split_part(l.turns[1], E'\t', 1) collate "C" not like '%#debounce')
            from unnest(a.handlers, a.versions) as h (name, version) cross join unnest(a.streams) as p
           cross join lateral (
             select l.ordered, l.turns, l.resumed_after from line l
              where is_handler_queue(a, l, h.name, h.version, p) and l.due_at <= a.clock order by l.stream, l.due_at limit 1) l)
     and (select true from line_change c where c.line is null order by c.at limit 1) is null;
end
$ratchet$;

-- Reads job_scope with the rights of its owner, for a role that may only enqueue. Returns null if the job needs no
-- tenant.
create or replace function "ratchet".has_tenant_keys(name text)
returns boolean language plpgsql stable security definer set search_path to "ratchet", pg_temp as $ratchet$
begin
  return (select s.has_tenant_keys from job_scope s where s.job_name = name);
end
$ratchet$;

-- True if a worker has the option context.tenant, or if any key is stored in a tenant's scope. Otherwise a call without a
-- tenant need not look at the scopes. The function runs as its owner, for a role that may only enqueue.
create or replace function "ratchet".has_tenants()
returns boolean language plpgsql stable security definer set search_path to "ratchet", pg_temp set enable_seqscan to 'off' set enable_sort to 'off' as $ratchet$
begin
  -- Each "order by" names a partial index, which is empty in an app without tenants.
  return coalesce(
    (select true from job_scope s order by s.job_name limit 1),
    (select true from idempotency_key k where strpos(k.key, E'\x1ftenant\x1f') = 1 order by regexp_replace(k.key, E'^\x1ftenant\x1f[^\x1f]*\x1f', '') limit 1),
    (select true from job j where j.business_key is not null and j.metadata #>> '{ratchet:extras,tenant}' is not null
      order by regexp_replace(j.business_key, E'^\x1ftenant\x1f[^\x1f]*\x1f', '') limit 1),
    false);
end
$ratchet$;

-- True if a job waits for one of the permits, or if the search has given up after "max_queues" key queues. It reads the ordered
-- queues "lines" of the permits, the due queues of each stream, and the first job of each queue whose change no admission has
-- applied yet. One snapshot shows every queue in at least one of the two tables. limits/waiting-jobs.ts calls this function.
create or replace function "ratchet".has_waiting_jobs(
  clock timestamptz, permits text[], lines uuid[], max_queues integer
)
returns boolean language plpgsql stable set search_path to "ratchet", pg_temp as $ratchet$
begin
  return (
    with cursors as materialized (select c.queues, c.changes_from from (select) one left join current_cursors() c on true)
    select count(*) = max_queues or bool_or(q.turns && permits) is true from (
      select l.turns from line l where l.id = any (lines)
      union all
      select l.turns from cursors c, first_queue_of_each_stream(c.queues) s, lateral (
        select l.turns from line l where l.stream = s.stream and l.due_at between s.due_at and clock order by l.stream, l.due_at) l
      union all
      (select (select j.turns from job j where j.line = c.line and is_in_key_queue(j) order by j.line, key_queue_position(j), j.id limit 1)
         from line_change c where c.at >= (select coalesce(changes_from, '-infinity') from cursors) order by c.at)
      limit max_queues) q);
end
$ratchet$;

-- The permits of running jobs, and of handlers that still run after a cancel or timeout. One statement reads both,
-- because a permit can move from "job" to "kept_permit" at any time. "holders" is the argument of permit_holders.
create or replace function "ratchet".held_permits(holders uuid[], clock timestamptz)
returns table(turn text) language sql stable as $ratchet$
  select unnest(j.turns) from permit_holders(holders) j
  union all
  select unnest(k.turns) from (
    select k.* from kept_permit k
     where k.until > clock and (select b.status in ('active', 'completing') from bucket b where b.id = k.bucket)
     order by k.job_id) k
$ratchet$;

-- Pauses the jobs of dormant schedules, and marks them, so that update_dormancy resumes no job that an operator has
-- paused. A running job finishes its execution first. The rule must match needsHold in store/rules/dormancy.ts.
create or replace function "ratchet".hold_schedule_jobs(schedule_ids text[])
returns void language plpgsql set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
begin
  update job j
     set status = case j.status when 1 then 1 else 2 end, pause_requested = (j.status = 1), was_paused = true,
         metadata = j.metadata || '{"ratchet:hold": "dormant"}'
   where j.id = any (array(
    select h.id from job h
     where h.metadata ->> 'ratchet:schedule' = any (schedule_ids) and h.status <> 2 and not h.pause_requested and h.undo is distinct from 2
       for update skip locked));
end
$ratchet$;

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

-- True if the job waits for exactly these permits and is due, and if the bucket can run it.
create or replace function "ratchet".is_admissible(
  a "ratchet".admission_state, j "ratchet".job, permits text[], rate_permits text[]
)
returns boolean language sql stable as $ratchet$
  select j.status = 3 and j.scheduled_at <= a.clock and j.lane = a.lane and j.priority = any (a.priorities)
     and fits_version(a, j.version, a.versions[array_position(a.handlers, j.name)])
     and j.turns = permits and j.rate_turns is not distinct from rate_permits
$ratchet$;

-- True if a job with these permits waits for a job that it has interrupted, as isAwaiting in store/rules/interrupts.ts decides.
create or replace function "ratchet".is_awaiting(turns text[])
returns boolean language sql immutable return ((E'#feature\tawaits-predecessor'::text = any (turns)) is true);

-- True if this version of a job's row is still the latest. The function is volatile, so it sees what has been committed since the
-- caller's statement began. Locking an outdated version would lock the latest one instead, and run a part of the caller's plan again.
-- A bulk action changes the jobs of a key queue faster than that, so an admission would follow the action through the whole queue.
create or replace function "ratchet".is_current_row(place tid)
returns boolean language plpgsql as $ratchet$
begin
  return exists (select from job j where j.ctid = place);
end
$ratchet$;

-- True if a tenant's live job has one of these debounce keys, each of which is the name of a limit, a tab and the key without its
-- scope. heldDebounceKeys in store/jobs/new-job.ts has the same rule. No index has that form of a key, so the function looks into
-- the key queue of each tenant that has a live job. The function runs as its owner, for a role that may only enqueue.
create or replace function "ratchet".is_debounced_in_scope(bare_keys text[])
returns boolean language plpgsql stable security definer set search_path to "ratchet", pg_temp set enable_seqscan to 'off' set jit to 'off' as $ratchet$
declare
  max_lookups constant integer := 50000;
  tenants text[];
  queues uuid[];
begin
  if bare_keys is null then return false; end if;
  with recursive seen (tenant) as (
    select '' union all
    select (select j.metadata #>> '{ratchet:extras,tenant}' from job j where j.metadata #>> '{ratchet:extras,tenant}' > s.tenant order by 1 limit 1)
      from seen s where s.tenant is not null)
  select array_agg(s.tenant) into tenants from seen s where s.tenant <> '';
  if tenants is null then return false; end if;
  -- For a large call, reading the jobs of all tenants once is faster.
  if cardinality(bare_keys) > 1 and cardinality(bare_keys)::bigint * cardinality(tenants) > max_lookups then
    return exists (
      select unnest(bare_keys) intersect
      select unnest(array[regexp_replace(j.turns[1], E'^([^\t]*\t)\x1ftenant\x1f[^\x1f]*\x1f', E'\\1'), case when j.turns[1] = l.prefix || l.tenant then l.prefix end])
        from job j, lateral (select split_part(j.turns[1], E'\t', 1) || E'\t', j.metadata #>> '{ratchet:extras,tenant}') l (prefix, tenant)
       where j.metadata #>> '{ratchet:extras,tenant}' is not null and j.line is not null);
  end if;
  -- A tenant's job can also wait in the global queue, behind an earlier job without a tenant.
  queues := array(
    select left(encode(sha256(convert_to(
             case when t is null then k when strpos(k, E'\t') = length(k) then k || t
                  else overlay(k placing E'\t\x1ftenant\x1f' || t || E'\x1f' from strpos(k, E'\t') for 1) end, 'UTF8')), 'hex'), 32)::uuid
      from unnest(bare_keys) k, unnest(array_append(tenants, null)) t);
  -- Each part can use only one index: job_line, job_paused_line and job_turns.
  return exists (select from unnest(queues) q, lateral (
                   (select from job j where j.line = q and (j.status = 3 or j.status = 2 and j.line_order = 2)
                       and (j.metadata #>> '{ratchet:extras,tenant}' is not null) is true order by j.line limit 1)
                   union all
                   (select from job j where j.line = q and j.status = 2 and (j.metadata #>> '{ratchet:extras,tenant}' is not null) is true limit 1)) waiting)
      or exists (select unnest(queues) intersect
                 select j.line from (select r.line, r.metadata from job r where r.status = 1 and r.line is not null order by r.bucket offset 0) j
                  where j.metadata #>> '{ratchet:extras,tenant}' is not null);
end
$ratchet$;

-- True if the key queue is in this stream of the handler, and the node can run its first job. The permits for features
-- come last, so other jobs need no call of has_features.
create or replace function "ratchet".is_handler_queue(
  a "ratchet".admission_state, l "ratchet".line, job_name text, handler_version integer, stream_no integer
)
returns boolean language sql stable as $ratchet$
  select l.stream = hashtextextended(job_name || E'\t' || a.lane collate "C", stream_no)
     and l.due_at >= coalesce((a.limits #>> array['cursors', 'queues', hashtextextended(job_name || E'\t' || a.lane collate "C", stream_no)::text])::timestamptz,
                              a.first_due_at, '-infinity')
     and l.name = job_name and l.lane = a.lane and l.priority = stream_no % 5 and fits_version(a, l.version, handler_version)
     and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(a.features, l.turns))
$ratchet$;

-- True if this job name holds one of the keys in any tenant's scope. The function runs as its owner, for a role that
-- may only enqueue.
create or replace function "ratchet".is_held_in_scope(
  job_name text, bare_key text, bare_business_key text, held_at timestamptz
)
returns boolean language plpgsql stable security definer set search_path to "ratchet", pg_temp set enable_seqscan to 'off' set enable_sort to 'off' set plan_cache_mode to 'force_generic_plan' as $ratchet$
begin
  -- "is true" keeps the planner from choosing another index while a table is empty.
  return exists (select from idempotency_key k where regexp_replace(k.key, E'^\x1ftenant\x1f[^\x1f]*\x1f', '') = bare_key and strpos(k.key, E'\x1ftenant\x1f') = 1
                    and (k.name = job_name and key_is_held(k, held_at, true)) is true)
      or bare_business_key is not null and twin_holder(job_name, bare_business_key, null) is not null;
end
$ratchet$;

-- True if the job waits, or is paused and blocks its key queue. This is the condition of the index job_line.
create or replace function "ratchet".is_in_key_queue(j "ratchet".job)
returns boolean language sql stable as $ratchet$
  select j.line is not null and (j.status = 3 or (j.status = 2 and j.line_order = 2))
$ratchet$;

-- Like is_handler_queue, but the queue must also be due, and need no permit that is known to be used up.
-- A job that continues after a wait costs nothing, so no budget closes its queue.
create or replace function "ratchet".is_open_queue(
  a "ratchet".admission_state, l "ratchet".line, job_name text, handler_version integer, stream_no integer
)
returns boolean language sql stable as $ratchet$
  select is_handler_queue(a, l, job_name, handler_version, stream_no) and l.due_at <= a.clock
     and not a.full_permits ?| l.turns and not (a.has_rates and (
       a.spent_rates ?| coalesce(l.rate_turns, l.turns)
       or (l.resumed_after is null and (a.limits -> 'spent_budgets' ?| coalesce(l.rate_turns, l.turns)) is true)))
$ratchet$;

-- True if the job's next execution continues after a wait, or runs its compensations, as in isResumedJob of store/rules/budgets.ts.
-- A job with a cost is not resumed while it waits for a retry, also of a step, because it pays for that retry.
create or replace function "ratchet".is_resumed(j "ratchet".job)
returns boolean language sql stable as $ratchet$
  select j.undo is not distinct from 2
      or (j.waits is not null and (j.turns is null or E'#feature\trate-cost' <> all (j.turns)
          or (j.metadata #>> '{ratchet:extras,carried,isForRetry}' is distinct from 'true'
              and (j.failures + j.crashes = 0 or j.metadata #>> '{ratchet:extras,waitedIn}' is not distinct from j.executions::text))))
$ratchet$;

-- Returns the name and tenant of a live job. The function runs as its owner, because a role that may only enqueue
-- cannot read the metadata of jobs.
create or replace function "ratchet".job_owner(job_id uuid, out name text, out tenant text)
returns record language plpgsql stable security definer set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
begin
  select j.name, j.metadata #>> '{ratchet:extras,tenant}' into name, tenant from job j where j.id = job_id;
end
$ratchet$;

-- Returns the name and the status that users see for each of these jobs, by id. A role that may not read ended jobs gets null,
-- because an error would abort its transaction. Must match liveStatus in query/live-status.ts.
create or replace function "ratchet".job_statuses(ids uuid[], asked_at timestamptz)
returns jsonb language plpgsql stable set search_path to "ratchet", pg_temp set enable_seqscan to 'off' set plan_cache_mode to 'force_generic_plan' as $ratchet$
declare
  statuses jsonb;
  job_count bigint;
begin
  if not (has_table_privilege('dead_letter', 'select') and has_table_privilege('job_history', 'select')) then return null; end if;
  select coalesce(jsonb_object_agg(s.id, jsonb_build_object('name', s.name, 'status', s.status)), '{}'), count(*) into statuses, job_count from (
    select j.id, j.name, case when j.status = 1 then 'running' when j.status = 2 then 'paused'
                              when j.scheduled_at > asked_at then case when j.waits then 'waiting' else 'pending' end
                              when j.status = 3 and not starts_with(j.turns[1], E'#feature\t') then 'waiting' else 'pending' end
      from job j where j.id = any (ids)
     union all select d.id, d.name, 'failed' from dead_letter d where d.id = any (ids)) s (id, name, status);
  if job_count < cardinality(ids) then
    -- A cached plan would lock every partition. This plan skips those from before the time in the oldest id.
    execute 'select $3 || coalesce(jsonb_object_agg(id, jsonb_build_object(''name'', name, ''status'', outcome)), ''{}'')
               from job_history where id = any ($1) and ended_at >= $2' into statuses
      using ids, least(asked_at, (select min(to_timestamp(('x' || left(replace(id::text, '-', ''), 12))::bit(48)::bigint / 1000)) from unnest(ids) id)) - interval '1 day', statuses;
  end if;
  return statuses;
end
$ratchet$;

-- True if an idempotency key is taken at the given time. Must match isKeyHeld in store/rules/keys.ts.
-- has_default_period describes the call that asks for the key, and counts if an older release has stored the key. A key
-- that expires at 'epoch' was freed on purpose.
create or replace function "ratchet".key_is_held(
  k "ratchet".idempotency_key, held_at timestamptz, has_default_period boolean
)
returns boolean language sql stable return case when ((k).expires_at > held_at) then true when (((k).expires_at > '1970-01-01 00:00:00+00'::timestamptz) and coalesce((k).lasts_while_live, has_default_period)) then (("ratchet".job_owner((k).job_id)).name is not null) else false end;

-- The numbers that were set for one key of a limit. A function, because a subquery would slow down the start of every
-- statement that contains it, even where no key has its own numbers.
create or replace function "ratchet".key_numbers(
  of_turn text, out concurrency integer, out rate_max integer, out rate_ms float8
)
returns record language plpgsql stable as $ratchet$
begin
  select k.concurrency, k.rate_max, k.rate_ms into concurrency, rate_max, rate_ms from limit_key k where k.turn = of_turn collate "C";
end
$ratchet$;

-- Sorts the jobs of a key queue, as the index job_line does. An ordered job that has run keeps the position of its enqueue.
create or replace function "ratchet".key_queue_position(j "ratchet".job)
returns timestamptz language sql stable as $ratchet$
  select case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end
$ratchet$;

-- Returns the planned time of the latest run of a schedule that has succeeded. The caller must have locked the
-- schedule.
create or replace function "ratchet".last_success(of_schedule text, last_run text)
returns text language plpgsql set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
declare
  latest text := coalesce(last_run, '');
  run record;
begin
  insert into schedule_success values (of_schedule, '') on conflict do nothing;
  -- The runs before the upgrade have no notes. Among them, a run whose job is no longer stored counts as succeeded.
  if found and last_run is not null then
    for run in select (select coalesce(j.metadata ->> 'ratchet:previous', '') from jobs j where j.id = o.job_id and j.status <> 'succeeded' limit 1) as previous
                 from occurrence o where o.schedule_id = of_schedule and o.outcome = 'enqueued' and o.due_at <= last_run::timestamptz
                order by o.due_at desc limit 100 loop
      exit when run.previous is null;
      latest := run.previous;
    end loop;
    insert into schedule_success values (of_schedule, latest) on conflict do nothing;
  end if;
  -- A time after the last run belongs to a deleted schedule with the same id, or was made up by a test.
  select max(due_at) into latest from schedule_success where schedule_id = of_schedule and due_at <= coalesce(last_run, '');
  delete from schedule_success where schedule_id = of_schedule and due_at > '' and due_at not between latest and coalesce(last_run, '');
  return nullif(latest, '');
end
$ratchet$;

-- Keeps all other admissions out, until the commit. Returns false if the admission before did not end in time.
create or replace function "ratchet".lock_admissions()
returns boolean language plpgsql set lock_timeout to '500ms' as $ratchet$
begin
  perform pg_advisory_xact_lock(hashtext('nestjs-ratchet admissions'), 'line'::regclass::oid::integer);
  return true;
exception when lock_not_available then
  return false;
end
$ratchet$;

-- Locks the first key queues whose permits are free, and returns their rows. The result is null if no queue can start a job,
-- and empty if other admissions have taken all such queues.
create or replace function "ratchet".lock_free_keys(a "ratchet".admission_state, out line_rows tid[])
returns tid[] language plpgsql as $ratchet$
declare
  held text[] := '{}';
  lines uuid[];
  permits text[];
  is_one_stream constant boolean := (
    select count(*) = 1 from unnest(a.open_names, a.open_versions) as n (name, version) cross join unnest(a.streams) as p
     where (select true from line l where is_handler_queue(a, l, n.name, n.version, p) and l.due_at <= a.clock order by l.stream, l.due_at limit 1));
begin
  -- Busy keys are usually at the back, so only a second search leaves them out. The first search may lock their rows in vain.
  for search in 1 .. 2 loop
    with shares as materialized (
      -- The fair order decides how many queues each stream gets, so that no more rows are locked than can be claimed.
      select f.name, f.version, f.p, case when is_one_stream then a.want else count(*) end as most, min(f.due_at) as due_at from (
        select n.name, n.version, p, l.due_at from unnest(a.open_names, a.open_versions) as n (name, version) cross join unnest(a.streams) as p
         cross join lateral (
           select l.priority, l.since, l.due_at, l.head from line l
            where is_handler_queue(a, l, n.name, n.version, p) and l.due_at <= a.clock and l.turns[1] not in (select unnest(held))
            order by l.stream, l.due_at, l.head limit case when is_one_stream then 1 else a.want end) l
         order by l.priority + priority_boost(a, l.since) desc, l.since, l.head limit a.want
      ) f group by f.name, f.version, f.p
    )
    select array_agg(l.id), array_agg(l.line_row), array_agg(l.permit) into lines, line_rows, permits
      from shares s left join lateral (
        select l.id, l.ctid as line_row, l.turns[1] as permit from line l
         where is_handler_queue(a, l, s.name, s.version, s.p) and l.due_at between s.due_at and a.clock and l.turns[1] not in (select unnest(held))
         order by l.stream, l.due_at, l.head limit s.most for update skip locked) l on true;
    if line_rows is null then return; end if;

    -- Another admission may have started a job of these keys just before their rows were locked.
    held := array(select * from held_permits(null, a.clock));
    line_rows := array(select k.line_row from unnest(line_rows, permits) as k (line_row, permit)
                        where k.line_row is not null and k.permit not in (select unnest(held)));
    -- A second search costs as much as the first. So if only a few keys were busy, the next admission fills their slots.
    exit when 2 * cardinality(line_rows) > cardinality(lines);
  end loop;
  -- A queue with another first job, such as a retry, gets a new row version here, and so is left to the next admission.
  lines := array(select distinct c.line from (select o.line from line_change o order by o.at) c where (c.line in (select unnest(lines))) is true);
  if lines <> '{}' then perform look_at_lines(lines, null, null, a.strict_limits, a.clock); end if;
end
$ratchet$;

-- Makes a call without a tenant and a tenant's call wait for each other if they use the same job name and key. Two tenants
-- do not wait for each other, and neither do two calls without a tenant. The lock lasts until the end of the transaction.
-- The arrays have one element for each job. A key that is not in a tenant's scope counts as that of a call without a tenant.
--
-- No row lock or advisory lock has these rules, and the server's lock table is too small for the keys of a large call. So the
-- lock is a row of key_lock, whose boxes must not overlap. Each key has a square of its own. A tenant draws a vertical line
-- through that square, and a call without a tenant draws a horizontal line. The transaction's id gives the line's position.
-- A line crosses all lines of the other kind, and none of its own kind. Other transactions wait for a new row even if it is
-- deleted at once.
--
-- A stricter transaction cannot see what was committed after its snapshot. So each call also leaves a point, in one of two further
-- squares. An insert over a point that the transaction cannot see is a serialization failure. Retention deletes the points.
-- The function runs as its owner, for a role that may only enqueue.
create or replace function "ratchet".lock_key_scopes(names text[], keys text[], business_keys text[])
returns void language plpgsql security definer set search_path to "ratchet", pg_temp set enable_seqscan to 'off' set plan_cache_mode to 'force_generic_plan' as $ratchet$
declare
  side constant bigint := 1 << 22;
  own constant bigint := pg_current_xact_id()::text::bigint % side;
  lines box[];
  points box[];
  other_squares box[];
  square box;
  drawn tid[];
begin
  -- All calls lock in the same order. The coordinates stay below 2^52, and so are exact.
  select array_agg(case when is_tenant then box(point(x + own, y), point(x + own, y + side - 1)) else box(point(x, y + own), point(x + side - 1, y + own)) end order by hash),
         array_agg(box(point(x + side * (1 + is_tenant::integer) + own, y))),
         array_agg(box(point(x + side * (2 - is_tenant::integer), y), point(x + side * (3 - is_tenant::integer) - 1, y)))
    into lines, points, other_squares
    from (select distinct hashtextextended(concat_ws(E'\x1f', k.kind, j.name, regexp_replace(k.key, E'^\x1ftenant\x1f[^\x1f]*\x1f', '')), 0) as hash,
                 starts_with(k.key, E'\x1ftenant\x1f') as is_tenant
            from unnest(names, keys, business_keys) j (name, key, business_key), lateral (values (1, j.key), (2, j.business_key)) k (kind, key)
           where k.key is not null) h,
         lateral (select (hash & 268435455) * side * 4, (hash >> 28 & 268435455) * side) corner (x, y);
  if lines is null then return; end if;
  with inserted as (insert into key_lock (area) select unnest(lines) on conflict do nothing returning ctid)
  select array_agg(ctid) into drawn from inserted;
  delete from key_lock l where l.ctid = any (drawn);
  if current_setting('transaction_isolation') <> 'read committed' then
    begin
      foreach square in array other_squares loop
        -- Usually the square is empty. A search would then only make serializable transactions with other keys fail each other.
        insert into key_lock (area) values (square) on conflict do nothing;
        continue when found;
        -- A point that the transaction can see may hide one that it cannot see.
        delete from key_lock l where l.area && square;
        insert into key_lock (area) values (square) on conflict do nothing;
      end loop;
      raise no_data_found;
    exception when no_data_found then
      -- The error has undone the check's writes, which would otherwise block the other tenants.
    end;
  end if;
  insert into key_lock (area) select unnest(points) on conflict do nothing;
end
$ratchet$;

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

-- Stores the current first job of each given key queue in the table "line". The row of a queue is deleted if the queue
-- is empty, or is blocked by a failed or paused job.
-- line_rows: the ctids of the rows of the queues, if the caller knows them.
-- not_before: for each queue, the time until which admissions skip it. The value "clock" moves the queue to the back.
-- strict_limits: the limits whose concurrency is 1. In an ordered queue of any other limit, later jobs may overtake a
--   first job that is not due yet. The concurrency of a single key takes precedence.
--
-- A queue whose first job continues after a wait, or runs its compensations, has 5 added to the priority in its stream.
-- Such queues then have their own index range, so a claim finds them however long the backlog is.
create or replace function "ratchet".look_at_lines(
  ids uuid[], line_rows tid[], not_before timestamptz[], strict_limits text[], clock timestamptz
)
returns void language plpgsql as $ratchet$
begin
  with heads as materialized (
    select l.id as line, coalesce(l.line_row, (select o.ctid from line o where o.id = l.id)) as line_row,
           hashtextextended(h.name || E'\t' || h.lane collate "C", h.priority + case when h.resumed_after is null then 0 else 5 end) as stream,
           h.resumed_after, h.id, h.head_row, h.name, h.version, h.lane, h.priority, h.turns, h.rate_turns, h.line_order > 0 as ordered,
           h.scheduled_at, case when l.not_before = clock then clock end as served_at,
           greatest(l.not_before, case
             when h.line_order = 0 or h.scheduled_at <= h.place or split_part(h.turns[1], E'\t', 1) collate "C" like '%#debounce'
               or coalesce((key_numbers(h.turns[1])).concurrency = 1, split_part(h.turns[1], E'\t', 1) = any (strict_limits))
             then h.scheduled_at else h.place end) as due_at
      from unnest(ids, line_rows, not_before) as l (id, line_row, not_before)
      left join lateral (
        select * from (
          select j.id, j.ctid as head_row, j.name, j.version % 2100000000 as version, j.lane, j.priority, j.turns, j.rate_turns, j.line,
                 j.line_order, j.scheduled_at, j.status, key_queue_position(j) as place,
                 case when is_resumed(j) then j.executions end as resumed_after
            from job j where j.line = l.id and is_in_key_queue(j) order by j.line, key_queue_position(j), j.id limit 1
        ) j where j.status = 3
              and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null))
      ) h on true
  ),
  gone as (delete from line l where l.ctid = any (array(select h.line_row from heads h where h.id is null and h.line_row is not null))),
  moved as (
    update line l
       set (stream, resumed_after, head, head_row, name, version, lane, priority, turns, rate_turns, served_at, since, due_at)
         = (h.stream, h.resumed_after, h.id, h.head_row, h.name, h.version, h.lane, h.priority, h.turns, h.rate_turns,
            coalesce(h.served_at, least(l.served_at, clock)), greatest(h.scheduled_at, h.served_at, least(l.served_at, clock)),
            greatest(h.due_at, least(l.served_at, clock)))
      from heads h
     where l.ctid = h.line_row and h.id is not null
       and (l.head, l.head_row, l.version, l.stream, l.due_at, l.turns, l.rate_turns)
           is distinct from (h.id, h.head_row, h.version, h.stream, greatest(h.due_at, least(l.served_at, clock)), h.turns, h.rate_turns)
       -- With cursors, a due queue whose first job is unchanged stays where skip_gaps has put it.
       and not (l.head = h.id and l.head_row = h.head_row and l.due_at between h.due_at and clock
                and (select c.holders from current_cursors() c) is not null)
  )
  insert into line (id, stream, resumed_after, head, head_row, name, version, lane, priority, turns, rate_turns, ordered, since, due_at)
  select h.line, h.stream, h.resumed_after, h.id, h.head_row, h.name, h.version, h.lane, h.priority, h.turns, h.rate_turns, h.ordered,
         h.scheduled_at, h.due_at
    from heads h where h.id is not null and h.line_row is null;
end
$ratchet$;

-- Adds a mark to the current transaction, and also inserts a job if that is certainly safe. Returns the id of the
-- transaction, followed by the result of insert_job, if there is one.
-- spent_from, spent_before: the range of old marks to remove.
-- busy_marks: the marks of unfinished calls. The job must not overtake such a call in the same transaction.
-- expected_id: the id that the transaction had at an earlier call, or null.
-- is_open: whether the client knows that the caller's transaction is open, or null if it cannot tell. In that case, only
-- an id that the transaction already has proves that this statement will not commit on its own.
create or replace function "ratchet".mark_and_insert_job(
  given jsonb, sent_at_ms float8, mark text, spent_from text, spent_before text, busy_marks text, expected_id text,
  is_open boolean
)
returns text language plpgsql set search_path to "ratchet", pg_temp as $ratchet$
declare
  may_insert boolean := coalesce(is_open, pg_current_xact_id_if_assigned() is not null);
  marks text := current_setting('ratchet.joined', true);
begin
  if marks <> '' then
    may_insert := may_insert and not string_to_array(marks, ' ') && string_to_array(busy_marks, ' ');
    select concat_ws(' ', string_agg(m, ' '), mark) into mark from string_to_table(marks, ' ') as m
     where m collate "C" < spent_from or m collate "C" >= spent_before;
  end if;
  marks := set_config('ratchet.joined', mark, true);
  return concat_ws(' ', pg_current_xact_id(),
    case when may_insert and (expected_id is null or expected_id = pg_current_xact_id()::text)
         then insert_job(given, 0, sent_at_ms, false) end);
end
$ratchet$;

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

-- Moves the cursor of each stream to its first key queue, after the rows of "lines" were written. An empty stream gets no cursor.
create or replace function "ratchet".move_cursors(inout a "ratchet".admission_state, lines uuid[])
returns "ratchet".admission_state language plpgsql as $ratchet$
declare
  lowered constant jsonb := coalesce((
    select jsonb_object_agg(l.stream, least(l.due_at, (a.limits #>> array['cursors', 'queues', l.stream::text])::timestamptz))
      from (select l.stream, min(l.due_at) as due_at
              -- Without this order, the planner would read all of line_due for the groups while the table seems empty.
              from (select l.stream, l.due_at from line l where l.id = any (lines) order by l.id) l group by l.stream) l), '{}');
begin
  select jsonb_set(a.limits, '{cursors,queues}', coalesce(jsonb_object_agg(l.stream, l.due_at), '{}')) into a.limits
    from first_queue_of_each_stream(a.limits #> '{cursors,queues}' || lowered) l;
end
$ratchet$;

-- Returns the milliseconds until the bucket should call "admit": 0 for now, and null if none of its jobs waits for a
-- limit. "free" is the number of free slots.
--
-- A claim of jobs without limits calls this function (exchange/claim.ts), so that a node needs no separate admission
-- while none of its jobs with limits can start. The function only reads, and takes no lock. It must return 0 whenever
-- "admit" could claim a job, and an unnecessary 0 only costs time. It does not reuse the steps of "admit", because
-- starting those costs more than the claim itself.
create or replace function "ratchet".next_admission_in(
  offset_ms float8, bucket_id uuid, lane_name text, priorities smallint[], handlers text[], versions integer[],
  free integer
)
returns float8 language plpgsql stable set search_path to "ratchet", pg_temp as $ratchet$
declare
  clock constant timestamptz := clock_timestamp() + offset_ms * interval '1 millisecond';
  cursors record;
  queue record;
  own contender;
  limit_names text[];
  features text[];
  use jsonb;
  rule jsonb;
  override record;
  limit_name text;
  shared_turn text;
  first_turn text;
  most integer;
  counted_limits text[] := '{}';
  full_turns jsonb := '{}';
  spent_rates jsonb := '{}';
  scope text;
  trials jsonb;
  free_at timestamptz;
  next_at timestamptz;
begin
  select c.queues, c.holders, c.may_renew and c.holders is not null as needs_renewal,
         (select true from line_change o where o.at >= coalesce(c.changes_from, '-infinity') order by o.at limit 1) as has_changes
    into cursors from (select) one left join current_cursors() c on true;
  if cursors.has_changes or cursors.needs_renewal then return 0; end if;

  -- The loop visits the first queue of each stream that exists, so its cost does not grow with the number of handlers.
  <<streams>>
  for queue in select * from first_queue_of_each_stream(cursors.queues) loop
    continue when queue.lane <> lane_name or queue.priority <> all (priorities) or queue.name <> all (handlers);
    -- A blocked queue is checked again after a second, because the wakeup for a free permit can be lost.
    next_at := least(next_at, case when queue.due_at > clock then queue.due_at else clock + interval '1 second' end);
    continue when queue.due_at > clock;

    -- A bucket without this row has no known limits, so any due queue leads to the admission that inserts the row.
    if own.bucket is null then
      select c.* into own from contender c where c.bucket = bucket_id;
      limit_names := own.declared_names;
      features := own.features;
      if own.bucket is null then
        select (select n.features from node n where n.id = b.node_id and n.epoch = b.node_epoch) into features from bucket b where b.id = bucket_id;
      end if;
      -- Only an admission answers an offer, keeps slots reserved, and tells rivals the number of free slots.
      if own.slots = 0 or own.offered_at is not null or own.reserved_until > clock then return 0; end if;
      if own.slots <> greatest(free, 1) then
        perform from (
          select c.* from contender c
           where c.kind <> own.kind and c.declared_names && limit_names
             and (select b.status = 'active' from bucket b where b.id = c.bucket)
             and (select l.paused_at from lane l where l.name = c.lane) is null
           order by c.bucket) c limit 1;
        if found then return 0; end if;
      end if;
    end if;

    for nth in 0 .. coalesce(jsonb_array_length(own.declared -> 'uses'), 0) - 1 loop
      use := own.declared -> 'uses' -> nth;
      continue when use ->> 'job' <> queue.name;
      rule := own.declared -> 'rules' -> ((use -> 'no')::int - 1);

      limit_name := rule ->> 'name';
      shared_turn := limit_name || E'\t';
      select r.concurrency, r.rate_max, r.rate_ms, r.paused_at, r.has_key_numbers into override from limit_rule r where r.name = limit_name;
      continue streams when override.paused_at is not null;

      most := coalesce(override.concurrency, (rule ->> 'concurrency')::int);
      if (most is not null or override.has_key_numbers) and limit_name <> all (counted_limits) then
        counted_limits := counted_limits || limit_name;
        select full_turns || coalesce(jsonb_object_agg(t.turn, true), '{}') into full_turns
          from (select turn from (select h.turn collate "C" from held_permits(cursors.holders, clock) h) p
           where starts_with(turn, shared_turn) group by turn
                having count(*) >= coalesce(case when override.has_key_numbers then (key_numbers(turn)).concurrency end, most)) t;
      end if;
      continue streams when (use -> 'shared')::boolean and full_turns ? shared_turn;

      most := case when (use -> 'shared_rate')::boolean then coalesce(override.rate_max, (rule ->> 'max')::int) end;
      free_at := (rate_room(shared_turn, most, coalesce(override.rate_ms, (rule ->> 'ms')::float8), clock)).free_at;
      next_at := least(next_at, free_at);
      continue streams when free_at is not null;

      scope := own.declared -> 'breakers' ->> limit_name;
      if scope is not null then
        select coalesce(jsonb_object_agg(b.turn, true), '{}') into trials from limit_breaker b
         where b.turn >= limit_name || E'\t' and b.turn < limit_name || E'\n' and b.trial_job is not null
           -- A trial that has ended without a report needs an admission, which notes that end.
           and coalesce(b.trial_ended_at > clock - interval '5000 milliseconds',
                        (select j.status = 1 and j.claim_seq = b.trial_seq from job j where j.id = b.trial_job));
        continue streams when scope = 'all' and trials ? shared_turn;
        if scope = 'key' then full_turns := full_turns || trials; end if;
        if scope = 'rateKey' then spent_rates := spent_rates || trials; end if;
      end if;

      -- As in "admit", a key on hold counts as full if the limit has a concurrency per key but one shared rate.
      if (use -> 'shared_rate')::boolean and not (use -> 'shared')::boolean then
        select full_turns || coalesce(jsonb_object_agg(h.turn, true), '{}'), least(next_at, min(h.until)) into full_turns, next_at
          from limit_hold h where h.turn > shared_turn and h.turn < limit_name || E'\n' and h.until > clock;
      end if;
    end loop;

    loop
      select l.due_at, l.turns[1] into free_at, first_turn from line l
       where l.stream = queue.stream and l.due_at >= queue.due_at
         and case when l.version between 2050000001 and 2097483647 and versions[array_position(handlers, l.name)] <= 47483647
                  then l.version - 2050000000 else l.version % 2100000000 end <= versions[array_position(handlers, l.name)]
         and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns))
         and (l.due_at > clock or not (full_turns ?| l.turns or spent_rates ?| coalesce(l.rate_turns, l.turns)))
       order by l.stream, l.due_at limit 1;
      -- The limit of a debounced job applies even if the node does not declare it.
      limit_name := split_part(first_turn, E'\t', 1);
      exit when (free_at <= clock and limit_name collate "C" like '%#debounce' and limit_name <> all (counted_limits)) is not true;
      counted_limits := counted_limits || limit_name;
      select full_turns || coalesce(jsonb_object_agg(turn, true), '{}') into full_turns
        from held_permits(cursors.holders, clock) where starts_with(turn, limit_name || E'\t');
    end loop;
    if free_at <= clock then return 0; end if;
    next_at := least(next_at, free_at);
  end loop;
  return date_part('epoch', next_at - clock) * 1000;
end
$ratchet$;

-- The number of a job's next claim. It is above every number that a failover may have lost.
create or replace function "ratchet".next_claim_seq(a "ratchet".admission_state, j "ratchet".job)
returns bigint language sql stable as $ratchet$
  select greatest(j.claim_seq + 1, case when j.claim_seq < a.claim_base + 999999 then a.claim_base + 1
                                        else (date_part('epoch', now()) * 1000)::bigint end)
$ratchet$;

-- Returns the open breakers that apply to a job with these permits.
create or replace function "ratchet".open_breakers(breakers jsonb, turns text[], rate_turns text[])
returns setof text language plpgsql stable rows 1 as $ratchet$
begin
  return query
    select b.turn collate "default" from limit_breaker b
     where b.is_open and b.turn = any (array(
       select case breakers ->> split_part(t.turn, E'\t', 1)
                when 'all' then split_part(t.turn, E'\t', 1) || E'\t' when 'key' then t.turn
                when 'rateKey' then coalesce(t.rate_turn, t.turn) end collate "C"
         from unnest(turns, rate_turns) as t (turn, rate_turn)));
end
$ratchet$;

-- How many jobs may hold a permit at once, or null if unlimited. The limit of a debounced job also applies on a node that
-- does not declare it. A caller that knows the position of the limit in limit_names can pass it as limit_no.
create or replace function "ratchet".permit_concurrency(
  a "ratchet".admission_state, permit text, limit_no integer default null::integer
)
returns integer language sql stable as $ratchet$
  select coalesce(case when a.has_key_numbers then (key_numbers(permit)).concurrency end,
                  a.concurrencies[coalesce(limit_no, array_position(a.limit_names, split_part(permit, E'\t', 1)))],
                  case when split_part(permit, E'\t', 1) collate "C" like '%#debounce' then 1 end)
$ratchet$;

-- The running jobs that have limits. With cursors, "ids" lists all of them, and also jobs that no longer run.
create or replace function "ratchet".permit_holders(ids uuid[])
returns table(id uuid, turns text[]) language sql stable as $ratchet$
  (select j.id, j.turns from job j where ids is null and j.status = 1 and j.line is not null order by j.bucket)
  union all
  select j.id, j.turns from job j where j.id = any (ids) and j.status is not distinct from 1
$ratchet$;

-- How many starts the rate of a permit allows in one window, or null if there is no rate.
create or replace function "ratchet".permit_rate(
  a "ratchet".admission_state, permit text, limit_no integer default null::integer
)
returns integer language sql stable as $ratchet$
  select coalesce(case when a.has_key_numbers then (key_numbers(permit)).rate_max end,
                  a.rates[coalesce(limit_no, array_position(a.limit_names, split_part(permit, E'\t', 1)))])
$ratchet$;

-- The window of a permit's rate.
create or replace function "ratchet".permit_window_ms(a "ratchet".admission_state, permit text)
returns float8 language sql stable as $ratchet$
  select coalesce(case when a.has_key_numbers then (key_numbers(permit)).rate_ms end,
                  a.windows_ms[array_position(a.limit_names, split_part(permit, E'\t', 1))])
$ratchet$;

-- Reads the indexes of admissions from their start, and stores cursors if they have many dead entries that PostgreSQL must keep.
-- Otherwise the function drops the cursors. It needs the exclusive lock.
--
-- While an old snapshot is open, such as that of pg_dump, every job leaves entries in these indexes, and each admission would read
-- all of them again. The cursors say where the live rows are. They hide no row, because of these rules:
-- 1. Only admissions insert and update rows of "line", start jobs with limits, and record starts. While there are cursors, each
--    admission has the exclusive lock, and records those writes in save_cursors.
-- 2. Any transaction can insert into "line_change", and commit much later. So save_cursors also records the open transactions.
--    When one of them has ended, the changes are read again from the time at which it began to write.
-- 3. A reader without the lock reads the cursors and the tables in one snapshot.
-- The cursors are renewed here from time to time. That notices the end of the old snapshot, and repairs a jump of the clock.
--
-- A fast drain also leaves many dead entries, but only for a moment. Cursors would keep its admissions from sharing the lock, so
-- they need the proof of has_old_snapshot. A single contender shares the lock with nobody, and need not wait for that proof.
create or replace function "ratchet".place_cursors()
returns void language plpgsql as $ratchet$
declare
  min_dead_entries constant integer := 1000;
  began_at constant timestamptz := clock_timestamp();
  is_proven constant boolean := has_old_snapshot();
  -- Without the proof, only the second scan counts, because PostgreSQL reads every dead entry once.
  scans constant integer := case when is_proven then 1 when (select count(*) from contender) < 2 then 2 else 0 end;
  dead_before bigint := dead_entries_read();
  is_needed boolean := false;
  had_cursors boolean;
  placed admission_cursor;
  last_no bigint;
begin
  if is_proven then perform skip_gaps(q.key::bigint, q.value::timestamptz) from current_cursors() c, jsonb_each_text(c.queues) q; end if;
  for scan in 1 .. scans loop
    select coalesce(jsonb_object_agg(l.stream, l.due_at), '{}'), '-infinity', array(select j.id from permit_holders(null) j), '{}',
           array(select s.ctid from limit_start s where s.bucket is not null order by s.bucket)
      into placed.queues, placed.changes_from, placed.holders, placed.new_holders, placed.unconfirmed_starts
      from first_queue_of_each_stream(null) l;
    perform from line_change c order by c.at limit 1;
    is_needed := coalesce(dead_entries_read() - dead_before, 0) >= min_dead_entries;
    exit when not is_needed;
    dead_before := dead_entries_read();
  end loop;
  delete from admission_cursor o where o.no = (select c.no from current_cursors() c) returning o.no, o.open_transactions, o.holders is not null
    into last_no, placed.open_transactions, had_cursors;
  if not is_needed then placed := null; end if;
  placed.no := coalesce(last_no, 0) + 1;
  placed.renew_at := '-infinity';
  insert into admission_cursor select placed.*;
  -- The long pause keeps the renewals below about 1 % of the time. New cursors are checked sooner, because one slow statement
  -- may have caused them.
  perform postpone_renewal(case when had_cursors and is_needed then 300 * (clock_timestamp() - began_at) end);
end
$ratchet$;

-- Moves jobs with an orderKey into the key queues that queue_rule names. Such a job has its id as its first rate key
-- until its first claim. The function runs with the rights of its owner, so that a role that may only enqueue needs no
-- further grants. Such a role can move only the jobs that its open transaction has inserted.
create or replace function "ratchet".place_jobs(ids uuid[])
returns void language plpgsql security definer set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
declare
  own_xid constant bigint := pg_current_xact_id()::text::bigint;
begin
  -- Unless the session may update jobs, it may place only those that it has just inserted. No other uncommitted row is visible.
  if not has_table_privilege(coalesce(nullif(current_setting('role'), 'none'), session_user), 'job', 'update') then
    ids := array(select j.id from job j where j.id = any (ids)
                    and pg_xact_status((own_xid + (j.xmin::text::bigint - own_xid)::bit(32)::integer)::text::xid8) = 'in progress');
  end if;
  -- The trigger line_changed notes only the queue that a job joins.
  insert into line_change (line, name) select distinct j.line, j.name from job j where j.id = any (ids) and j.line is not null;
  update job j
     set (turns, rate_turns, line, line_order, scheduled_at) = (
           select p.turn || j.turns[2:], (p.prefix || j.id) || j.rate_turns[2:],
                  left(encode(sha256(convert_to(p.turn, 'UTF8')), 'hex'), 32)::uuid, case q.rule ->> 'order' when 'held' then 2 else 1 end,
                  j.scheduled_at + case when starts_with(j.turns[1], p.prefix) then 0 else (q.rule ->> 'delayMs')::float8 end * interval '1 millisecond'
             from (select l.prefix, l.prefix || case when q.rule -> 'perTenant' is null and (q.rule -> 'followsTenant' is null or l.tenant = '') then l.key
                                                     when l.key = '' and l.tenant <> '' then l.tenant
                                                     else E'\x1ftenant\x1f' || l.tenant || E'\x1f' || l.key end as turn
                     from (select (q.rule ->> 'limit') || E'\t' as prefix, coalesce(j.metadata #>> '{ratchet:extras,tenant}', '') as tenant,
                                  case q.rule ->> 'keySource' when 'payload' then regexp_replace(j.turns[1], E'^[^\t]*\t(\x1ftenant\x1f[^\x1f]*\x1f)?', '')
                                       when 'limitKey' then coalesce(j.limit_key, '') else '' end as key) l) p)
    from queue_rule q
   where j.id = any (ids) and q.job_name = j.name and j.status <> 1 and right(j.rate_turns[1], 36) = j.id::text;
end
$ratchet$;

-- If a renewal of the cursors is due, sets the time of the next one, and leaves a marker for has_old_snapshot. The marker is a
-- deleted row with a negative number. The function needs the lock of admissions, which may be shared, and it never waits.
create or replace function "ratchet".postpone_renewal(pause interval)
returns void language plpgsql as $ratchet$
declare
  -- The statements of busy nodes have snapshots too, and an admission may wait half a second for the lock.
  min_pause constant interval := '2 seconds';
  due_no constant bigint := (select c.no from current_cursors() c where c.may_renew);
  marker constant bigint := -(due_no + 1);
begin
  perform from admission_cursor c where c.no = due_no for update skip locked;
  if not found then return; end if;
  update admission_cursor c set no = due_no + 1, renew_at = clock_timestamp() + greatest(min_pause, pause) where c.no = due_no;
  insert into admission_cursor (no, renew_at) values (marker, 'infinity');
  delete from admission_cursor c where c.no = marker;
end
$ratchet$;

-- How much a job's priority has risen while the job waited. The formula must match claimOrder in jobs/definition/priority.ts.
create or replace function "ratchet".priority_boost(a "ratchet".admission_state, since timestamptz)
returns integer language sql stable as $ratchet$
  select case when a.boost_ms = 0 then 0 else least(floor(date_part('epoch', a.clock - since) * 1000 / a.boost_ms), 20)::int end
$ratchet$;

-- Finds the candidates whose permits go to better jobs of rivals. All buckets use the same ranking, so two buckets never
-- leave a permit to each other.
create or replace function "ratchet".rank_against_rivals(
  a "ratchet".admission_state, own_jobs jsonb, crowded_ids uuid[], rate_rooms jsonb, out outranked_ids uuid[],
  out left_permits jsonb, out left_rates jsonb, out left_trials text[], out winning_buckets uuid[],
  out idle_buckets uuid[]
)
returns record language plpgsql as $ratchet$
begin
  with candidates as materialized (
    select * from jsonb_to_recordset(own_jobs) as c (
      id uuid, priority smallint, scheduled_at timestamptz, since timestamptz, fair_at timestamptz, fair_level int,
      goes_first boolean, is_trial boolean, turns text[], rate_turns text[])
  ),
  rivals as materialized (
    select r.kind, choose_for_rival(a, c, least(r.slots, 1000)::int) as jobs
      from (select c.kind, (array_agg(c.bucket))[1] as bucket, sum(c.slots) as slots from active_rivals(a) c
             where c.slots > 0 and coalesce(c.offered_at > a.clock - interval '1250 milliseconds', true)
               and c.declared_names && array(select distinct split_part(unnest(c.turns), E'\t', 1) from candidates c)
             group by c.kind) r
      join contender c on c.bucket = r.bucket
  ),
  entries as materialized (
    select null::bigint as kind, c.* from candidates c where c.id not in (select unnest(crowded_ids))
    union all
    (select distinct on (j.id) r.kind, j.id, j.priority, j.scheduled_at, j.since, j.fair_at, j.fair_level, j.goes_first, j.is_trial,
            j.turns, j.rate_turns
       from rivals r cross join lateral jsonb_to_recordset(r.jobs) as j (
         id uuid, priority smallint, job_priority smallint, scheduled_at timestamptz, since timestamptz, fair_at timestamptz, fair_level int,
         goes_first boolean, is_trial boolean, turns text[], rate_turns text[], name text, version int, lane text)
      -- Ignore jobs that this bucket can run itself. There is no reason to leave a permit for such a job.
      where (j.lane = a.lane and j.job_priority = any (a.priorities) and fits_version(a, j.version, a.versions[array_position(a.handlers, j.name)])
        and (not starts_with(j.turns[cardinality(j.turns)], E'#feature\t') or has_features(a.features, j.turns))) is not true order by j.id, r.kind)
  ),
  contest as materialized (
    -- A woken job goes before all other jobs of its priority, including the jobs of other buckets. The trials of all buckets share
    -- one priority, as do those of one bucket. That priority comes only from the entries, because the rivals see no other jobs.
    select c.kind, c.id, c.turns, c.rate_turns, c.since, c.scheduled_at,
           case when c.is_trial then (select max(t.priority) from entries t where t.is_trial) + priority_boost(a, c.since)
                when c.goes_first then max(c.fair_level) over same else c.fair_level end as fair_level,
           case when c.goes_first then min(c.fair_at) over same - interval '1 microsecond' else c.fair_at end as fair_at
      from entries c window same as (partition by c.priority)
  ),
  ranks as materialized (
    select c.kind, c.id, t.sort, t.turn,
           row_number() over (partition by t.sort, t.turn collate "C" order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) <= t.room as wins
      from contest c cross join lateral (
        select 0 as sort, t as turn, permit_concurrency(a, t) - coalesce((a.running ->> t)::int, 0) as room from unnest(c.turns) t
        union all
        select 1, t, (rate_rooms ->> t)::int from unnest(coalesce(c.rate_turns, c.turns)) t where a.has_rates
        union all
        select 3, open_breakers(a.breakers, c.turns, c.rate_turns), 1 where a.has_open_breakers) t where t.room is not null
  ),
  outranked as materialized (select id, sort, turn from ranks where kind is null and not wins)
  select array_agg(o.id), jsonb_object_agg(o.turn, true) filter (where o.sort = 0), jsonb_object_agg(o.turn, true) filter (where o.sort = 1),
         array_agg(o.turn) filter (where o.sort = 3),
         array(select c.bucket from active_rivals(a) c where c.slots > 0 and c.offered_at is null
                  and c.kind in (select r.kind from ranks r where r.wins and (r.sort, r.turn) in (select sort, turn from outranked))),
         array(select c.bucket from active_rivals(a) c where c.kind in (select kind from rivals r where r.jobs is null))
    into outranked_ids, left_permits, left_rates, left_trials, winning_buckets, idle_buckets from outranked o;
end
$ratchet$;

-- Returns how many starts the holds on a permit, and a rate of "most" starts in "span_ms", allow at "clock". Null means
-- any number. If no start is allowed, free_at says when the next start is.
create or replace function "ratchet".rate_room(
  of_turn text, most integer, span_ms float8, clock timestamptz, out room integer, out free_at timestamptz
)
returns record language plpgsql stable set search_path to "ratchet", pg_temp as $ratchet$
declare
  span constant interval := span_ms * interval '1 millisecond';
  newest bigint;
  oldest limit_start;
begin
  if most is not null then
    select s.last_no into newest from limit_start s where s.turn = of_turn order by s.turn desc, s.last_no desc limit 1;
    select s.* into oldest from limit_start s
     where s.turn = of_turn and s.last_no > newest - most
       and s.at > clock - span - case when s.bucket is null then interval '0' else interval '5 seconds' end
     order by s.turn, s.last_no limit 1;
    room := greatest(0, most - coalesce(newest - oldest.last_no + oldest.starts, 0));
    if room = 0 then
      free_at := greatest(oldest.at + span, case when oldest.bucket is not null then clock + interval '20 milliseconds' end);
    end if;
  end if;
  select greatest(free_at, max(h.until)) into free_at from limit_hold h
   where h.turn = any (array[of_turn, split_part(of_turn, E'\t', 1) || E'\t']) and h.until > clock;
  if free_at is not null then room := 0; end if;
end
$ratchet$;

-- Reads the cursors into a.limits. With "is_wanted", they are first placed or renewed if that is due. The function needs the
-- exclusive lock. "snapshot" is the snapshot in which the cursors were read, or null if there are none.
create or replace function "ratchet".read_cursors(
  inout a "ratchet".admission_state, is_wanted boolean, out snapshot pg_snapshot
)
returns record language plpgsql as $ratchet$
declare
  cursors jsonb;
begin
  if is_wanted then
    if (select c.may_renew from current_cursors() c) is not false then perform place_cursors(); end if;
  end if;
  select jsonb_build_object('queues', c.queues, 'changes_from', c.changes_from, 'holders', c.holders::text), pg_current_snapshot(), 'infinity'
    into cursors, snapshot, a.first_due_at from current_cursors() c where c.holders is not null;
  if found then a.limits := jsonb_set(a.limits, '{cursors}', cursors); end if;
end
$ratchet$;

-- Reads the numbers of the limits that the node declares, with the overrides that were made at run time.
create or replace function "ratchet".read_limits(inout a "ratchet".admission_state)
returns "ratchet".admission_state language plpgsql as $ratchet$
begin
  select array_agg(n.name order by n.no), array_agg(n.concurrency order by n.no), array_agg(n.rate order by n.no),
         array_agg(n.span order by n.no), array_agg(greatest(n.span, n.ms) order by n.no),
         array_agg(n.is_paused order by n.no), array_agg(n.name) filter (where n.concurrency = 1),
         count(n.rate) > 0 or exists (select from limit_hold h where h.until > a.clock), bool_or(n.has_key_numbers) is true
    into a.limit_names, a.concurrencies, a.rates, a.windows_ms, a.keep_ms, a.paused, a.strict_limits, a.has_rates, a.has_key_numbers
    from (
      select d.no, d.name, coalesce(r.concurrency, d.concurrency) as concurrency, coalesce(r.rate_max, d.max) as rate,
             coalesce(r.rate_ms, d.ms) as span, d.ms, r.paused_at is not null as is_paused, r.has_key_numbers
        from rows from (jsonb_to_recordset(a.limits -> 'rules') as (name text, concurrency int, max int, ms float8))
             with ordinality as d (name, concurrency, max, ms, no)
        left join limit_rule r on r.name = d.name
    ) n;
  a.strict_limits := coalesce(a.strict_limits, '{}');
  if a.has_key_numbers then
    select bool_or((select true from limit_key k where k.turn > n.name || E'\t' and k.turn < n.name || E'\n' order by k.turn limit 1)) is true,
           a.has_rates or bool_or((select true from limit_key k where k.turn > n.name || E'\t' and k.turn < n.name || E'\n'
                                      and k.rate_max is not null order by k.turn limit 1)) is true
      into a.has_key_numbers, a.has_rates from unnest(a.limit_names) as n (name);
  end if;
end
$ratchet$;

-- Applies the reports in order. Returns the position of each report that changed its breaker, counted from 1.
--
-- The function runs under the lock of admissions, so an admission never sees a breaker change. store/rules/breaker.ts
-- has the rules.
create or replace function "ratchet".report_to_breakers(
  offset_ms float8, reports jsonb, out no integer, out change text
)
returns setof record language plpgsql set search_path to "ratchet", pg_temp as $ratchet$
declare
  ms constant interval := interval '1 millisecond';
  clock timestamptz;
  report record;
  breaker limit_breaker;
  kept_until timestamptz;
begin
  -- If a frozen node holds the lock, no other admission can run, so the reports are applied anyway.
  perform lock_admissions();
  clock := clock_timestamp() + offset_ms * ms;
  for report in
    select * from rows from (jsonb_to_recordset(reports) as (
      turn text, job uuid, seq bigint, claimed_at timestamptz, verdict text, failures integer, window_ms float8, hold_ms float8
    )) with ordinality as r order by r.ordinality
  loop
    no := report.ordinality;
    change := null;
    kept_until := clock + (greatest(report.window_ms, report.hold_ms) + 604800000) * ms;
    if report.verdict = 'failed' then
      insert into limit_breaker (turn, keep_until) values (report.turn, clock) on conflict do nothing;
    end if;
    select b.* into breaker from limit_breaker b where b.turn = report.turn collate "C" for update;
    continue when not found;

    if breaker.is_open then
      continue when (breaker.trial_job, breaker.trial_seq) is distinct from (report.job, report.seq);
      change := case report.verdict when 'succeeded' then 'closed' when 'failed' then 'reopened' else 'freed' end;
    else
      continue when report.verdict <> 'failed' or report.claimed_at < breaker.opened_at;
      breaker.failures := array(select f from unnest(breaker.failures) f where f > clock - report.window_ms * ms) || clock;
      if cardinality(breaker.failures) < report.failures then
        update limit_breaker b set failures = breaker.failures, keep_until = greatest(b.keep_until, clock + report.window_ms * ms)
         where b.turn = breaker.turn;
        continue;
      end if;
      change := 'opened';
      breaker.opened_at := clock;
    end if;

    update limit_breaker b
       set failures = '{}', is_open = change <> 'closed', opened_at = breaker.opened_at, keep_until = kept_until,
           trial_job = null, trial_seq = null, trial_ended_at = null
     where b.turn = breaker.turn;
    if change in ('opened', 'reopened') then
      insert into limit_hold as h (turn, until) values (breaker.turn, clock + report.hold_ms * ms)
      on conflict (turn) do update set until = excluded.until where h.until < excluded.until;
    end if;
    return next;
  end loop;
end
$ratchet$;

-- Raises an error if the generation that the caller has checked is no longer the current generation.
create or replace function "ratchet".require_generation(checked bigint)
returns boolean language plpgsql stable set search_path to "ratchet", pg_temp as $ratchet$
begin
  if pg_is_in_recovery() then
    raise exception 'this server is a standby' using errcode = 'read_only_sql_transaction';
  end if;
  if exists (select from live_generation l where l.number = checked and l.table_oid = l.tableoid) then return true; end if;
  -- Accept a missing row in the first generation, because test helpers often empty all tables.
  if checked = 0 and not exists (select from generation g where g.is_only) then return true; end if;
  if exists (select from live_generation l where l.number < checked and l.table_oid = l.tableoid) then
    raise exception 'this server is no longer the primary' using errcode = 'read_only_sql_transaction';
  end if;
  raise exception 'the database has restarted or failed over, and this node must check for lost commits before it continues'
    using errcode = 'RTG01';
end
$ratchet$;

-- Reserves a live job for the nodes that have a feature, as reserveFor in jobs/rules/features.ts does. Without keeps_limits,
-- the job's other permits change as in asSuccessor of store/rules/interrupts.ts. Returns null if the job is not live.
create or replace function "ratchet".reserve_job(job_id uuid, feature text, keeps_limits boolean)
returns boolean language plpgsql set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
declare
  permit constant text := E'#feature\t' || feature;
  j record;
  queue_id uuid;
begin
  select o.name, o.version, o.lane, o.priority, o.line, coalesce(o.line_order, 0) as line_order, o.turns, o.rate_turns into j from job o where o.id = job_id;
  if not found then return null; end if;
  if not keeps_limits then
    j.turns := array(select t from unnest(j.turns) with ordinality u (t, n) where starts_with(t, E'#feature\t') or (n = 1 and j.line_order > 0) order by n);
    j.rate_turns := case when j.line_order > 0 then array_prepend(split_part(j.turns[1], E'\t', 1) || E'\t' || job_id::text, j.turns[2:]) end;
  end if;
  if (permit = any (j.turns)) is not true then
    j.turns := array_append(j.turns, permit);
    if j.rate_turns is not null then j.rate_turns := array_append(j.rate_turns, permit); end if;
  end if;
  -- This is the id that permitFields in sql/stored-permits.ts computes.
  select case when j.line_order > 0 then j.line else left(encode(sha256(string_agg(convert_to(p.part, 'UTF8'), decode('00', 'hex') order by p.n)), 'hex'), 32)::uuid end
    into queue_id
    from unnest(array[j.name, j.version::text, j.lane, j.priority::text, to_json(j.turns)::text, coalesce(to_json(j.rate_turns)::text, 'null')]) with ordinality p (part, n);
  update job o set turns = j.turns, rate_turns = j.rate_turns, line = queue_id, line_order = j.line_order, status = case when o.status = 0 then 3 else o.status end
   where o.id = job_id;
  insert into line_change (line, name) select distinct l, j.name from unnest(array[j.line, queue_id]) l where l is not null;
  return true;
end
$ratchet$;

-- Records in the cursors what an admission has written: the claimed jobs, the key queues "lines", and its rows of "limit_start".
create or replace function "ratchet".save_cursors(
  inout a "ratchet".admission_state, snapshot pg_snapshot, jobs "ratchet".job[], lines uuid[], start_rows tid[]
)
returns "ratchet".admission_state language plpgsql as $ratchet$
declare
  -- Each new version of the row also stays until the old snapshot ends. PostgreSQL does not copy a long list that is unchanged,
  -- so "holders" is only rewritten when "new_holders" has reached this length.
  max_new_holders constant integer := 50;
begin
  a := move_cursors(a, lines || array(select j.line from unnest(jobs) j));
  update admission_cursor c
     set no = c.no + 1, queues = a.limits #> '{cursors,queues}',
         holders = case when cardinality(c.new_holders) < max_new_holders then c.holders
                        else array(select j.id from permit_holders(c.holders || c.new_holders) j) end,
         new_holders = case when cardinality(c.new_holders) < max_new_holders then c.new_holders else '{}' end
                       || array(select j.id from unnest(jobs) j),
         -- After 5 seconds, a confirmation changes nothing (see confirm_starts).
         unconfirmed_starts = start_rows || array(select s.ctid from limit_start s where s.ctid = any (c.unconfirmed_starts)
                                                     and (s.bucket is not null and s.at > a.clock - interval '5 seconds') is true),
         -- A change from before this transaction began is either applied by now, or belongs to one of the open transactions.
         changes_from = case when a.more_changes then (a.limits #>> '{cursors,changes_from}')::timestamptz else now() end,
         -- A snapshot does not list the open transactions from its xmax on. Those with a higher id than ours began to write after now().
         open_transactions = (
           select jsonb_object_agg(t.id, coalesce(c.open_transactions -> t.id, to_jsonb(c.changes_from))) from (
             select pg_snapshot_xip(snapshot)::text
             union all
             select generate_series(pg_snapshot_xmax(snapshot)::text::bigint, pg_current_xact_id()::text::bigint - 1)::text) t (id))
   where c.no = (select o.no from current_cursors() o);
end
$ratchet$;

-- Returns the extras in a job's metadata. An ended job counts only if the role may read it.
create or replace function "ratchet".saved_extras(job_id uuid)
returns jsonb language plpgsql stable strict set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
declare
  saved jsonb;
begin
  select j.metadata into saved from job j where j.id = job_id;
  if not found and has_table_privilege('dead_letter', 'select') and has_table_privilege('job_history', 'select') then
    -- As in insert_job, this plan skips the partitions from before the time in the job's id.
    execute 'select metadata from dead_letter where id = $1 union all select metadata from job_history where id = $1 and ended_at >= $2' into saved
      using job_id, least(now(), to_timestamp(('x' || left(replace(job_id::text, '-', ''), 12))::bit(48)::bigint / 1000)) - interval '1 day';
  end if;
  return saved -> 'ratchet:extras';
end
$ratchet$;

-- Takes the lock of lock_admissions in shared mode. The unused argument marks the function as a part of "admit", for grants.
create or replace function "ratchet".share_admission_lock(a "ratchet".admission_state)
returns void language plpgsql set lock_timeout to '500ms' as $ratchet$
begin
  perform pg_advisory_xact_lock_shared(hashtext('nestjs-ratchet admissions'), 'line'::regclass::oid::integer);
end
$ratchet$;

-- A key queue that cannot start a job would hold back the cursor of its stream, while dead entries pile up behind that queue.
-- So this function moves the first due queues of such a stream past those entries. All queues of the stream keep their order.
create or replace function "ratchet".skip_gaps(of_stream bigint, first_due_at timestamptz)
returns void language plpgsql as $ratchet$
declare
  max_queues constant integer := 100;
  -- The jobs that are being enqueued right now must stay behind the moved queues.
  horizon constant timestamptz := now() - interval '1 second';
  dead_before constant bigint := dead_entries_read();
  line_rows tid[];
  gap_end timestamptz;
begin
  select array_agg(l.ctid order by l.due_at desc, l.head desc), case when count(*) = max_queues then max(l.due_at) else horizon end
    into line_rows, gap_end
    from (select l.ctid, l.due_at, l.head from line l where l.stream = of_stream and l.due_at >= first_due_at and l.due_at < horizon
           order by l.stream, l.due_at, l.head limit max_queues) l;
  if dead_entries_read() - dead_before > max_queues then
    update line l set due_at = gap_end - array_position(line_rows, l.ctid) * interval '1 microsecond' where l.ctid = any (line_rows);
  end if;
end
$ratchet$;

-- Returns the debounce key that an orderKey states, as bareDebounceKeyOf in store/jobs/new-job.ts does. Returns null unless a worker
-- has declared the job as debounced, and without perTenant. The function runs as its owner, for a role that may only enqueue.
create or replace function "ratchet".stated_debounce_key(name text, order_key text)
returns text language plpgsql stable security definer set search_path to "ratchet", pg_temp as $ratchet$
begin
  return (select (q.rule ->> 'limit') || E'\t' || case when q.rule ->> 'keySource' = 'payload' then order_key else '' end
            from queue_rule q where q.job_name = name and q.rule -> 'followsTenant' is not null);
end
$ratchet$;

-- Takes an idempotency key, and returns nulls. If the key or its twin is taken, the function returns the owner instead.
-- The owner's tenant can be unknown, as unstored_tenant says.
create or replace function "ratchet".take_key(
  new_key text, new_id uuid, new_name text, new_tenant text, expiry timestamptz, offset_ms float8, given jsonb,
  has_default_period boolean, out id uuid, out name text, out tenant text
)
returns record language plpgsql set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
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

-- Takes an idempotency key, and returns nulls. If the key or its twin is taken, the function returns the owner instead.
-- The owner's tenant can be unknown, as unstored_tenant says.
create or replace function "ratchet".take_key(
  new_key text, new_id uuid, new_name text, new_tenant text, expiry timestamptz, offset_ms float8,
  tenant_field text default null::text, out id uuid, out name text, out tenant text
)
returns record language plpgsql set search_path to "ratchet", pg_temp as $ratchet$
begin
  select k.id, k.name, k.tenant into id, name, tenant
    from take_key(new_key, new_id, new_name, new_tenant, expiry, offset_ms, jsonb_build_object('tenant_field', tenant_field), false) k;
end
$ratchet$;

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

-- Returns the form that a tenant's key would have if perTenant were switched on or off. Returns null without a tenant.
--
-- A tenant's key is stored as scopedKey in jobs/rules/tenants.ts builds it. The key is bare if the call has no tenant, if the
-- job has perTenant: false, or if 0.4.0 has stored the key without perTenant: true.
create or replace function "ratchet".twin_key(key text, tenant text)
returns text language sql immutable return case when starts_with(key, 'tenant'::text) then substr(key, (length(tenant) + 10)) else ((('tenant'::text || tenant) || ''::text) || key) end;

-- Returns those of the Unicode code points that the encoding of the database cannot store.
create or replace function "ratchet".unstorable_points(points integer[])
returns setof integer language plpgsql stable set search_path to pg_catalog, pg_temp as $ratchet$
declare
  code integer;
begin
  foreach code in array points loop
    begin
      perform unistr(chr(92) || '+' || lpad(to_hex(code), 6, '0'));
    exception when data_exception or syntax_error then
      return next code;
    end;
  end loop;
end
$ratchet$;

-- Returns the tenant of a key's job that is stored without one, as seenBy in store/rules/keys.ts does. "given" is the job
-- that asks for the key. If a tenant asks, and the context cannot be read here, the result starts with U+001F, which no tenant
-- contains. The job's id and its encrypted metadata follow. The caller can then repeat its call with the answer in "owners".
create or replace function "ratchet".unstored_tenant(job_id uuid, given jsonb)
returns text language plpgsql stable strict set search_path to "ratchet", pg_temp as $ratchet$
declare
  extras jsonb;
begin
  -- Nodes of 0.4.0 send no "owners", and would not understand the rejection.
  if given #>> '{metadata,ratchet:extras,tenant}' is null or not given ?| '{owners,is_sql}' then return context_tenant(job_id, given ->> 'tenant_field'); end if;
  if given ? 'is_sql' then return declared_tenant(job_id); end if;
  if given -> 'owners' ? job_id::text then return nullif(given -> 'owners' ->> job_id::text, ''); end if;
  extras := saved_extras(job_id);
  if extras is null and not (has_table_privilege('dead_letter', 'select') and has_table_privilege('job_history', 'select')) then return declared_tenant(job_id); end if;
  return coalesce(extras ->> 'tenant', nullif(extras -> 'context' ->> (given ->> 'tenant_field'), ''),
                  case when not extras ? 'hasNoTenant' then E'\x1f' || job_id::text || ' ' || (extras ->> 'encrypted') end);
end
$ratchet$;

-- Shows the rivals how many slots the bucket has left after claiming "jobs". While the bucket keeps its slots for an
-- offer, pending_at is postponed.
create or replace function "ratchet".update_contender(
  inout a "ratchet".admission_state, jobs "ratchet".job[], more boolean, has_left boolean
)
returns "ratchet".admission_state language plpgsql as $ratchet$
declare
  missed_offer constant boolean := coalesce(a.offered_at <= a.clock - interval '1250 milliseconds', false);
begin
  -- A bucket that claims ahead has fast handlers and will soon have a free slot, so it reports at least one slot.
  a.reported_slots := greatest(a.free - (select count(j.begun_at) from unnest(jobs) j), (a.want > greatest(a.free, cardinality(jobs)))::int);
  -- An offer that the bucket does not take expires, even if the bucket keeps running admissions.
  if jobs is not null or missed_offer or not (more or has_left) then a.offered_at := null; end if;
  -- Reserve the slots after a missed offer. Otherwise a bucket that fills every slot with less urgent jobs would
  -- never have a free slot and a permit at the same time.
  if jobs is not null or more or not a.has_due_queues then a.reserved_until := null;
  elsif missed_offer then a.reserved_until := a.clock + interval '1 second';
  end if;
  if a.pending_at <= a.clock and a.reserved_until > a.clock then a.pending_at := a.reserved_until; end if;
  update contender c set slots = a.reported_slots, offered_at = a.offered_at, reserved_until = a.reserved_until
   where c.bucket = a.bucket_id and (c.slots, c.offered_at, c.reserved_until) is distinct from (a.reported_slots, a.offered_at, a.reserved_until);
end
$ratchet$;

-- Marks the schedules that no live node declares as dormant, and wakes the others. The rules must match
-- store/rules/dormancy.ts.
--
-- The advisory lock lasts until the commit, so of two nodes that come and go at once, the later one sees both changes.
-- Locked rows are skipped, because the app's transaction must not delay a node. The next call handles them.
create or replace function "ratchet".update_dormancy(marked_at timestamptz, is_sweep boolean)
returns void language plpgsql set search_path to "ratchet", pg_temp set lock_timeout to '1s' set enable_seqscan to 'off' set jit to 'off' as $ratchet$
declare
  decorated constant text[] := array(select s.id from schedule s where s.origin = 'annotation' and s.removed_at is null);
  declared text[];
  undeclared text[];
  has_worker boolean;
begin
  if decorated = '{}' then return; end if;
  perform pg_advisory_xact_lock(hashtext('nestjs-ratchet dormancy'), 'schedule'::regclass::oid::integer);
  with live as (
    select n.schedules, n.grace_ms from node n
     where n.state = 'running' and n.profile ->> 'hasUnsavedSchedules' is null and (coalesce(n.grace_ms, 0) = 0
           or n.heartbeat_at >= (select max(o.started_at) from node o) - n.grace_ms * interval '1 millisecond')
  )
  select array(select unnest(schedules) from live intersect select unnest(decorated)), exists (select from live where grace_ms > 0)
    into declared, has_worker;
  update schedule set dormant_at = null, woke_at = date_trunc('milliseconds', marked_at) where id = any (array(
    select s.id from schedule s where s.id = any (declared) and s.dormant_at is not null for update skip locked));
  update job j
     set status = case j.status when 2 then 0 else j.status end, pause_requested = false, metadata = j.metadata - 'ratchet:hold'
   where j.id = any (array(
    select h.id from job h where h.metadata ->> 'ratchet:schedule' = any (declared) and h.metadata ->> 'ratchet:hold' = 'dormant'
       for update skip locked));
  if not (has_worker or is_sweep and not exists (select from node n where n.state <> 'running')) then return; end if;
  undeclared := array(select unnest(decorated) except select unnest(declared));
  update schedule set dormant_at = date_trunc('milliseconds', marked_at) where id = any (array(
    select s.id from schedule s where s.id = any (undeclared) and s.dormant_at is null and s.removed_at is null for update skip locked));
  perform hold_schedule_jobs(undeclared);
end
$ratchet$;

-- The sum of the costs that count against a rate with a window of "span_ms" at "clock".
create or replace function "ratchet".used_cost(of_turn text, span_ms float8, clock timestamptz)
returns numeric language plpgsql stable set search_path to "ratchet", pg_temp as $ratchet$
begin
  return (select coalesce(sum(c.cost), 0) from limit_cost c
           where c.turn = of_turn collate "C"
             and c.at > clock - (span_ms + case when c.buckets = '{}' then 0 else 5000 end) * interval '1 millisecond');
end
$ratchet$;

-- Returns a UUIDv7 for a time, for the jobs that a statement creates.
create or replace function "ratchet".uuid_at(at timestamptz)
returns uuid language sql parallel safe set search_path to pg_catalog, pg_temp as $ratchet$
  select encode(set_bit(set_bit(overlay(uuid_send(gen_random_uuid())
                 placing substring(int8send((extract(epoch from at) * 1000)::bigint) from 3) from 1 for 6), 52, 1), 53, 1), 'hex')::uuid
$ratchet$;

-- Makes a new job wait for a job that onConflict "interrupt" has canceled, as asSuccessor in store/rules/interrupts.ts does.
create or replace function "ratchet".wait_for_job(job_id uuid, awaited_id uuid)
returns boolean language plpgsql set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
declare
  note constant jsonb := jsonb_build_object('waitsFor', awaited_id);
begin
  update job j
     set metadata = case when j.metadata is null then jsonb_build_object('ratchet:extras', note)
                         when jsonb_typeof(j.metadata) = 'object' and j.metadata <> '{}'
                           then j.metadata || jsonb_build_object('ratchet:extras', coalesce(j.metadata -> 'ratchet:extras', '{}') || note)
                         else jsonb_build_object('ratchet:extras', note || jsonb_build_object('metadata', j.metadata)) end
   where j.id = job_id;
  return reserve_job(job_id, 'awaits-predecessor', false);
end
$ratchet$;

-- Decides which candidates fit into the rates with a cost, as weighCosts in store/rules/budgets.ts does. That file has the rules.
-- "places" has the rows of the candidates in fair order, and "sinces" the times from which they have waited.
--
-- "charges" has what a claim of each other job must charge. "skips" says until when to skip the queues of the refused jobs, and
-- "spent" lists the budgets that lack room. Unless the search is for a rival, the function saves the waiters, which needs the exclusive lock.
create or replace function "ratchet".weigh_costs(
  a "ratchet".admission_state, places tid[], sinces timestamptz[], is_rival boolean, out refused_ids uuid[],
  out charges jsonb, out skips jsonb, out spent jsonb, out next_at timestamptz
)
returns record language plpgsql as $ratchet$
declare
  job record;
  -- These arrays have one entry for each budget that a candidate needs.
  turns text[] := '{}';
  used numeric[] := '{}';
  taken numeric[] := '{}';
  is_full boolean[] := '{}';
  check_ats timestamptz[] := '{}';
  waiters limit_waiter[] := '{}';
  no integer;
  waiter limit_waiter;
  is_ahead boolean;
  -- The positions of the job's budgets in which the job may become the waiter.
  open_needs integer[];
  lacking integer;
  started_ids uuid[] := '{}';
  overdue_lines uuid[] := '{}';
begin
  select '{}', '{}', '{}', '{}' into refused_ids, charges, skips, spent;
  for job in
    select j.id, j.claim_seq, j.line, j.priority, c.since, j.priority + priority_boost(a, c.since) as level, j.expires_at, n.*
      from unnest(places, sinces) with ordinality as c (place, since, nth)
     cross join lateral (
       select j.*, e.expires_at, is_resumed(j) or (e.expires_at <= a.clock) is true as is_free from job j cross join lateral (
         -- A job with steps does not expire. The extra millisecond makes sure that the node finds the job expired too.
         select case when j.version <= 2050000000 then coalesce(j.first_due_at, j.scheduled_at) + interval '1 millisecond'
                  * (1 + coalesce(j.metadata #>> '{ratchet:extras,expiresInMs}', a.limits -> 'expiries' ->> j.name)::float8) end as expires_at) e
        where j.ctid = c.place offset 0) j
     cross join lateral (
       select array_agg(n.turn) as turns, array_agg(n.cost) as costs, array_agg(n.most) as mosts, array_agg(n.span_ms) as spans_ms,
              bool_or(n.cost > n.most) is true as must_fail,
              jsonb_agg(jsonb_build_object('turn', n.turn, 'cost', coalesce(n.cost, 0), 'windowMs', n.window_ms,
                                           'exceededMax', case when n.cost > n.most then n.most end)) as charges
         from (
           select n.*, greatest(n.span_ms, a.keep_ms[array_position(a.limit_names, split_part(n.turn, E'\t', 1))]) as window_ms from (
             -- A job that has its id as its rate key is only claimed to get its permits. A need without a cost is free, and never waits.
             select t.turn, permit_rate(a, t.turn) as most, permit_window_ms(a, t.turn) as span_ms,
                    case when j.is_free or right(t.turn, 36) = j.id::text then null
                         else (j.metadata #>> array['ratchet:extras', 'costs', split_part(t.turn, E'\t', 1)])::numeric end as cost
               from unnest(coalesce(j.rate_turns, j.turns)) as t (turn) where a.limits -> 'costs' ? split_part(t.turn, E'\t', 1)
           ) n order by right(n.turn, 1) = E'\t', n.span_ms desc, n.most, n.turn collate "C" offset 0
         ) n) n
     where n.turns is not null order by c.nth
  loop
    lacking := null;
    open_needs := '{}';
    for need in 1 .. case when job.must_fail then 0 else cardinality(job.turns) end loop
      continue when job.costs[need] is null;
      no := array_position(turns, job.turns[need]);
      if no is null then
        no := cardinality(turns) + 1;
        turns[no] := job.turns[need];
        used[no] := used_cost(turns[no], job.spans_ms[need], a.clock);
        taken[no] := 0;
        is_full[no] := false;
        waiters[no] := current_waiter(turns[no], job.mosts[need], a.clock);
      end if;
      waiter := waiters[no];
      is_ahead := (waiter.job_id <> job.id and waiter.job_id <> all (started_ids)
                   and (waiter.priority + priority_boost(a, waiter.since), job.since) >= (job.level, waiter.since)) is true;
      if not is_ahead and check_ats[no] is null then open_needs := open_needs || need; end if;
      if is_full[no] or used[no] + taken[no] + job.costs[need] + (case when is_ahead then waiter.cost else 0 end) > job.mosts[need] then
        lacking := need;
        exit;
      end if;
    end loop;

    if lacking is null then
      started_ids := started_ids || job.id;
      charges := charges || jsonb_build_object(job.id, jsonb_build_object('mustFail', job.must_fail, 'needs', job.charges));
      for need in 1 .. case when job.must_fail then 0 else cardinality(job.turns) end loop
        continue when job.costs[need] is null;
        no := array_position(turns, job.turns[need]);
        taken[no] := taken[no] + job.costs[need];
      end loop;
      continue;
    end if;

    refused_ids := refused_ids || job.id;
    is_full[no] := true;
    -- The earlier jobs may not get a slot, so only the next admission knows whether this job has to wait.
    continue when is_rival or taken[no] > 0;
    if check_ats[no] is null then
      check_ats[no] := least(
        job.expires_at,
        a.clock + case when not is_ahead and waiter.job_id is distinct from job.id then interval '1 second'
                       when not is_ahead and waiter.lines <@ array[job.line] then interval '30 seconds'
                       else least(greatest((a.clock - job.since) / 10, interval '1 second'), interval '30 seconds') end,
        case when is_ahead and waiter.check_at > a.clock then waiter.check_at when is_ahead then a.clock + interval '100 milliseconds' end,
        cost_fits_at(turns[no], job.mosts[lacking] - job.costs[lacking] - case when is_ahead then waiter.cost else 0 end, job.spans_ms[lacking], a.clock));
      spent := spent || jsonb_build_object(turns[no], true);
      next_at := least(next_at, check_ats[no]);
      if is_ahead and waiter.check_at <= a.clock then overdue_lines := overdue_lines || waiter.line; end if;
    end if;
    foreach lacking in array open_needs loop
      insert into limit_waiter as w (turn, job_id, claim_seq, line, cost, priority, since, check_at)
      values (job.turns[lacking], job.id, job.claim_seq, job.line, job.costs[lacking], job.priority, job.since, check_ats[no])
      on conflict (turn) do update set (job_id, claim_seq, line, cost, priority, since, check_at)
        = (excluded.job_id, excluded.claim_seq, excluded.line, excluded.cost, excluded.priority, excluded.since, excluded.check_at)
      returning w.* into waiter;
      waiters[array_position(turns, waiter.turn collate "default")] := waiter;
    end loop;
    continue when skips ? job.line::text;
    skips := skips || jsonb_build_object(job.line, check_ats[no]);
    update limit_waiter w set lines = job.line || w.lines[:15] where w.turn = turns[no] collate "C" and job.line <> all (w.lines);
  end loop;

  -- A queue that was skipped has moved behind the others, where a search may not reach it. A change gives the queue its position back.
  insert into line_change (line, name) select l.id, l.name from line l where l.id = any (overdue_lines) and l.due_at > l.since;
end
$ratchet$;

-- Checks the backoff of "enqueue", and returns it as it is stored, with the defaults filled in.
create or replace function "ratchet"._enqueue_backoff(job text, path text, given jsonb)
returns jsonb language plpgsql stable strict set search_path to "ratchet", pg_temp as $ratchet$
declare
  backoff constant jsonb := _enqueue_object(job, path, given, '{type,delay,factor,maxDelay,jitter}');
  kind constant text := _enqueue_choice(job, path || '.type', nullif(backoff -> 'type', 'null'), '{none,fixed,exponential}');
  delay_ms constant bigint := coalesce(_enqueue_duration(job, path || '.delay', nullif(backoff -> 'delay', 'null')), 1000);
  factor constant numeric := _enqueue_number(job, path || '.factor', nullif(backoff -> 'factor', 'null'), 1, 100, false);
  max_delay_ms constant bigint := _enqueue_duration(job, path || '.maxDelay', nullif(backoff -> 'maxDelay', 'null'));
  jitter constant numeric := _enqueue_number(job, path || '.jitter', nullif(backoff -> 'jitter', 'null'), 0, 1, false);
begin
  if max_delay_ms < delay_ms then
    perform _enqueue_reject(job, path || '.maxDelay', backoff -> 'maxDelay', format('at least as long as %s.delay', path));
  end if;
  if factor is not null and kind <> 'exponential' then
    perform _enqueue_fail(job, format('%s.factor cannot be combined with type "%s". Only type "exponential" uses a factor.', path, kind));
  end if;
  return jsonb_strip_nulls(jsonb_build_object('type', coalesce(kind, 'exponential'), 'delayMs', delay_ms,
    'factor', nullif(factor, 2), 'maxDelayMs', coalesce(max_delay_ms, greatest(3600000, delay_ms)), 'jitter', coalesce(jitter, 0.2)));
end
$ratchet$;

-- Checks that an option of "enqueue" is one of the words.
create or replace function "ratchet"._enqueue_choice(job text, path text, given jsonb, words text[])
returns text language plpgsql stable strict set search_path to "ratchet", pg_temp as $ratchet$
begin
  if given #>> '{}' = any (words) then return given #>> '{}'; end if;
  perform _enqueue_reject(job, path, given, format('one of "%s"', array_to_string(words, '", "')),
                          _enqueue_suggest(given #>> '{}', words));
end
$ratchet$;

-- Checks a duration of "enqueue", and returns it in milliseconds.
--
-- Only a string that PostgreSQL prints for an interval is cast to interval, because PostgreSQL would guess otherwise:
-- it reads '5' as seconds, and '1M' as a minute. A form that is easy to misread, such as '5-10' for 5 years and 10
-- months, matches only under the IntervalStyle that prints it. White space is listed as JavaScript knows it, because \s
-- depends on the locale here.
create or replace function "ratchet"._enqueue_duration(job text, path text, given jsonb, min_ms integer default 0)
returns bigint language plpgsql stable strict set search_path to "ratchet", pg_temp as $ratchet$
declare
  string text collate "C";
  part text[] collate "C";
  ms numeric;
  unit_ms integer;
  previous_unit_ms integer;
begin
  if jsonb_typeof(given) = 'number' then
    ms := given::numeric;
  elsif jsonb_typeof(given) = 'string' then
    string := btrim(regexp_replace((given #>> '{}') collate "C", E'[\\s\\u00a0\\u1680\\u2000-\\u200a\\u2028\\u2029\\u202f\\u205f\\u3000\\ufeff]+', ' ', 'g'));
    if string = '0' then
      ms := 0;
    elsif string ~* ('[0-9]:[0-9]{2}:[0-9]{2}|^P.*[YMWDHS]$|[0-9] ?(mon|year)' || case current_setting('IntervalStyle')
      when 'sql_standard' then '|^[0-9]+-[0-9]+$' when 'postgres_verbose' then '|^@ (0$|[0-9.]+ [a-z])' else '' end) then
      begin
        -- Months and years follow the calendar from today. The sum is taken in UTC, so that a day always has 24 hours.
        ms := 1000 * extract(epoch from (now() at time zone 'UTC') + string::interval - (now() at time zone 'UTC'));
      exception when data_exception then
        ms := null;
      end;
    elsif string ~* '^([0-9]*[.]?[0-9]+) ?([a-z]+)((,? and |, ?| )?([0-9]*[.]?[0-9]+) ?([a-z]+))*$' then
      ms := 0;
      for part in select regexp_matches(string, '([0-9]*[.]?[0-9]+) ?([a-z]+)', 'gi') loop
        unit_ms := case when part[2] = 'm' or part[2] ~* '^min(ute)?s?$' then 60000
                        when part[2] ~* '^(s|secs?|seconds?)$' then 1000
                        when part[2] ~* '^(h|hrs?|hours?)$' then 3600000
                        when part[2] ~* '^(d|days?)$' then 86400000
                        when part[2] ~* '^(w|wks?|weeks?)$' then 604800000
                        when part[2] ~* '^(ms|msecs?|milliseconds?)$' then 1 end;
        -- An unknown unit makes the sum null, and so does a unit that is not smaller than the previous unit.
        ms := case when unit_ms >= previous_unit_ms then null else ms + part[1]::numeric * unit_ms end;
        previous_unit_ms := unit_ms;
      end loop;
    end if;
  end if;
  if ms between 0 and 3153600000000 and round(ms) >= min_ms then return round(ms); end if;
  perform _enqueue_reject(job, path, given,
    format('a duration from %s ms to 100 years (a number of milliseconds, an interval, or a string such as "30s" or "1h30m")', min_ms),
    case when ms is null and string ~ '^[0-9.]+$' then 'Add a unit to the string.'
         when path = 'delay' and (ms < 0 or string ~ '^-') then 'For a time that may be in the past, use runAt.' end);
end
$ratchet$;

-- Raises an error of "enqueue".
create or replace function "ratchet"._enqueue_fail(
  job text, problem text, code text default 'INVALID_ENQUEUE_OPTION'::text,
  state text default 'invalid_parameter_value'::text
)
returns void language plpgsql stable set search_path to "ratchet", pg_temp as $ratchet$
begin
  raise exception '%: %: %', code, coalesce('Job ' || to_json(left(nullif(job, ''), 200)), 'enqueue()'), problem
    using errcode = state;
end
$ratchet$;

-- Does the work of every variant of "enqueue": checks the options, calls insert_job, and turns a rejection into an error.
--
-- No write is inside a block that catches errors, because each call would then use up a subtransaction id. Sequential
-- scans are off, because a plan that was cached for an empty table would make many calls in one statement quadratic.
-- - A JSON null counts as an absent option.
-- - A number is a limit key only if JavaScript prints it without an exponent. Other numbers would give another key
--   there.
-- - The option orderKey follows statedPermits and placedPermits in jobs/rules/permits.ts.
-- - options_text and payload_text are those arguments as the caller wrote them, and give the order of the keys.
create or replace function "ratchet"._enqueue_job(job_name text, job_payload jsonb, options jsonb)
returns uuid language plpgsql set search_path to "ratchet", pg_temp as $ratchet$
begin
  return _enqueue_job(job_name, job_payload, options, null, null);
end
$ratchet$;

-- Does the work of every variant of "enqueue": checks the options, calls insert_job, and turns a rejection into an error.
--
-- No write is inside a block that catches errors, because each call would then use up a subtransaction id. Sequential
-- scans are off, because a plan that was cached for an empty table would make many calls in one statement quadratic.
-- - A JSON null counts as an absent option.
-- - A number is a limit key only if JavaScript prints it without an exponent. Other numbers would give another key
--   there.
-- - The option orderKey follows statedPermits and placedPermits in jobs/rules/permits.ts.
-- - options_text and payload_text are those arguments as the caller wrote them, and give the order of the keys.
create or replace function "ratchet"._enqueue_job(
  job_name text, job_payload jsonb, options jsonb, options_text text, payload_text text
)
returns uuid language plpgsql set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
declare
  new_job job%rowtype;
  given jsonb;
  setting text collate "C";
  delay_ms bigint;
  expiry_ms bigint;
  on_conflict text;
  max_bytes integer := 1000000;
  payload_bytes integer;
  notifies boolean := true;
  micros bigint;
  is_plain boolean;
  reply text;
  words text[];
  expires_in_ms bigint;
  order_key text;
  payload_order text;
  metadata_order text;
  own_tenant text;
  needs_tenant constant boolean := has_tenant_keys(job_name) is not null;
  scope text := '';
begin
  new_job.name := _enqueue_text('', 'name', coalesce(to_jsonb(job_name), 'null'), 200);
  if job_name like '%#failed' or job_name like '%#recurring' then
    perform _enqueue_fail(job_name, format('name cannot end in "#%s", because Ratchet reserves that suffix.', split_part(job_name, '#', -1)));
  end if;
  if options not in ('null', '{}') then
    if nullif(options -> 'transaction', 'null') is not null or nullif(options -> 'durability', 'null') <> '"saved"' then
      perform _enqueue_fail(job_name, format('%s cannot be used in SQL, where a job is always saved in the current transaction. Leave it out.',
                                             case when nullif(options -> 'transaction', 'null') is null then 'durability' else 'transaction' end));
    end if;
    if jsonb_typeof(options) = 'object' then options := options - '{transaction,durability}'::text[]; end if;
    options := _enqueue_object(job_name, 'options', options, '{delay,runAt,lane,priority,version,idempotencyKey,businessKey,onConflict,tags,metadata,limitKey,orderKey,maxRetries,backoff,timeout,expiresIn,tenant}');

    new_job.version := _enqueue_number(job_name, 'version', nullif(options -> 'version', 'null'), 1, 2147483647);
    new_job.lane := _enqueue_text(job_name, 'lane', nullif(options -> 'lane', 'null'), 100);
    new_job.priority := array_position('{lowest,low,normal,high,critical}'::text[], _enqueue_choice(job_name, 'priority', nullif(options -> 'priority', 'null'), '{lowest,low,normal,high,critical}'::text[])) - 1;
    new_job.tags := _enqueue_tags(job_name, nullif(options -> 'tags', 'null'));
    new_job.timeout_ms := _enqueue_duration(job_name, 'timeout', nullif(options -> 'timeout', 'null'), 1);
    new_job.limit_key := _enqueue_text(job_name, 'limitKey', case when (options -> 'limitKey') @? 'strict $ ? (@ == 0 || (@.abs() >= 0.000001 && @.abs() < 1e21))'
      then to_jsonb(trim_scale((options -> 'limitKey')::numeric)::text) else nullif(options -> 'limitKey', 'null') end, 200);
    order_key := _enqueue_text(job_name, 'orderKey', case when (options -> 'orderKey') @? 'strict $ ? (@ == 0 || (@.abs() >= 0.000001 && @.abs() < 1e21))'
      then to_jsonb(trim_scale((options -> 'orderKey')::numeric)::text) else nullif(options -> 'orderKey', 'null') end, 200);

    delay_ms := _enqueue_duration(job_name, 'delay', nullif(options -> 'delay', 'null'));
    new_job.scheduled_at := _enqueue_time(job_name, 'runAt', nullif(options -> 'runAt', 'null'));
    if delay_ms is not null and new_job.scheduled_at is not null then
      perform _enqueue_fail(job_name, 'runAt cannot be combined with delay. Pass only one of them.');
    end if;

    new_job.max_retries := _enqueue_number(job_name, 'maxRetries', nullif(options -> 'maxRetries', 'null'), 0, 1000000);
    new_job.backoff := _enqueue_backoff(job_name, 'backoff', nullif(options -> 'backoff', 'null'));

    new_job.business_key := _enqueue_text(job_name, 'businessKey', nullif(options -> 'businessKey', 'null'), 200);
    if options ->> 'onConflict' = 'interrupt' then
      perform _enqueue_fail(job_name, 'onConflict cannot be "interrupt" in SQL. Use "replace", or enqueue the job from your app.');
    end if;
    on_conflict := _enqueue_choice(job_name, 'onConflict', nullif(options -> 'onConflict', 'null'), '{reject,return,replace}');
    if on_conflict is not null and new_job.business_key is null then
      perform _enqueue_fail(job_name, 'onConflict needs a businessKey.');
    end if;
    given := nullif(options -> 'idempotencyKey', 'null');
    if jsonb_typeof(given) = 'object' then
      given := _enqueue_object(job_name, 'idempotencyKey', given, '{key,expiresIn}');
      new_job.idempotency_key := _enqueue_text(job_name, 'idempotencyKey.key', coalesce(given -> 'key', 'null'), 200);
      expiry_ms := _enqueue_duration(job_name, 'idempotencyKey.expiresIn', nullif(given -> 'expiresIn', 'null'), 1);
    else
      new_job.idempotency_key := _enqueue_text(job_name, 'idempotencyKey', given, 200);
    end if;
    if starts_with(new_job.business_key, E'\x1ftenant\x1f') or starts_with(new_job.idempotency_key, E'\x1ftenant\x1f') then
      perform _enqueue_fail(job_name, format('A key cannot start with %s, which Ratchet reserves. Choose another key.', to_json(E'\x1ftenant\x1f'::text)));
    end if;

    given := options -> 'tenant';
    if given is not null then
      own_tenant := case when given @? 'strict $ ? (@ == @.floor() && @.abs() <= 9007199254740991)' then trim_scale(given::numeric)::text
                         else _enqueue_text(job_name, 'tenant', given, 200) end;
      if strpos(own_tenant, E'\x1f') > 0 then perform _enqueue_reject(job_name, 'tenant', given, 'a string without U+001F'); end if;
    end if;

    new_job.metadata := nullif(options -> 'metadata', 'null');
    if _enqueue_measure(job_name, 'metadata', new_job.metadata, 16000, 'INVALID_ENQUEUE_OPTION') > 16000 then
      perform _enqueue_reject(job_name, 'metadata', new_job.metadata, 'JSON of at most 16000 bytes');
    end if;
    if jsonb_typeof(new_job.metadata) = 'object' and new_job.metadata ?| '{ratchet:schedule,ratchet:scheduledFor,ratchet:previous,ratchet:missed}'::text[] then
      perform _enqueue_fail(job_name, format(
        'metadata cannot have the key "%s", which is reserved for the jobs of recurring schedules. Remove the key.',
        (select min(k) from unnest('{ratchet:schedule,ratchet:scheduledFor,ratchet:previous,ratchet:missed}'::text[]) k where new_job.metadata ? k)));
    end if;
    if jsonb_typeof(new_job.metadata) = 'object' and new_job.metadata ? 'ratchet:extras' then
      perform _enqueue_fail(job_name, 'metadata cannot have the key "ratchet:extras", which Ratchet reserves. Choose another key.');
    end if;
    expires_in_ms := _enqueue_duration(job_name, 'expiresIn', nullif(options -> 'expiresIn', 'null'), 1);
    if jsonb_typeof(new_job.metadata) in ('object', 'array') then
      metadata_order := _enqueue_key_order((options_text::json -> 'metadata')::text, new_job.metadata);
    end if;
  end if;
  if needs_tenant and own_tenant is null then
    perform _enqueue_fail(job_name, 'The job or one of its limits is perTenant, but the call has no tenant. Pass the option tenant.', 'TENANT_REQUIRED');
  elsif own_tenant is not null then
    if coalesce(new_job.idempotency_key, new_job.business_key) is not null and not has_global_keys(job_name) then scope := twin_key('', own_tenant); end if;
  end if;

  setting := nullif(current_setting('ratchet.payload_bytes', true), '');
  if setting is not null then
    max_bytes := _enqueue_number(job_name, 'The setting ratchet.payload_bytes',
      case when setting ~ '^[0-9]+$' then to_jsonb(setting::numeric) else to_jsonb(setting) end, 100, 100000000);
  end if;
  setting := lower(nullif(current_setting('ratchet.notify', true), ''));
  if setting is not null then
    notifies := _enqueue_choice(job_name, 'The setting ratchet.notify', to_jsonb(setting), '{on,off,true,false,1,0}') in ('on', 'true', '1');
  end if;

  payload_bytes := _enqueue_measure(job_name, 'payload', job_payload, max_bytes, 'PAYLOAD_NOT_JSON');
  if payload_bytes > max_bytes then
    perform _enqueue_fail(job_name, format(
      'The payload has %s bytes, but at most %s are allowed. Store the data elsewhere and pass its id, or raise the setting ratchet.payload_bytes.',
      payload_bytes, max_bytes), 'PAYLOAD_TOO_LARGE', 'program_limit_exceeded');
  end if;

  if payload_text is not null then payload_order := _enqueue_key_order(payload_text, job_payload); end if;
  if new_job.version is null or num_nonnulls(expires_in_ms, own_tenant, payload_order, metadata_order) > 0 then
    given := jsonb_strip_nulls(jsonb_build_object(
      'expiresInMs', expires_in_ms, 'tenant', own_tenant, 'isNumericTenant', nullif(jsonb_typeof(options -> 'tenant') = 'number', false),
      'payloadOrder', payload_order, 'metadataOrder', metadata_order, 'hasNoVersion', nullif(new_job.version is null, false)));
    if jsonb_typeof(new_job.metadata) = 'object' and new_job.metadata <> '{}' then
      new_job.metadata := new_job.metadata || jsonb_build_object('ratchet:extras', given);
    else
      if new_job.metadata is not null then given := given || jsonb_build_object('metadata', new_job.metadata); end if;
      new_job.metadata := jsonb_build_object('ratchet:extras', given);
    end if;
  end if;

  new_job.version := coalesce(new_job.version, 1);
  new_job.lane := coalesce(new_job.lane, 'default');
  new_job.priority := coalesce(new_job.priority, 2);
  new_job.created_at := clock_timestamp();
  new_job.scheduled_at := coalesce(new_job.scheduled_at, new_job.created_at + coalesce(delay_ms, 0) * interval '1 millisecond');
  -- The id is a UUIDv7. The 12 bits after the version hold the fraction of the millisecond, so that ids ascend.
  micros := extract(epoch from new_job.created_at) * 1000000;
  new_job.id := (lpad(to_hex(micros / 1000), 12, '0') || '7' || lpad(to_hex(micros % 1000 * 4096 / 1000), 3, '0')
                 || right(gen_random_uuid()::text, 17))::uuid;

  if order_key is not null then
    -- The job's first claim replaces this provisional permit, which has the job's id as its rate key.
    new_job.rate_turns := array[new_job.name || E'\t' || new_job.id];
    new_job.turns := array[new_job.name || E'\t' || order_key];
    new_job.line_order := 1;
    new_job.line := left(encode(sha256(convert_to(new_job.turns[1], 'UTF8')), 'hex'), 32)::uuid;
  end if;

  -- Most jobs need nothing but the insert, and a call of insert_job would make them cost half as much again.
  -- The lane has a statement of its own, because PostgreSQL would plan the whole condition again for each job with a key.
  is_plain := num_nonnulls(new_job.idempotency_key, new_job.business_key, new_job.line) = 0 and payload_bytes <= 1000;
  if is_plain then is_plain := not exists (select from lane l where l.name = new_job.lane and new_job.priority = any (l.disabled)); end if;
  if is_plain then
    insert into job (id, name, version, lane, priority, scheduled_at, created_at, payload, max_retries, backoff, timeout_ms, tags, metadata, limit_key)
    values (new_job.id, new_job.name, new_job.version, new_job.lane, new_job.priority, new_job.scheduled_at, new_job.created_at, nullif(job_payload, 'null'),
            new_job.max_retries, new_job.backoff, new_job.timeout_ms, new_job.tags, new_job.metadata, new_job.limit_key);
  else
    -- A null inside the payload, the metadata or the backoff must stay.
    reply := insert_job(jsonb_build_object('payload', job_payload, 'metadata', new_job.metadata, 'backoff', new_job.backoff) || jsonb_strip_nulls(jsonb_build_object(
      'id', new_job.id, 'name', new_job.name, 'version', new_job.version, 'lane', new_job.lane, 'priority', new_job.priority,
      'now', new_job.created_at, 'run_at', new_job.scheduled_at, 'large', nullif(payload_bytes > 1000, false),
      'max_retries', new_job.max_retries, 'timeout_ms', new_job.timeout_ms, 'tags', new_job.tags, 'limit_key', new_job.limit_key,
      'line', new_job.line, 'line_order', new_job.line_order, 'turns', new_job.turns, 'rate_turns', new_job.rate_turns,
      'key', scope || new_job.idempotency_key, 'key_ms', coalesce(expiry_ms, 86400000), 'key_lasts', expiry_ms is null, 'is_strict', true,
      'debounce_key', case when order_key is not null then stated_debounce_key(job_name, order_key) end,
      'business_key', scope || new_job.business_key, 'on_conflict', on_conflict, 'explains', true, 'is_sql', true)), 0, 0, false);
  end if;
  if not starts_with(reply, 'created') then
    words := string_to_array(reply, ' ');
    if words[1] in ('existing', 'repeated') then
      return words[2];
    elsif words[1] = 'held' then
      perform _enqueue_fail(job_name, format('businessKey %s is held by job %s. %s', options -> 'businessKey', words[2],
        case when words[3] = 'other' then format('That job has another name: %s. onConflict returns or replaces only a job of the same name. '
                                                 || 'If the two jobs may be live together, start each key with a prefix for its job.', to_json(array_to_string(words[4:], ' ')))
             when words[3] = 'true' then 'That job is running or has steps to undo, so it cannot be replaced. To cancel it anyway, enqueue from your app with onConflict "interrupt".'
             else 'To get the id of that job instead, set onConflict to "return". To cancel that job, set it to "replace".' end),
        'BUSINESS_KEY_HELD', 'unique_violation');
    elsif words[2] = 'name' then
      perform _enqueue_fail(job_name, format(
        'idempotencyKey %s was already used for %s (job %s). All job names share one set of keys, so start the key with a prefix, as in %s.',
        to_json(new_job.idempotency_key), to_json(array_to_string(words[4:], ' ')), words[3], to_json(new_job.name || ':' || new_job.idempotency_key)),
        'IDEMPOTENCY_KEY_HELD', 'unique_violation');
    elsif words[2] = 'missing' then
      perform _enqueue_fail(job_name, 'A tenant holds the key, but the call has no tenant, and so would take the key for all tenants. Pass the option tenant.', 'TENANT_REQUIRED');
    elsif words[2] = 'unread' then
      perform _enqueue_fail(job_name, format(
        '%s %s is held by a job that may belong to another tenant. That job has no stored tenant, and %s. Enqueue this job from the app, or wait until the key is free.',
        words[3], to_json(case words[3] when 'businessKey' then new_job.business_key else new_job.idempotency_key end),
        'SQL cannot read a context that is encrypted, or for which the workers have not declared one option context.tenant'), 'TENANT_CONFLICT', 'unique_violation');
    elsif words[2] = 'disabled' then
      perform _enqueue_fail(job_name, format(
        'Priority "%s" of lane %s is turned off on every node that serves the lane, so the job would never run. '
        || 'Use another priority or lane, or give this priority at least 1 bucket in the "buckets" option of the lane.',
        ('{lowest,low,normal,high,critical}'::text[])[new_job.priority + 1], to_json(new_job.lane)), 'PRIORITY_DISABLED', 'object_not_in_prerequisite_state');
    elsif words[2] = 'contended' then
      perform _enqueue_fail(job_name, format('Other jobs kept taking and freeing the businessKey %s. Run the transaction again.',
        options -> 'businessKey'), 'ENQUEUE_CONFLICT', 'serialization_failure');
    end if;
    perform _enqueue_fail(job_name, format(
      '%s %s is held by another tenant. To give each tenant its own keys, remove perTenant: false from the job''s definition, and start a worker with that definition.',
      words[2], to_json(case words[2] when 'businessKey' then new_job.business_key else new_job.idempotency_key end)), 'TENANT_CONFLICT', 'unique_violation');
  end if;
  if order_key is not null then
    perform place_jobs(array[new_job.id]);
    if notifies then perform _enqueue_wake('#order:' || left(new_job.name, 40), 2::smallint, false); end if;
  end if;
  -- A node does not look for jobs with limits after the wakeup for a due job.
  if notifies then perform _enqueue_wake(new_job.lane, new_job.priority, order_key is null and new_job.scheduled_at <= clock_timestamp()); end if;
  return new_job.id;
end
$ratchet$;

-- Returns the order of the keys in the JSON text "written", or null if its parsed form "given" has the same order. The
-- order is an outline, which has only the braces and the keys of the text. key-order/value-order.ts reads the outline.
create or replace function "ratchet"._enqueue_key_order(written text, given jsonb)
returns text language plpgsql immutable strict set search_path to "ratchet", pg_temp as $ratchet$
declare
  -- Matches a brace, a key with its colon, or another string. Strings are matched so that their braces do not count.
  token constant text := E'[{}]|"(?:[^"\\\\]|\\\\.)*"(?:\\s*:)?';
  json_text text collate "C";
  outlines text[];
begin
  -- A text needs two colons to have two keys.
  if written = given::text or written not like '%:%:%' then return null; end if;
  foreach json_text in array array[written, given::text] loop
    outlines := outlines || (
      select string_agg(case when t.parts[1] in ('{', '}') then t.parts[1] else rtrim(t.parts[1], E': \t\n\r') || ':' end, '' order by t.no)
        from regexp_matches(json_text, token, 'g') with ordinality as t (parts, no) where right(t.parts[1], 1) <> '"');
  end loop;
  return nullif(outlines[1], outlines[2]);
end
$ratchet$;

-- Checks that a handler can read the payload or the metadata, and returns its size in bytes. Above max_bytes, the size
-- leaves out the spaces that PostgreSQL prints between values, so that the limit is the same as in JavaScript.
-- The setting extra_float_digits makes PostgreSQL print a float8 as JavaScript does.
create or replace function "ratchet"._enqueue_measure(job text, path text, given jsonb, max_bytes integer, code text)
returns integer language plpgsql stable strict set search_path to "ratchet", pg_temp set extra_float_digits to '1' as $ratchet$
declare
  printed text collate "C" := given::text;
  bytes integer := octet_length(printed);
  number numeric;
  scale integer;
begin
  if bytes > max_bytes and bytes <= 2 * max_bytes then
    printed := regexp_replace(printed, E'"(?:[^"\\\\]|\\\\.)*"', '', 'g');
    bytes := bytes - (length(printed) - length(replace(printed, ' ', '')));
  end if;
  if bytes > max_bytes then return bytes; end if;
  if bytes > 2000 and given @? 'strict $.**{1000} ? (@.type() == "array" || @.type() == "object")' then
    perform _enqueue_fail(job, path || ' is nested deeper than 1000 levels. Flatten it.', code, 'program_limit_exceeded');
  end if;
  if given @? 'strict $.** ? (@ > 9007199254740991 || @ < -9007199254740991)' then
    for number in select jsonb_path_query(given, 'strict $.** ? (@ > 9007199254740991 || @ < -9007199254740991)')::numeric loop
      -- JavaScript prints a number below 1e21 in full, so it may be an id. Its digits and its value must both survive.
      -- From 2^62 on, a float8 is a multiple of 1024. Dividing by that brings it into the range of bigint.
      scale := case when abs(number) < 4611686018427387904 then 1 else 1024 end;
      continue when case when abs(number) < 1e21
                         then number = number::float8::text::numeric and number = (number::float8 / scale)::bigint::numeric * scale
                         when abs(number) <= 1.7976931348623157e308
                         then number in (number::float8::numeric, number::float8::text::numeric) end;
      perform _enqueue_fail(job, format('%s contains %s, which JavaScript would round. Pass it as a string, for example with id::text.',
                                        path, _enqueue_show(to_jsonb(number))), code, 'numeric_value_out_of_range');
    end loop;
  end if;
  return bytes;
end
$ratchet$;

-- Checks that an option of "enqueue" is a number in a range.
create or replace function "ratchet"._enqueue_number(
  job text, path text, given jsonb, low integer, high integer, is_integer boolean default true
)
returns numeric language plpgsql stable strict set search_path to "ratchet", pg_temp as $ratchet$
declare
  number constant numeric := case when jsonb_typeof(given) = 'number' then trim_scale(given::numeric) end;
begin
  if number between low and high and (scale(number) = 0 or not is_integer) then return number; end if;
  perform _enqueue_reject(job, path, given,
                          format('%s from %s to %s', case when is_integer then 'an integer' else 'a number' end, low, high));
end
$ratchet$;

-- Checks that an option of "enqueue" is an object with no unknown key.
create or replace function "ratchet"._enqueue_object(
  job text, path text, given jsonb, keys text[], allowed text default 'a JSON object'::text
)
returns jsonb language plpgsql stable strict set search_path to "ratchet", pg_temp as $ratchet$
declare
  unknown_key text;
begin
  if jsonb_typeof(given) <> 'object' then perform _enqueue_reject(job, path, given, allowed); end if;
  if given - keys <> '{}' then
    unknown_key := (select min(k) from jsonb_object_keys(given - keys) k);
    perform _enqueue_fail(job, format('%s has the unknown key %s. %s', path, to_json(left(unknown_key, 100)),
      coalesce(_enqueue_suggest(unknown_key, keys), format('The known keys are %s.', array_to_string(keys, ', ')))));
  end if;
  return given;
end
$ratchet$;

-- Parses an argument of "enqueue" as JSON. This function is not strict, because it runs before the job's name is
-- checked.
create or replace function "ratchet"._enqueue_parse(job text, path text, given text, code text)
returns jsonb language plpgsql stable set search_path to "ratchet", pg_temp as $ratchet$
declare
  reason text;
begin
  return given::jsonb;
exception when data_exception then
  get stacked diagnostics reason = pg_exception_detail;
  perform _enqueue_fail(job, concat_ws(' ', path || ' is not valid JSON.', left(nullif(reason, ''), 200),
    case when sqlstate = '22P05' then 'Remove that character, because the database cannot store it.'
         else 'Build the value with jsonb_build_object() or to_jsonb().' end), code, sqlstate);
when statement_too_complex then
  perform _enqueue_fail(job, path || ' is nested deeper than 1000 levels. Flatten it.', code, 'program_limit_exceeded');
end
$ratchet$;

-- Raises the error of "enqueue" for an option with a wrong value.
create or replace function "ratchet"._enqueue_reject(
  job text, path text, given jsonb, allowed text, fix text default null::text
)
returns void language plpgsql stable set search_path to "ratchet", pg_temp as $ratchet$
begin
  perform _enqueue_fail(job, concat_ws(' ', format('%s must be %s, but it is %s.', path, allowed, _enqueue_show(given)), fix));
end
$ratchet$;

-- Shows a value and its type in an error message.
create or replace function "ratchet"._enqueue_show(given jsonb)
returns text language plpgsql stable set search_path to "ratchet", pg_temp as $ratchet$
begin
  return case when jsonb_typeof(given) in ('string', 'number') then 'the ' || jsonb_typeof(given) || ' ' else '' end
      || left(coalesce(given::text, 'null'), 100) || case when length(given::text) > 100 then '...' else '' end;
end
$ratchet$;

-- Suggests the word that starts like the given word, or that has nearly the same letters. Returns null if there is none.
create or replace function "ratchet"._enqueue_suggest(given text, words text[])
returns text language plpgsql stable strict set search_path to "ratchet", pg_temp as $ratchet$
declare
  typed constant text := translate(lower(left(given, 100) collate "C"), '_- ', '');
begin
  return (select format('Did you mean "%s"?', word)
            from unnest(words) word, lower(word collate "C") known,
                 length(translate(typed, known, '') || translate(known, typed, '')) letters,
                 abs(length(typed) - length(known)) lengths
           where length(typed) > 2 and (letters + lengths <= 2 or starts_with(known, typed) or starts_with(typed, known))
           order by letters + lengths, word limit 1);
end
$ratchet$;

-- Removes repeated tags, and returns null for an empty array.
create or replace function "ratchet"._enqueue_tags(job text, given jsonb)
returns text[] language plpgsql stable strict set search_path to "ratchet", pg_temp as $ratchet$
declare
  tags text[];
  tag text;
begin
  if jsonb_typeof(given) <> 'array' or given -> 20 is not null then
    perform _enqueue_reject(job, 'tags', given, 'an array of at most 20 strings');
  end if;
  for i in 0 .. jsonb_array_length(given) - 1 loop
    tag := _enqueue_text(job, format('tags[%s]', i), given -> i, 100);
    if array_position(tags, tag) is null then tags := tags || tag; end if;
  end loop;
  return tags;
end
$ratchet$;

-- Checks a string of "enqueue". The length is measured as in JavaScript, where a character with four bytes in UTF-8
-- counts twice.
create or replace function "ratchet"._enqueue_text(job text, path text, given jsonb, max_length integer)
returns text language plpgsql stable strict set search_path to "ratchet", pg_temp as $ratchet$
declare
  string constant text := case when jsonb_typeof(given) = 'string' then given #>> '{}' else '' end;
  units integer := octet_length(string);
begin
  if units > max_length and units <= 4 * max_length then
    units := (select sum(case when byte >= 240 then 2 when byte between 128 and 191 then 0 else 1 end)
                from convert_to(string, 'UTF8') bytes, generate_series(0, length(bytes) - 1) i, get_byte(bytes, i) byte);
  end if;
  if units not between 1 and max_length then
    perform _enqueue_reject(job, path, given, format('a string of 1 to %s characters', max_length),
                            case when jsonb_typeof(given) = 'number' then 'Cast the number to text.' end);
  end if;
  return string;
end
$ratchet$;

-- Checks a time of "enqueue". The time needs a time zone, because it would otherwise depend on the settings of the
-- session.
create or replace function "ratchet"._enqueue_time(job text, path text, given jsonb)
returns timestamptz language plpgsql stable strict set search_path to "ratchet", pg_temp as $ratchet$
declare
  moment timestamptz;
begin
  if (given #>> '{}') collate "C" ~* '^[0-9]{4}-[0-9]{2}-[0-9]{2}[T ][0-9]{2}:[0-9]{2}(:[0-9]{2}([.][0-9]+)?)? ?(Z|[+-][0-9]{2}(:?[0-9]{2}){0,2})$' then
    begin
      moment := (given #>> '{}')::timestamptz;
    exception when data_exception then
      moment := null;
    end;
  end if;
  if moment between 'epoch' and now() + 3153600000000 * interval '1 millisecond' then return moment; end if;
  perform _enqueue_reject(job, path, given, 'a time with a time zone, between 1970 and 100 years from now',
                          'Pass a timestamptz, or a string such as "2030-01-31T09:00:00Z".');
end
$ratchet$;

-- Notifies the nodes of a job that "enqueue" has inserted.
--
-- The message has the format of cluster/coordinators/coordinator-message.ts, and the channel is that of channelOf. The
-- message has no part that is specific to the job, so PostgreSQL merges the messages of a transaction. For that reason,
-- the ticket of a job that is due comes from the transaction's id. The message has no due time, because the time of the
-- commit is unknown here: the woken nodes get the next due time from their claims. For the same reason, the message
-- always says that the job may be behind the position that claims have reached.
create or replace function "ratchet"._enqueue_wake(lane text, priority smallint, is_due boolean)
returns void language plpgsql set search_path to "ratchet", pg_temp as $ratchet$
declare
  channel text := 'ratchet:' || current_schema();
  bytes constant bytea := convert_to(channel, 'UTF8');
  kept integer := 54;
begin
  if length(bytes) > 63 then
    -- The name is cut at the start of a character.
    while get_byte(bytes, kept) between 128 and 191 loop kept := kept - 1; end loop;
    channel := convert_from(substr(bytes, 1, kept), 'UTF8') || '#'
            || left(encode(sha256(convert_to(current_schema(), 'UTF8')), 'hex'), 8);
  end if;
  perform pg_notify(channel, format(
    '{"v":1,"from":"sql","messages":[{"kind":"wakeup","lane":%s,"priority":%s,"source":"sql enqueue","behind":true%s}]}',
    to_json(lane), priority, case when is_due then ',"ticket":' || (pg_current_xact_id()::text::bigint & 2147483647)::text end));
end
$ratchet$;

-- =====================================================================================================================
-- First rows and partitions
-- =====================================================================================================================

insert into "ratchet".migration (version, name, oldest_node) values
  (1, 'one-node', 1),
  (2, 'job-control', 1),
  (3, 'many-nodes', 3),
  (4, 'keys-of-ended-jobs', 3),
  (5, 'recurring-schedules', 3),
  (6, 'buckets', 3),
  (7, 'identities', 3),
  (8, 'held-occurrences', 3),
  (9, 'operations', 3),
  (10, 'limits', 3),
  (11, 'steps', 3),
  (12, 'replay', 3),
  (13, 'woken jobs', 3),
  (14, 'permits', 3),
  (15, 'generations', 3),
  (16, 'insert job', 3),
  (17, 'sql enqueue', 3),
  (18, 'job options', 3),
  (19, 'data keys and archive', 3),
  (20, 'refinements', 3),
  (21, 'single rules', 11),
  (22, 'recent nodes', 21);

select "ratchet".ensure_partitions(14);
select "ratchet".enter_generation(0);
commit;

/**
 * Migration 16 adds two functions that insert one job, for ../insert/insert-one.ts. PostgreSQL caches the plans of a
 * function's statements in each session, even behind a pooler and for clients that cannot prepare statements. The
 * migration rewrites no rows. Its SQL must not change once it is released.
 *
 * The migration also adds the function of 0016-next-admission.ts.
 */
import { NEXT_ADMISSION } from './0016-next-admission.js';
import { STATUS } from './frozen.js';
import type { Migration } from './migration.js';

/**
 * The columns that `insert_job` fills. The function must name them, so that a column which is added later gets its
 * default. A job with a later attribute is inserted without this function.
 */
const INSERTED_COLUMNS = `id, name, version, lane, priority, status, scheduled_at, created_at, payload, max_retries, backoff,
      timeout_ms, business_key, idempotency_key, tags, metadata, parent_id, trace, line, line_order, turns, rate_turns, limit_key`;

/** The columns that the history keeps for a replaced job. */
const KEPT = `id, name, version, lane, priority, scheduled_at, created_at, payload, max_retries, business_key, tags, metadata,
          parent_id, claim_seq, executions, failures, crashes, progress`;

const INSERT = `insert into job (${INSERTED_COLUMNS})
    values (${INSERTED_COLUMNS.replaceAll(/\w+/g, 'new_job.$&')})`;

export const insertJob: Migration = {
  version: 16,
  name: 'insert job',
  oldestNode: 3,
  sql: `${NEXT_ADMISSION}
-- Inserts one job. Returns one of these strings:
--   created <id of the transaction or savepoint, as in xmin> [<id of the replaced job> [limited, if that job had limits]]
--   existing <id of the job that has the key>
--   held <id of the job that has the business key> <whether that job is running>
-- In the rare cases that this function leaves to its caller, such as a disabled priority, it writes nothing and returns null.
-- sent_at_ms: when the statement was sent, on the same clock as the field called_us.
-- is_alone: true if the statement is a transaction of its own.
-- Sequential scans are off, because a plan that was made for an empty table would otherwise stay in use as the table grows.
create or replace function $schema$.insert_job(given jsonb, offset_ms float8, sent_at_ms float8, is_alone boolean)
  returns text language plpgsql set search_path = $schema$, pg_temp set enable_seqscan = off as $ratchet$
declare
  new_job job := jsonb_populate_record(null::job, given || '{"status":${STATUS.pending}}');
  inserted_at timestamptz := clock_timestamp() + offset_ms * interval '1 millisecond';
  replaced job;
  holder_id uuid;
  is_running boolean;
  writer xid;
begin
  if exists (select from lane l where l.name = new_job.lane and new_job.priority = any (l.disabled)) then return null; end if;
  new_job.scheduled_at := coalesce((given ->> 'run_at')::timestamptz,
                                   inserted_at + coalesce((given ->> 'delay_ms')::float8, 0) * interval '1 millisecond');
  new_job.created_at := least(inserted_at, case when is_alone then now() else statement_timestamp() end
                                + (offset_ms - sent_at_ms + (given ->> 'called_us')::float8 / 1000) * interval '1 millisecond');
  -- Most jobs need nothing but the insert. Each expression that is skipped saves time, because PL/pgSQL sets up its
  -- expressions again in each transaction.
  if not given ?| '{parent_seq,key,business_key,line,large}' then
    ${INSERT} returning xmin into writer;
    return 'created ' || writer::text;
  end if;

  if given ? 'parent_seq' then
    perform require_generation((given ->> 'generation')::bigint);
    perform from job j
      where j.id = new_job.parent_id and j.claim_seq = (given ->> 'parent_seq')::bigint and j.status is not distinct from ${STATUS.running};
    if not found then return null; end if;
  end if;
  if is_alone and given ?| '{key,business_key}' then perform set_config('lock_timeout', '2s', true); end if;

  if given ? 'key' then
    new_job.idempotency_key := given ->> 'key';
    insert into idempotency_key as k (key, job_id, expires_at)
    values (new_job.idempotency_key, new_job.id, inserted_at + (given ->> 'key_ms')::float8 * interval '1 millisecond')
    on conflict (key) do update set job_id = excluded.job_id, expires_at = excluded.expires_at
          where k.expires_at <= clock_timestamp() + offset_ms * interval '1 millisecond';
    if not found then
      return (select 'existing ' || k.job_id::text from idempotency_key k where k.key = new_job.idempotency_key);
    end if;
  end if;

  if given ?| '{line,large}' then
    if given ? 'line' then new_job.status := ${STATUS.waiting}; end if;
    if given ? 'large' then new_job.payload := null; end if;
  end if;
  if new_job.business_key is null then
    ${INSERT} returning xmin into writer;
  else
    if given ->> 'on_conflict' = 'replace' then
      delete from job j where j.business_key = new_job.business_key and j.status <> ${STATUS.running} and j.undo is null
      returning j.* into replaced;
      if found then
        insert into job_history (${KEPT}, outcome, ended_at, error)
        values (${KEPT.replaceAll(/\w+/g, 'replaced.$&')}, 'canceled', inserted_at, 'superseded by ' || new_job.id::text);
      end if;
    end if;
    ${INSERT} on conflict (business_key) where business_key is not null do nothing
    returning xmin into writer;
    if not found then
      select j.id, j.status = ${STATUS.running} or j.undo is not null into holder_id, is_running
        from job j where j.business_key = new_job.business_key;
      if found and given ->> 'on_conflict' = 'return' then
        -- A repeated call with the same idempotency key must return the existing job too.
        if given ? 'key' then update idempotency_key k set job_id = holder_id where k.key = new_job.idempotency_key; end if;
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

-- Adds a mark to the current transaction, and also inserts a job if that is certainly safe. Returns the id of the
-- transaction, followed by the result of insert_job, if there is one.
-- spent_from, spent_before: the range of old marks to remove.
-- busy_marks: the marks of unfinished calls. The job must not overtake such a call in the same transaction.
-- expected_id: the id that the transaction had at an earlier call, or null.
-- is_open: whether the client knows that the caller's transaction is open, or null if it cannot tell. In that case, only
-- an id that the transaction already has proves that this statement will not commit on its own.
create or replace function $schema$.mark_and_insert_job(given jsonb, sent_at_ms float8, mark text, spent_from text,
    spent_before text, busy_marks text, expected_id text, is_open boolean)
  returns text language plpgsql set search_path = $schema$, pg_temp as $ratchet$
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

-- If new functions are not executable by everyone, each role that may insert jobs gets the right to call these two.
create function $schema$.carry_execute() returns void language plpgsql set search_path = $schema$, pg_temp as $ratchet$
declare
  command text;
begin
  for command in
    select format('grant execute on function %s to %s', f::regprocedure, case a.grantee when 0 then 'public' else a.grantee::regrole::text end)
      from pg_class c, aclexplode(c.relacl) a, unnest(array[
             'insert_job(jsonb, float8, float8, boolean)',
             'mark_and_insert_job(jsonb, float8, text, text, text, text, text, boolean)']) f
     where c.oid = 'job'::regclass and a.privilege_type = 'INSERT' and not has_function_privilege('public', f, 'execute')
  loop
    execute command;
  end loop;
end
$ratchet$;
select $schema$.carry_execute();
drop function $schema$.carry_execute();
`,
};

/**
 * Defines the SQL function `merge_job` of migration 18, which merges a debounced call into the job that already waits
 * for its key. insert/debounce.ts calls the function. The rules must match jobs/debounce.ts.
 *
 * The function never waits in PostgreSQL's lock queue, but polls. So it cannot cause a deadlock or a lock timeout, which
 * would abort the app's transaction. If the key stays locked, the call becomes a separate job. That is safe, because the
 * jobs of a key run one after another.
 */
import { positionOf } from './0010-limits.js';
import { SCHEDULE_KEY, STATUS } from './frozen.js';

/** How long one statement waits for other transactions that have enqueued the same keys. */
const MAX_WAIT = `interval '2 seconds'`;
/**
 * The maximum number of advisory locks that one transaction takes for new keys, because the server's lock table is small.
 * Without such a lock, two concurrent transactions can each create a job for the same key.
 */
const MAX_KEY_LOCKS = 50;

/** The columns that a merge takes over from the new call, apart from the payload and the due time. */
const MERGED_COLUMNS = `version, lane, priority, max_retries, backoff, timeout_ms, tags, metadata, trace,
            idempotency_key, turns, rate_turns, limit_key`;

const LOCK_LAST = `select j.* into target from job j where j.id = last_id for update skip locked;`;

export const DEBOUNCE = `
-- An operator may have paused the job that waits for a key. Such a job is not in the index job_line.
create index job_paused_line on $schema$.job (line) where status = ${STATUS.paused} and line is not null;

-- Merges the given job into the last job of its key queue, if that job has never started. Returns
--   existing <id of that job> <milliseconds until it is due>
-- or null if the caller must insert the job, which it has to do in the same transaction.
create or replace function $schema$.merge_job(given jsonb, offset_ms float8)
  returns text language plpgsql set search_path = $schema$, pg_temp set enable_seqscan = off as $ratchet$
declare
  new_job job := jsonb_populate_record(null::job, given);
  key_locks integer := coalesce(nullif(current_setting('ratchet.debounce_locks', true), ''), '0');
  has_key_lock boolean := false;
  pause_s float8 := 0.001;
  last_id uuid;
  target job;
  merged_at timestamptz;
begin
  -- The insert that follows reports a disabled priority.
  if exists (select from lane l where l.name = new_job.lane and new_job.priority = any (l.disabled)) then return null; end if;
  loop
    select j.id into last_id from (
      (select j.* from job j where j.line = new_job.line and j.status = ${STATUS.waiting}
        order by j.line desc, ${positionOf('j')} desc, j.id desc limit 1)
      union all
      (select j.* from job j where j.line = new_job.line and j.status = ${STATUS.paused})
      order by created_at desc, id desc limit 1
    ) j where j.executions = 0 and j.metadata ->> '${SCHEDULE_KEY}' is null;

    if last_id is null then
      -- The advisory lock keeps two calls from both creating the first job. The call that gets the lock looks once more,
      -- because the previous holder may just have committed a job.
      if has_key_lock or key_locks >= ${MAX_KEY_LOCKS} then return null; end if;
      has_key_lock := pg_try_advisory_xact_lock(hashtextextended(new_job.line::text, 'job'::regclass::oid::bigint));
      if has_key_lock then
        perform set_config('ratchet.debounce_locks', (key_locks + 1)::text, true);
        continue;
      end if;
    else
      if current_setting('transaction_isolation') = 'read committed' then
        ${LOCK_LAST}
      else
        -- A stricter transaction cannot lock a row that has changed since its snapshot.
        begin
          ${LOCK_LAST}
        exception when serialization_failure then
          return null;
        end;
      end if;
      exit when target.status in (${STATUS.waiting}, ${STATUS.paused}) and target.executions = 0;
    end if;

    if clock_timestamp() > statement_timestamp() + ${MAX_WAIT} then return null; end if;
    perform pg_sleep(pause_s);
    pause_s := least(pause_s * 2, 0.025);
  end loop;

  merged_at := clock_timestamp() + offset_ms * interval '1 millisecond';
  new_job.idempotency_key := given ->> 'key';
  new_job.scheduled_at := least(merged_at + (given ->> 'delay_ms')::float8 * interval '1 millisecond',
                                target.created_at + (given ->> 'max_wait_ms')::float8 * interval '1 millisecond');
  -- The trigger line_changed records this update for the next admission.
  update job j
     set (${MERGED_COLUMNS})
       = (${MERGED_COLUMNS.replaceAll(/\w+/g, 'new_job.$&')}),
         scheduled_at = new_job.scheduled_at, payload = case when not given ? 'large' then new_job.payload end
   where j.id = target.id;
  if target.payload is null then delete from job_payload p where p.job_id = target.id; end if;
  if given ? 'large' then insert into job_payload (job_id, payload) values (target.id, given -> 'payload'); end if;
  return concat_ws(' ', 'existing', target.id, greatest(0, ceil(extract(epoch from new_job.scheduled_at - merged_at) * 1000)));
end
$ratchet$;
`;

/**
 * Migration 13 lets a job that was woken from a wait start before the backlog of its limit. It also adds support for
 * `HASHED_KEYS_MARK`, which keeps older nodes from running jobs whose steps have hashed idempotency keys. The migration
 * rewrites no rows. Its SQL must not change once it is released.
 *
 * The SQL calls a queue of jobs that wait for the same permits (a key queue) a `line`.
 */
import { batchOf } from './0011-steps.js';
import { HASHED_KEYS_MARK, hasMark, withoutMark } from './frozen.js';
import type { Migration } from './migration.js';

/**
 * SQL condition: the next start of the live job `j` continues earlier work. Either the job has been suspended at a
 * sleep or a wait, or it is running its compensations.
 */
export const isResumed = (j: string): string =>
  `(${j}.waits is not null or ${j}.undo is not distinct from 2)`;

/**
 * SQL condition: job `j` has steps and is not ordered, so it must not share a queue with the other jobs that wait for
 * the same permits.
 *
 * A claim checks only the first job of an unordered queue. In a shared queue, a job that resumes after a sleep or a
 * wait would be stuck behind the backlog. If it were moved to the front instead, nodes that cannot run steps would
 * never see the jobs behind it.
 */
const needsOwnKeyQueue = (j: string): string => `${j}.line_order = 0 and ${j}.version > ${HASHED_KEYS_MARK}`;

const ownKeyQueueOf = (j: string): string => `left(encode(sha256(convert_to(
      row(${j}.name, ${j}.version, ${j}.lane, ${j}.priority, ${j}.turns, ${j}.rate_turns, ${isResumed(j)})::text, 'UTF8')), 'hex'), 32)::uuid`;

const KEY_QUEUES = `
-- The number of executions of the first job in the key queue. Null unless that job has been at a wait or is being
-- undone.
alter table $schema$.line add column resumed_after integer;

create or replace function $schema$.note_line_change() returns trigger language plpgsql set search_path = $schema$, pg_temp as $ratchet$
declare
  right_line uuid;
begin
  if tg_op = 'DELETE' then
    insert into line_change (line, name) values (old.line, old.name);
    return null;
  end if;
  right_line := new.line;
  if ${needsOwnKeyQueue('new')} then
    right_line := ${ownKeyQueueOf('new')};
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
`;

const REDRIVE = `
-- Updates the batch, the undo state and the key queue of a redriven job. A trigger does this, so that a redrive by an
-- older release has the same effect. The trigger runs at the end of the statement, when the job is live again.
create or replace function $schema$.note_redrive() returns trigger language plpgsql
  set search_path = $schema$, pg_temp set enable_seqscan = off as $ratchet$
begin
  if not exists (select from job j where j.id = old.id) then return null; end if;
  -- Reopen the batch that the job belongs to. A batch that had already ended stops failing fast, because its canceled
  -- jobs would otherwise stop the batch again.
  update batch b
     set ended_at = null, failed = null, canceled = null, redrives = b.redrives + 1,
         stopped = b.stopped and b.ended_at is null, fails_fast = b.fails_fast and b.ended_at is null
   where old.parent_id is not null and b.id = ${batchOf('old.id')} and (b.whole or b.ended_at is null);
  if ${hasMark(undefined, 'old')} then
    insert into step (job_id, name, no, kind, state, began_at) values (old.id, '@redriven', 0, 'note', 'succeeded', clock_timestamp())
    on conflict do nothing;
    update job j set undo = (
      select case when bool_or(s.name = '@undone') then null when bool_or(s.name = '@undo') then 2
                  when bool_or(s.compensates or s.kind = 'batch') then 1 end
        from step s where s.job_id = old.id)
     where j.id = old.id;
  end if;
  -- This update changes nothing, but fires the trigger line_changed, which chooses the key queue of the job again.
  update job j set status = j.status where j.id = old.id and ${needsOwnKeyQueue('j')};
  return null;
end
$ratchet$;

create or replace trigger redriven after delete on $schema$.dead_letter
  for each row when (old.version > ${HASHED_KEYS_MARK} or old.parent_id is not null) execute function $schema$.note_redrive();
`;

const VIEW = `
create or replace view $schema$.jobs as
  select j.id, j.name, ${withoutMark('$schema$', 'j')} as version,
         case when j.status = 0 and j.waits and j.scheduled_at > statement_timestamp() then 'waiting'
              else (array['pending', 'running', 'paused', 'waiting'])[j.status + 1] end as status, j.lane, j.priority,
         coalesce(j.payload, p.payload) as payload, null::jsonb as result, j.last_error as error, j.progress,
         j.scheduled_at, j.created_at,
         case when j.status = 1 then coalesce(j.begun_at, (
           select m.begun_at from $schema$.start_mark m where m.bucket = j.bucket
              and exists (select from unnest(m.ids, m.seqs) as s (id, seq) where s.id = j.id and s.seq = j.claim_seq)
            order by m.no desc limit 1)) end as begun_at, null::timestamptz as ended_at, b.node_id as node,
         j.executions, j.failures, j.crashes, j.claim_seq, j.max_retries, j.business_key, j.tags, j.metadata, j.parent_id,
         j.pause_requested, j.undo is not distinct from 2 as undoing
    from $schema$.job j
    left join $schema$.job_payload p on j.payload is null and p.job_id = j.id
    left join $schema$.bucket b on b.id = j.bucket
  union all
  select h.id, h.name, ${withoutMark('$schema$', 'h')},
         h.outcome, h.lane, h.priority, coalesce(h.payload, p.payload), h.result, h.error, h.progress,
         h.scheduled_at, h.created_at, h.begun_at, h.ended_at, h.node,
         h.executions, h.failures, h.crashes, h.claim_seq, h.max_retries, h.business_key, h.tags, h.metadata, h.parent_id, false, false
    from $schema$.job_history h
    left join $schema$.job_payload p on h.payload is null and p.job_id = h.id
  union all
  select d.id, d.name, ${withoutMark('$schema$', 'd')},
         'failed', d.lane, d.priority, coalesce(d.payload, p.payload), null::jsonb, d.error, d.progress,
         d.scheduled_at, d.created_at, d.begun_at, d.ended_at, d.node,
         d.executions, d.failures, d.crashes, d.claim_seq, d.max_retries, d.business_key, d.tags, d.metadata, d.parent_id, false, false
    from $schema$.dead_letter d
    left join $schema$.job_payload p on d.payload is null and p.job_id = d.id;
`;

export const wokenJobs: Migration = {
  version: 13,
  name: 'woken jobs',
  oldestNode: 3,
  sql: `${KEY_QUEUES}${REDRIVE}${VIEW}`,
};

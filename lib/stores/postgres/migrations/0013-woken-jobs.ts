/**
 * Lets woken jobs pass the backlog of a limit, and teaches the schema `HASHED_KEYS_MARK`. It adds one column, replaces functions, a
 * trigger and a view, and rewrites no row.
 */
import { HASHED_KEYS_MARK } from '../../../jobs/steps.js';
import { hasMark, withoutMark } from '../version-marks.js';
import { batchOf } from './0011-steps.js';
import type { Migration } from './migration.js';

/** The live job `j` has been at a wait or is being undone, so its next start goes on with work that has begun. */
export const isResumed = (j: string): string =>
  `(${j}.waits is not null or ${j}.undo is not distinct from 2)`;

/**
 * The first job of a line without an order speaks for all of it, so a job with steps leaves the line in which it was enqueued. Otherwise
 * it would wait behind that line when it is woken, or hide that line from the nodes that cannot run it.
 */
const hasOwnLine = (j: string): string => `${j}.line_order = 0 and ${j}.version > ${HASHED_KEYS_MARK}`;

const ownLineOf = (j: string): string => `left(encode(sha256(convert_to(
      row(${j}.name, ${j}.version, ${j}.lane, ${j}.priority, ${j}.turns, ${j}.rate_turns, ${isResumed(j)})::text, 'UTF8')), 'hex'), 32)::uuid`;

const LINES = `
-- The executions of the first job so far, if that job has been at a wait or is being undone.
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
  if ${hasOwnLine('new')} then
    right_line := ${ownLineOf('new')};
  end if;
  if new.status <> 0 or right_line <> new.line then
    insert into line_change (line, name) values (new.line, new.name);
  end if;
  if new.status = 0 or right_line <> new.line then
    -- A job with limits is never pending, where any claim could take it. This update comes here once more.
    update job set status = case when status = 0 then 3 else status end, line = right_line where id = new.id;
  end if;
  return null;
end
$ratchet$;
`;

const REDRIVE = `
-- A trigger, so that the redrive of an older release does the same. It runs at the end of its statement, and sees the job live again.
create or replace function $schema$.note_redrive() returns trigger language plpgsql
  set search_path = $schema$, pg_temp set enable_seqscan = off as $ratchet$
begin
  if not exists (select from job j where j.id = old.id) then return null; end if;
  -- One that had ended no longer fails fast: the jobs that it canceled would stop it again.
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
  -- This fires line_changed, which chooses the job's line anew.
  update job j set status = j.status where j.id = old.id and ${hasOwnLine('j')};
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
  sql: `${LINES}${REDRIVE}${VIEW}`,
};

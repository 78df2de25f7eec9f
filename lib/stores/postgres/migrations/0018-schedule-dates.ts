/**
 * The part of migration 18 for schedules that have dates, a context or derived tags.
 *
 * Nodes of older releases keep firing these schedules, so that no occurrence is lost during a deploy. Their statements
 * do not know the new columns, so triggers correct what those statements write. A statement of this release sets
 * `occurrence.is_checked` if there is nothing to correct, and then no trigger function runs.
 */
import { RESERVED_PREFIX, reservedQueueOf } from './0018-features.js';
import { EXTRAS_KEY, STATUS } from './frozen.js';

const COLUMNS = `
-- extras: what each job gets under the key ratchet:extras of its metadata. features: what a node must know to run the jobs.
alter table $schema$.schedule
  add column from_at timestamptz, add column until_at timestamptz, add column extras jsonb, add column features text[];
-- tags and extras: the values of a triggered occurrence that has its own payload. They replace those of the schedule.
alter table $schema$.occurrence
  add column tags text[], add column extras jsonb, add column is_checked boolean not null default false;
`;

const DATES = `
-- A stored due time need not be an occurrence: every release fires the first occurrence at or after it.
create or replace function $schema$.keep_due_time_in_range() returns trigger language plpgsql as $ratchet$
begin
  new.next_at := case when new.next_at < new.from_at then new.from_at end;
  return new;
end
$ratchet$;
create trigger due_time_out_of_range before update on $schema$.schedule
  for each row when (new.next_at < new.from_at or new.next_at > new.until_at)
  execute function $schema$.keep_due_time_in_range();

-- A trigger gets a new snapshot, so it also sees an occurrence that was queued while the update waited for its lock.
create or replace function $schema$.skip_waiting_out_of_range() returns trigger language plpgsql
set search_path = $schema$, pg_temp as $ratchet$
begin
  update occurrence set outcome = 'skipped', job_id = null, decided_at = new.updated_at
   where schedule_id = new.id and outcome = 'waiting' and not triggered and (due_at < new.from_at or due_at > new.until_at);
  return null;
end
$ratchet$;
create trigger dates_changed after update of from_at, until_at on $schema$.schedule
  for each row when ((new.from_at, new.until_at) is distinct from (old.from_at, old.until_at))
  execute function $schema$.skip_waiting_out_of_range();

-- An older node that fires late also plans occurrences after the end. Without its row, an occurrence gets no job.
create or replace function $schema$.drop_occurrence_after_end() returns trigger language plpgsql
set search_path = $schema$, pg_temp as $ratchet$
declare
  s record;
begin
  select until_at, next_at, misfire into s from schedule where id = new.schedule_id and until_at < new.through_at;
  if not found then
    return new;
  end if;
  -- After a misfire, the older node has chosen the newest occurrences to run. Dropping those would lose the runs that the
  -- misfire policy owes. The error leaves the schedule due, and does not affect the node's other schedules.
  if s.misfire <> 'skip' and s.next_at < new.decided_at - interval '10 seconds' then
    raise exception 'The schedule "%" has missed occurrences before its end. A node of a newer release of Ratchet will run them.',
      new.schedule_id;
  end if;
  new.through_at := s.until_at;
  return case when new.due_at <= s.until_at then new end;
end
$ratchet$;
create trigger occurrence_unchecked before insert on $schema$.occurrence
  for each row when (not new.is_checked and not new.triggered) execute function $schema$.drop_occurrence_after_end();
`;

const JOBS = `
-- This runs at the end of the statement that has inserted the job, so no node can claim the job in between. It adds the
-- extras that an older release has left out, and reserves the job as reserveFor() and turnFields() do.
create or replace function $schema$.complete_occurrence_job() returns trigger language plpgsql
set search_path = $schema$, pg_temp as $ratchet$
declare
  job_extras jsonb;
  permits text[];
begin
  select nullif(coalesce(new.extras, s.extras), '{}'),
         array(select ${RESERVED_PREFIX} || f.name from unnest(s.features) as f (name)
                -- A feature has no row if only tests have used it. Then only a registered older node is a reason to reserve.
                where coalesce((select a.activated_at is null from feature a where a.name = f.name),
                               exists (select from node n where (f.name = any (n.features)) is not true)))
    into job_extras, permits from schedule s where s.id = new.schedule_id;
  if job_extras is not null then
    update job j set metadata = j.metadata || jsonb_build_object('${EXTRAS_KEY}', job_extras)
     where j.id = new.job_id and not j.metadata ? '${EXTRAS_KEY}';
  end if;
  if new.tags is not null then
    update job j set tags = nullif(new.tags, '{}') where j.id = new.job_id and coalesce(j.tags, '{}') <> new.tags;
  end if;
  if permits <> '{}' then
    update job j
       set status = ${STATUS.waiting}, line_order = 0, turns = permits,
           line = ${reservedQueueOf('j', 'permits')}
     where j.id = new.job_id and j.status = ${STATUS.pending};
  end if;
  return null;
end
$ratchet$;
create trigger occurrence_enqueued after insert or update of outcome on $schema$.occurrence
  for each row when (new.outcome = 'enqueued' and not new.is_checked) execute function $schema$.complete_occurrence_job();
`;

export const SCHEDULE_DATES = COLUMNS + DATES + JOBS;

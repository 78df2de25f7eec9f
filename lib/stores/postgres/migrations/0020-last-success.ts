/**
 * The part of migration 20 for `ctx.lastSucceeded`. A trigger notes each success, so the note commits with the outcome, also
 * on a node of an older release. The notes are rows of their own, because the app may have locked the schedule's row.
 */

export const LAST_SUCCESS = String.raw`
create table if not exists $schema$.schedule_success (schedule_id text, due_at text collate "C", primary key (schedule_id, due_at));

create or replace function $schema$.note_run_success() returns trigger language plpgsql
set search_path = $schema$, pg_temp set enable_seqscan = off as $ratchet$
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
-- The status 1 means running.
create or replace trigger run_ended after delete on $schema$.job
  for each row when (old.metadata ->> 'ratchet:schedule' is not null and old.status = 1)
  execute function $schema$.note_run_success();

create or replace function $schema$.last_success(of_schedule text, last_run text) returns text language plpgsql
set search_path = $schema$, pg_temp set enable_seqscan = off as $ratchet$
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
`;

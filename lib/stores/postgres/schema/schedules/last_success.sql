-- Returns the planned time of the latest run of a schedule that has succeeded. The caller must have locked the
-- schedule.
create or replace function "ratchet".last_success(of_schedule text, last_run text) returns text language plpgsql
set search_path = "ratchet", pg_temp set enable_seqscan = off as $ratchet$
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

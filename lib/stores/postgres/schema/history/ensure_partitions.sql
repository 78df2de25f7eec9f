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

import type { Migration } from './migration.js';

/**
 * A job carries its idempotency key, and every table has a replica identity: in a publication the server refuses to update or delete
 * the rows of a table without one. History and executions have no primary key, so theirs is the whole row, which costs an insert nothing.
 * A database that is not UTF-8 can be asked which characters it lacks.
 */
export const identities: Migration = {
  version: 7,
  name: 'identities',
  oldestNode: 3,
  sql: `
-- For the handler: the row in idempotency_key may expire, or pass to another job, while this one lives.
-- Not filled in for jobs that are there: that would keep the table locked for as long as the backlog is large.
alter table $schema$.job add column idempotency_key text;
alter table $schema$.dead_letter add column idempotency_key text;

alter table $schema$.job_history replica identity full;
alter table $schema$.execution replica identity full;

-- Partitions do not inherit it. A function, since a DO block cannot be given a search path.
create function $schema$.identify_partitions() returns void language plpgsql set search_path = $schema$, pg_temp as $ratchet$
declare
  part regclass;
begin
  for part in select inhrelid from pg_inherits
               where inhparent in ('job_history'::regclass, 'execution'::regclass) and not inhdetachpending loop
    execute format('alter table %s replica identity full', part);
  end loop;
end
$ratchet$;
select $schema$.identify_partitions();
drop function $schema$.identify_partitions();

-- Nor does LIKE copy it: a new day gets it before it is attached.
create or replace function $schema$.ensure_partitions(days integer, first date default null) returns integer
language plpgsql security definer set search_path = $schema$, pg_temp as $ratchet$
declare
  today constant date := coalesce(first, (clock_timestamp() at time zone 'UTC')::date);
  parent text;
  day date;
  part text;
  ahead integer := 0;
begin
  if days not between 0 and 400 then
    raise exception 'ensure_partitions: days must be between 0 and 400, not %', days using errcode = '22023';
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

-- Those of some Unicode code points that the encoding of the database has no character for. Only an error tells.
create function $schema$.unstorable_points(points integer[]) returns setof integer language plpgsql stable
set search_path = pg_catalog, pg_temp as $ratchet$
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
`,
};

-- Drops an occurrence that an older node has planned after the end of its schedule. Without its row, an occurrence gets
-- no job.
create or replace function "ratchet".drop_occurrence_after_end() returns trigger language plpgsql
set search_path = "ratchet", pg_temp as $ratchet$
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

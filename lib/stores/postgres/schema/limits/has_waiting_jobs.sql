-- True if a job waits for one of the permits, or if the search has given up after "max_queues" key queues. It reads the ordered
-- queues "lines" of the permits, the due queues of each stream, and the first job of each queue whose change no admission has
-- applied yet. One snapshot shows every queue in at least one of the two tables. limits/waiting-jobs.ts calls this function.
create or replace function "ratchet".has_waiting_jobs(clock timestamptz, permits text[], lines uuid[], max_queues integer)
returns boolean language plpgsql stable set search_path = "ratchet", pg_temp as $ratchet$
begin
  return (
    with cursors as materialized (select c.queues, c.changes_from from (select) one left join current_cursors() c on true)
    select count(*) = max_queues or bool_or(q.turns && permits) is true from (
      select l.turns from line l where l.id = any (lines)
      union all
      select l.turns from cursors c, first_queue_of_each_stream(c.queues) s, lateral (
        select l.turns from line l where l.stream = s.stream and l.due_at between s.due_at and clock order by l.stream, l.due_at) l
      union all
      (select (select j.turns from job j where j.line = c.line and is_in_key_queue(j) order by j.line, key_queue_position(j), j.id limit 1)
         from line_change c where c.at >= (select coalesce(changes_from, '-infinity') from cursors) order by c.at)
      limit max_queues) q);
end
$ratchet$;

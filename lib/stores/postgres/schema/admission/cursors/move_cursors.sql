-- Moves the cursor of each stream to its first key queue, after the rows of "lines" were written. An empty stream gets no cursor.
create or replace function "ratchet".move_cursors(inout a "ratchet".admission_state, lines uuid[]) language plpgsql as $ratchet$
begin
  select array_agg(c.stream), array_agg(c.due_at) into a.cursor_streams, a.cursor_times from (
    select c.stream, min(c.due_at) as due_at from (
      select * from unnest(a.cursor_streams, a.cursor_times) union all select l.stream, l.due_at from line l where l.id = any (lines)
    ) c (stream, due_at) group by c.stream) c;
  select coalesce(array_agg(l.stream), '{}'), coalesce(array_agg(l.due_at), '{}') into a.cursor_streams, a.cursor_times
    from first_queue_of_each_stream(coalesce(a.cursor_streams, '{}'), a.cursor_times) l;
end
$ratchet$;

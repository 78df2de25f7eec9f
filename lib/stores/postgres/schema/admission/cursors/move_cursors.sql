-- Moves the cursor of each stream to its first key queue, after the rows of "lines" were written. An empty stream gets no cursor.
create or replace function "ratchet".move_cursors(inout a "ratchet".admission_state, lines uuid[]) language plpgsql as $ratchet$
declare
  lowered constant jsonb := coalesce((
    select jsonb_object_agg(l.stream, least(l.due_at, (a.limits #>> array['cursors', 'queues', l.stream::text])::timestamptz))
      from (select l.stream, min(l.due_at) as due_at
              -- Without this order, the planner would read all of line_due for the groups while the table seems empty.
              from (select l.stream, l.due_at from line l where l.id = any (lines) order by l.id) l group by l.stream) l), '{}');
begin
  select jsonb_set(a.limits, '{cursors,queues}', coalesce(jsonb_object_agg(l.stream, l.due_at), '{}')) into a.limits
    from first_queue_of_each_stream(a.limits #> '{cursors,queues}' || lowered) l;
end
$ratchet$;

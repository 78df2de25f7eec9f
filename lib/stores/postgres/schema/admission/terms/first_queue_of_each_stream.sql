-- The first key queue of each stream that has one. The argument is that column of the cursors, or null without cursors.
create or replace function "ratchet".first_queue_of_each_stream(queues jsonb)
returns table (stream bigint, due_at timestamptz, name text, lane text, priority smallint) language sql stable as $ratchet$
  with recursive firsts as (
    (select l.stream, l.due_at, l.name, l.lane, l.priority from line l where queues is null order by l.stream, l.due_at limit 1)
    union all
    select l.* from firsts f cross join lateral (
      select l.stream, l.due_at, l.name, l.lane, l.priority from line l where l.stream > f.stream order by l.stream, l.due_at limit 1) l
  )
  select * from firsts
  union all
  select l.* from jsonb_each_text(queues) c cross join lateral (
    select l.stream, l.due_at, l.name, l.lane, l.priority from line l
     where l.stream = c.key::bigint and l.due_at >= c.value::timestamptz order by l.stream, l.due_at limit 1) l
$ratchet$;

-- The first key queue of each stream that has one. The arguments are those columns of the cursors, or null without cursors.
create or replace function "ratchet".first_queue_of_each_stream(streams bigint[], due_times timestamptz[])
returns table (stream bigint, due_at timestamptz, name text, lane text, priority smallint) language sql stable as $ratchet$
  with recursive firsts as (
    (select l.stream, l.due_at, l.name, l.lane, l.priority from line l where streams is null order by l.stream, l.due_at limit 1)
    union all
    select l.* from firsts f cross join lateral (
      select l.stream, l.due_at, l.name, l.lane, l.priority from line l where l.stream > f.stream order by l.stream, l.due_at limit 1) l
  )
  select * from firsts
  union all
  select l.* from unnest(streams, due_times) as c (stream, due_at) cross join lateral (
    select l.stream, l.due_at, l.name, l.lane, l.priority from line l
     where l.stream = c.stream and l.due_at >= c.due_at order by l.stream, l.due_at limit 1) l
$ratchet$;

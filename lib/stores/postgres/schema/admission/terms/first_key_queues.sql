-- For each handler, when its first key queue is due. "which" is the constant 'due', 'later' or 'all'.
create or replace function "ratchet".first_key_queues(a "ratchet".admission_state, which text)
returns table (name text, version integer, due_at timestamptz) language sql stable as $ratchet$
  select h.name, h.version, min(l.due_at)
    from unnest(a.handlers, a.versions) as h (name, version) cross join unnest(a.streams) as p
   cross join lateral (
     select l.due_at from line l
      where is_handler_queue(a, l, h.name, h.version, p)
        and case which when 'due' then l.due_at <= a.clock when 'later' then l.due_at > a.clock when 'all' then true end
      order by l.stream, l.due_at limit 1) l
   group by h.name, h.version
$ratchet$;

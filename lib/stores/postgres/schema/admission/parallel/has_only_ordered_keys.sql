-- True if every stream with due jobs starts with an ordered key that needs no other permit. Null if no job is due.
-- False if there are cursors, if the bucket has rivals, or if a limit is on hold or has just changed.
create or replace function "ratchet".has_only_ordered_keys(a "ratchet".admission_state) returns boolean language plpgsql as $ratchet$
begin
  return (select c.holders from current_cursors() c) is null
     and not a.has_key_numbers and not exists (select from limit_hold h where h.until > a.clock)
     and (select true from active_rivals(a) limit 1) is null
     and (select bool_and(l.ordered and cardinality(l.turns) = 1 and l.resumed_after is null and right(l.turns[1], 1) <> E'\t'
                          and split_part(l.turns[1], E'\t', 1) = any (a.strict_limits) and permit_rate(a, l.turns[1]) is null
                          and split_part(l.turns[1], E'\t', 1) collate "C" not like '%#debounce')
            from unnest(a.handlers, a.versions) as h (name, version) cross join unnest(a.streams) as p
           cross join lateral (
             select l.ordered, l.turns, l.resumed_after from line l
              where is_handler_queue(a, l, h.name, h.version, p) and l.due_at <= a.clock order by l.stream, l.due_at limit 1) l)
     and (select true from line_change c where c.line is null order by c.at limit 1) is null;
end
$ratchet$;

-- Brings the table "line" up to date with "line_change". A change without a queue means that a limit has changed, so the
-- limits are read after the changes, and every postponed queue is checked again.
create or replace function "ratchet".apply_queue_changes(inout a "ratchet".admission_state) language plpgsql as $ratchet$
declare
  lines uuid[];
  limit_changed boolean;
begin
  with noted as (
    delete from line_change c where c.ctid = any (array(
      select o.ctid from line_change o where o.at >= coalesce((a.limits #>> '{cursors,changes_from}')::timestamptz, '-infinity') order by o.at limit 50000))
    returning c.line
  )
  select array_agg(distinct n.line) filter (where n.line is not null), bool_or(n.line is null), count(*) = 50000
    into lines, limit_changed, a.more_changes from noted n;
  -- Read the clock again, so that jobs that were enqueued just before the changes were read count as due.
  a.clock := clock_timestamp() + a.offset_ms * interval '1 millisecond';
  a := read_limits(a);
  if limit_changed then
    lines := array(select unnest(lines) union select l.id from line l where l.due_at > l.since or (l.ordered and l.since > a.clock));
  end if;
  if cardinality(lines) > 0 then perform look_at_lines(lines, null, null, a.strict_limits, a.clock); end if;
  if cardinality(lines) > 0 and a.limits ? 'cursors' then a := move_cursors(a, lines); end if;
end
$ratchet$;

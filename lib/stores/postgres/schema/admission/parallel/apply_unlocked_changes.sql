-- Like apply_queue_changes, but under the shared lock.
create or replace function "ratchet".apply_unlocked_changes(inout a "ratchet".admission_state) language plpgsql as $ratchet$
declare
  lines uuid[];
begin
  a.more_changes := (select true from line_change c order by c.at limit 1) is true;
  if a.more_changes then a.first_due_at := null; end if;
  if a.more_changes and pg_try_advisory_xact_lock(hashtext('nestjs-ratchet queue changes'), 'line'::regclass::oid::integer) then
    with changes as materialized (
      select c.change_row, (select true from line l where l.id = c.line for update skip locked) is true
                           or (c.line is not null and (select true from line l where l.id = c.line) is null) as is_free
        from (select o.ctid as change_row, o.line from line_change o order by o.at limit 50000) c
    ),
    noted as (delete from line_change c where c.ctid = any (array(select change_row from changes where is_free)) returning c.line)
    select array_agg(distinct n.line), (select count(*) = 50000 or bool_or(not is_free) from changes) is true
      into lines, a.more_changes from noted n;
  end if;
  a.clock := clock_timestamp() + a.offset_ms * interval '1 millisecond';
  a := read_limits(a);
  if lines is not null then perform look_at_lines(lines, null, null, a.strict_limits, a.clock); end if;
end
$ratchet$;

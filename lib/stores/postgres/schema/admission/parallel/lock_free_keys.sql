-- Locks the first key queues whose permits are free, and returns their rows. The result is null if no queue can start a job,
-- and empty if other admissions have taken all such queues.
create or replace function "ratchet".lock_free_keys(a "ratchet".admission_state, out line_rows tid[]) language plpgsql as $ratchet$
declare
  held text[] := '{}';
  lines uuid[];
  permits text[];
  is_one_stream constant boolean := (
    select count(*) = 1 from unnest(a.open_names, a.open_versions) as n (name, version) cross join unnest(a.streams) as p
     where (select true from line l where is_handler_queue(a, l, n.name, n.version, p) and l.due_at <= a.clock order by l.stream, l.due_at limit 1));
begin
  -- Busy keys are usually at the back, so only a second search leaves them out. The first search may lock their rows in vain.
  for search in 1 .. 2 loop
    with shares as materialized (
      -- The fair order decides how many queues each stream gets, so that no more rows are locked than can be claimed.
      select f.name, f.version, f.p, case when is_one_stream then a.want else count(*) end as most, min(f.due_at) as due_at from (
        select n.name, n.version, p, l.due_at from unnest(a.open_names, a.open_versions) as n (name, version) cross join unnest(a.streams) as p
         cross join lateral (
           select l.priority, l.since, l.due_at, l.head from line l
            where is_handler_queue(a, l, n.name, n.version, p) and l.due_at <= a.clock and l.turns[1] not in (select unnest(held))
            order by l.stream, l.due_at, l.head limit case when is_one_stream then 1 else a.want end) l
         order by l.priority + priority_boost(a, l.since) desc, l.since, l.head limit a.want
      ) f group by f.name, f.version, f.p
    )
    select array_agg(l.id), array_agg(l.line_row), array_agg(l.permit) into lines, line_rows, permits
      from shares s left join lateral (
        select l.id, l.ctid as line_row, l.turns[1] as permit from line l
         where is_handler_queue(a, l, s.name, s.version, s.p) and l.due_at between s.due_at and a.clock and l.turns[1] not in (select unnest(held))
         order by l.stream, l.due_at, l.head limit s.most for update skip locked) l on true;
    if line_rows is null then return; end if;

    -- Another admission may have started a job of these keys just before their rows were locked.
    held := array(select * from held_permits(null, a.clock));
    line_rows := array(select k.line_row from unnest(line_rows, permits) as k (line_row, permit)
                        where k.line_row is not null and k.permit not in (select unnest(held)));
    -- A second search costs as much as the first. So if only a few keys were busy, the next admission fills their slots.
    exit when 2 * cardinality(line_rows) > cardinality(lines);
  end loop;
  -- A queue with another first job, such as a retry, gets a new row version here, and so is left to the next admission.
  lines := array(select distinct c.line from (select o.line from line_change o order by o.at) c where (c.line in (select unnest(lines))) is true);
  if lines <> '{}' then perform look_at_lines(lines, null, null, a.strict_limits, a.clock); end if;
end
$ratchet$;

-- Stores the current first job of each given key queue in the table "line". The row of a queue is deleted if the queue
-- is empty, or is blocked by a failed or paused job.
-- line_rows: the ctids of the rows of the queues, if the caller knows them.
-- not_before: for each queue, the time until which admissions skip it. The value "clock" moves the queue to the back.
-- strict_limits: the limits whose concurrency is 1. In an ordered queue of any other limit, later jobs may overtake a
--   first job that is not due yet. The concurrency of a single key takes precedence.
--
-- A queue whose first job continues after a wait, or runs its compensations, has 5 added to the priority in its stream.
-- Such queues then have their own index range, so a claim finds them however long the backlog is.
create or replace function "ratchet".look_at_lines(ids uuid[], line_rows tid[], not_before timestamptz[], strict_limits text[], clock timestamptz)
returns void language plpgsql as $ratchet$
begin
  with heads as materialized (
    select l.id as line, coalesce(l.line_row, (select o.ctid from line o where o.id = l.id)) as line_row,
           hashtextextended(h.name || E'\t' || h.lane collate "C", h.priority + case when h.resumed_after is null then 0 else 5 end) as stream,
           h.resumed_after, h.id, h.head_row, h.name, h.version, h.lane, h.priority, h.turns, h.rate_turns, h.line_order > 0 as ordered,
           h.scheduled_at, case when l.not_before = clock then clock end as served_at,
           greatest(l.not_before, case
             when h.line_order = 0 or h.scheduled_at <= h.place or split_part(h.turns[1], E'\t', 1) collate "C" like '%#debounce'
               or coalesce((key_numbers(h.turns[1])).concurrency = 1, split_part(h.turns[1], E'\t', 1) = any (strict_limits))
             then h.scheduled_at else h.place end) as due_at
      from unnest(ids, line_rows, not_before) as l (id, line_row, not_before)
      left join lateral (
        select * from (
          select j.id, j.ctid as head_row, j.name, j.version % 2100000000 as version, j.lane, j.priority, j.turns, j.rate_turns, j.line,
                 j.line_order, j.scheduled_at, j.status, key_queue_position(j) as place,
                 case when is_resumed(j) then j.executions end as resumed_after
            from job j where j.line = l.id and is_in_key_queue(j) order by j.line, key_queue_position(j), j.id limit 1
        ) j where j.status = 3
              and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null))
      ) h on true
  ),
  gone as (delete from line l where l.ctid = any (array(select h.line_row from heads h where h.id is null and h.line_row is not null))),
  moved as (
    update line l
       set (stream, resumed_after, head, head_row, name, version, lane, priority, turns, rate_turns, served_at, since, due_at)
         = (h.stream, h.resumed_after, h.id, h.head_row, h.name, h.version, h.lane, h.priority, h.turns, h.rate_turns,
            coalesce(h.served_at, least(l.served_at, clock)), greatest(h.scheduled_at, h.served_at, least(l.served_at, clock)),
            greatest(h.due_at, least(l.served_at, clock)))
      from heads h
     where l.ctid = h.line_row and h.id is not null
       and (l.head, l.head_row, l.version, l.stream, l.due_at, l.turns, l.rate_turns)
           is distinct from (h.id, h.head_row, h.version, h.stream, greatest(h.due_at, least(l.served_at, clock)), h.turns, h.rate_turns)
       -- With cursors, a due queue whose first job is unchanged stays where skip_gaps has put it.
       and not (l.head = h.id and l.head_row = h.head_row and l.due_at between h.due_at and clock
                and (select c.holders from current_cursors() c) is not null)
  )
  insert into line (id, stream, resumed_after, head, head_row, name, version, lane, priority, turns, rate_turns, ordered, since, due_at)
  select h.line, h.stream, h.resumed_after, h.id, h.head_row, h.name, h.version, h.lane, h.priority, h.turns, h.rate_turns, h.ordered,
         h.scheduled_at, h.due_at
    from heads h where h.id is not null and h.line_row is null;
end
$ratchet$;

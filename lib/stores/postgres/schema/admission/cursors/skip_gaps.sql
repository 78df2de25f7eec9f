-- A key queue that cannot start a job would hold back the cursor of its stream, while dead entries pile up behind that queue.
-- So this function moves the first due queues of such a stream past those entries. All queues of the stream keep their order.
create or replace function "ratchet".skip_gaps(of_stream bigint, first_due_at timestamptz) returns void language plpgsql as $ratchet$
declare
  max_queues constant integer := 100;
  -- The jobs that are being enqueued right now must stay behind the moved queues.
  horizon constant timestamptz := now() - interval '1 second';
  dead_before constant bigint := dead_entries_read();
  line_rows tid[];
  gap_end timestamptz;
begin
  select array_agg(l.ctid order by l.due_at desc, l.head desc), case when count(*) = max_queues then max(l.due_at) else horizon end
    into line_rows, gap_end
    from (select l.ctid, l.due_at, l.head from line l where l.stream = of_stream and l.due_at >= first_due_at and l.due_at < horizon
           order by l.stream, l.due_at, l.head limit max_queues) l;
  if dead_entries_read() - dead_before > max_queues then
    update line l set due_at = gap_end - array_position(line_rows, l.ctid) * interval '1 microsecond' where l.ctid = any (line_rows);
  end if;
end
$ratchet$;

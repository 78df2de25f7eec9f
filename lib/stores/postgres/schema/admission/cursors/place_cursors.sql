-- Reads the indexes of admissions from their start, and stores cursors if they have many dead entries that PostgreSQL must keep.
-- Otherwise the function drops the cursors. It needs the exclusive lock.
--
-- While an old snapshot is open, such as that of pg_dump, every job leaves entries in these indexes, and each admission would read
-- all of them again. The cursors say where the live rows are. They hide no row, because of these rules:
-- 1. Only admissions insert and update rows of "line", start jobs with limits, and record starts. While there are cursors, each
--    admission has the exclusive lock, and records those writes in save_cursors.
-- 2. Any transaction can insert into "line_change", and commit much later. So save_cursors also records the open transactions.
--    When one of them has ended, the changes are read again from the time at which it began to write.
-- 3. A reader without the lock reads the cursors and the tables in one snapshot.
-- The cursors are renewed here from time to time. That notices the end of the old snapshot, and repairs a jump of the clock.
create or replace function "ratchet".place_cursors() returns void language plpgsql as $ratchet$
declare
  min_dead_entries constant integer := 1000;
  began_at constant timestamptz := clock_timestamp();
  dead_before constant bigint := dead_entries_read();
  placed admission_cursor;
  last_no bigint;
begin
  perform skip_gaps(q.key::bigint, q.value::timestamptz) from current_cursors() c, jsonb_each_text(c.queues) q;
  select coalesce(jsonb_object_agg(l.stream, l.due_at), '{}'), '-infinity', array(select j.id from permit_holders(null) j), '{}',
         array(select s.ctid from limit_start s where s.bucket is not null order by s.bucket)
    into placed.queues, placed.changes_from, placed.holders, placed.new_holders, placed.unconfirmed_starts
    from first_queue_of_each_stream(null) l;
  perform from line_change c order by c.at limit 1;
  delete from admission_cursor o where o.no = (select c.no from current_cursors() c) returning o.no, o.open_transactions
    into last_no, placed.open_transactions;
  if coalesce(dead_entries_read() - dead_before, 0) < min_dead_entries then placed := null; end if;
  placed.no := coalesce(last_no, 0) + 1;
  -- The long pause keeps the renewals below about 1 % of the time.
  placed.renew_at := clock_timestamp() + greatest(interval '1 second', 300 * (clock_timestamp() - began_at));
  insert into admission_cursor select placed.*;
end
$ratchet$;

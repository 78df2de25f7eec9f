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
--
-- A fast drain also leaves many dead entries, but only for a moment. Cursors would keep its admissions from sharing the lock, so
-- they need the proof of has_old_snapshot. A single contender shares the lock with nobody, and need not wait for that proof.
create or replace function "ratchet".place_cursors() returns void language plpgsql as $ratchet$
declare
  min_dead_entries constant integer := 1000;
  began_at constant timestamptz := clock_timestamp();
  is_proven constant boolean := has_old_snapshot();
  -- Without the proof, only the second scan counts, because PostgreSQL reads every dead entry once.
  scans constant integer := case when is_proven then 1 when (select count(*) from contender) < 2 then 2 else 0 end;
  dead_before bigint := dead_entries_read();
  is_needed boolean := false;
  had_cursors boolean;
  placed admission_cursor;
  last_no bigint;
begin
  if is_proven then perform skip_gaps(q.key::bigint, q.value::timestamptz) from current_cursors() c, jsonb_each_text(c.queues) q; end if;
  for scan in 1 .. scans loop
    select coalesce(jsonb_object_agg(l.stream, l.due_at), '{}'), '-infinity', array(select j.id from permit_holders(null) j), '{}',
           array(select s.ctid from limit_start s where s.bucket is not null order by s.bucket)
      into placed.queues, placed.changes_from, placed.holders, placed.new_holders, placed.unconfirmed_starts
      from first_queue_of_each_stream(null) l;
    perform from line_change c order by c.at limit 1;
    is_needed := coalesce(dead_entries_read() - dead_before, 0) >= min_dead_entries;
    exit when not is_needed;
    dead_before := dead_entries_read();
  end loop;
  delete from admission_cursor o where o.no = (select c.no from current_cursors() c) returning o.no, o.open_transactions, o.holders is not null
    into last_no, placed.open_transactions, had_cursors;
  if not is_needed then placed := null; end if;
  placed.no := coalesce(last_no, 0) + 1;
  placed.renew_at := '-infinity';
  insert into admission_cursor select placed.*;
  -- The long pause keeps the renewals below about 1 % of the time. New cursors are checked sooner, because one slow statement
  -- may have caused them.
  perform postpone_renewal(case when had_cursors and is_needed then 300 * (clock_timestamp() - began_at) end);
end
$ratchet$;

-- The cursors of admissions, as they apply in the snapshot of the statement. See place_cursors. Without cursors, there is either
-- no row, or a row in which only "no" and may_renew are set.
create or replace function "ratchet".current_cursors() returns table (
  no bigint, may_renew boolean, queues jsonb, changes_from timestamptz, holders uuid[], unconfirmed_starts tid[]
) language sql stable as $ratchet$
  select c.no, clock_timestamp() not between coalesce(c.changes_from, '-infinity') and c.renew_at, c.queues,
         least(c.changes_from, (select min(t.value::timestamptz) from jsonb_each_text(c.open_transactions) t
                                 where pg_visible_in_snapshot(t.key::xid8, pg_current_snapshot()))),
         c.holders || c.new_holders, c.unconfirmed_starts
    from (select * from admission_cursor c order by c.no desc limit 1) c
$ratchet$;

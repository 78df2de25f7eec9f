-- Records in the cursors what an admission has written: the claimed jobs, the key queues "lines", and its rows of "limit_start".
create or replace function "ratchet".save_cursors(
  inout a "ratchet".admission_state, snapshot pg_snapshot, jobs "ratchet".job[], lines uuid[], start_rows tid[]
) language plpgsql as $ratchet$
declare
  -- Each new version of the row also stays until the old snapshot ends. PostgreSQL does not copy a long list that is unchanged,
  -- so "holders" is only rewritten when "new_holders" has reached this length.
  max_new_holders constant integer := 50;
begin
  a := move_cursors(a, lines || array(select j.line from unnest(jobs) j));
  update admission_cursor c
     set no = c.no + 1, queues = a.limits #> '{cursors,queues}',
         holders = case when cardinality(c.new_holders) < max_new_holders then c.holders
                        else array(select j.id from permit_holders(c.holders || c.new_holders) j) end,
         new_holders = case when cardinality(c.new_holders) < max_new_holders then c.new_holders else '{}' end
                       || array(select j.id from unnest(jobs) j),
         -- After 5 seconds, a confirmation changes nothing (see confirm_starts).
         unconfirmed_starts = start_rows || array(select s.ctid from limit_start s where s.ctid = any (c.unconfirmed_starts)
                                                     and (s.bucket is not null and s.at > a.clock - interval '5 seconds') is true),
         -- A change from before this transaction began is either applied by now, or belongs to one of the open transactions.
         changes_from = case when a.more_changes then (a.limits #>> '{cursors,changes_from}')::timestamptz else now() end,
         -- A snapshot does not list the open transactions from its xmax on. Those with a higher id than ours began to write after now().
         open_transactions = (
           select jsonb_object_agg(t.id, coalesce(c.open_transactions -> t.id, to_jsonb(c.changes_from))) from (
             select pg_snapshot_xip(snapshot)::text
             union all
             select generate_series(pg_snapshot_xmax(snapshot)::text::bigint, pg_current_xact_id()::text::bigint - 1)::text) t (id))
   where c.no = (select o.no from current_cursors() o);
end
$ratchet$;

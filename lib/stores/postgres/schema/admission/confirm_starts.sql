-- Confirms the starts of the bucket's earlier admissions, except for the jobs in "uncalled". The node has called their
-- handlers by now, so they count against their rates from this moment, which is never earlier than the real start.
-- An unconfirmed start counts for 5 seconds longer than its window.
create or replace function "ratchet".confirm_starts(a "ratchet".admission_state, uncalled jsonb) returns void language plpgsql as $ratchet$
declare
  -- The rows of limit_start that count the uncalled jobs, each as the text of its key and time.
  uncalled_starts text[] := '{}';
  start_rows constant tid[] := coalesce((select c.unconfirmed_starts from current_cursors() c),
                                        array(select u.ctid from limit_start u where u.bucket = a.bucket_id));
begin
  if start_rows = '{}' then return; end if;
  if uncalled is not null then
    -- A job that was canceled can still be called, but no longer shows its start. Its entry is null, so nothing is confirmed.
    uncalled_starts := array(
      select case when j.begun_at is not null then (t.turn, j.begun_at)::text end
        from jsonb_array_elements_text(uncalled) as o (id)
        left join lateral (select j.begun_at, coalesce(j.rate_turns, j.turns) as rate_turns from job j where j.id = o.id::uuid limit 1) j on true
        left join unnest(j.rate_turns) as t (turn) on true);
  end if;
  update limit_start s
     set bucket = null, at = least(a.clock, s.at + interval '5 seconds'),
         keep_until = s.keep_until - interval '5 seconds' + least(a.clock - s.at, interval '5 seconds')
   where s.ctid = any (array(
     select u.ctid from limit_start u
      where u.ctid = any (start_rows) and u.bucket is not distinct from a.bucket_id and (u.turn, u.at)::text <> all (uncalled_starts)
        for update skip locked));
end
$ratchet$;

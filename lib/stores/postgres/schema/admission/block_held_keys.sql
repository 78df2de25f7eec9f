-- Treats a key on hold as full, if its limit has a concurrency per key but one shared rate. rate_room applies all other
-- holds, but never sees the keys of such a limit.
create or replace function "ratchet".block_held_keys(inout a "ratchet".admission_state) language plpgsql as $ratchet$
begin
  select a.full_permits || coalesce(jsonb_object_agg(h.turn, true), '{}'), least(a.next_at, min(h.until)) into a.full_permits, a.next_at
    from (select distinct a.limit_names[u.no] collate "C" as name from jsonb_to_recordset(a.limits -> 'uses') as u (no int, shared boolean, shared_rate boolean)
           where u.shared_rate and not u.shared) n
   cross join lateral (
     select h.turn, h.until from limit_hold h where h.turn > n.name || E'\t' and h.turn < n.name || E'\n' and h.until > a.clock offset 0) h;
end
$ratchet$;

-- Counts the holders of each permit that is in use.
create or replace function "ratchet".count_permits(inout a "ratchet".admission_state) language plpgsql as $ratchet$
begin
  select coalesce(jsonb_object_agg(t.turn, t.jobs) filter (where t.jobs < t.most), '{}'),
         coalesce(jsonb_object(array_agg(t.turn) filter (where t.jobs >= t.most), array_agg(''::text) filter (where t.jobs >= t.most)), '{}')
    into a.running, a.full_permits
    from (select turn, count(*) as jobs, permit_concurrency(a, turn) as most from (
      select h.turn collate "C" from held_permits((a.limits #>> '{cursors,holders}')::uuid[], a.clock) h) h group by 1 offset 0) t;
end
$ratchet$;

-- Applies the corrections of costs that handlers have reported, and returns CorrectedCosts. "corrections" is a JSON array of
-- {turn, amount, windowMs, slotMs}. A lower cost wakes the key queues that wait for its budget.
--
-- The function takes no lock of admissions. An admission that overlaps with it counts as having come first.
create or replace function "ratchet".correct_costs(offset_ms float8, corrections jsonb)
returns jsonb language plpgsql set search_path = "ratchet", pg_temp set enable_seqscan = off set jit = off as $ratchet$
declare
  clock constant timestamptz := clock_timestamp() + offset_ms * interval '1 millisecond';
  slotted constant jsonb := (
    select jsonb_agg(jsonb_build_object('slotMs', cost_slot((c.value -> 'windowMs')::float8, clock)) || c.value order by c.ordinality)
      from jsonb_array_elements(corrections) with ordinality as c);
  entry record;
  lowered text[] := '{}';
begin
  for entry in
    select c.turn collate "C" as turn, c."slotMs" as slot_ms, c.amount > 0 as is_higher, sum(c.amount) as amount, max(c."windowMs") as window_ms
      from jsonb_to_recordset(slotted) as c (turn text, "slotMs" bigint, amount numeric, "windowMs" float8) group by 1, 2, 3 order by 1, 2, 3
  loop
    if entry.is_higher then
      perform add_cost(entry.turn, entry.slot_ms, entry.amount, entry.window_ms, clock, null);
    else
      update limit_cost c set cost = greatest(0, c.cost + entry.amount) where c.turn = entry.turn and c.slot_ms = entry.slot_ms;
      lowered := lowered || entry.turn;
    end if;
  end loop;
  -- The table "line" may not show yet that an overlapping admission has skipped a queue, so every listed queue gets a change.
  insert into line_change (line, name)
  select distinct l.id, l.name from limit_waiter w cross join lateral (select l.id, l.name from line l where l.id = any (w.lines) offset 0) l
   where w.turn = any (lowered) and w.check_at + interval '5 seconds' > clock;
  return jsonb_build_object('slotsMs', jsonb_path_query_array(slotted, '$[*].slotMs'), 'mayStartJobs', found);
end
$ratchet$;

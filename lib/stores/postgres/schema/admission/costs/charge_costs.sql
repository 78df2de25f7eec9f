-- Charges the costs of the jobs that "admit" has just claimed, and confirms the bucket's earlier charges, except under the rates of the jobs
-- in "uncalled". "weighed" is the result "charges" of weigh_costs. Returns the charges of each claimed job, by the job's id.
--
-- Call this after "admit", in the same transaction. A bucket that confirmed first would hold rows that the admission before it needs, while
-- it waits for that admission's lock. Every writer of limit_cost takes its rows in the order of the primary key.
create or replace function "ratchet".charge_costs(bucket_id uuid, clock timestamptz, jobs "ratchet".job[], weighed jsonb, uncalled jsonb)
returns jsonb language plpgsql set search_path = "ratchet", pg_temp set enable_seqscan = off set enable_bitmapscan = off set jit = off as $ratchet$
declare
  charges jsonb;
  -- A job that was canceled can still be called, but no longer shows its rates. Its entry is null, so nothing is confirmed.
  uncalled_turns text[] := '{}';
  entry record;
begin
  if weighed is not null then
    select jsonb_object_agg(j.id, (
             select jsonb_agg(jsonb_strip_nulls(n) || jsonb_build_object(
                      'slotMs', cost_slot((n -> 'windowMs')::float8, clock), 'cost', case when (w -> 'mustFail')::boolean then '0' else n -> 'cost' end))
               from jsonb_array_elements(w -> 'needs') as n))
      into charges from unnest(jobs) j cross join lateral (select weighed -> j.id::text) as x (w) where w is not null;
  end if;
  if uncalled is not null then
    uncalled_turns := array(
      select t.turn from jsonb_array_elements_text(uncalled) as o (id)
        left join lateral (select coalesce(j.rate_turns, j.turns) as rate_turns from job j where j.id = o.id::uuid limit 1) j on true
        left join unnest(j.rate_turns) as t (turn) on true);
  end if;

  for entry in
    select c.turn, c.slot_ms, null::numeric as cost, null::float8 as window_ms from limit_cost c
     where c.buckets <> '{}' and bucket_id = any (c.buckets) and c.turn <> all (uncalled_turns)
    union all
    select n.turn collate "C", n."slotMs", sum(n.cost), max(n."windowMs")
      from jsonb_each(charges) as j cross join jsonb_to_recordset(j.value) as n (turn text, "slotMs" bigint, cost numeric, "windowMs" float8)
     where n.cost > 0 group by 1, 2
     order by 1, 2, 3 nulls first
  loop
    if entry.cost is null then
      update limit_cost c set buckets = array_remove(c.buckets, bucket_id), at = greatest(c.at, least(clock, c.at + interval '5 seconds'))
       where c.turn = entry.turn and c.slot_ms = entry.slot_ms;
    else
      perform add_cost(entry.turn, entry.slot_ms, entry.cost, entry.window_ms, clock, bucket_id);
    end if;
  end loop;
  return charges;
end
$ratchet$;

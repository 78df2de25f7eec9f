-- How much a job's priority has risen while the job waited. The formula must match claimOrder in jobs/definition/priority.ts.
create or replace function "ratchet".priority_boost(a "ratchet".admission_state, since timestamptz)
returns integer language sql stable as $ratchet$
  select case when a.boost_ms = 0 then 0 else least(floor(date_part('epoch', a.clock - since) * 1000 / a.boost_ms), 20)::int end
$ratchet$;

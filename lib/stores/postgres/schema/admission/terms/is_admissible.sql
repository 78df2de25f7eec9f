-- True if the job waits for exactly these permits and is due, and if the bucket can run it.
create or replace function "ratchet".is_admissible(a "ratchet".admission_state, j "ratchet".job, permits text[], rate_permits text[])
returns boolean language sql stable as $ratchet$
  select j.status = 3 and j.scheduled_at <= a.clock and j.lane = a.lane and j.priority = any (a.priorities)
     and fits_version(a, j.version, a.versions[array_position(a.handlers, j.name)])
     and j.turns = permits and j.rate_turns is not distinct from rate_permits
$ratchet$;

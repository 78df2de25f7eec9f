-- Finds out which permits are free, and which job names may start. The limits must have been read.
create or replace function "ratchet".find_free_permits(inout a "ratchet".admission_state) language plpgsql as $ratchet$
begin
  -- Count the permits before reading the first jobs of the key queues. A job that is released in between is then seen
  -- as running, as first in its queue, or as both, but is never missed.
  a := count_permits(a);
  if a.breakers is not null then a := apply_breakers(a); end if;
  a := find_open_names(a);
  if a.has_rates then a := block_held_keys(a); end if;
end
$ratchet$;

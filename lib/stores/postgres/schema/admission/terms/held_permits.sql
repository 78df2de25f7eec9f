-- The permits of running jobs, and of handlers that still run after a cancel or timeout. One statement reads both,
-- because a permit can move from "job" to "kept_permit" at any time. "holders" is the argument of permit_holders.
create or replace function "ratchet".held_permits(holders uuid[], clock timestamptz) returns table (turn text) language sql stable as $ratchet$
  select unnest(j.turns) from permit_holders(holders) j
  union all
  select unnest(k.turns) from (
    select k.* from kept_permit k
     where k.until > clock and (select b.status in ('active', 'completing') from bucket b where b.id = k.bucket)
     order by k.job_id) k
$ratchet$;

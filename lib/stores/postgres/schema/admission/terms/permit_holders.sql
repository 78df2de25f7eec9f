-- The running jobs that have limits. With cursors, "ids" lists all of them, and also jobs that no longer run.
create or replace function "ratchet".permit_holders(ids uuid[]) returns table (id uuid, turns text[]) language sql stable as $ratchet$
  (select j.id, j.turns from job j where ids is null and j.status = 1 and j.line is not null order by j.bucket)
  union all
  select j.id, j.turns from job j where j.id = any (ids) and j.status is not distinct from 1
$ratchet$;

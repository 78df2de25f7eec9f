-- The buckets that share a limit with this bucket, can run different jobs, and are claiming.
create or replace function "ratchet".active_rivals(a "ratchet".admission_state)
returns setof "ratchet".contender language sql stable as $ratchet$
  select c.* from contender c
   where c.kind <> a.kind and c.declared_names && a.limit_names
     and (select b.status = 'active' from bucket b where b.id = c.bucket)
     and (select l.paused_at from lane l where l.name = c.lane) is null
   order by c.bucket
$ratchet$;

-- Reads or inserts the bucket's row in "contender", and checks for rivals. A node of the test kit has a grace period of 0
-- and gets no row, because such a node does not poll for offers.
--
-- Rivals are buckets that share a limit, but can run different jobs. If a rival has a more urgent or older job, a
-- bucket leaves the permit to that rival, which is called an offer. An offer expires after 1250 ms. That is long enough
-- for a node that polls once a second, and keeps a full or dead node from blocking the others.
create or replace function "ratchet".find_rivals(inout a "ratchet".admission_state) language plpgsql as $ratchet$
begin
  select c.kind, c.slots, c.offered_at, c.reserved_until into a.kind, a.reported_slots, a.offered_at, a.reserved_until
    from contender c where c.bucket = a.bucket_id;
  if not found and a.has_due_queues and a.limit_names is not null
     and (select n.grace_ms > 0 from bucket b join node n on n.id = b.node_id where b.id = a.bucket_id) then
    delete from contender c where c.bucket = any (array(
      select o.bucket from contender o where (select true from bucket b where b.id = o.bucket) is null order by o.bucket));
    insert into contender as c (bucket, kind, lane, ranks, job_names, job_versions, declared, declared_names, features, aging_ms, slots)
    values (a.bucket_id, hashtextextended(row(a.lane, a.priorities, a.handlers, a.versions, a.limits - 'cursors', a.features, a.boost_ms)::text, 0),
            a.lane, a.priorities, a.handlers, a.versions, a.limits - 'cursors', a.limit_names, a.features, a.boost_ms, 0)
    returning c.kind, c.slots into a.kind, a.reported_slots;
  end if;
  a.has_rivals := a.kind is not null and (select true from active_rivals(a) limit 1) is true;
end
$ratchet$;

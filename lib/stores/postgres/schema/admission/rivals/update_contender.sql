-- Shows the rivals how many slots the bucket has left after claiming "jobs". While the bucket keeps its slots for an
-- offer, pending_at is postponed.
create or replace function "ratchet".update_contender(inout a "ratchet".admission_state, jobs "ratchet".job[], more boolean, has_left boolean)
language plpgsql as $ratchet$
declare
  missed_offer constant boolean := coalesce(a.offered_at <= a.clock - interval '1250 milliseconds', false);
begin
  -- A bucket that claims ahead has fast handlers and will soon have a free slot, so it reports at least one slot.
  a.reported_slots := greatest(a.free - (select count(j.begun_at) from unnest(jobs) j), (a.want > greatest(a.free, cardinality(jobs)))::int);
  -- An offer that the bucket does not take expires, even if the bucket keeps running admissions.
  if jobs is not null or missed_offer or not (more or has_left) then a.offered_at := null; end if;
  -- Reserve the slots after a missed offer. Otherwise a bucket that fills every slot with less urgent jobs would
  -- never have a free slot and a permit at the same time.
  if jobs is not null or more or not a.has_due_queues then a.reserved_until := null;
  elsif missed_offer then a.reserved_until := a.clock + interval '1 second';
  end if;
  if a.pending_at <= a.clock and a.reserved_until > a.clock then a.pending_at := a.reserved_until; end if;
  update contender c set slots = a.reported_slots, offered_at = a.offered_at, reserved_until = a.reserved_until
   where c.bucket = a.bucket_id and (c.slots, c.offered_at, c.reserved_until) is distinct from (a.reported_slots, a.offered_at, a.reserved_until);
end
$ratchet$;

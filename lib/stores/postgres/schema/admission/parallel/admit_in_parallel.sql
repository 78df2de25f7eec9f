-- Claims jobs under the shared lock. If neither is_done nor busy is true, the function has changed nothing and holds no
-- lock, and the admission needs the exclusive lock. Inside this function, the SQLSTATE RA001 stands for that case.
--
-- An admission that finds the lock taken comes here, and shares the lock with other admissions of ordered keys. The
-- rules:
-- 1. All ordered jobs of a key wait in one queue, so the queue's row in "line" serves as the lock of the key's permit.
-- 2. An admission first locks the row, then checks the permit, and then reads the first job, each in a new snapshot.
-- 3. One admission at a time consumes changes and inserts rows. It leaves the changes of the rows that it cannot lock.
-- 4. An admission never waits for a key, and never asks for the exclusive lock while it holds the shared lock.
create or replace function "ratchet".admit_in_parallel(
  inout a "ratchet".admission_state, first_due_at timestamptz,
  out jobs "ratchet".job[], out large_payloads jsonb, out cut_off boolean, out is_done boolean, out busy boolean
) language plpgsql as $ratchet$
declare
  claim record;
begin
  if a.among is not null or a.breakers is not null or a.pending_at <= a.clock then return; end if;
  a.first_due_at := first_due_at;
  select c.kind, c.slots into a.kind, a.reported_slots from contender c
   where c.bucket = a.bucket_id and c.offered_at is null and c.reserved_until is null;
  if not found or has_only_ordered_keys(read_limits(a)) is not true then return; end if;

  perform share_admission_lock(a);
  a := apply_unlocked_changes(a);
  if a.pending_at <= a.clock or not has_only_ordered_keys(a) then raise sqlstate 'RA001'; end if;
  a := find_open_names(a);
  if a.open_names is not null then a.locked_rows := lock_free_keys(a); end if;
  if a.locked_rows <> '{}' then
    claim := claim_one_per_key(a);
    if claim.is_done is not true then raise sqlstate 'RA001'; end if;
    jobs := claim.jobs;
    large_payloads := claim.large_payloads;
    cut_off := claim.cut_off;
  end if;
  -- The admission that holds the skipped rows or changes may not claim their jobs, so the bucket soon tries again.
  if a.locked_rows is not null or a.more_changes then a.next_at := least(a.next_at, a.clock + interval '20 milliseconds'); end if;
  a.more_changes := false;
  a.first_due_at := null;
  is_done := true;
exception
  when lock_not_available then busy := true;
  -- Only a rollback can release the shared lock and the rows.
  when sqlstate 'RA001' then null;
end
$ratchet$;

-- Takes the lock of lock_admissions in shared mode. The unused argument marks the function as a part of "admit", for grants.
create or replace function "ratchet".share_admission_lock(a "ratchet".admission_state) returns void
language plpgsql set lock_timeout = '500ms' as $ratchet$
begin
  perform pg_advisory_xact_lock_shared(hashtext('nestjs-ratchet admissions'), 'line'::regclass::oid::integer);
end
$ratchet$;

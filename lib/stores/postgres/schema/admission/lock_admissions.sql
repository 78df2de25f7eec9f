-- Keeps all other admissions out, until the commit. Returns false if the admission before did not end in time.
create or replace function "ratchet".lock_admissions() returns boolean language plpgsql set lock_timeout = '500ms' as $ratchet$
begin
  perform pg_advisory_xact_lock(hashtext('nestjs-ratchet admissions'), 'line'::regclass::oid::integer);
  return true;
exception when lock_not_available then
  return false;
end
$ratchet$;

-- True if the handler can run the job. A job with steps has 2100000000 added to its version, or 2050000000 if the keys of
-- its steps are hashed.
create or replace function "ratchet".fits_version(a "ratchet".admission_state, job_version integer, handler_version integer)
returns boolean language sql stable as $ratchet$
  select case when a.knows_hashed_keys and job_version between 2050000001 and 2097483647 and handler_version <= 47483647
              then job_version - 2050000000 else job_version % 2100000000 end <= handler_version
$ratchet$;

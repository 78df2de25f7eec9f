-- True if the idempotency key of a job for insert_job lasts while the job is live. A node of 0.4.0 does not say so, and its
-- default period is one day.
create or replace function "ratchet".has_default_period(given jsonb) returns boolean language sql immutable
return coalesce((given -> 'key_lasts')::boolean, given ? 'key' and given -> 'key_ms' = '86400000');

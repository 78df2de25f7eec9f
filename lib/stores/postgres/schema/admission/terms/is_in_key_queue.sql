-- True if the job waits, or is paused and blocks its key queue. This is the condition of the index job_line.
create or replace function "ratchet".is_in_key_queue(j "ratchet".job) returns boolean language sql stable as $ratchet$
  select j.line is not null and (j.status = 3 or (j.status = 2 and j.line_order = 2))
$ratchet$;

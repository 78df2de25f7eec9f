-- Sorts the jobs of a key queue, as the index job_line does. An ordered job that has run keeps the position of its enqueue.
create or replace function "ratchet".key_queue_position(j "ratchet".job) returns timestamptz language sql stable as $ratchet$
  select case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end
$ratchet$;

-- Like is_handler_queue, but the queue must also be due, and need no permit that is known to be used up.
-- A job that continues after a wait costs nothing, so no budget closes its queue.
create or replace function "ratchet".is_open_queue(a "ratchet".admission_state, l "ratchet".line, job_name text, handler_version integer, stream_no integer)
returns boolean language sql stable as $ratchet$
  select is_handler_queue(a, l, job_name, handler_version, stream_no) and l.due_at <= a.clock
     and not a.full_permits ?| l.turns and not (a.has_rates and (
       a.spent_rates ?| coalesce(l.rate_turns, l.turns)
       or (l.resumed_after is null and (a.limits -> 'spent_budgets' ?| coalesce(l.rate_turns, l.turns)) is true)))
$ratchet$;

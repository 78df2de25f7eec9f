-- Returns the debounce key that an orderKey states, as bareDebounceKeyOf in store/jobs/new-job.ts does. Returns null unless a worker
-- has declared the job as debounced, and without perTenant. The function runs as its owner, for a role that may only enqueue.
create or replace function "ratchet".stated_debounce_key(name text, order_key text)
returns text language plpgsql stable security definer set search_path to "ratchet", pg_temp as $ratchet$
begin
  return (select (q.rule ->> 'limit') || E'\t' || case when q.rule ->> 'keySource' = 'payload' then order_key else '' end
            from queue_rule q where q.job_name = name and q.rule -> 'followsTenant' is not null);
end
$ratchet$;

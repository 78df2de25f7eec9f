-- True if the job's next execution continues after a wait, or runs its compensations, as in isResumedJob of store/rules/budgets.ts.
-- A job with a cost is not resumed while it waits for a retry, also of a step, because it pays for that retry.
create or replace function "ratchet".is_resumed(j "ratchet".job) returns boolean language sql stable as $ratchet$
  select j.undo is not distinct from 2
      or (j.waits is not null and (j.turns is null or E'#feature\trate-cost' <> all (j.turns)
          or (j.metadata #>> '{ratchet:extras,carried,isForRetry}' is distinct from 'true'
              and (j.failures + j.crashes = 0 or j.metadata #>> '{ratchet:extras,waitedIn}' is not distinct from j.executions::text))))
$ratchet$;

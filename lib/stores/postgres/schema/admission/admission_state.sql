-- What one call of "admit" knows so far. Each step takes this state as its argument "a".
create type "ratchet".admission_state as (
  -- The arguments of "admit". read_cursors adds the key "cursors" to "limits". This type must get no further attribute, because an
  -- admission that has waited for that migration would continue with a state that lacks the attribute.
  offset_ms float8, bucket_id uuid, priorities smallint[], floors timestamptz[], want integer, free integer, handlers text[],
  versions integer[], limits jsonb, boost_ms float8, suspect boolean, alone boolean, among uuid[],
  -- Facts about the bucket and its node. "streams" has each priority twice, because 5 is added for the queues of woken jobs.
  lane text, features text[], knows_hashed_keys boolean, breakers jsonb, streams integer[], claim_base bigint,
  -- In a fair round, woken jobs that could starve other jobs get no head start.
  is_fair_round boolean,
  -- The current time, when to admit again, and when the first job without limits is due.
  clock timestamptz, next_at timestamptz, pending_at timestamptz,
  -- True if apply_queue_changes has left changes for the next admission.
  more_changes boolean,
  -- From read_limits, with one entry for each declared limit. "keep_ms" says how long starts are kept. It also covers the
  -- window declared in code, which applies again when an override ends.
  limit_names text[], concurrencies integer[], rates integer[], windows_ms float8[], keep_ms float8[], paused boolean[],
  -- "strict_limits" have a concurrency of 1. Holds and open breakers also set "has_rates".
  strict_limits text[], has_rates boolean, has_key_numbers boolean, has_open_breakers boolean,
  -- Objects keyed by permit. "running" counts the holders where permits are still free. The others list what is used up.
  running jsonb, full_permits jsonb, spent_rates jsonb,
  -- From find_open_names: the handlers whose jobs may start, and how many jobs at most.
  open_names text[], open_versions integer[], open_counts integer[], has_due_queues boolean,
  -- From lock_free_keys: the rows of "line" that may be claimed from. Null under the exclusive lock.
  locked_rows tid[],
  -- If set, searches of "line" start at this due time. That skips the index entries of the rows that claims have moved,
  -- which PostgreSQL cannot discard while overlapping admissions may still see them. With cursors, it is infinity, and applies
  -- to the streams that have no cursor.
  first_due_at timestamptz,
  -- From find_rivals. All but the first come from the bucket's row in "contender", and are null without that row.
  has_rivals boolean, kind bigint, reported_slots integer, offered_at timestamptz, reserved_until timestamptz
);

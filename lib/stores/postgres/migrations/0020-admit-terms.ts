/**
 * The state of an admission, and the expressions that several of its steps use (see 0020-admit.ts). The SQL must not
 * change once it is released.
 *
 * PostgreSQL inlines these functions when it plans a statement, so they cost no call and can match an index. For that, a
 * function must be one SELECT, stable, not strict, and without a SET clause. A scalar function must also have no subquery.
 */
export const ADMIT_TERMS = String.raw`
-- The type remains if the tables were dropped, or if this migration runs again. The app's own type of this name must never
-- be dropped, so the type is recognized by a function that takes it.
create function $schema$.drop_admission_state() returns void language plpgsql set search_path = $schema$, pg_temp as $ratchet$
begin
  if exists (select from pg_proc where proname = 'rank_against_rivals' and proargtypes[0] = to_regtype('admission_state')) then
    drop type admission_state cascade;
  end if;
end
$ratchet$;
select $schema$.drop_admission_state();
drop function $schema$.drop_admission_state();

-- What one call of "admit" knows so far. Each step takes this state as its argument "a".
create type $schema$.admission_state as (
  -- The arguments of "admit".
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
  -- which PostgreSQL cannot discard while overlapping admissions may still see them. Null under the exclusive lock.
  first_due_at timestamptz,
  -- From find_rivals. All but the first come from the bucket's row in "contender", and are null without that row.
  has_rivals boolean, kind bigint, reported_slots integer, offered_at timestamptz, reserved_until timestamptz
);

-- The names in these bodies are only found with the search path of "admit".
set local check_function_bodies = off;

-- How many jobs may hold a permit at once, or null if unlimited. The limit of a debounced job also applies on a node that
-- does not declare it. A caller that knows the position of the limit in limit_names can pass it as limit_no.
create or replace function $schema$.permit_concurrency(a $schema$.admission_state, permit text, limit_no integer default null)
returns integer language sql stable as $ratchet$
  select coalesce(case when a.has_key_numbers then (key_numbers(permit)).concurrency end,
                  a.concurrencies[coalesce(limit_no, array_position(a.limit_names, split_part(permit, E'\t', 1)))],
                  case when split_part(permit, E'\t', 1) collate "C" like '%#debounce' then 1 end)
$ratchet$;

-- How many starts the rate of a permit allows in one window, or null if there is no rate.
create or replace function $schema$.permit_rate(a $schema$.admission_state, permit text, limit_no integer default null)
returns integer language sql stable as $ratchet$
  select coalesce(case when a.has_key_numbers then (key_numbers(permit)).rate_max end,
                  a.rates[coalesce(limit_no, array_position(a.limit_names, split_part(permit, E'\t', 1)))])
$ratchet$;

-- The window of a permit's rate.
create or replace function $schema$.permit_window_ms(a $schema$.admission_state, permit text)
returns float8 language sql stable as $ratchet$
  select coalesce(case when a.has_key_numbers then (key_numbers(permit)).rate_ms end,
                  a.windows_ms[array_position(a.limit_names, split_part(permit, E'\t', 1))])
$ratchet$;

-- How much a job's priority has risen while the job waited. The formula must match claimOrder in jobs/priority.ts.
create or replace function $schema$.priority_boost(a $schema$.admission_state, since timestamptz)
returns integer language sql stable as $ratchet$
  select case when a.boost_ms = 0 then 0 else least(floor(date_part('epoch', a.clock - since) * 1000 / a.boost_ms), 20)::int end
$ratchet$;

-- True if the handler can run the job. A job with steps has 2100000000 added to its version, or 2050000000 if the keys of
-- its steps are hashed. For a node that does not know hashed keys, such a job counts as too new.
create or replace function $schema$.fits_version(a $schema$.admission_state, job_version integer, handler_version integer)
returns boolean language sql stable as $ratchet$
  select case when a.knows_hashed_keys and job_version between 2050000001 and 2097483647 and handler_version <= 47483647
              then job_version - 2050000000 else job_version % 2100000000 end <= handler_version
$ratchet$;

-- True if the job waits, or is paused and blocks its key queue. This is the condition of the index job_line.
create or replace function $schema$.is_in_key_queue(j $schema$.job) returns boolean language sql stable as $ratchet$
  select j.line is not null and (j.status = 3 or (j.status = 2 and j.line_order = 2))
$ratchet$;

-- Sorts the jobs of a key queue, as the index job_line does. An ordered job that has run keeps the position of its enqueue.
create or replace function $schema$.key_queue_position(j $schema$.job) returns timestamptz language sql stable as $ratchet$
  select case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end
$ratchet$;

-- True if the job waits for exactly these permits and is due, and if the bucket can run it.
create or replace function $schema$.is_admissible(a $schema$.admission_state, j $schema$.job, permits text[], rate_permits text[])
returns boolean language sql stable as $ratchet$
  select j.status = 3 and j.scheduled_at <= a.clock and j.lane = a.lane and j.priority = any (a.priorities)
     and fits_version(a, j.version, a.versions[array_position(a.handlers, j.name)])
     and j.turns = permits and j.rate_turns is not distinct from rate_permits
$ratchet$;

-- The number of a job's next claim. It is above every number that a failover may have lost.
create or replace function $schema$.next_claim_seq(a $schema$.admission_state, j $schema$.job)
returns bigint language sql stable as $ratchet$
  select greatest(j.claim_seq + 1, case when j.claim_seq < a.claim_base + 999999 then a.claim_base + 1
                                        else (date_part('epoch', now()) * 1000)::bigint end)
$ratchet$;

-- True if the key queue is in this stream of the handler, and the node can run its first job. The permits for features
-- come last, so other jobs need no call of has_features.
create or replace function $schema$.is_handler_queue(a $schema$.admission_state, l $schema$.line, job_name text, handler_version integer, stream_no integer)
returns boolean language sql stable as $ratchet$
  select l.stream = hashtextextended(job_name || E'\t' || a.lane collate "C", stream_no) and l.due_at >= coalesce(a.first_due_at, '-infinity')
     and l.name = job_name and l.lane = a.lane and l.priority = stream_no % 5 and fits_version(a, l.version, handler_version)
     and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(a.features, l.turns))
$ratchet$;

-- Like is_handler_queue, but the queue must also be due, and need no permit that is known to be used up.
create or replace function $schema$.is_open_queue(a $schema$.admission_state, l $schema$.line, job_name text, handler_version integer, stream_no integer)
returns boolean language sql stable as $ratchet$
  select is_handler_queue(a, l, job_name, handler_version, stream_no) and l.due_at <= a.clock
     and not a.full_permits ?| l.turns and not (a.has_rates and a.spent_rates ?| coalesce(l.rate_turns, l.turns))
$ratchet$;

-- For each handler, when its first key queue is due. "which" is the constant 'due', 'later' or 'all'.
create or replace function $schema$.first_key_queues(a $schema$.admission_state, which text)
returns table (name text, version integer, due_at timestamptz) language sql stable as $ratchet$
  select h.name, h.version, min(l.due_at)
    from unnest(a.handlers, a.versions) as h (name, version) cross join unnest(a.streams) as p
   cross join lateral (
     select l.due_at from line l
      where is_handler_queue(a, l, h.name, h.version, p)
        and case which when 'due' then l.due_at <= a.clock when 'later' then l.due_at > a.clock when 'all' then true end
      order by l.stream, l.due_at limit 1) l
   group by h.name, h.version
$ratchet$;

-- The permits of running jobs, and of handlers that still run after a cancel or timeout. One statement reads both,
-- because a permit can move from "job" to "kept_permit" at any time.
create or replace function $schema$.held_permits(a $schema$.admission_state) returns table (turn text) language sql stable as $ratchet$
  (select unnest(j.turns) from job j where j.status = 1 and j.line is not null order by j.bucket)
  union all
  select unnest(k.turns) from (
    select k.* from kept_permit k
     where k.until > a.clock and (select b.status in ('active', 'completing') from bucket b where b.id = k.bucket)
     order by k.job_id) k
$ratchet$;

-- The buckets that share a limit with this bucket, can run different jobs, and are claiming.
create or replace function $schema$.active_rivals(a $schema$.admission_state)
returns setof $schema$.contender language sql stable as $ratchet$
  select c.* from contender c
   where c.kind <> a.kind and c.declared_names && a.limit_names
     and (select b.status = 'active' from bucket b where b.id = c.bucket)
     and (select l.paused_at from lane l where l.name = c.lane) is null
   order by c.bucket
$ratchet$;

set local check_function_bodies to default;
`;

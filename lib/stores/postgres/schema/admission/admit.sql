-- Claims jobs that wait for limits. This is a function for two reasons: permits must be counted in a snapshot that is
-- taken after the lock, and the lock must not be held across a round trip.
-- "limits" holds the limits that the node declares:
--   {"rules": [{name, concurrency, max, ms}], "uses": [{job, no, shared, shared_rate}], "hashed_keys": true,
--    "breakers": {name: scope}, "costs": [name]}
-- Every node sends "hashed_keys". Nodes without a breaker leave out "breakers", and nodes without a rate with a cost leave out "costs".
-- Such a rate counts no starts here, so it only keeps its jobs from being claimed ahead. The files in costs/ apply it.
-- "uncalled" lists the ids of the jobs from earlier admissions whose handlers the bucket has yet to call, if there are any.
-- "want" is the most jobs to claim. The first "free" of them start at once, and the others are claimed ahead.
-- "suspect" allows one job that is suspected of crashes. With "alone", no slots are left for jobs without limits.
-- "among" restricts the admission to these jobs and their children, for manualRatchet.
--
-- limits/admit.ts calls this function, and lists its rules. The other files of this folder are its steps. The steps
-- inherit the settings of "admit". Even those that only read are volatile, so that each of their statements takes a new
-- snapshot.
--
-- The functions in terms/ are inlined when PostgreSQL plans a statement, so they cost no call and can match an index.
-- For that, a function must be one SELECT, stable, not strict, and without a SET clause. A scalar function must also
-- have no subquery.
--
-- Terms in the SQL:
-- - "turn" is a permit, written as a limit's name, a tab and a key. "room" is the number of free permits.
-- - "line" is a key queue, which holds jobs that wait for the same permits. "head" is the first job of that queue.
-- - "stream" is the key queues of one job name, lane and priority. "fronts" are the queues that a search takes jobs
--   from.
-- - A job's "status" is 0 for pending, 1 for running, 2 for paused and 3 for waiting.
-- - "line_order" is 0 for an unordered queue, 1 for an ordered queue, and 2 if a failed or paused job also blocks the
--   queue.
create or replace function "ratchet".admit(
  offset_ms float8, bucket_id uuid, bucket_epoch integer, priorities smallint[], floors timestamptz[], want integer, free integer,
  handlers text[], versions integer[], limits jsonb, boost_ms float8, suspect boolean, alone boolean, among uuid[],
  out bucket_status text, out jobs "ratchet".job[], out large_payloads jsonb, out counted boolean, out cut_off boolean, out busy boolean,
  out clock timestamptz, out next_at timestamptz, out pending_at timestamptz
) language plpgsql set search_path = "ratchet", pg_temp
  -- These are the planner settings of a worker's connections. The test kit uses other connections, which would plan the
  -- large statements again for each call.
  set plan_cache_mode = force_generic_plan set jit = off set enable_seqscan = off set enable_bitmapscan = off set enable_hashjoin = off
  set enable_mergejoin = off set enable_material = off set enable_memoize = off set enable_incremental_sort = off
as $ratchet$
declare
  a admission_state;
  shared record;
  shortcut record;
  search record;
  spent record;
  is_done boolean := false;
  more boolean := false;
  -- True if any search has left a permit to a rival.
  has_left boolean := false;
  dead_before constant bigint := dead_entries_read();
  has_cursors boolean;
  wants_cursors boolean;
  is_renewal_due boolean := false;
  needs_exclusive_lock boolean := false;
  cursors record;
  -- Null unless this admission uses cursors.
  cursor_snapshot pg_snapshot;
  changes_from timestamptz;
  moved_queues uuid[];
  start_rows tid[];
begin
  -- Claim numbers come from the current generation of the database.
  a.claim_base := enter_generation(0);
  clock := clock_timestamp() + offset_ms * interval '1 millisecond';
  -- "uncalled" is removed, because the rest of "limits" tells which buckets are of the same kind.
  -- Fair rounds are chosen at random, because a counter could fall into step with the admissions of another limit.
  select offset_ms, bucket_id, priorities, floors, want, free, handlers, versions, boost_ms, suspect, alone, among, clock,
         case when limits ? 'uncalled' then limits - 'uncalled' else limits end, limits ? 'hashed_keys', limits -> 'breakers',
         array(select p + woken from unnest(priorities) as p, unnest(array[0, 5]) as woken), random() * 4 < 1, false, '{}'::jsonb
    into a.offset_ms, a.bucket_id, a.priorities, a.floors, a.want, a.free, a.handlers, a.versions, a.boost_ms, a.suspect, a.alone, a.among, a.clock,
         a.limits, a.knows_hashed_keys, a.breakers,
         a.streams, a.is_fair_round, a.has_open_breakers, a.spent_rates;

  -- Share-lock the bucket like every other claim, so that a node that takes the bucket away waits for this admission.
  select b.lane, case when b.status = 'active' and exists (select from lane l where l.name = b.lane and l.paused_at is not null)
                      then 'paused' else b.status end, (select n.features from node n where n.id = b.node_id and n.epoch = b.node_epoch),
         (select c.holders from current_cursors() c) is not null
    into a.lane, bucket_status, a.features, has_cursors
    from bucket b where b.id = bucket_id and b.epoch = bucket_epoch and b.status in ('active', 'completing') for share of b;
  perform confirm_starts(a, limits -> 'uncalled');
  if bucket_status is distinct from 'active' then return; end if;

  pending_at := first_pending_at(a);
  if want = 0 then
    next_at := clock;
    return;
  end if;
  -- Read both tables in one snapshot, so that every change is visible either in "line_change" or in "line".
  -- With cursors, this check is left out, because another admission could move the cursors before the tables are read.
  if not has_cursors then
    select case when (select true from line_change c order by c.at limit 1) then clock else min(l.due_at) end into next_at
      from first_key_queues(a, 'all') l;
    if next_at is null or next_at > clock then return; end if;
  end if;

  a.pending_at := pending_at;
  -- A check that has met many dead entries is the first sign of an old snapshot.
  wants_cursors := has_cursors or dead_entries_read() - dead_before >= 2000;
  -- The exclusive lock needs fewer statements, so the lock is only shared if admissions overlap.
  if not pg_try_advisory_xact_lock(hashtext('nestjs-ratchet admissions'), 'line'::regclass::oid::integer) then
    -- Admissions may overlap for a whole backup, so they also look for an old snapshot. Only the exclusive lock can place cursors.
    if wants_cursors and not has_cursors then
      select c.may_renew into is_renewal_due from current_cursors() c;
      needs_exclusive_lock := case when not found then true when is_renewal_due then has_old_snapshot() else false end;
    end if;
    if not needs_exclusive_lock then
      -- With unapplied changes, next_at is the current time, and the first queue is unknown.
      shared := admit_in_parallel(a, nullif(next_at, clock));
      is_done := shared.is_done is true;
      busy := shared.busy;
    end if;
    if not is_done and busy is not true then busy := not lock_admissions(); end if;
    if busy then
      next_at := clock + interval '1 second';
      return;
    end if;
  end if;

  if is_done then
    a := shared.a;
    jobs := shared.jobs;
    large_payloads := shared.large_payloads;
    cut_off := shared.cut_off;
    if is_renewal_due then perform postpone_renewal(null); end if;
  else
    cursors := read_cursors(a, wants_cursors);
    a := cursors.a;
    cursor_snapshot := cursors.snapshot;
    shortcut := claim_only_job(a);
    if shortcut.jobs is not null then
      jobs := shortcut.jobs;
      if cursor_snapshot is not null then perform save_cursors(a, cursor_snapshot, jobs, null, null); end if;
      clock := shortcut.clock;
      next_at := clock;
      return;
    end if;
    a := apply_queue_changes(a);
    a := find_free_permits(a);
    a := find_rivals(a);
  end if;
  clock := a.clock;

  if not is_done and a.open_names is not null and a.strict_limits <> '{}' and among is null and not a.has_rivals and (pending_at <= clock) is not true then
    shortcut := claim_one_per_key(a);
    jobs := shortcut.jobs;
    large_payloads := shortcut.large_payloads;
    cut_off := shortcut.cut_off;
    is_done := shortcut.is_done is true;
  end if;
  more := is_done and (jobs is not null or cut_off is true);

  -- A search that claims nothing is repeated without the permits that blocked it, because other keys may be further back.
  for round in 1 .. case when a.open_names is null or is_done then 0 else 5 end loop
    search := claim_in_fair_order(a);
    jobs := search.jobs;
    large_payloads := search.large_payloads;
    cut_off := search.cut_off;
    start_rows := search.start_rows;
    counted := search.counted;
    moved_queues := moved_queues || search.moved_queues;
    more := search.more;
    a.next_at := search.next_at;
    exit when jobs is not null;
    if search.spent_budgets is not null then
      a.limits := jsonb_set(a.limits, '{spent_budgets}', coalesce(a.limits -> 'spent_budgets', '{}') || search.spent_budgets);
    end if;
    if search.left_permits is not null or search.left_rates is not null or search.left_trials is not null then
      has_left := true;
      a.full_permits := a.full_permits || coalesce(search.left_permits, '{}');
      a.spent_rates := a.spent_rates || coalesce(search.left_rates, '{}');
      if search.left_trials is not null then a := find_open_names(block_breakers(a, search.left_trials)); end if;
    elsif search.spent_budgets is null then
      exit when not (search.has_moved_queues and a.has_rates);
      spent := find_spent_rates(a);
      a.next_at := spent.next_at;
      exit when spent.permits is null;
      a.spent_rates := a.spent_rates || spent.permits;
    end if;
  end loop;

  -- Only a few expired starts are deleted at a time, because other admissions wait for the lock. With cursors, the search begins
  -- with the starts that have expired since the last admission, and reads the older ones only after a renewal.
  if counted or cursor_snapshot is not null then
    changes_from := a.limits #>> '{cursors,changes_from}';
    delete from limit_start s where s.ctid = any (array(
      select o.ctid from limit_start o where o.keep_until >= coalesce(changes_from, '-infinity') and o.keep_until < least(clock, now())
       order by o.keep_until limit case when changes_from = '-infinity' then 20000 else 2 * want + 100 end for update skip locked));
  end if;
  if cursor_snapshot is not null then a := save_cursors(a, cursor_snapshot, jobs, moved_queues, start_rows); end if;
  if a.has_rivals or a.reported_slots = 0 or a.offered_at is not null then
    a := update_contender(a, jobs, more, has_left);
    pending_at := a.pending_at;
  end if;

  -- The bucket soon checks whether the rival has taken the permit.
  if has_left then a.next_at := least(a.next_at, clock + interval '100 milliseconds'); end if;
  if more or a.more_changes then
    next_at := clock;
  else
    select least(a.next_at, min(l.due_at)) into next_at from first_key_queues(a, 'later') l;
  end if;
end
$ratchet$;

-- Returns the jobs that the bucket "rival" would claim now with "slots" free slots, under the limits that it declares. The
-- steps are those of the rival's own admission. Returns null if that bucket has no key queue at all.
-- The only write is that apply_breakers notes ended trials, which any admission may do under the exclusive lock.
create or replace function "ratchet".choose_for_rival(a "ratchet".admission_state, rival "ratchet".contender, slots integer)
returns jsonb language plpgsql as $ratchet$
declare
  r admission_state;
  first_due_at timestamptz;
begin
  select a.clock, a.is_fair_round, a.more_changes, rival.lane, rival.ranks, rival.job_names, rival.job_versions, rival.features, rival.aging_ms,
         rival.declared, rival.declared ? 'hashed_keys', rival.declared -> 'breakers',
         array(select p + woken from unnest(rival.ranks) as p, unnest(array[0, 5]) as woken), slots, slots, true, false, false, false, '{}'::jsonb
    into r.clock, r.is_fair_round, r.more_changes, r.lane, r.priorities, r.handlers, r.versions, r.features, r.boost_ms,
         r.limits, r.knows_hashed_keys, r.breakers,
         r.streams, r.want, r.free, r.suspect, r.alone, r.has_rivals, r.has_open_breakers, r.spent_rates;
  if a.limits ? 'cursors' then select jsonb_set(r.limits, '{cursors}', a.limits -> 'cursors'), a.first_due_at into r.limits, r.first_due_at; end if;
  select min(l.due_at) into first_due_at from first_key_queues(r, 'all') l;
  if first_due_at is null then return null; end if;
  if first_due_at <= r.clock then r := find_free_permits(read_limits(r)); end if;
  if r.open_names is null then return '[]'; end if;
  r.pending_at := first_pending_at(r);
  return coalesce((choose_in_fair_order(r, true)).rival_jobs, '[]');
end
$ratchet$;

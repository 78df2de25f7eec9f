/**
 * The steps of an admission (see 0020-admit.ts) that find out which permits are free. The SQL must not change once it is
 * released.
 */
export const ADMIT_PERMITS = String.raw`
-- Confirms the starts of the bucket's earlier admissions, except for the jobs in "uncalled". The node has called their
-- handlers by now, so they count against their rates from this moment, which is never earlier than the real start.
-- An unconfirmed start counts for 5 seconds longer than its window.
create or replace function $schema$.confirm_starts(a $schema$.admission_state, uncalled jsonb) returns void language plpgsql as $ratchet$
declare
  -- The rows of limit_start that count the uncalled jobs, each as the text of its key and time.
  uncalled_starts text[] := '{}';
begin
  if uncalled is not null then
    -- A job that was canceled can still be called, but no longer shows its start. Its entry is null, so nothing is confirmed.
    uncalled_starts := array(
      select case when j.begun_at is not null then (t.turn, j.begun_at)::text end
        from jsonb_array_elements_text(uncalled) as o (id)
        left join lateral (select j.begun_at, coalesce(j.rate_turns, j.turns) as rate_turns from job j where j.id = o.id::uuid limit 1) j on true
        left join unnest(j.rate_turns) as t (turn) on true);
  end if;
  update limit_start s
     set bucket = null, at = least(a.clock, s.at + interval '5 seconds'),
         keep_until = s.keep_until - interval '5 seconds' + least(a.clock - s.at, interval '5 seconds')
   where s.ctid = any (array(
     select u.ctid from limit_start u where u.bucket = a.bucket_id and (u.turn, u.at)::text <> all (uncalled_starts)
            for update skip locked));
end
$ratchet$;

-- Reads the numbers of the limits that the node declares, with the overrides that were made at run time.
create or replace function $schema$.read_limits(inout a $schema$.admission_state) language plpgsql as $ratchet$
begin
  select array_agg(n.name order by n.no), array_agg(n.concurrency order by n.no), array_agg(n.rate order by n.no),
         array_agg(n.span order by n.no), array_agg(greatest(n.span, n.ms) order by n.no),
         array_agg(n.is_paused order by n.no), array_agg(n.name) filter (where n.concurrency = 1),
         count(n.rate) > 0 or exists (select from limit_hold h where h.until > a.clock), bool_or(n.has_key_numbers) is true
    into a.limit_names, a.concurrencies, a.rates, a.windows_ms, a.keep_ms, a.paused, a.strict_limits, a.has_rates, a.has_key_numbers
    from (
      select d.no, d.name, coalesce(r.concurrency, d.concurrency) as concurrency, coalesce(r.rate_max, d.max) as rate,
             coalesce(r.rate_ms, d.ms) as span, d.ms, r.paused_at is not null as is_paused, r.has_key_numbers
        from rows from (jsonb_to_recordset(a.limits -> 'rules') as (name text, concurrency int, max int, ms float8))
             with ordinality as d (name, concurrency, max, ms, no)
        left join limit_rule r on r.name = d.name
    ) n;
  a.strict_limits := coalesce(a.strict_limits, '{}');
  if a.has_key_numbers then
    select bool_or((select true from limit_key k where k.turn > n.name || E'\t' and k.turn < n.name || E'\n' order by k.turn limit 1)) is true,
           a.has_rates or bool_or((select true from limit_key k where k.turn > n.name || E'\t' and k.turn < n.name || E'\n'
                                      and k.rate_max is not null order by k.turn limit 1)) is true
      into a.has_key_numbers, a.has_rates from unnest(a.limit_names) as n (name);
  end if;
end
$ratchet$;

-- Counts the holders of each permit that is in use.
create or replace function $schema$.count_permits(inout a $schema$.admission_state) language plpgsql as $ratchet$
begin
  select coalesce(jsonb_object_agg(t.turn, t.jobs) filter (where t.jobs < t.most), '{}'),
         coalesce(jsonb_object(array_agg(t.turn) filter (where t.jobs >= t.most), array_agg(''::text) filter (where t.jobs >= t.most)), '{}')
    into a.running, a.full_permits
    from (select turn, count(*) as jobs, permit_concurrency(a, turn) as most from (select h.turn collate "C" from held_permits(a) h) h group by 1 offset 0) t;
end
$ratchet$;

-- Blocks the jobs of every open breaker whose trial is running, or whose trial's report may still arrive.
create or replace function $schema$.apply_breakers(inout a $schema$.admission_state) language plpgsql as $ratchet$
declare
  trial record;
begin
  -- A trial can end without a report, for example because its node died.
  update limit_breaker b set trial_ended_at = a.clock where b.trial_job is not null and b.trial_ended_at is null
     and (select j.status = 1 and j.claim_seq = b.trial_seq from job j where j.id = b.trial_job) is not true;
  a.has_open_breakers := exists (
    select from jsonb_object_keys(a.breakers) as n (name)
     where (select true from limit_breaker b where b.is_open and b.turn >= n.name || E'\t' and b.turn < n.name || E'\n' order by b.turn limit 1));
  if not a.has_open_breakers then return; end if;
  a.has_rates := true;
  for trial in
    select b.turn, a.breakers ->> split_part(b.turn, E'\t', 1) as scope from limit_breaker b where b.trial_job is not null
           and coalesce(b.trial_ended_at > a.clock - interval '5000 milliseconds', true) order by b.turn
  loop
    if trial.scope = 'key' then a.full_permits := a.full_permits || jsonb_build_object(trial.turn, true);
    elsif trial.scope = 'rateKey' then a.spent_rates := a.spent_rates || jsonb_build_object(trial.turn, true);
    elsif trial.scope = 'all' and right(trial.turn, 1) = E'\t' then a.paused[array_position(a.limit_names, split_part(trial.turn, E'\t', 1))] := true;
    end if;
  end loop;
end
$ratchet$;

-- Finds out how many jobs of each name may start. Only the permits that all jobs of a name share count here, so that a
-- name which is blocked as a whole costs no search through its keys.
create or replace function $schema$.find_open_names(inout a $schema$.admission_state) language plpgsql as $ratchet$
begin
  with due as materialized (select * from first_key_queues(a, 'due')),
  uses as materialized (
    select u.job, a.paused[u.no] as is_paused, a.rates[u.no] is not null or u.shared or (a.breakers ? a.limit_names[u.no]) is true as needs_slot,
           r.free_at,
           least(r.room, case when u.shared and a.full_permits ? (a.limit_names[u.no] || E'\t') then 0
                              when u.shared then a.concurrencies[u.no] - coalesce((a.running ->> (a.limit_names[u.no] || E'\t'))::int, 0) end) as room
      from jsonb_to_recordset(a.limits -> 'uses') as u (job text, no int, shared boolean, shared_rate boolean)
     cross join lateral rate_room(a.limit_names[u.no] || E'\t', case when u.shared_rate then a.rates[u.no] end, a.windows_ms[u.no], a.clock) r
     where u.job in (select name from due)
  ),
  names as materialized (
    select d.name, d.version, max(u.free_at) as free_at,
           case when bool_or(u.is_paused) then 0
                -- Take one job more than there are free slots, to find out whether another job is waiting for a slot.
                else least(a.want, min(u.room), case when bool_or(u.needs_slot) then a.free + 1 end) end as most
      from due d left join uses u on u.job = d.name group by d.name, d.version
  )
  select array_agg(name) filter (where most > 0), array_agg(version) filter (where most > 0), array_agg(most) filter (where most > 0),
         min(coalesce(free_at, a.clock + interval '1 second'))
    into a.open_names, a.open_versions, a.open_counts, a.next_at from names;
  a.has_due_queues := a.next_at is not null;
end
$ratchet$;

-- Treats a key on hold as full, if its limit has a concurrency per key but one shared rate. rate_room applies all other
-- holds, but never sees the keys of such a limit.
create or replace function $schema$.block_held_keys(inout a $schema$.admission_state) language plpgsql as $ratchet$
begin
  select a.full_permits || coalesce(jsonb_object_agg(h.turn, true), '{}'), least(a.next_at, min(h.until)) into a.full_permits, a.next_at
    from (select distinct a.limit_names[u.no] collate "C" as name from jsonb_to_recordset(a.limits -> 'uses') as u (no int, shared boolean, shared_rate boolean)
           where u.shared_rate and not u.shared) n
   cross join lateral (
     select h.turn, h.until from limit_hold h where h.turn > n.name || E'\t' and h.turn < n.name || E'\n' and h.until > a.clock offset 0) h;
end
$ratchet$;

-- Finds used-up rates that several key queues share, such as the rate of a tenant, so that the next search skips all those
-- queues. If each search only postponed a few, the first would be due again before the queues behind them were reached.
create or replace function $schema$.find_spent_rates(a $schema$.admission_state, out permits jsonb, out next_at timestamptz)
language plpgsql as $ratchet$
begin
  select jsonb_object_agg(t.turn, true), least(a.next_at, min(r.free_at)) into permits, next_at from (
    select turn from unnest(a.open_names, a.open_versions) as n (name, version) cross join unnest(a.streams) as p
     cross join lateral (
       select l.turns, l.rate_turns from line l where is_open_queue(a, l, n.name, n.version, p) order by l.stream, l.due_at limit 2000
     ) l cross join unnest(coalesce(l.rate_turns, l.turns)) as turn
     group by turn having count(*) > 1
  ) t cross join lateral rate_room(t.turn, permit_rate(a, t.turn), permit_window_ms(a, t.turn), a.clock) r
   where r.room = 0;
end
$ratchet$;
`;

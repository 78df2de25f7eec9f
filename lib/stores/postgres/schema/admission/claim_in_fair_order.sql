-- One search for jobs under any limits: claims what choose_in_fair_order has chosen and locked, and counts the starts
-- against the rates. "more" is true if another admission may find jobs at once. left_permits, left_rates and left_trials
-- list what the search has left to rivals. moved_queues and start_rows list what the search has written in "line" and "limit_start".
-- The result of "admit" must keep its columns, so large_payloads also carries the argument "weighed" of charge_costs, as "charges".
create or replace function "ratchet".claim_in_fair_order(
  a "ratchet".admission_state, out jobs "ratchet".job[], out large_payloads jsonb, out counted boolean, out cut_off boolean,
  out more boolean, out next_at timestamptz, out has_moved_queues boolean, out left_permits jsonb, out left_rates jsonb, out left_trials text[],
  out moved_queues uuid[], out start_rows tid[], out spent_budgets jsonb
) language plpgsql as $ratchet$
declare
  choice record := choose_in_fair_order(a, false);
begin
  cut_off := choice.cut_off;
  more := choice.more;
  next_at := choice.next_at;
  left_permits := choice.left_permits;
  left_rates := choice.left_rates;
  left_trials := choice.left_trials;
  spent_budgets := choice.spent_budgets;
  moved_queues := choice.lines;
  has_moved_queues := moved_queues is not null;

  if choice.places is not null then
    with claimed as (
      update job j
         set status = 1, claim_seq = next_claim_seq(a, j), bucket = a.bucket_id,
             begun_at = case when j.ctid = any (choice.beginning) then a.clock end,
             executions = j.executions + (j.ctid = any (choice.beginning) is true)::int
       where j.ctid = any (choice.places)
      returning j as job, j.id, j.payload is null as is_large, coalesce(j.rate_turns, j.turns) as rate_turns
    ),
    started as (
      insert into limit_start (turn, last_no, starts, at, keep_until, bucket)
      select t.turn, t.starts + coalesce((select s.last_no from limit_start s where s.turn = t.turn order by s.turn desc, s.last_no desc limit 1), 0),
             t.starts, a.clock,
             a.clock + greatest(case when a.has_key_numbers then (key_numbers(t.turn)).rate_ms end,
                                a.keep_ms[array_position(a.limit_names, split_part(t.turn, E'\t', 1))]) * interval '1 millisecond'
                     + interval '5 seconds', a.bucket_id
        from (select turn, count(*) as starts from (select unnest(c.rate_turns) as turn from claimed c where a.has_rates) c group by turn) t
       where permit_rate(a, t.turn) is not null and (a.limits -> 'costs' ? split_part(t.turn, E'\t', 1)) is not true
      returning ctid as start_row
    )
    select array_agg(c.job), jsonb_object_agg(c.id, (select p.payload from job_payload p where p.job_id = c.id)) filter (where c.is_large),
           exists (select from started), array(select s.start_row from started s)
      into jobs, large_payloads, counted, start_rows from claimed c;
    if choice.charges <> '{}' then large_payloads := coalesce(large_payloads, '{}') || jsonb_build_object('charges', choice.charges); end if;
  end if;

  if choice.winning_buckets <> '{}' then update contender c set offered_at = a.clock where c.bucket = any (choice.winning_buckets); end if;
  -- A bucket with no key queue does not compete for permits. The bucket registers again when it finds a due queue.
  if choice.idle_buckets <> '{}' then delete from contender c where c.bucket = any (choice.idle_buckets); end if;
  if has_moved_queues then perform look_at_lines(choice.lines, choice.line_rows, choice.skip_until, a.strict_limits, a.clock); end if;
end
$ratchet$;

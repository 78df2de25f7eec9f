-- Decides which candidates fit into the rates with a cost, as weighCosts in store/rules/budgets.ts does. That file has the rules.
-- "places" has the rows of the candidates in fair order, and "sinces" the times from which they have waited.
--
-- "charges" has what a claim of each other job must charge. "skips" says until when to skip the queues of the refused jobs, and
-- "spent" lists the budgets that lack room. Unless the search is for a rival, the function saves the waiters, which needs the exclusive lock.
create or replace function "ratchet".weigh_costs(
  a "ratchet".admission_state, places tid[], sinces timestamptz[], is_rival boolean,
  out refused_ids uuid[], out charges jsonb, out skips jsonb, out spent jsonb, out next_at timestamptz
) language plpgsql as $ratchet$
declare
  job record;
  -- These arrays have one entry for each budget that a candidate needs.
  turns text[] := '{}';
  used numeric[] := '{}';
  taken numeric[] := '{}';
  is_full boolean[] := '{}';
  check_ats timestamptz[] := '{}';
  waiters limit_waiter[] := '{}';
  no integer;
  waiter limit_waiter;
  is_ahead boolean;
  -- The positions of the job's budgets in which the job may become the waiter.
  open_needs integer[];
  lacking integer;
  started_ids uuid[] := '{}';
  overdue_lines uuid[] := '{}';
begin
  select '{}', '{}', '{}', '{}' into refused_ids, charges, skips, spent;
  for job in
    select j.id, j.claim_seq, j.line, j.priority, c.since, j.priority + priority_boost(a, c.since) as level, j.expires_at, n.*
      from unnest(places, sinces) with ordinality as c (place, since, nth)
     cross join lateral (
       select j.*, e.expires_at, is_resumed(j) or (e.expires_at <= a.clock) is true as is_free from job j cross join lateral (
         -- A job with steps does not expire. The extra millisecond makes sure that the node finds the job expired too.
         select case when j.version <= 2050000000 then coalesce(j.first_due_at, j.scheduled_at) + interval '1 millisecond'
                  * (1 + coalesce(j.metadata #>> '{ratchet:extras,expiresInMs}', a.limits -> 'expiries' ->> j.name)::float8) end as expires_at) e
        where j.ctid = c.place offset 0) j
     cross join lateral (
       select array_agg(n.turn) as turns, array_agg(n.cost) as costs, array_agg(n.most) as mosts, array_agg(n.span_ms) as spans_ms,
              bool_or(n.cost > n.most) is true as must_fail,
              jsonb_agg(jsonb_build_object('turn', n.turn, 'cost', coalesce(n.cost, 0), 'windowMs', n.window_ms,
                                           'exceededMax', case when n.cost > n.most then n.most end)) as charges
         from (
           select n.*, greatest(n.span_ms, a.keep_ms[array_position(a.limit_names, split_part(n.turn, E'\t', 1))]) as window_ms from (
             -- A job that has its id as its rate key is only claimed to get its permits. A need without a cost is free, and never waits.
             select t.turn, permit_rate(a, t.turn) as most, permit_window_ms(a, t.turn) as span_ms,
                    case when j.is_free or right(t.turn, 36) = j.id::text then null
                         else (j.metadata #>> array['ratchet:extras', 'costs', split_part(t.turn, E'\t', 1)])::numeric end as cost
               from unnest(coalesce(j.rate_turns, j.turns)) as t (turn) where a.limits -> 'costs' ? split_part(t.turn, E'\t', 1)
           ) n order by right(n.turn, 1) = E'\t', n.span_ms desc, n.most, n.turn collate "C" offset 0
         ) n) n
     where n.turns is not null order by c.nth
  loop
    lacking := null;
    open_needs := '{}';
    for need in 1 .. case when job.must_fail then 0 else cardinality(job.turns) end loop
      continue when job.costs[need] is null;
      no := array_position(turns, job.turns[need]);
      if no is null then
        no := cardinality(turns) + 1;
        turns[no] := job.turns[need];
        used[no] := used_cost(turns[no], job.spans_ms[need], a.clock);
        taken[no] := 0;
        is_full[no] := false;
        waiters[no] := current_waiter(turns[no], job.mosts[need], a.clock);
      end if;
      waiter := waiters[no];
      is_ahead := (waiter.job_id <> job.id and waiter.job_id <> all (started_ids)
                   and (waiter.priority + priority_boost(a, waiter.since), job.since) >= (job.level, waiter.since)) is true;
      if not is_ahead and check_ats[no] is null then open_needs := open_needs || need; end if;
      if is_full[no] or used[no] + taken[no] + job.costs[need] + (case when is_ahead then waiter.cost else 0 end) > job.mosts[need] then
        lacking := need;
        exit;
      end if;
    end loop;

    if lacking is null then
      started_ids := started_ids || job.id;
      charges := charges || jsonb_build_object(job.id, jsonb_build_object('mustFail', job.must_fail, 'needs', job.charges));
      for need in 1 .. case when job.must_fail then 0 else cardinality(job.turns) end loop
        continue when job.costs[need] is null;
        no := array_position(turns, job.turns[need]);
        taken[no] := taken[no] + job.costs[need];
      end loop;
      continue;
    end if;

    refused_ids := refused_ids || job.id;
    is_full[no] := true;
    -- The earlier jobs may not get a slot, so only the next admission knows whether this job has to wait.
    continue when is_rival or taken[no] > 0;
    if check_ats[no] is null then
      check_ats[no] := least(
        job.expires_at,
        a.clock + case when not is_ahead and waiter.job_id is distinct from job.id then interval '1 second'
                       when not is_ahead and waiter.lines <@ array[job.line] then interval '30 seconds'
                       else least(greatest((a.clock - job.since) / 10, interval '1 second'), interval '30 seconds') end,
        case when is_ahead and waiter.check_at > a.clock then waiter.check_at when is_ahead then a.clock + interval '100 milliseconds' end,
        cost_fits_at(turns[no], job.mosts[lacking] - job.costs[lacking] - case when is_ahead then waiter.cost else 0 end, job.spans_ms[lacking], a.clock));
      spent := spent || jsonb_build_object(turns[no], true);
      next_at := least(next_at, check_ats[no]);
      if is_ahead and waiter.check_at <= a.clock then overdue_lines := overdue_lines || waiter.line; end if;
    end if;
    foreach lacking in array open_needs loop
      insert into limit_waiter as w (turn, job_id, claim_seq, line, cost, priority, since, check_at)
      values (job.turns[lacking], job.id, job.claim_seq, job.line, job.costs[lacking], job.priority, job.since, check_ats[no])
      on conflict (turn) do update set (job_id, claim_seq, line, cost, priority, since, check_at)
        = (excluded.job_id, excluded.claim_seq, excluded.line, excluded.cost, excluded.priority, excluded.since, excluded.check_at)
      returning w.* into waiter;
      waiters[array_position(turns, waiter.turn collate "default")] := waiter;
    end loop;
    continue when skips ? job.line::text;
    skips := skips || jsonb_build_object(job.line, check_ats[no]);
    update limit_waiter w set lines = job.line || w.lines[:15] where w.turn = turns[no] collate "C" and job.line <> all (w.lines);
  end loop;

  -- A queue that was skipped has moved behind the others, where a search may not reach it. A change gives the queue its position back.
  insert into line_change (line, name) select l.id, l.name from line l where l.id = any (overdue_lines) and l.due_at > l.since;
end
$ratchet$;

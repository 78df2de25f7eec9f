-- Applies the reports in order. Returns the position of each report that changed its breaker, counted from 1.
--
-- The function runs under the lock of admissions, so an admission never sees a breaker change. store/rules/breaker.ts
-- has the rules.
create or replace function "ratchet".report_to_breakers(offset_ms float8, reports jsonb, out no integer, out change text)
returns setof record language plpgsql set search_path = "ratchet", pg_temp as $ratchet$
declare
  ms constant interval := interval '1 millisecond';
  clock timestamptz;
  report record;
  breaker limit_breaker;
  kept_until timestamptz;
begin
  -- If a frozen node holds the lock, no other admission can run, so the reports are applied anyway.
  perform lock_admissions();
  clock := clock_timestamp() + offset_ms * ms;
  for report in
    select * from rows from (jsonb_to_recordset(reports) as (
      turn text, job uuid, seq bigint, claimed_at timestamptz, verdict text, failures integer, window_ms float8, hold_ms float8
    )) with ordinality as r order by r.ordinality
  loop
    no := report.ordinality;
    change := null;
    kept_until := clock + (greatest(report.window_ms, report.hold_ms) + 604800000) * ms;
    if report.verdict = 'failed' then
      insert into limit_breaker (turn, keep_until) values (report.turn, clock) on conflict do nothing;
    end if;
    select b.* into breaker from limit_breaker b where b.turn = report.turn collate "C" for update;
    continue when not found;

    if breaker.is_open then
      continue when (breaker.trial_job, breaker.trial_seq) is distinct from (report.job, report.seq);
      change := case report.verdict when 'succeeded' then 'closed' when 'failed' then 'reopened' else 'freed' end;
    else
      continue when report.verdict <> 'failed' or report.claimed_at < breaker.opened_at;
      breaker.failures := array(select f from unnest(breaker.failures) f where f > clock - report.window_ms * ms) || clock;
      if cardinality(breaker.failures) < report.failures then
        update limit_breaker b set failures = breaker.failures, keep_until = greatest(b.keep_until, clock + report.window_ms * ms)
         where b.turn = breaker.turn;
        continue;
      end if;
      change := 'opened';
      breaker.opened_at := clock;
    end if;

    update limit_breaker b
       set failures = '{}', is_open = change <> 'closed', opened_at = breaker.opened_at, keep_until = kept_until,
           trial_job = null, trial_seq = null, trial_ended_at = null
     where b.turn = breaker.turn;
    if change in ('opened', 'reopened') then
      insert into limit_hold as h (turn, until) values (breaker.turn, clock + report.hold_ms * ms)
      on conflict (turn) do update set until = excluded.until where h.until < excluded.until;
    end if;
    return next;
  end loop;
end
$ratchet$;

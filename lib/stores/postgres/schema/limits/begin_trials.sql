-- Makes each of the jobs the trial of its open breakers, and returns the ids of those jobs as a JSON array. Call this in
-- the transaction in which "admit" has claimed the jobs.
create or replace function "ratchet".begin_trials(breakers jsonb, jobs "ratchet".job[])
returns jsonb language plpgsql set search_path = "ratchet", pg_temp as $ratchet$
declare
  ids jsonb;
begin
  if (select true from limit_breaker b where b.is_open order by b.turn limit 1) is null then return null; end if;
  with begun as (
    update limit_breaker b set trial_job = t.id, trial_seq = t.claim_seq, trial_ended_at = null
      from (select j.id, j.claim_seq, open_breakers(breakers, j.turns, j.rate_turns) as turn from unnest(jobs) j) t
     where b.turn = t.turn collate "C" and b.is_open
    returning b.trial_job
  )
  select jsonb_agg(trial_job) into ids from begun;
  return ids;
end
$ratchet$;

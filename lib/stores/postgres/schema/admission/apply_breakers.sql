-- Blocks the jobs of every open breaker whose trial is running, or whose trial's report may still arrive.
--
-- An open breaker first stops its jobs with an ordinary hold. This step takes over after the hold, and lets only one
-- job at a time start as a trial. store/rules/breaker.ts has the rules.
create or replace function "ratchet".apply_breakers(inout a "ratchet".admission_state) language plpgsql as $ratchet$
begin
  -- A trial can end without a report, for example because its node died.
  update limit_breaker b set trial_ended_at = a.clock where b.trial_job is not null and b.trial_ended_at is null
     and (select j.status = 1 and j.claim_seq = b.trial_seq from job j where j.id = b.trial_job) is not true;
  a.has_open_breakers := exists (
    select from jsonb_object_keys(a.breakers) as n (name)
     where (select true from limit_breaker b where b.is_open and b.turn >= n.name || E'\t' and b.turn < n.name || E'\n' order by b.turn limit 1));
  if not a.has_open_breakers then return; end if;
  a.has_rates := true;
  a := block_breakers(a, array(
    select b.turn collate "default" from limit_breaker b
     where b.trial_job is not null and coalesce(b.trial_ended_at > a.clock - interval '5000 milliseconds', true) order by b.turn));
end
$ratchet$;

/**
 * The parts of the SQL functions `admit` and `would_admit` that apply circuit breakers. An open breaker first stops its
 * jobs with an ordinary hold. These parts take over after the hold, and let only one job at a time start as a trial.
 * The SQL must not change once it is released. See store/rules/breaker.ts for the rules.
 *
 * The variable `breakers` maps the name of each limit with a breaker to the breaker's scope. It is null if the node
 * declares no breaker.
 */
import { limitOf } from './0014-permit-rules.js';
import { TRIAL_REPORT_MS } from './frozen.js';

export const BREAKER_TABLE = `
-- One row for each circuit breaker that has had a failure. "turn" is a limit's name, a tab, and the breaker's key.
create table if not exists $schema$.limit_breaker (
  turn text collate "C" primary key,
  -- The times of the recent failures, while the breaker is closed.
  failures timestamptz[] not null default '{}',
  is_open boolean not null default false,
  -- When the breaker last opened. Failures of jobs that were claimed before this time do not count.
  opened_at timestamptz,
  -- The claim of the current trial, and when an admission found that this claim has ended.
  trial_job uuid,
  trial_seq bigint,
  trial_ended_at timestamptz,
  keep_until timestamptz not null
) with (fillfactor = 70);
create index if not exists limit_breaker_open on $schema$.limit_breaker (turn) where is_open;
create index if not exists limit_breaker_trial on $schema$.limit_breaker (turn) where trial_job is not null;
`;

/** SQL for the `turn` of the breaker that applies to a job's permit. Null if `scope` is null. */
export const breakerPermitOf = (scope: string, permit: string, ratePermit: string): string =>
  `case ${scope} when 'all' then split_part(${permit}, E'\\t', 1) || E'\\t' when 'key' then ${permit} when 'rateKey' then ${ratePermit} end`;

/** SQL condition: the permit `turn` belongs to the limit `name`. The condition can use an index. */
export const isOfLimit = (permit: string, name: string): string =>
  `${permit} >= ${name} || E'\\t' and ${permit} < ${name} || E'\\n'`;

/** SQL condition: the breaker `b` has a trial that is running, or whose report may still arrive. */
export const hasActiveTrial = (b: string, now: string): string =>
  `${b}.trial_job is not null and coalesce(${b}.trial_ended_at > ${now} - interval '${TRIAL_REPORT_MS} milliseconds', true)`;

/** SQL condition: the trial of the breaker `b` is no longer running, and no admission has noted that yet. */
export const hasUnnotedEnd = (b: string): string =>
  `${b}.trial_job is not null and ${b}.trial_ended_at is null
       and (select j.status = 1 and j.claim_seq = ${b}.trial_seq from job j where j.id = ${b}.trial_job) is not true`;

export const OPEN_BREAKERS = `
-- Returns the open breakers that apply to a job with these permits.
create or replace function $schema$.open_breakers(breakers jsonb, turns text[], rate_turns text[])
returns setof text language plpgsql stable rows 1 as $ratchet$
begin
  return query
    select b.turn collate "default" from limit_breaker b
     where b.is_open and b.turn = any (array(
       select ${breakerPermitOf("breakers ->> split_part(t.turn, E'\\t', 1)", 't.turn', 'coalesce(t.rate_turn, t.turn)')} collate "C"
         from unnest(turns, rate_turns) as t (turn, rate_turn)));
end
$ratchet$;
`;

/** The part of `admit` that notes the trials that have ended without a report, for example because a node died. */
export const NOTE_ENDED_TRIALS = `
  if breakers is not null then
    update limit_breaker b set trial_ended_at = clock where ${hasUnnotedEnd('b')};
  end if;`;

/** Sets `has_open_breakers`, and blocks the jobs of every breaker whose trial is active. */
export const READ_BREAKERS = `
  if breakers is not null then
    has_open_breakers := exists (
      select from jsonb_object_keys(breakers) as n (name)
       where (select true from limit_breaker b where b.is_open and ${isOfLimit('b.turn', 'n.name')} order by b.turn limit 1));
  end if;
  if has_open_breakers then
    has_rates := true;
    for trial in
      select b.turn, breakers ->> split_part(b.turn, E'\\t', 1) as scope from limit_breaker b where ${hasActiveTrial('b', 'clock')} order by b.turn
    loop
      if trial.scope = 'key' then full_turns := full_turns || jsonb_build_object(trial.turn, true);
      elsif trial.scope = 'rateKey' then spent_rates := spent_rates || jsonb_build_object(trial.turn, true);
      elsif trial.scope = 'all' and right(trial.turn, 1) = E'\\t' then paused[${limitOf('trial.turn')}] := true;
      end if;
    end loop;
  end if;`;

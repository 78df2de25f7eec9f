-- The waiter of a budget, if that job still has its share, as in isStillWaiting and ownStopsOf of store/rules/budgets.ts.
create or replace function "ratchet".current_waiter(of_turn text, most integer, clock timestamptz)
returns "ratchet".limit_waiter language plpgsql stable set search_path = "ratchet", pg_temp as $ratchet$
declare
  waiter limit_waiter;
begin
  select w.* into waiter from limit_waiter w
   where w.turn = of_turn collate "C" and w.cost <= most and w.check_at + interval '5 seconds' > clock
     and (select j.status = 3 and j.claim_seq = w.claim_seq and j.scheduled_at <= clock and not exists (
            select from unnest(j.turns, coalesce(j.rate_turns, j.turns)) as t (turn, rate_turn)
             cross join unnest(array[split_part(t.turn, E'\t', 1) || E'\t',
                                     case when t.rate_turn = split_part(t.turn, E'\t', 1) || E'\t' then t.turn else t.rate_turn end]) as s (turn)
             where s.turn not in (of_turn collate "C", split_part(of_turn, E'\t', 1) || E'\t' collate "C")
               and ((select h.until > clock from limit_hold h where h.turn = s.turn collate "C")
                    or (select r.paused_at is not null from limit_rule r
                         where r.name = split_part(s.turn, E'\t', 1) collate "C" and r.name || E'\t' = s.turn collate "C")))
            from job j where j.id = w.job_id);
  return waiter;
end
$ratchet$;

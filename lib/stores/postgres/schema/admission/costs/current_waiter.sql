-- The waiter of a budget, if that job still has its share, as in isStillWaiting of store/rules/budgets.ts.
create or replace function "ratchet".current_waiter(of_turn text, most integer, clock timestamptz)
returns "ratchet".limit_waiter language plpgsql stable set search_path = "ratchet", pg_temp as $ratchet$
declare
  waiter limit_waiter;
begin
  select w.* into waiter from limit_waiter w
   where w.turn = of_turn collate "C" and w.cost <= most and w.check_at + interval '5 seconds' > clock
     and (select j.status = 3 and j.claim_seq = w.claim_seq and j.scheduled_at <= clock from job j where j.id = w.job_id);
  return waiter;
end
$ratchet$;

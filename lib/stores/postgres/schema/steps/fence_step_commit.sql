-- Runs when the app commits the transaction around a step, and makes that commit fail in two cases:
-- 1. Ratchet has stopped the handler.
-- 2. A later execution did not see the commit and runs the step again. This check needs READ COMMITTED, because a
--    transaction at a higher isolation level cannot see the later execution.
create or replace function "ratchet".fence_step_commit() returns trigger language plpgsql
  set search_path = "ratchet", pg_temp set enable_seqscan = off as $ratchet$
declare
  is_lost boolean := new.name = '@stopped';
begin
  if not is_lost and current_setting('transaction_isolation') = 'read committed' then
    is_lost := exists (select from job j where j.id = new.job_id and j.claim_seq > new.claim_seq)
      or exists (select from step s where s.job_id = new.job_id and s.name = new.name and s.state <> 'open'
                    and s.needs_commit is distinct from new.claim_seq);
  end if;
  if is_lost then
    raise exception 'CLAIM_LOST: This transaction was rolled back, because the execution of job % that opened it has ended.', new.job_id;
  end if;
  return null;
end
$ratchet$;

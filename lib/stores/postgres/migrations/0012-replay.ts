/**
 * Migration 12 stores what a replay needs to know: the order in which the handler received the results of its steps,
 * and whether the app's transaction around a step committed. The migration rewrites no rows. Its SQL must not change
 * once it is released.
 */
import { carryGrants, type Migration } from './migration.js';

export const replay: Migration = {
  version: 12,
  name: 'replay',
  oldestNode: 3,
  sql: `
-- answer_no: the order in which the handler received results and failures. Records of older releases have null here.
-- needs_commit: the claim under which the step ran inside a transaction of the app. Such a record is valid only if
--   step_commit has a matching row.
-- wrote_rows: true if the step may have changed rows in that transaction.
alter table $schema$.step add column answer_no integer, add column needs_commit bigint, add column wrote_rows boolean;

-- These rows are inserted inside the app's transaction, so they exist only if that transaction committed.
create table $schema$.step_commit (
  job_id uuid not null,
  name text collate "C" not null,
  claim_seq bigint not null,
  primary key (job_id, name, claim_seq)
);

${carryGrants(['step_commit'])}

-- Deletes the step_commit rows of a deleted step. A trigger does this, so that the rows are also deleted when a node
-- of an older release runs the retention or a redrive.
create or replace function $schema$.forget_step_commit() returns trigger language plpgsql
  set search_path = $schema$, pg_temp set enable_seqscan = off as $ratchet$
begin
  delete from step_commit c where c.job_id = old.job_id and c.name = old.name;
  return null;
end
$ratchet$;
create trigger step_forgotten after delete on $schema$.step
  for each row when (old.needs_commit is not null) execute function $schema$.forget_step_commit();

-- Runs when the app commits the transaction around a step, and makes that commit fail in two cases:
-- 1. Ratchet has stopped the handler.
-- 2. A later execution did not see the commit and runs the step again. This check needs READ COMMITTED, because a
--    transaction at a higher isolation level cannot see the later execution.
create or replace function $schema$.fence_step_commit() returns trigger language plpgsql
  set search_path = $schema$, pg_temp set enable_seqscan = off as $ratchet$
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
create constraint trigger fenced after insert on $schema$.step_commit deferrable initially deferred
  for each row execute function $schema$.fence_step_commit();
`,
};

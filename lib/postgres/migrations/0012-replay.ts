import { carryGrants, type Migration } from './migration.js';

/** What a faithful replay needs: the order of answers, and whether the app's transaction around a step committed. No row is rewritten. */
export const replay: Migration = {
  version: 12,
  name: 'replay',
  oldestNode: 3,
  sql: `
-- answer_no: the order in which the handler got its answers. It is null in records of older releases.
-- needs_commit: the step ran inside a transaction of the app, under this claim. The record counts only with its row in step_commit.
alter table $schema$.step add column answer_no integer, add column needs_commit bigint;

-- These rows are inserted inside the app's transaction, so they exist only if that transaction committed.
create table $schema$.step_commit (
  job_id uuid not null,
  name text collate "C" not null,
  claim_seq bigint not null,
  primary key (job_id, name, claim_seq)
);

${carryGrants(['step_commit'])}

-- A trigger does this, so that the retention and the redrive of an older release remove the rows too.
create or replace function $schema$.forget_step_commit() returns trigger language plpgsql
  set search_path = $schema$, pg_temp set enable_seqscan = off as $ratchet$
begin
  delete from step_commit c where c.job_id = old.job_id and c.name = old.name;
  return null;
end
$ratchet$;
create trigger step_forgotten after delete on $schema$.step
  for each row when (old.needs_commit is not null) execute function $schema$.forget_step_commit();
`,
};

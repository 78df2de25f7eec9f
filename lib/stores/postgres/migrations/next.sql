-- The hand-written part of the next migration: changes of tables, indexes, triggers and types, and the functions to drop.
-- "npm run schema" adds the changed files of ../schema/, and writes the result into generated/. CONTRIBUTING.md has the rules.
--
-- Migration 21: single rules
-- Oldest node: 11

-- Adds the columns, and locks the two views that are replaced below. Transactions use these four in any order, so this takes all
-- locks or none. After a failed attempt, the next attempt first waits for the relation that was in use, and holds no other lock.
create function "ratchet".lock_for_migration() returns void language plpgsql set search_path = "ratchet", pg_temp as $ratchet$
declare
  max_attempts constant integer := 40;
  given_timeout constant text := current_setting('lock_timeout');
  step_ms constant integer := ceil(coalesce(nullif(extract(epoch from given_timeout::interval), 0), 0.5) * 1000 / max_attempts);
  changes text[] := array[
    'alter table job add column if not exists was_paused boolean, add column if not exists merged_at timestamptz',
    'alter table debounce_failure add column if not exists superseded_by uuid, add column if not exists merged_at timestamptz',
    -- These two change nothing. "lock table" would also lock the tables of a view.
    'alter view jobs alter column id drop default',
    'alter view executions alter column job_id drop default'];
  change text;
begin
  for attempt in 1..max_attempts loop
    begin
      foreach change in array changes loop
        execute change;
        perform set_config('lock_timeout', (attempt * step_ms)::text, true);
      end loop;
      exit;
    exception when lock_not_available or deadlock_detected then
      if change = changes[1] or attempt = max_attempts then raise; end if;
      changes := change || array_remove(changes, change);
      perform pg_sleep(3 * attempt * step_ms / 1000.0);
    end;
  end loop;
  perform set_config('lock_timeout', given_timeout, true);
end
$ratchet$;
select "ratchet".lock_for_migration();
drop function "ratchet".lock_for_migration();

-- Only nodes of schema 6 wrote start marks. The table stays, because the nodes of 0.1.0 to 0.3.0 read it.
with marks as (delete from "ratchet".start_mark returning bucket, ids, seqs, begun_at)
update "ratchet".job j set begun_at = m.begun_at, executions = j.executions + 1
  from marks m, unnest(m.ids, m.seqs) as s (id, seq)
 where j.id = any (array[s.id]) and j.claim_seq = s.seq and j.bucket = m.bucket and j.status = 1 and j.begun_at is null;

drop function if exists "ratchet".would_admit("ratchet".contender, integer, timestamptz, boolean, boolean);
drop function if exists "ratchet".held_permits("ratchet".admission_state);
-- These functions get more results, which "create or replace" cannot add.
drop function if exists "ratchet".claim_in_fair_order("ratchet".admission_state);
drop function if exists "ratchet".rank_against_rivals("ratchet".admission_state, jsonb, uuid[], jsonb, smallint);

create table if not exists "ratchet".admission_cursor (
  no bigint primary key, renew_at timestamptz not null, queues jsonb, changes_from timestamptz,
  open_transactions jsonb, holders uuid[], new_holders uuid[], unconfirmed_starts tid[]
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_cost_delay = 0);

-- A role may do with the new table what it may do with "line".
create function "ratchet".grant_cursors() returns void language plpgsql set search_path = "ratchet", pg_temp as $ratchet$
begin
  execute (
    select coalesce(string_agg(format('grant %s on admission_cursor to %s', a.privilege_type,
                                      case a.grantee when 0 then 'public' else a.grantee::regrole::text end), ';'), '')
      from pg_class l, aclexplode(coalesce(l.relacl, acldefault('r', l.relowner))) a
     where l.oid = 'line'::regclass and pg_get_userbyid(a.grantee) <> current_user);
end
$ratchet$;
select "ratchet".grant_cursors();
drop function "ratchet".grant_cursors();

-- <changed functions and views>

-- An admission that has waited for this migration continues with the old text of "admit". That text would not record its claims in
-- cursors, so no cursors are placed for a few seconds.
insert into "ratchet".admission_cursor (no, renew_at) select 1, clock_timestamp() + interval '5 seconds' from "ratchet".node limit 1
on conflict do nothing;

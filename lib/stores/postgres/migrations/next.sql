-- The hand-written part of the next migration: changes of tables, indexes, triggers and types, and the functions to drop.
-- "npm run schema" adds the changed files of ../schema/, and writes the result into generated/. CONTRIBUTING.md has the rules.
--
-- Migration 21: single rules
-- Oldest node: 11

-- Only nodes of schema 6 wrote start marks. The table stays, because the nodes of 0.1.0 to 0.3.0 read it.
with marks as (delete from "ratchet".start_mark returning bucket, ids, seqs, begun_at)
update "ratchet".job j set begun_at = m.begun_at, executions = j.executions + 1
  from marks m, unnest(m.ids, m.seqs) as s (id, seq)
 where j.id = any (array[s.id]) and j.claim_seq = s.seq and j.bucket = m.bucket and j.status = 1 and j.begun_at is null;

drop function if exists "ratchet".would_admit("ratchet".contender, integer, timestamptz, boolean, boolean);
-- These functions get one more result, which "create or replace" cannot add.
drop function if exists "ratchet".claim_in_fair_order("ratchet".admission_state);
drop function if exists "ratchet".rank_against_rivals("ratchet".admission_state, jsonb, uuid[], jsonb, smallint);

-- <changed functions and views>

-- Admissions wait from here to the commit, so that no running step calls a function that is dropped. The migration goes on
-- if an admission does not end in time, because that admission may be waiting for a table that migration 20 has locked.
-- Such an admission can fail once.
create function "ratchet".pause_admissions() returns boolean language sql set search_path = "ratchet", pg_temp as 'select lock_admissions()';
select "ratchet".pause_admissions();
drop function "ratchet".pause_admissions();

-- These locks come last, so that they are held only briefly, and in the order in which an outcome takes them.
alter table "ratchet".job add column if not exists was_paused boolean, add column if not exists merged_at timestamptz;
alter table "ratchet".debounce_failure add column if not exists superseded_by uuid, add column if not exists merged_at timestamptz;

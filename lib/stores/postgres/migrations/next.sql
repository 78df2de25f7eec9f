-- The hand-written part of the next migration: changes of tables, indexes, triggers and types, and the functions to drop.
-- "npm run schema" adds the changed files of ../schema/, and writes the result into generated/. CONTRIBUTING.md has the rules.
--
-- Migration 21: single rules
-- Oldest node: 3

-- Admissions wait from here to the commit, so that no running step calls a function that is dropped.
create function "ratchet".pause_admissions() returns boolean language sql set search_path = "ratchet", pg_temp as 'select lock_admissions()';
select "ratchet".pause_admissions();
drop function "ratchet".pause_admissions();
drop function if exists "ratchet".would_admit("ratchet".contender, integer, timestamptz, boolean, boolean);
-- These functions get one more result, which "create or replace" cannot add.
drop function if exists "ratchet".claim_in_fair_order("ratchet".admission_state);
drop function if exists "ratchet".rank_against_rivals("ratchet".admission_state, jsonb, uuid[], jsonb, smallint);

-- <changed functions and views>

-- The hand-written part of the next migration: changes of tables, indexes, triggers and types, and the functions to drop.
-- "npm run schema" adds the changed files of ../schema/, and writes the result into generated/. CONTRIBUTING.md has the rules.
--
-- Migration 21: single rules
-- Oldest node: 3

-- <changed functions and views>

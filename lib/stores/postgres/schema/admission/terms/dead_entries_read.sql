-- A counter of the index entries that this session has read in vain, because their rows are dead. Only a difference within one
-- transaction has a meaning. PostgreSQL reads such an entry only once, unless a snapshot may still need its row.
-- The result is null if an index is missing.
create or replace function "ratchet".dead_entries_read() returns bigint language sql stable as $ratchet$
  select pg_stat_get_xact_tuples_returned(to_regclass('line_due')) - pg_stat_get_xact_tuples_fetched(to_regclass('line_due'))
       + pg_stat_get_xact_tuples_returned(to_regclass('line_change_at')) - pg_stat_get_xact_tuples_fetched(to_regclass('line_change_at'))
       + pg_stat_get_xact_tuples_returned(to_regclass('job_turns')) - pg_stat_get_xact_tuples_fetched(to_regclass('job_turns'))
$ratchet$;

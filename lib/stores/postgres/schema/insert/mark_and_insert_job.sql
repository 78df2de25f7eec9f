-- Adds a mark to the current transaction, and also inserts a job if that is certainly safe. Returns the id of the
-- transaction, followed by the result of insert_job, if there is one.
-- spent_from, spent_before: the range of old marks to remove.
-- busy_marks: the marks of unfinished calls. The job must not overtake such a call in the same transaction.
-- expected_id: the id that the transaction had at an earlier call, or null.
-- is_open: whether the client knows that the caller's transaction is open, or null if it cannot tell. In that case, only
-- an id that the transaction already has proves that this statement will not commit on its own.
create or replace function "ratchet".mark_and_insert_job(given jsonb, sent_at_ms float8, mark text, spent_from text,
    spent_before text, busy_marks text, expected_id text, is_open boolean)
  returns text language plpgsql set search_path = "ratchet", pg_temp as $ratchet$
declare
  may_insert boolean := coalesce(is_open, pg_current_xact_id_if_assigned() is not null);
  marks text := current_setting('ratchet.joined', true);
begin
  if marks <> '' then
    may_insert := may_insert and not string_to_array(marks, ' ') && string_to_array(busy_marks, ' ');
    select concat_ws(' ', string_agg(m, ' '), mark) into mark from string_to_table(marks, ' ') as m
     where m collate "C" < spent_from or m collate "C" >= spent_before;
  end if;
  marks := set_config('ratchet.joined', mark, true);
  return concat_ws(' ', pg_current_xact_id(),
    case when may_insert and (expected_id is null or expected_id = pg_current_xact_id()::text)
         then insert_job(given, 0, sent_at_ms, false) end);
end
$ratchet$;

-- Reads the cursors. With "is_wanted", they are first placed or renewed if that is due. The function needs the exclusive lock.
create or replace function "ratchet".read_cursors(inout a "ratchet".admission_state, is_wanted boolean) language plpgsql as $ratchet$
begin
  if is_wanted then
    if (select c.may_renew from current_cursors() c) is not false then perform place_cursors(); end if;
  end if;
  select c.streams, c.due_times, c.changes_from, c.holders, pg_current_snapshot(), 'infinity'
    into a.cursor_streams, a.cursor_times, a.changes_from, a.holders, a.cursor_snapshot, a.first_due_at
    from current_cursors() c where c.holders is not null;
end
$ratchet$;

-- Reads the cursors into a.limits. With "is_wanted", they are first placed or renewed if that is due. The function needs the
-- exclusive lock. "snapshot" is the snapshot in which the cursors were read, or null if there are none.
create or replace function "ratchet".read_cursors(inout a "ratchet".admission_state, is_wanted boolean, out snapshot pg_snapshot)
language plpgsql as $ratchet$
declare
  cursors jsonb;
begin
  if is_wanted then
    if (select c.may_renew from current_cursors() c) is not false then perform place_cursors(); end if;
  end if;
  select jsonb_build_object('queues', c.queues, 'changes_from', c.changes_from, 'holders', c.holders::text), pg_current_snapshot(), 'infinity'
    into cursors, snapshot, a.first_due_at from current_cursors() c where c.holders is not null;
  if found then a.limits := jsonb_set(a.limits, '{cursors}', cursors); end if;
end
$ratchet$;

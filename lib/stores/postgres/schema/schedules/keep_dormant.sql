-- Keeps the due time of a dormant schedule in dormant_next_at, where no node looks for due schedules, and restores that
-- time when the schedule wakes. A trigger does this, because nodes of 0.4.0 change schedules without knowing these columns.
-- Those nodes remove a schedule five minutes after its orphaned_at, so that time is infinite while the schedule is dormant.
create or replace function "ratchet".keep_dormant() returns trigger language plpgsql set search_path = "ratchet", pg_temp as $ratchet$
declare
  due_at constant timestamptz := case when new.enabled and not new.paused and new.scope = 'cluster' and new.fault is null and new.removed_at is null
                                      then coalesce(new.next_at, new.dormant_next_at) end;
begin
  if new.dormant_at is null then
    new.next_at := due_at;
    new.dormant_next_at := null;
    new.orphaned_at := new.removed_at;
  else
    new.next_at := null;
    new.dormant_next_at := due_at;
    new.orphaned_at := 'infinity';
  end if;
  return new;
end
$ratchet$;

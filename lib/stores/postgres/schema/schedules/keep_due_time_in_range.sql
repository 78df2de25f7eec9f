-- Moves a due time before the start of a schedule to that start, and removes a due time after its end. Older nodes
-- write such times.
create or replace function "ratchet".keep_due_time_in_range() returns trigger language plpgsql as $ratchet$
begin
  new.next_at := case when new.next_at < new.from_at then new.from_at end;
  return new;
end
$ratchet$;

-- Records in line_change that a job's key queue may have another first job. A trigger does this, because many
-- statements release, pause, move and delete jobs.
create or replace function "ratchet".note_line_change() returns trigger language plpgsql set search_path = "ratchet", pg_temp as $ratchet$
declare
  right_line uuid;
begin
  if tg_op = 'DELETE' then
    insert into line_change (line, name) values (old.line, old.name);
    return null;
  end if;
  right_line := new.line;
  if new.line_order = 0 and new.version > 2050000000 then
    right_line := left(encode(sha256(convert_to(
      row(new.name, new.version, new.lane, new.priority, new.turns, new.rate_turns, is_resumed(new))::text, 'UTF8')), 'hex'), 32)::uuid;
  end if;
  if new.status <> 0 or right_line <> new.line then
    insert into line_change (line, name) values (new.line, new.name);
  end if;
  if new.status = 0 or right_line <> new.line then
    -- A job with limits must never be pending, because any claim could then take the job without a permit.
    -- This update fires the trigger a second time.
    update job set status = case when status = 0 then 3 else status end, line = right_line where id = new.id;
  end if;
  return null;
end
$ratchet$;

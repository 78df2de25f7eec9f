-- Updates the batch, the undo state and the key queue of a redriven job. A trigger does this, so that every kind of
-- redrive has the same effect. The trigger runs at the end of the statement, when the job is live again.
create or replace function "ratchet".note_redrive() returns trigger language plpgsql
  set search_path = "ratchet", pg_temp set enable_seqscan = off as $ratchet$
begin
  if not exists (select from job j where j.id = old.id) then return null; end if;
  -- Reopen the batch that the job belongs to. A batch that had already ended stops failing fast, because its canceled
  -- jobs would otherwise stop the batch again.
  update batch b
     set ended_at = null, failed = null, canceled = null, redrives = b.redrives + 1,
         stopped = b.stopped and b.ended_at is null, fails_fast = b.fails_fast and b.ended_at is null
   where old.parent_id is not null and b.id = (left(old.id::text, 28) || '00000000')::uuid and (b.whole or b.ended_at is null);
  if (old.version > 2100000000 or (old.version between 2050000001 and 2097483647 and (select true from step mark where mark.job_id = old.id limit 1) is true)) then
    insert into step (job_id, name, no, kind, state, began_at) values (old.id, '@redriven', 0, 'note', 'succeeded', clock_timestamp())
    on conflict do nothing;
    update job j set undo = (
      select case when bool_or(s.name = '@undone') then null when bool_or(s.name = '@undo') then 2
                  when bool_or(s.compensates or s.kind = 'batch') then 1 end
        from step s where s.job_id = old.id)
     where j.id = old.id;
  end if;
  -- This update changes nothing, but fires the trigger line_changed, which chooses the key queue of the job again.
  update job j set status = j.status where j.id = old.id and j.line_order = 0 and j.version > 2050000000;
  return null;
end
$ratchet$;

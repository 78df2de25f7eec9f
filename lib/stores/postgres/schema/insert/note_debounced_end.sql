-- Keeps the table debounce_failure. The triggers for a delete fire at the end of the statement, when the job has
-- arrived in its next table.
--
-- The table notes which failed or paused debounced jobs a later success of the same tenant has superseded, for
-- control/workflows.ts. The history cannot answer that question, because it has no keys and may be dropped. A trigger
-- keeps the notes, because many statements end a job.
create or replace function "ratchet".note_debounced_end()
returns trigger language plpgsql set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
declare
  own_tenant constant text := old.metadata #>> '{ratchet:extras,tenant}';
  is_new boolean;
  lines uuid[];
  overtaken uuid[];
begin
  -- A job that gets its key only now may have been committed long ago. Its row in debounce_failure keeps was_last from applying.
  if tg_op = 'UPDATE' then
    insert into debounce_failure (job_id, line, created_at, tenant)
    select new.id, new.line, new.created_at, own_tenant where exists (select from debounce_failure f where f.line = new.line and f.tenant is not distinct from own_tenant and not f.is_superseded)
        on conflict do nothing;
    return null;
  end if;
  if exists (select from dead_letter d where d.id = old.id) then
    insert into debounce_failure (job_id, line, created_at, tenant) values (old.id, old.line, old.created_at, own_tenant) on conflict do nothing;
    -- No call is merged into the job any more, so the note of a success becomes final, or is dropped.
    update debounce_failure f
       set is_superseded = f.merged_at is not distinct from old.merged_at, superseded_by = case when f.merged_at is not distinct from old.merged_at then f.superseded_by end
     where f.job_id = old.id and f.superseded_by is not null and not f.is_superseded;
    -- If the key has no live job now, each job without a row is committed later, even if its call came first.
    if not exists (select from job j where j.line = old.line and j.status = 3 and j.metadata #>> '{ratchet:extras,tenant}' is not distinct from own_tenant)
       and not exists (select from job j where j.line = old.line and j.status = 2 and j.metadata #>> '{ratchet:extras,tenant}' is not distinct from own_tenant) then
      update debounce_failure f set was_last = true where f.job_id = any (array(
        select o.job_id from debounce_failure o where o.line = old.line and o.tenant is not distinct from own_tenant and not o.is_superseded and not o.was_last for update skip locked));
    end if;
    return null;
  end if;
  -- A redriven job keeps its row, because the job may fail again.
  if exists (select from job j where j.id = old.id) then return null; end if;
  delete from debounce_failure f where f.job_id = old.id;
  is_new := not found;
  if tg_table_name <> 'job' then return null; end if;
  if old.status <> 1 then return null; end if;
  lines := debounce_lines(old.line, old.turns[1], own_tenant);
  -- These jobs have let this job go first, because they are paused, or were resumed only after this job had started.
  overtaken := array(
    select j.id from job j where j.line = any (lines) and j.status = 2 and j.metadata #>> '{ratchet:extras,tenant}' is not distinct from own_tenant
    union all
    select j.id from job j where j.line = old.line and is_in_key_queue(j) and key_queue_position(j) <= greatest(old.scheduled_at, old.created_at)
       and j.was_paused and j.metadata #>> '{ratchet:extras,tenant}' is not distinct from own_tenant);
  if overtaken = '{}' and not exists (select from debounce_failure f where f.line = any (lines) and not f.is_superseded) then return null; end if;
  -- A success may leave no history, but a cancel always does.
  if exists (select from job_history h where h.id = old.id and h.outcome = 'canceled') then return null; end if;
  insert into debounce_failure (job_id, line, created_at, tenant)
  select j.id, j.line, j.created_at, own_tenant from job j where j.id = any (overtaken) on conflict do nothing;
  -- A locked row is being deleted, and an outcome must not wait for that. A merged call can still give a live job the
  -- newest payload, so the note for such a job only counts while the job's merged_at stays the same.
  update debounce_failure f
     set superseded_by = old.id, (is_superseded, merged_at) = (select count(*) = 0, max(j.merged_at) from job j where j.id = f.job_id)
   where f.job_id = any (array(
    select o.job_id from debounce_failure o
     where o.line = any (lines) and o.tenant is not distinct from own_tenant and not o.is_superseded
       and ((coalesce((select j.merged_at from job j where j.id = o.job_id), o.created_at), o.job_id) < (old.created_at, old.id) or o.was_last and is_new)
       for update skip locked));
  return null;
end
$ratchet$;

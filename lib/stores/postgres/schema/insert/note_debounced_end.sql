-- Keeps the table debounce_failure. The triggers for a delete fire at the end of the statement, when the job has
-- arrived in its next table.
--
-- The table notes which failed debounced jobs a later success of the same tenant has superseded, for
-- control/workflows.ts. The history cannot answer that question, because it has no keys and may be dropped. A trigger
-- keeps the notes, so that nodes of 0.2.0 keep them too.
create or replace function "ratchet".note_debounced_end()
returns trigger language plpgsql set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
declare
  own_tenant constant text := old.metadata #>> '{ratchet:extras,tenant}';
  is_new boolean;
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
  if old.status <> 1 or not (exists (select from debounce_failure f where f.line = old.line and not f.is_superseded)
                             or exists (select from job j where j.line = old.line and j.status = 2 and j.metadata #>> '{ratchet:extras,tenant}' is not distinct from own_tenant)) then
    return null;
  end if;
  -- A success may leave no history, but a cancel always does.
  if exists (select from job_history h where h.id = old.id and h.outcome = 'canceled') then return null; end if;
  -- A paused job has let this job go first, and can still fail with its old payload.
  insert into debounce_failure (job_id, line, created_at, tenant)
  select j.id, j.line, j.created_at, own_tenant from job j where j.line = old.line and j.status = 2 and j.metadata #>> '{ratchet:extras,tenant}' is not distinct from own_tenant
      on conflict do nothing;
  -- A locked row is being deleted, and an outcome must not wait for that.
  update debounce_failure f set is_superseded = true where f.job_id = any (array(
    select o.job_id from debounce_failure o
     where o.line = old.line and o.tenant is not distinct from own_tenant and not o.is_superseded
       and ((o.created_at, o.job_id) < (old.created_at, old.id) or o.was_last and is_new) for update skip locked));
  return null;
end
$ratchet$;

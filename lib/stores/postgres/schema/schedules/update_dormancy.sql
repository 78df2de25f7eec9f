-- Marks the schedules that no live node declares as dormant, and wakes the others. The rules must match
-- store/rules/dormancy.ts.
--
-- The advisory lock lasts until the commit, so of two nodes that come and go at once, the later one sees both changes.
-- Locked rows are skipped, because the app's transaction must not delay a node. The next call handles them.
create or replace function "ratchet".update_dormancy(marked_at timestamptz, is_sweep boolean) returns void language plpgsql
set search_path = "ratchet", pg_temp set lock_timeout = '1s' set enable_seqscan = off set jit = off as $ratchet$
declare
  decorated constant text[] := array(select s.id from schedule s where s.origin = 'annotation' and s.removed_at is null);
  declared text[];
  undeclared text[];
  has_worker boolean;
begin
  if decorated = '{}' then return; end if;
  perform pg_advisory_xact_lock(hashtext('nestjs-ratchet dormancy'), 'schedule'::regclass::oid::integer);
  with live as (
    select n.schedules, n.grace_ms from node n
     where n.state = 'running' and n.profile ->> 'hasUnsavedSchedules' is null and (coalesce(n.grace_ms, 0) = 0
           or n.heartbeat_at >= (select max(o.started_at) from node o) - n.grace_ms * interval '1 millisecond')
  )
  select array(select unnest(schedules) from live intersect select unnest(decorated)), exists (select from live where grace_ms > 0)
    into declared, has_worker;
  update schedule set dormant_at = null, woke_at = date_trunc('milliseconds', marked_at) where id = any (array(
    select s.id from schedule s where s.id = any (declared) and s.dormant_at is not null for update skip locked));
  update job j
     set status = case j.status when 2 then 0 else j.status end, pause_requested = false, metadata = j.metadata - 'ratchet:hold'
   where j.id = any (array(
    select h.id from job h where h.metadata ->> 'ratchet:schedule' = any (declared) and h.metadata ->> 'ratchet:hold' = 'dormant'
       for update skip locked));
  if not (has_worker or is_sweep and not exists (select from node n where n.state <> 'running')) then return; end if;
  undeclared := array(select unnest(decorated) except select unnest(declared));
  update schedule set dormant_at = date_trunc('milliseconds', marked_at) where id = any (array(
    select s.id from schedule s where s.id = any (undeclared) and s.dormant_at is null and s.removed_at is null for update skip locked));
  perform hold_schedule_jobs(undeclared);
end
$ratchet$;

-- Returns the name and the status that users see for each of these jobs, by id. A role that may not read ended jobs gets null,
-- because an error would abort its transaction. Must match liveStatus in query/live-status.ts.
create or replace function "ratchet".job_statuses(ids uuid[], asked_at timestamptz)
returns jsonb language plpgsql stable set search_path to "ratchet", pg_temp set enable_seqscan to 'off' set plan_cache_mode to 'force_generic_plan' as $ratchet$
declare
  statuses jsonb;
  job_count bigint;
begin
  if not (has_table_privilege('dead_letter', 'select') and has_table_privilege('job_history', 'select')) then return null; end if;
  select coalesce(jsonb_object_agg(s.id, jsonb_build_object('name', s.name, 'status', s.status)), '{}'), count(*) into statuses, job_count from (
    select j.id, j.name, case when j.status = 1 then 'running' when j.status = 2 then 'paused'
                              when j.scheduled_at > asked_at then case when j.waits then 'waiting' else 'pending' end
                              when j.status = 3 and not starts_with(j.turns[1], E'#feature\t') then 'waiting' else 'pending' end
      from job j where j.id = any (ids)
     union all select d.id, d.name, 'failed' from dead_letter d where d.id = any (ids)) s (id, name, status);
  if job_count < cardinality(ids) then
    -- A cached plan would lock every partition. This plan skips those from before the time in the oldest id.
    execute 'select $3 || coalesce(jsonb_object_agg(id, jsonb_build_object(''name'', name, ''status'', outcome)), ''{}'')
               from job_history where id = any ($1) and ended_at >= $2' into statuses
      using ids, least(asked_at, (select min(to_timestamp(('x' || left(replace(id::text, '-', ''), 12))::bit(48)::bigint / 1000)) from unnest(ids) id)) - interval '1 day', statuses;
  end if;
  return statuses;
end
$ratchet$;

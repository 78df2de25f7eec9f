-- The job of a failure handler inherits the context of the failed job, so it must be reserved like that job. The trigger
-- fires at the end of the statement, which has inserted the handler's job by then. That job is due at the time of the
-- failure.
--
-- The failure job inherits the context and the tenant, which a node of an older release would ignore.
create or replace function "ratchet".reserve_failure_job()
returns trigger language plpgsql set search_path to "ratchet", pg_temp as $ratchet$
declare
  permit constant text := case when E'#feature\ttenant' = any (new.turns) then E'#feature\ttenant' else E'#feature\tcontext' end;
begin
  update job j
     set status = 3, turns = array[permit], line_order = 0,
         line = left(encode(sha256(convert_to(concat_ws(E'\t', j.name, j.lane, j.priority, permit), 'UTF8')), 'hex'), 32)::uuid
   where j.status = 0 and j.crashes < 2 and j.lane = (select h.lane from failure_handler h where h.job_name = new.name)
     and j.priority = new.priority and j.scheduled_at >= new.ended_at
     and j.parent_id = new.id and j.name = new.name || '#failed';
  return null;
end
$ratchet$;

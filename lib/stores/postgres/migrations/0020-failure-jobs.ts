/**
 * Reserves the failure job of a job that is reserved for the feature `tenant`, as a part of migration 20. The failure job
 * inherits the tenant, which a node of an older release would ignore.
 */
export const FAILURE_JOBS = String.raw`
create or replace function $schema$.reserve_failure_job()
returns trigger language plpgsql set search_path to $schema$, pg_temp as $ratchet$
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

create or replace trigger reserved_job_failed after insert on $schema$.dead_letter
  for each row when (new.turns && array[E'#feature\tcontext', E'#feature\ttenant'])
  execute function $schema$.reserve_failure_job();
`;

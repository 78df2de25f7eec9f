-- Returns the extras in a job's metadata. An ended job counts only if the role may read it.
create or replace function "ratchet".saved_extras(job_id uuid)
returns jsonb language plpgsql stable strict set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
declare
  saved jsonb;
begin
  select j.metadata into saved from job j where j.id = job_id;
  if not found and has_table_privilege('dead_letter', 'select') and has_table_privilege('job_history', 'select') then
    -- As in insert_job, this plan skips the partitions from before the time in the job's id.
    execute 'select metadata from dead_letter where id = $1 union all select metadata from job_history where id = $1 and ended_at >= $2' into saved
      using job_id, least(now(), to_timestamp(('x' || left(replace(job_id::text, '-', ''), 12))::bit(48)::bigint / 1000)) - interval '1 day';
  end if;
  return saved -> 'ratchet:extras';
end
$ratchet$;

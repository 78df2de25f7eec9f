-- Adds the schedule's extras to a job that an older node has created, and reserves the job for the schedule's features.
-- This runs at the end of the statement that has inserted the job, so no node can claim the job in between.
--
-- Nodes of older releases keep firing schedules that have dates, a context or derived tags, so that no occurrence is
-- lost during a deploy. The triggers of this folder correct what those nodes write. A statement of a newer node sets
-- occurrence.is_checked if there is nothing to correct, and then no trigger function runs.
create or replace function "ratchet".complete_occurrence_job() returns trigger language plpgsql
set search_path = "ratchet", pg_temp as $ratchet$
declare
  job_extras jsonb;
  permits text[];
begin
  select nullif(coalesce(new.extras, s.extras), '{}'),
         array(select E'#feature\t' || f.name from unnest(s.features) as f (name)
                -- A feature has no row if only tests have used it. Then only a registered older node is a reason to reserve.
                where coalesce((select a.activated_at is null from feature a where a.name = f.name),
                               exists (select from node n where (f.name = any (n.features)) is not true)))
    into job_extras, permits from schedule s where s.id = new.schedule_id;
  if job_extras is not null then
    update job j set metadata = j.metadata || jsonb_build_object('ratchet:extras', job_extras)
     where j.id = new.job_id and not j.metadata ? 'ratchet:extras';
  end if;
  if new.tags is not null then
    update job j set tags = nullif(new.tags, '{}') where j.id = new.job_id and coalesce(j.tags, '{}') <> new.tags;
  end if;
  if permits <> '{}' then
    update job j
       set status = 3, line_order = 0, turns = permits,
           -- This is the key queue of a job without limits, as permitFields computes it.
           line = left(encode(sha256(
             convert_to(j.name, 'UTF8') || decode('00', 'hex') || convert_to(j.version::text, 'UTF8') || decode('00', 'hex')
             || convert_to(j.lane, 'UTF8') || decode('00', 'hex') || convert_to(j.priority::text, 'UTF8') || decode('00', 'hex')
             || convert_to(to_json(permits)::text, 'UTF8') || decode('00', 'hex') || convert_to('null', 'UTF8')), 'hex'), 32)::uuid
     where j.id = new.job_id and j.status = 0;
  end if;
  return null;
end
$ratchet$;

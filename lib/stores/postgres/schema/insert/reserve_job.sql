-- Reserves a live job for the nodes that have a feature, as reserveFor in jobs/rules/features.ts does. Without keeps_limits,
-- the job's other permits change as in asSuccessor of store/rules/interrupts.ts. Returns null if the job is not live.
create or replace function "ratchet".reserve_job(job_id uuid, feature text, keeps_limits boolean)
returns boolean language plpgsql set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
declare
  permit constant text := E'#feature\t' || feature;
  j record;
  queue_id uuid;
begin
  select o.name, o.version, o.lane, o.priority, o.line, coalesce(o.line_order, 0) as line_order, o.turns, o.rate_turns into j from job o where o.id = job_id;
  if not found then return null; end if;
  if not keeps_limits then
    j.turns := array(select t from unnest(j.turns) with ordinality u (t, n) where starts_with(t, E'#feature\t') or (n = 1 and j.line_order > 0) order by n);
    j.rate_turns := case when j.line_order > 0 then array_prepend(split_part(j.turns[1], E'\t', 1) || E'\t' || job_id::text, j.turns[2:]) end;
  end if;
  if (permit = any (j.turns)) is not true then
    j.turns := array_append(j.turns, permit);
    if j.rate_turns is not null then j.rate_turns := array_append(j.rate_turns, permit); end if;
  end if;
  -- This is the id that permitFields in sql/stored-permits.ts computes.
  select case when j.line_order > 0 then j.line else left(encode(sha256(string_agg(convert_to(p.part, 'UTF8'), decode('00', 'hex') order by p.n)), 'hex'), 32)::uuid end
    into queue_id
    from unnest(array[j.name, j.version::text, j.lane, j.priority::text, to_json(j.turns)::text, coalesce(to_json(j.rate_turns)::text, 'null')]) with ordinality p (part, n);
  update job o set turns = j.turns, rate_turns = j.rate_turns, line = queue_id, line_order = j.line_order, status = case when o.status = 0 then 3 else o.status end
   where o.id = job_id;
  insert into line_change (line, name) select distinct l, j.name from unnest(array[j.line, queue_id]) l where l is not null;
  return true;
end
$ratchet$;

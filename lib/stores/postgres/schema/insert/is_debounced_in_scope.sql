-- True if a tenant's live job has one of these debounce keys, each of which is the name of a limit, a tab and the key without its
-- scope. heldDebounceKeys in store/jobs/new-job.ts has the same rule. No index has that form of a key, so the function looks into
-- the key queue of each tenant that has a live job. The function runs as its owner, for a role that may only enqueue.
create or replace function "ratchet".is_debounced_in_scope(bare_keys text[])
returns boolean language plpgsql stable security definer set search_path to "ratchet", pg_temp set enable_seqscan to 'off' set jit to 'off' as $ratchet$
declare
  max_lookups constant integer := 50000;
  tenants text[];
  queues uuid[];
begin
  if bare_keys is null then return false; end if;
  with recursive seen (tenant) as (
    select '' union all
    select (select j.metadata #>> '{ratchet:extras,tenant}' from job j where j.metadata #>> '{ratchet:extras,tenant}' > s.tenant order by 1 limit 1)
      from seen s where s.tenant is not null)
  select array_agg(s.tenant) into tenants from seen s where s.tenant <> '';
  if tenants is null then return false; end if;
  -- For a large call, reading the jobs of all tenants once is faster.
  if cardinality(bare_keys) > 1 and cardinality(bare_keys)::bigint * cardinality(tenants) > max_lookups then
    return exists (
      select unnest(bare_keys) intersect
      select unnest(array[regexp_replace(j.turns[1], E'^([^\t]*\t)\x1ftenant\x1f[^\x1f]*\x1f', E'\\1'), case when j.turns[1] = l.prefix || l.tenant then l.prefix end])
        from job j, lateral (select split_part(j.turns[1], E'\t', 1) || E'\t', j.metadata #>> '{ratchet:extras,tenant}') l (prefix, tenant)
       where j.metadata #>> '{ratchet:extras,tenant}' is not null and j.line is not null);
  end if;
  -- A tenant's job can also wait in the global queue, behind an earlier job without a tenant.
  queues := array(
    select left(encode(sha256(convert_to(
             case when t is null then k when strpos(k, E'\t') = length(k) then k || t
                  else overlay(k placing E'\t\x1ftenant\x1f' || t || E'\x1f' from strpos(k, E'\t') for 1) end, 'UTF8')), 'hex'), 32)::uuid
      from unnest(bare_keys) k, unnest(array_append(tenants, null)) t);
  -- Each part can use only one index: job_line, job_paused_line and job_turns.
  return exists (select from unnest(queues) q, lateral (
                   (select from job j where j.line = q and (j.status = 3 or j.status = 2 and j.line_order = 2)
                       and (j.metadata #>> '{ratchet:extras,tenant}' is not null) is true order by j.line limit 1)
                   union all
                   (select from job j where j.line = q and j.status = 2 and (j.metadata #>> '{ratchet:extras,tenant}' is not null) is true limit 1)) waiting)
      or exists (select unnest(queues) intersect
                 select j.line from (select r.line, r.metadata from job r where r.status = 1 and r.line is not null order by r.bucket offset 0) j
                  where j.metadata #>> '{ratchet:extras,tenant}' is not null);
end
$ratchet$;

-- Moves jobs with an orderKey into the key queues that queue_rule names. Such a job has its id as its first rate key
-- until its first claim. The function runs with the rights of its owner, so that a role that may only enqueue needs no
-- further grants. Such a role can move only the jobs that its open transaction has inserted.
create or replace function "ratchet".place_jobs(ids uuid[])
returns void language plpgsql security definer set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
declare
  own_xid constant bigint := pg_current_xact_id()::text::bigint;
begin
  -- Unless the session may update jobs, it may place only those that it has just inserted. No other uncommitted row is visible.
  if not has_table_privilege(coalesce(nullif(current_setting('role'), 'none'), session_user), 'job', 'update') then
    ids := array(select j.id from job j where j.id = any (ids)
                    and pg_xact_status((own_xid + (j.xmin::text::bigint - own_xid)::bit(32)::integer)::text::xid8) = 'in progress');
  end if;
  -- The trigger line_changed notes only the queue that a job joins.
  insert into line_change (line, name) select distinct j.line, j.name from job j where j.id = any (ids) and j.line is not null;
  update job j
     set (turns, rate_turns, line, line_order, scheduled_at) = (
           select p.turn || j.turns[2:], (p.prefix || j.id) || j.rate_turns[2:],
                  left(encode(sha256(convert_to(p.turn, 'UTF8')), 'hex'), 32)::uuid, case q.rule ->> 'order' when 'held' then 2 else 1 end,
                  j.scheduled_at + case when starts_with(j.turns[1], p.prefix) then 0 else (q.rule ->> 'delayMs')::float8 end * interval '1 millisecond'
             from (select l.prefix, l.prefix || case when q.rule -> 'perTenant' is null and (q.rule -> 'followsTenant' is null or l.tenant = '') then l.key
                                                     when l.key = '' and l.tenant <> '' then l.tenant
                                                     else E'\x1ftenant\x1f' || l.tenant || E'\x1f' || l.key end as turn
                     from (select (q.rule ->> 'limit') || E'\t' as prefix, coalesce(j.metadata #>> '{ratchet:extras,tenant}', '') as tenant,
                                  case q.rule ->> 'keySource' when 'payload' then regexp_replace(j.turns[1], E'^[^\t]*\t(\x1ftenant\x1f[^\x1f]*\x1f)?', '')
                                       when 'limitKey' then coalesce(j.limit_key, '') else '' end as key) l) p)
    from queue_rule q
   where j.id = any (ids) and q.job_name = j.name and j.status <> 1 and right(j.rate_turns[1], 36) = j.id::text;
end
$ratchet$;

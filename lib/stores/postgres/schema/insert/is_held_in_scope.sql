-- True if this job name holds one of the keys in any tenant's scope. The function runs as its owner, for a role that
-- may only enqueue.
create or replace function "ratchet".is_held_in_scope(job_name text, bare_key text, bare_business_key text, held_at timestamptz)
returns boolean language plpgsql stable security definer set search_path to "ratchet", pg_temp set enable_seqscan to 'off' set enable_sort to 'off' set plan_cache_mode to 'force_generic_plan' as $ratchet$
begin
  -- "is true" keeps the planner from choosing another index while a table is empty.
  return exists (select from idempotency_key k where regexp_replace(k.key, E'^\x1ftenant\x1f[^\x1f]*\x1f', '') = bare_key and strpos(k.key, E'\x1ftenant\x1f') = 1
                    and (k.name = job_name and key_is_held(k, held_at, true)) is true)
      or bare_business_key is not null and twin_holder(job_name, bare_business_key, null) is not null;
end
$ratchet$;

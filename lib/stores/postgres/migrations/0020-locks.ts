/**
 * Takes all locks of migration 20 that block nodes, or none. Transactions use these tables in any order, so every fixed
 * order can deadlock. If a later table stays busy, the function releases the others, and starts again with that table.
 * The slow work before this part is kept meanwhile. If the first table stays busy, the whole migration fails.
 */
export const LOCKS = `
create function $schema$.lock_for_migration() returns void language plpgsql set search_path = $schema$, pg_temp as $ratchet$
declare
  max_attempts constant integer := 40;
  given_timeout constant text := current_setting('lock_timeout');
  step_ms constant integer := ceil(coalesce(nullif(extract(epoch from given_timeout::interval), 0), 0.5) * 1000 / max_attempts);
  tables text[] := '{operator_action,signal,signal_news,batch,idempotency_key,job,step_wait,job_history,dead_letter,limit_key}';
  wanted text;
begin
  for attempt in 1..max_attempts loop
    begin
      foreach wanted in array tables loop
        execute format('lock table %I in %s mode', wanted, case when wanted = 'job_history' then 'share'
          when wanted in ('job', 'dead_letter', 'limit_key') then 'share row exclusive' else 'access exclusive' end);
        perform set_config('lock_timeout', (attempt * step_ms)::text, true);
      end loop;
      exit;
    exception when lock_not_available or deadlock_detected then
      if wanted = tables[1] or attempt = max_attempts then raise; end if;
      tables := wanted || array_remove(tables, wanted);
      perform pg_sleep(3 * attempt * step_ms / 1000.0);
    end;
  end loop;
  perform set_config('lock_timeout', given_timeout, true);
end
$ratchet$;
select $schema$.lock_for_migration();
drop function $schema$.lock_for_migration();
`;
